// Converts between the text in a form and the API's JSON. options.gen.ts lists the fields.

/** Field describes one input of a form. Most are rows of the option table in internal/options. */
export interface Field {
  name: string;
  /** path leads from the form's message to the value. */
  path: string[];
  unit:
    | "count"
    | "duration"
    | "time"
    | "size"
    | "bool"
    | "word"
    | "text"
    | "labels"
    | "amounts"
    | "list"
    | "id"
    | "ids";
  help: string;
  min?: bigint;
  max?: bigint;
  /** words are the values of an enum, without their prefix. */
  words?: string[];
  prefix?: string;
  /** unlimited allows the duration "unlimited", which the API writes as -1. */
  unlimited?: boolean;
  /** inherited is true if the queue or the cluster supplies a value that is not set. */
  inherited?: boolean;
  default?: string;
  required?: boolean;
}

/** Message is an API message as JSON. */
export type Message = Record<string, unknown>;

/** Texts holds the text of each field by its name. */
export type Texts = Record<string, string>;

/** FieldError reports invalid input in the field with the given name. */
export class FieldError extends Error {
  constructor(
    readonly field: string,
    message: string,
  ) {
    super(`${labelOf(field)}: ${message}`);
  }
}

export const labelOf = (name: string): string =>
  name.replaceAll("_", " ").replace(/^./, (first) => first.toUpperCase());

/** isNested reports whether a field belongs to JobLimits or JobOptions. */
export const isNested = ({ path }: Field): boolean => path.includes("limits") || path.includes("options");

const durations = { d: 86_400_000n, h: 3_600_000n, m: 60_000n, s: 1000n, ms: 1n };
const sizes = { TiB: 1n << 40n, GiB: 1n << 30n, MiB: 1n << 20n, KiB: 1n << 10n, B: 1n };

function formatNumber({ unit }: Field, value: bigint): string {
  if (unit === "count" || value === 0n) return String(value);
  if (unit === "size") {
    const [name, size] = Object.entries(sizes).find(([, size]) => value % size === 0n)!;
    return `${value / size}${name}`;
  }
  if (value < 0n) return "unlimited";
  let text = "";
  for (const [name, size] of Object.entries(durations)) {
    if (value >= size) text += `${value / size}${name}`;
    value %= size;
  }
  return text;
}

/** quantity parses "1h30m" or "1.5GiB". It returns undefined unless the result is a whole number. */
function quantity(text: string, units: Record<string, bigint>): bigint | undefined {
  let sum = 0n,
    length = 0;
  for (const [part, whole, fraction = "", unit = ""] of text.matchAll(/(\d+)(?:\.(\d+))? *([a-z]+) */giy)) {
    if (!Object.hasOwn(units, unit)) return undefined;
    const scaled = BigInt(whole + fraction) * units[unit]!,
      divisor = 10n ** BigInt(fraction.length);
    if (scaled % divisor) return undefined;
    sum += scaled / divisor;
    length += part.length;
  }
  return length === text.length ? sum : undefined;
}

function parseNumber(field: Field, text: string): string {
  const { name, unit, min, max } = field;
  if (field.unlimited && text === "unlimited") return "-1";
  let value = /^-?\d+$/.test(text) ? BigInt(text) : undefined,
    wanted = "a whole number";
  if (unit === "duration" && value !== 0n) {
    value = quantity(text, durations);
    wanted = `a duration such as 500ms, 90s, 1h30m or 7d${field.unlimited ? ", or unlimited" : ""}`;
  } else if (unit === "size") {
    value ??= quantity(text, sizes);
    wanted = "a whole number of bytes, or a size such as 512MiB or 2GiB";
  }
  if (value === undefined) throw new FieldError(name, `enter ${wanted}.`);
  if (min !== undefined && value < min)
    throw new FieldError(name, `enter at least ${formatNumber(field, min)}.`);
  if (max !== undefined && value > max)
    throw new FieldError(name, `enter at most ${formatNumber(field, max)}.`);
  return String(value);
}

function parseId(field: Field, text: string): string {
  if (/^[1-9]\d*$/.test(text) && BigInt(text) < 2n ** 64n) return text;
  throw new FieldError(
    field.name,
    `enter ${field.unit === "id" ? "one job ID, such as 41" : "job IDs, such as 41, 42"}.`,
  );
}

function parseIds(field: Field, text: string): string[] {
  const ids = new Set(text.match(/[^\s,]+/g) ?? [text]);
  if (field.max !== undefined && ids.size > field.max)
    throw new FieldError(field.name, `enter at most ${field.max} job IDs.`);
  return [...ids].map((id) => parseId(field, id));
}

/** quote writes text as a JSON string if it would be ambiguous in a name=value line. */
const quote = (text: string): string => (/^["\s]|[=\r\n]|\s$/.test(text) ? JSON.stringify(text) : text);

function unquote(field: Field, text: string): string {
  try {
    return text.startsWith('"') ? (JSON.parse(text) as string) : text;
  } catch {
    throw new FieldError(field.name, `${text} starts with a quote, so write it as a JSON string.`);
  }
}

const lines = (text: string): string[] =>
  text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);

function parsePairs(field: Field, text: string): Record<string, string> {
  const pairs = new Map<string, string>();
  for (const line of lines(text)) {
    const found = /^("(?:\\.|[^"\\])*"|[^=]+?)\s*=\s*(.*)$/s.exec(line);
    if (!found) throw new FieldError(field.name, "enter one name=value pair per line.");
    const name = unquote(field, found[1]!),
      value = unquote(field, found[2]!);
    if (pairs.has(name)) throw new FieldError(field.name, `${name} appears twice. Remove one of the lines.`);
    pairs.set(
      name,
      field.unit === "labels"
        ? value
        : parseNumber({ ...field, unit: "count", min: 1n, max: 2n ** 32n - 1n }, value),
    );
  }
  return Object.fromEntries(pairs);
}

/** formatField returns a field's value in a message as text, which is empty if it is not set. */
export function formatField(field: Field, message: object): string {
  const value = field.path.reduce<unknown>((at, key) => (at as Message | undefined)?.[key], message);
  if (value === undefined) return "";
  switch (field.unit) {
    case "text":
    case "id":
      return value as string;
    case "ids":
      return (value as string[]).join(", ");
    case "bool":
      return value ? "true" : "";
    case "word":
      return (value as string).slice(field.prefix!.length).toLowerCase().replace("unspecified", "");
    case "time": {
      const offsetMs = new Date(Number(value)).getTimezoneOffset() * 60_000;
      return new Date(Number(value) - offsetMs).toISOString().slice(0, 19);
    }
    case "list":
      return (value as string[]).map(quote).join("\n");
    case "labels":
    case "amounts":
      return Object.entries(value as Message)
        .map(([name, one]) => `${quote(name)}=${quote(String(one))}`)
        .join("\n");
    default:
      return formatNumber(field, BigInt(value as string));
  }
}

/** parseField returns the API's value for a text, or undefined if it is empty. It throws FieldError. */
export function parseField(field: Field, text: string): unknown {
  if (!text.trim()) return undefined;
  switch (field.unit) {
    case "text":
      return text;
    case "id":
      return parseId(field, text.trim());
    case "ids":
      return parseIds(field, text);
    case "bool":
      return true;
    case "word":
      return field.prefix + text.toUpperCase();
    case "time":
      if (!(Date.parse(text) > 0)) throw new FieldError(field.name, "enter a date and time after 1970.");
      return String(Date.parse(text));
    case "list":
      return lines(text).map((line) => unquote(field, line));
    case "labels":
    case "amounts":
      return parsePairs(field, text);
    default:
      return parseNumber(field, text.trim());
  }
}

/** withValue returns a copy of a message in which the value at path is replaced. */
const withValue = (message: Message, [key, ...rest]: string[], value: unknown): Message => ({
  ...message,
  [key!]: rest.length ? withValue((message[key!] ?? {}) as Message, rest, value) : value,
});

const changed = (fields: Field[], original: object, edits: Texts): Field[] =>
  fields.filter((field) => field.name in edits && edits[field.name] !== formatField(field, original));

/** applyEdits returns a copy of a message with the edited fields replaced. All others stay as they are. */
export const applyEdits = (fields: Field[], original: object, edits: Texts): Message =>
  changed(fields, original, edits).reduce(
    (message, field) => withValue(message, field.path, parseField(field, edits[field.name]!)),
    original as Message,
  );

/** queuePatch returns only the edited settings, so that SetQueue keeps concurrent changes to others. */
export const queuePatch = (fields: Field[], original: object, edits: Texts): Message =>
  changed(fields, original, edits)
    .filter((field) => !inheritsAgain(field, edits))
    .reduce<Message>(
      (patch, field) =>
        withValue(patch, field.path, parseField(field, edits[field.name]!) ?? resetValue(field)),
      {},
    );

const inheritsAgain = (field: Field, edits: Texts): boolean =>
  !!field.inherited && !edits[field.name]!.trim();

/** queueUnset names the cleared settings for which the queue follows the cluster again. */
export const queueUnset = (fields: Field[], original: object, edits: Texts): string[] =>
  changed(fields, original, edits)
    .filter((field) => inheritsAgain(field, edits))
    .map((field) => field.name);

/** resetValue resets a setting that the cluster does not have. Unlike unset, it works with older nodes too. */
function resetValue(field: Field): unknown {
  if (field.unit === "word") return field.prefix + "UNSPECIFIED";
  if (field.unit === "bool") return false;
  return field.unit === "list" ? [""] : parseField(field, field.default ?? "0");
}
