import { type Field, FieldError, type Texts } from "./fields.js";
import { bytes } from "./words.js";

// A payload is edited and sent as text. Re-encoding parsed JSON would round large integers.

export interface Payload {
  json?: string;
  /** data is base64. */
  data?: string;
}

export const payloadField: Field = {
  name: "payload",
  path: ["payload"],
  unit: "text",
  help: "Sent exactly as written.",
};

export const payloadFormats = { json: "JSON", text: "Text", base64: "Binary, as base64" };

/** decodeText returns base64 data as text, or undefined if it is not UTF-8. */
export function decodeText(base64: string): string | undefined {
  const data = Uint8Array.from(atob(base64), (letter) => letter.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(data);
  } catch {
    return undefined;
  }
}

/** textOf returns base64 data as text, or else its size. */
export const textOf = (base64: string): string =>
  decodeText(base64) ?? `${bytes(atob(base64).length)} of binary data`;

/** Beyond these, indentation would make a text too large to display. */
const maxDepth = 32,
  maxTokens = 40_000;

const jsonTokens = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g;

/**
 * indentJson indents a JSON object or array, and returns any other text unchanged. It changes only
 * whitespace, so numbers, escapes and duplicate keys stay as they were written.
 */
export function indentJson(text: string): string {
  if (!/^\s*[{[]/.test(text)) return text;
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let out = "",
    depth = 0,
    tokens = 0;
  const newline = (change: number): string => "\n" + "  ".repeat((depth += change));
  for (const [token] of text.matchAll(jsonTokens)) {
    if (token === "{" || token === "[") out += token + newline(1);
    else if (token === "}" || token === "]") out += newline(-1) + token;
    else if (token === ",") out += token + newline(0);
    else if (token === ":") out += ": ";
    else out += /^[{[]/.test(token) ? token.replace(/\s/g, "") : token;
    if (depth > maxDepth || ++tokens > maxTokens) return text;
  }
  return out;
}

/** payloadTexts returns the initial contents of the payload editor. */
export function payloadTexts({ json, data }: Payload): Texts {
  if (!data) return { format: "json", payload: json ?? "" };
  const text = decodeText(data);
  // A text area hides control characters and replaces carriage returns.
  return text === undefined || /[^\P{Cc}\n\t]/u.test(text)
    ? { format: "base64", payload: data }
    : { format: "text", payload: text };
}

/** parsePayload is the inverse of payloadTexts. It throws FieldError. */
export function parsePayload({ format, payload = "" }: Texts): Payload {
  if (format === "text")
    return {
      data: btoa(Array.from(new TextEncoder().encode(payload), (b) => String.fromCharCode(b)).join("")),
    };
  if (!payload.trim()) return { data: "" };
  try {
    if (format === "base64") return { data: btoa(atob(payload)) };
    JSON.parse(payload);
    return { json: payload };
  } catch (error) {
    const what = format === "base64" ? "base64" : `JSON (${(error as Error).message})`;
    throw new FieldError("payload", `this is not valid ${what}. Correct it, or choose another format.`);
  }
}
