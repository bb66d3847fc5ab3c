import { invalid } from "./errors.js";
import { isError, tagOf } from "./values.js";

/**
 * encode writes a value as JSON, and rejects what JSON.stringify would drop or change silently. A Date
 * becomes an ISO 8601 string, a bigint becomes a number, and an undefined property is omitted.
 */
export function encode(value: unknown, field: string): string {
  if (value === undefined) return "null";
  return isPlain(value, 0) ? JSON.stringify(value) : required(write(value, "", field, new Set()), field);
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

/** write returns the JSON of any value, or undefined for one that an object omits. */
function write(given: unknown, key: string, path: string, above: Set<unknown>): string | undefined {
  const value = converted(given, key, path);
  switch (typeof value) {
    case "undefined":
      return undefined;
    case "string":
      checkText(value, path);
      return JSON.stringify(value);
    case "number":
      if (!Number.isFinite(value))
        throw invalid(path, String(value), "JSON cannot represent this number, so send null or a string");
      // Written as digits, it would be read as a bigint.
      return Math.abs(value) > Number.MAX_SAFE_INTEGER ? value.toExponential() : String(value);
    case "bigint":
    case "boolean":
      return String(value);
    case "function":
    case "symbol":
      throw invalid(path, `a ${typeof value}`, "only data can be sent");
  }
  if (value === null || (JSON as { isRawJSON?(value: unknown): boolean }).isRawJSON?.(value))
    return JSON.stringify(value);
  if (above.has(given)) throw invalid(path, "a circular reference", "remove the cycle");
  above.add(given);
  const parts: string[] = [];
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) {
      const at = `${path}[${i}]`;
      parts.push(required(write(value[i], String(i), at, above), at));
    }
  } else {
    checkObject(value as object, path);
    for (const [name, one] of Object.entries(value as object)) {
      const text = write(one, name, `${path}.${name}`, above);
      if (text === undefined) continue;
      checkText(name, `a key of ${path}`);
      parts.push(`${JSON.stringify(name)}:${text}`);
    }
  }
  above.delete(given);
  return Array.isArray(value) ? `[${parts.join()}]` : `{${parts.join()}}`;
}

function required(text: string | undefined, path: string): string {
  if (text !== undefined) return text;
  throw invalid(path, "undefined", "JSON would turn it into null, so send null or remove it");
}

/** converted calls toJSON and unwraps a boxed primitive, as JSON.stringify does. */
function converted(value: unknown, key: string, path: string): unknown {
  if (typeof value !== "bigint" && (typeof value !== "object" || value === null)) return value;
  if (ArrayBuffer.isView(value)) return value; // for checkObject, although a Buffer has toJSON
  const tag = tagOf(value);
  if (tag === "Date" && Number.isNaN((value as Date).getTime()))
    throw invalid(path, "an invalid Date", "expected a valid date");
  const { toJSON } = value as { toJSON?: unknown };
  if (typeof toJSON === "function") return toJSON.call(value, key);
  return ["String", "Number", "Boolean", "BigInt"].includes(tag) ? value.valueOf() : value;
}

const isSequence = (value: object) => Symbol.iterator in value || Symbol.asyncIterator in value;

/** checkObject rejects an object whose content is not in its enumerable properties. */
function checkObject(value: object, path: string): void {
  const tag = tagOf(value),
    prototype = Object.getPrototypeOf(value) as object | null;
  const has = (method: string) => typeof (value as Record<string, unknown>)[method] === "function";
  const bad = (want: string) => {
    const name = (tag === "Object" && prototype?.constructor?.name) || tag;
    return invalid(path, `${/^[AEIO]/.test(name) ? "an" : "a"} ${name}`, want);
  };
  if (ArrayBuffer.isView(value) || tag.endsWith("ArrayBuffer")) {
    const bytes = ArrayBuffer.isView(value) ? "x.buffer, x.byteOffset, x.byteLength" : "x";
    throw bad(
      tag === "Uint8Array"
        ? "JSON cannot hold binary data, so encode it as base64, or pass a Uint8Array as the entire value"
        : `binary data must be a Uint8Array that is the entire value, such as new Uint8Array(${bytes}), or a base64 string`,
    );
  }
  if (has("then")) throw bad("await it first");
  if (isError(value)) throw bad("JSON would drop its message, so throw it, or send error.message");
  if (tag === "RegExp") throw bad("send its source and flags as strings");
  if (tag === "Map") throw bad("send an object or an array, such as Object.fromEntries(map)");
  if (has("arrayBuffer") && has("text")) throw bad("send its content, such as await x.text()");
  if (Symbol.asyncIterator in value) throw bad("read it first, and send its items as an array");
  const empty = Object.keys(value).length === 0;
  if (tag === "Set" || (Symbol.iterator in value && (empty || has("next"))))
    throw bad("send its items as an array, such as [...x]");
  // Without fields, a class that has methods or getters keeps its state out of JSON's reach.
  const isClass = prototype !== null && Object.getPrototypeOf(prototype) !== null;
  if (empty && (tag !== "Object" || (isClass && Reflect.ownKeys(prototype).length > 1)))
    throw bad("JSON would turn it into {}, so send a plain object, or give its class a toJSON method");
}

/** decode reads JSON. Every integer beyond Number.MAX_SAFE_INTEGER becomes a bigint. */
export function decode(text: string): unknown {
  const value: unknown = JSON.parse(text);
  if (!/(?:^|[:,[\s])-?\d{16}/.test(text)) return value;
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

/** checkText rejects an unpaired surrogate, which would arrive as another character. */
export function checkText(text: string, field: string): void {
  if (!isWellFormed(text))
    throw invalid(
      field,
      "a string with an unpaired surrogate",
      "split strings at code point boundaries, or call toWellFormed()",
    );
}

/** utf8Length returns the size of a text in bytes. */
export function utf8Length(text: string): number {
  return /[\u0080-\uffff]/.test(text) ? new TextEncoder().encode(text).length : text.length;
}
