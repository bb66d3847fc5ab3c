import { invalid } from "./errors.js";
import { isBytes, isError, tagOf } from "./values.js";

/** Loss is a part of a value that does not arrive as it was sent. */
export interface Loss {
  path: string;
  /** What is at the path, such as "a Promise". */
  is: string;
  remedy: string;
}

/**
 * encode writes a value as JSON. A Date becomes an ISO 8601 string, a bigint becomes a number, and an
 * undefined property is omitted. It throws for anything else that JSON.stringify would drop or change.
 *
 * With `lost`, it reports the losses that release fc34218 accepted, and writes what that release wrote.
 */
export function encode(value: unknown, field: string, lost?: (loss: Loss) => void): string {
  if (value === undefined) return "null";
  if (isPlain(value, 0)) return JSON.stringify(value);
  const writer = new Writer(lost, field === "result" && lost !== undefined);
  return writer.write(value, "", field, false) ?? writer.absent(field);
}

/** describeLoss returns the cause and the text of a warning about a job of this kind. */
export function describeLoss(kind: string, { path, is, remedy }: Loss): [cause: string, message: string] {
  // Paths contain indexes and users' keys, so only their first part identifies the cause.
  const shown = JSON.stringify(path.slice(0, 200)).slice(1, -1);
  return [
    `${kind} ${/^\w*/.exec(path)![0]} ${is}`,
    `a value of ${kind} does not arrive unchanged: ${shown} is ${is}; ${remedy}`,
  ];
}

/** maxPlainDepth also stops isPlain in a cycle. */
const maxPlainDepth = 64;

/** isPlain reports that JSON.stringify is exact for a value. It runs for every job, so it builds no paths. */
function isPlain(value: unknown, depth: number): boolean {
  if (typeof value === "string") return isWellFormed(value);
  if (typeof value === "number") return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  if (typeof value === "boolean" || value === null) return true;
  if (typeof value !== "object" || depth === maxPlainDepth) return false;
  if ("toJSON" in value) return value.toJSON === Date.prototype.toJSON && Number.isFinite(Number(value));
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) if (!isPlain(value[i], depth + 1)) return false;
    return true;
  }
  if (Object.getPrototypeOf(value) !== Object.prototype || isSequence(value)) return false;
  for (const key in value) {
    const one = (value as Record<string, unknown>)[key];
    if (one !== undefined && !(isWellFormed(key) && isPlain(one, depth + 1))) return false;
  }
  return true;
}

/** Writer encodes one value that is not plain. */
class Writer {
  private readonly above = new Set<unknown>();

  constructor(
    private readonly lost: ((loss: Loss) => void) | undefined,
    /** A result is not rejected if it can be converted, because the job's work is done. */
    private readonly isResult: boolean,
  ) {}

  /**
   * write returns the JSON of a value, or undefined for one that an object omits. `custom` is set
   * inside the output of toJSON, where only a cycle is fatal.
   */
  write(given: unknown, key: string, path: string, custom: boolean): string | undefined {
    const tag = tagOf(given);
    if (tag === "Date" && Number.isNaN((given as Date).getTime()))
      this.report(path, "an invalid Date", "expected a valid date", !custom);
    const value = converted(given, key);
    if (typeof given === "object" && (value !== given || hasToJSON(given))) custom = true;
    if (isBytes(given) && value !== given) {
      const remedy = 'it arrives as { type: "Buffer", data }, so restore it with Buffer.from, or send base64';
      this.report(path, "a Buffer", remedy, false);
      return JSON.stringify(value);
    }
    if (this.isResult && !custom && isNumbers(value)) {
      this.report(path, `a typed array (${tag})`, "it arrives as an array, so return Array.from(x)", false);
      return this.array(Array.from(value), path, custom);
    }
    switch (typeof value) {
      case "undefined":
        return undefined;
      case "string":
        if (!isWellFormed(value)) this.report(path, unpaired, pairRemedy, !custom);
        return JSON.stringify(value);
      case "number":
        return this.number(value, path, custom);
      case "bigint":
      case "boolean":
        return String(value);
      case "function":
      case "symbol":
        this.report(path, `a ${typeof value}`, "only data can be sent", !custom);
        return undefined;
    }
    if (value === null || (JSON as { isRawJSON?(value: unknown): boolean }).isRawJSON?.(value))
      return JSON.stringify(value);
    if (this.above.has(given)) throw invalid(path, "a circular reference", "remove the cycle");
    this.above.add(given);
    const text = Array.isArray(value)
      ? this.array(value, path, custom)
      : this.object(value as object, path, custom);
    this.above.delete(given);
    return text;
  }

  absent(path: string): string {
    this.report(path, "undefined", "JSON turns it into null, so send null or remove it", false);
    return "null";
  }

  private number(value: number, path: string, custom: boolean): string {
    if (!Number.isFinite(value)) {
      this.report(
        path,
        String(value),
        "JSON cannot represent this number, so send null or a string",
        !custom,
      );
      return "null";
    }
    if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return String(value);
    if (Math.abs(value) < 2 ** 64) {
      const remedy = "it is written with an exponent, so send a bigint if Go or Python expects an integer";
      this.lost?.({ path, is: "a number beyond 2^53", remedy });
    }
    return value.toExponential(); // written as digits, it would be read as a bigint
  }

  private array(value: unknown[], path: string, custom: boolean): string {
    // What Promise.all returns for functions without a result has nothing to lose.
    if (this.lost && value.every((one) => one === undefined)) return JSON.stringify(value);
    const parts = Array.from(value, (one, i) => {
      const at = `${path}[${i}]`;
      return this.write(one, String(i), at, custom) ?? this.absent(at);
    });
    return `[${parts.join()}]`;
  }

  private object(value: object, path: string, custom: boolean): string {
    const remedy = remedyFor(value);
    if (remedy) {
      const tag = tagOf(value),
        name = (tag === "Object" && value.constructor?.name) || tag;
      const fatal = !custom && (isBinary(value) || tag === "Map" || tag === "Set");
      this.report(path, `${/^[AEIO]/.test(name) ? "an" : "a"} ${name}`, remedy, fatal);
    }
    const parts: string[] = [];
    for (const [name, one] of Object.entries(value)) {
      const text = this.write(one, name, `${path}.${name}`, custom);
      if (text === undefined) continue;
      if (!isWellFormed(name))
        this.report(path, "an object whose key has an unpaired surrogate", pairRemedy, false);
      parts.push(`${JSON.stringify(name)}:${text}`);
    }
    return `{${parts.join()}}`;
  }

  private report(path: string, is: string, remedy: string, fatal: boolean): void {
    if (fatal || !this.lost) throw invalid(path, is, remedy);
    this.lost({ path, is, remedy });
  }
}

const hasToJSON = (value: unknown): value is { toJSON(key: string): unknown } =>
  (typeof value === "bigint" || typeof value === "object") &&
  typeof (value as { toJSON?: unknown } | null)?.toJSON === "function";

/** converted calls toJSON and unwraps a boxed primitive, as JSON.stringify does. */
function converted(value: unknown, key: string): unknown {
  if (hasToJSON(value)) return value.toJSON(key);
  return ["String", "Number", "Boolean", "BigInt"].includes(tagOf(value)) ? value!.valueOf() : value;
}

const isSequence = (value: object) => Symbol.iterator in value || Symbol.asyncIterator in value;
const isNumbers = (value: unknown): value is Iterable<number | bigint> =>
  ArrayBuffer.isView(value) && Symbol.iterator in value && !isBytes(value);
const isBinary = (value: object) => ArrayBuffer.isView(value) || tagOf(value).endsWith("ArrayBuffer");

/** remedyFor returns advice for an object whose content is not in its enumerable properties. */
function remedyFor(value: object): string | undefined {
  const tag = tagOf(value),
    prototype = Object.getPrototypeOf(value) as object | null;
  const has = (method: string) => typeof (value as Record<string, unknown>)[method] === "function";
  if (isBinary(value)) {
    const bytes = ArrayBuffer.isView(value) ? "x.buffer, x.byteOffset, x.byteLength" : "x";
    return tag === "Uint8Array"
      ? "JSON cannot hold binary data, so encode it as base64, or pass a Uint8Array as the entire value"
      : `binary data must be a Uint8Array that is the entire value, such as new Uint8Array(${bytes}), or a base64 string`;
  }
  if (has("then")) return "await it first";
  if (isError(value)) return "JSON drops its message, so throw it, or send error.message";
  if (tag === "RegExp") return "send its source and flags as strings";
  if (tag === "Map") return "send an object or an array, such as Object.fromEntries(map)";
  if (has("arrayBuffer") && has("text")) return "send its content, such as await x.text()";
  if (Symbol.asyncIterator in value) return "read it first, and send its items as an array";
  const empty = Object.keys(value).length === 0;
  if (tag === "Set" || (Symbol.iterator in value && (empty || has("next"))))
    return "send its items as an array, such as [...x]";
  // Without fields, a class that has methods or getters keeps its state out of JSON's reach.
  const isClass = prototype !== null && Object.getPrototypeOf(prototype) !== null;
  if (empty && (tag !== "Object" || (isClass && Reflect.ownKeys(prototype).length > 1)))
    return "JSON turns it into {}, so send a plain object, or give its class a toJSON method";
  return undefined;
}

/** Without a quantifier, V8 skips through a text instead of testing each position, which is 15 times as fast. */
const sixteenDigits = new RegExp("\\d".repeat(16));

/** decode reads JSON. Every integer beyond Number.MAX_SAFE_INTEGER becomes a bigint. */
export function decode(text: string): unknown {
  const value: unknown = JSON.parse(text);
  if (!sixteenDigits.test(text) || !/(?:^|[:,[\s])-?\d{16}/.test(text)) return value;
  // The integers pass through JSON.parse as strings with a prefix that no sender can guess.
  let mark = "",
    marked = "",
    copied = 0;
  const tokens = /"|-?\d[\d.eE+-]*/g;
  for (let match; (match = tokens.exec(text));) {
    const [token] = match;
    if (token === '"') tokens.lastIndex = endOfString(text, match.index);
    else if (token.length >= 16 && !/[.eE]/.test(token) && !Number.isSafeInteger(Number(token))) {
      mark ||= crypto.getRandomValues(new Uint32Array(4)).join("-") + ":";
      marked += `${text.slice(copied, match.index)}"${mark}${token}"`;
      copied = tokens.lastIndex;
    }
  }
  if (!mark) return value;
  return JSON.parse(marked + text.slice(copied), (_, one: unknown) =>
    typeof one === "string" && one.startsWith(mark) ? BigInt(one.slice(mark.length)) : one,
  );
}

/** endOfString returns the index after a string in valid JSON. A regex would overflow the stack on a long one. */
function endOfString(text: string, start: number): number {
  let at = start + 1;
  while (text[at] !== '"') at += text[at] === "\\" ? 2 : 1;
  return at + 1;
}

/** With the flag u, only an unpaired surrogate matches. Older browsers lack String.isWellFormed. */
const isWellFormed = (text: string): boolean => text.isWellFormed?.() ?? !/\p{Surrogate}/u.test(text);

const unpaired = "a string with an unpaired surrogate",
  pairRemedy = "split strings at code point boundaries, or call toWellFormed()";

/** checkText rejects an unpaired surrogate, which would arrive as another character. */
export function checkText(text: string, field: string): void {
  if (!isWellFormed(text)) throw invalid(field, unpaired, pairRemedy);
}

/** utf8Length returns the size of a text in bytes. */
export function utf8Length(text: string): number {
  if (typeof Buffer === "function") return Buffer.byteLength(text);
  return /[\u0080-\uffff]/.test(text) ? new TextEncoder().encode(text).length : text.length;
}
