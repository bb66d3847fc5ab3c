import { brand } from "../../errors.js";
import { getterNames, readGetter } from "../../getters.js";
import { isError, tagOf } from "../../values.js";
import { classesOf, newError } from "./classes.js";

// What a step threw, as JSON from which a later attempt can take the same branch of a catch block.

type Fields = Record<string, Packed>;
type Packed = string | number | boolean | null | Packed[] | Tagged;
type Tagged =
  | { type: "undefined" }
  | { type: "bigint" | "number" | "date" | "symbol"; text: string }
  | { type: "set"; items: Packed[] }
  | { type: "object" | "headers"; fields: Fields }
  /** `hidden` has the properties that are not enumerable, and `symbols` those whose key is from Symbol.for. */
  | { type: "error"; classes: string[]; fields: Fields; hidden: Fields; symbols: Fields };

const maxBytes = 16 << 10;
/** Each of these limits is tried until the error fits. `depth` counts from the nearest error. */
const limits = [
  { text: 12_000, stack: 2000, items: 1000, depth: 6, errors: 100 },
  { text: 2000, stack: 500, items: 100, depth: 4, errors: 100 },
  { text: 500, stack: 0, items: 100, depth: 2, errors: 100 },
  { text: 100, stack: 0, items: 100, depth: 1, errors: 100 },
  { text: 200, stack: 0, items: 20, depth: 1, errors: 10 },
  { text: 50, stack: 0, items: 0, depth: 0, errors: 1 },
];
/** maxObjects bounds the work for an error that refers to a large graph. */
const maxObjects = 2000;

const secret = /authorization|cookie|secret|passw|credential|(api|access|private).?key|(^auth|-key|token)$/i;
const request =
  /^_?(req|request|request_?(body|headers|options|data).*|config|options|client|socket|agent)$/i;
const absent: Packed = { type: "undefined" };

/** encodeThrown never throws. It leaves out requests and credentials, and shortens what does not fit. */
export function encodeThrown(thrown: unknown): Uint8Array {
  const bytesOf = (packed: Packed) => new TextEncoder().encode(JSON.stringify(packed));
  for (const limit of limits) {
    const bytes = bytesOf(new Packer(limit).pack(thrown, 0));
    if (bytes.length <= maxBytes) return bytes;
  }
  return encodeThrown(new Error("the step's error was too large to save"));
}

class Packer {
  private readonly above = new Set<unknown>();
  private errors = 0;
  private objects = 0;

  constructor(private readonly limit: (typeof limits)[number]) {}

  pack(value: unknown, depth: number): Packed {
    if (typeof value === "string") return value.slice(0, this.limit.text);
    if (typeof value === "boolean" || value === null) return value;
    if (typeof value === "number")
      return Number.isFinite(value) ? value : { type: "number", text: `${value}` };
    if (typeof value === "bigint") return { type: "bigint", text: `${value}` };
    if (typeof value === "symbol") return { type: "symbol", text: value.description ?? "" };
    if (typeof value !== "object" || this.above.has(value)) return absent;
    this.above.add(value);
    try {
      if (isError(value)) return this.errors++ < this.limit.errors ? this.error(value) : absent;
      return depth <= this.limit.depth && this.objects++ < maxObjects
        ? this.object(value, depth + 1)
        : absent;
    } catch {
      return absent; // such as a revoked proxy
    } finally {
      this.above.delete(value);
    }
  }

  private error(error: Error): Packed {
    const visible = Object.keys(error),
      all = new Set(["name", "message", ...Object.getOwnPropertyNames(error), ...getterNames(error)]);
    for (const name of [...visible, "stack"]) all.delete(name);
    const fields = this.fields(error, visible, 1),
      hidden = this.fields(error, [...all], 1),
      symbols: Fields = {};
    hidden["stack"] = String(error.stack).slice(0, this.limit.stack);
    for (const symbol of [...Object.getOwnPropertySymbols(error), brand]) {
      const key = Symbol.keyFor(symbol);
      if (key && symbol in error) symbols[key] = this.pack(Reflect.get(error, symbol), Infinity);
    }
    return { type: "error", classes: classesOf(error), fields, hidden, symbols };
  }

  private object(value: object, depth: number): Packed {
    const tag = tagOf(value),
      items = (all: unknown[]) => all.slice(0, this.limit.items).map((one) => this.pack(one, depth));
    if (Array.isArray(value)) return items(value);
    if (tag === "Set") return { type: "set", items: items([...(value as Set<unknown>)]) };
    if (tag === "Date") return { type: "date", text: `${Number(value)}` };
    if (ArrayBuffer.isView(value) || tag === "URL") return absent;
    if (tag === "Headers") {
      const headers = Object.fromEntries(value as Iterable<[string, string]>);
      return { type: "headers", fields: this.fields(headers, Object.keys(headers), depth) };
    }
    // The internals of an HTTP client have unparsed headers.
    const names = [...Object.keys(value), ...getterNames(value)].filter(
      (one) => !/^(_(?!tag$)|raw[HT])/.test(one),
    );
    return { type: "object", fields: this.fields(value, names.slice(0, this.limit.items), depth) };
  }

  private fields(of: object, names: string[], depth: number): Fields {
    const kept: [string, Packed][] = [];
    for (const name of names) {
      let value = readGetter(of, name);
      const isHarmless = typeof value === "number" || typeof value === "boolean";
      if (!isHarmless && (secret.test(name) || request.test(name))) continue;
      if (typeof value === "string" && /url$/i.test(name)) value = value.replace(/(?<=\/\/)[^/]*@|\?.*/g, "");
      const packed = this.pack(value, depth);
      if (packed !== absent || value === undefined) kept.push([name, packed]);
    }
    return Object.fromEntries(kept);
  }
}

export function decodeThrown(bytes: Uint8Array): unknown {
  return unpack(JSON.parse(new TextDecoder().decode(bytes)) as Packed);
}

function unpack(packed: Packed): unknown {
  if (typeof packed !== "object" || packed === null) return packed;
  if (Array.isArray(packed)) return packed.map(unpack);
  switch (packed.type) {
    case "undefined":
      return undefined;
    case "bigint":
      return BigInt(packed.text);
    case "number":
      return Number(packed.text);
    case "date":
      return new Date(Number(packed.text));
    case "symbol":
      return Symbol.for(packed.text);
    case "set":
      return new Set(packed.items.map(unpack));
    case "headers":
      return new Headers(packed.fields as Record<string, string>);
    case "object":
      return define({}, packed.fields, true);
    case "error": {
      const error = newError(packed.classes, packed.hidden["name"] as string);
      define(error, packed.hidden, false);
      define(error, packed.symbols, false, (key) => Symbol.for(key));
      define(error, packed.fields, true);
      error.stack ||= `${error.name}: ${error.message}`;
      return error;
    }
    default: // saved by the SDK of another language
      return new Error((packed as { message?: string }).message);
  }
}

function define(
  on: object,
  fields: Fields,
  enumerable: boolean,
  keyOf: (name: string) => PropertyKey = String,
): object {
  for (const [name, packed] of Object.entries(fields))
    Object.defineProperty(on, keyOf(name), {
      value: unpack(packed),
      enumerable,
      writable: true,
      configurable: true,
    });
  return on;
}

/** findCauses returns the outermost values that pass the test, among an error, its causes and its members. */
export function findCauses(thrown: unknown, test: (one: unknown) => boolean): unknown[] {
  const all = new Set([thrown]),
    found = [];
  for (const one of all) {
    if (test(one)) found.push(one);
    else if (isError(one)) {
      const { cause, errors } = one as AggregateError;
      if (cause !== undefined) all.add(cause);
      if (Array.isArray(errors)) for (const member of errors) all.add(member);
    }
  }
  return found;
}
