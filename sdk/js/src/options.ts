import { invalid } from "./errors.js";
import { idOf, idsOf } from "./ids.js";
import { checkText, encode } from "./json.js";
import type { Warn } from "./log.js";
import { aliases, jobOptions, oldNames, type Option } from "./options.gen.js";
import { tagOf } from "./values.js";
import type { Json } from "./wire.js";

// Options on their way to the API's JSON and back, as the generated tables describe them.

type Table = ReadonlyMap<string, Option>;

/**
 * encodeOptions turns options into the fields of a message. A name that the table lacks is sent as
 * it is, for the cluster to accept or refuse.
 */
export function encodeOptions(table: Table, values: object, value = encodeValue): Json {
  const out: Json = {};
  for (const [name, given] of Object.entries(values) as [string, unknown][]) {
    if (given === undefined) continue;
    const option = table.get(name);
    if (!option) out[name] = given;
    else
      ((option.parent ? (out[option.parent] ??= {}) : out) as Json)[option.json] = value(name, given, option);
  }
  return out;
}

/** currentNames returns the options with the names of earlier releases replaced by the current ones. */
export function currentNames<T extends object>(values: T): T {
  let out = values as Json;
  for (const [old, name] of oldNames) {
    if (!(old in out)) continue;
    const { [old]: value, ...rest } = out;
    if (value !== undefined && rest[name] !== undefined && rest[name] !== value) {
      throw invalid(
        old,
        JSON.stringify(value),
        `${name} is the same option and has a different value; use only ${name}`,
      );
    }
    out = { ...rest, [name]: rest[name] ?? value };
  }
  return out as T;
}

/** defined returns an object without its undefined properties, which count as not given. */
export function defined<T extends object>(values: T): T {
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== undefined)) as T;
}

/** withoutNull returns job options without those that are null, as they are in JSON and in database rows. */
function withoutNull<T extends object>(values: T): T {
  if (!Object.values(values).includes(null)) return values;
  return Object.fromEntries(Object.entries(values).filter(([, value]) => value !== null)) as T;
}

/** mergeOptions returns a task's defaults, overridden by the options that are given. */
export function mergeOptions<T extends object>(defaults: T | undefined, given: T): T {
  checkObject(given);
  const out: Json = {};
  for (const values of [defaults ?? {}, given])
    for (const [name, value] of Object.entries(currentNames(withoutNull(values))))
      if (value !== undefined && name !== "signal") out[name] = value;
  return out as T;
}

export function checkObject(o: unknown): void {
  if (tagOf(o) === "AbortSignal") throw invalid("options", "an AbortSignal", "pass it as { signal }");
  if (typeof o !== "object" || o === null || Array.isArray(o))
    throw invalid("options", "not an object", "expected an object of named options");
}

/** checkNames rejects an option that is not listed, because ignoring it would change the call's effect. */
export function checkNames(o: object, names: readonly string[]): void {
  checkObject(o);
  for (const [name, value] of Object.entries(o))
    if (value !== undefined && !names.includes(name))
      throw invalid("option " + name, "unknown", `expected one of ${names.join(", ")}`);
}

/** flag validates a boolean option. */
export function flag(value: unknown, name: string): boolean {
  if (typeof value === "boolean" || value === undefined || value === null) return value === true;
  throw invalid(name, `a ${typeof value}`, "expected true or false");
}

/** encodeJobOptions is encodeOptions for a job. It refuses what it can before the call is made. */
export function encodeJobOptions({ signal: _signal, ...given }: object & { signal?: unknown }): Json {
  const values = currentNames(withoutNull(given));
  for (const name of Object.keys(values)) {
    if (jobOptions.has(name) || (values as Json)[name] === undefined) continue;
    const here = aliases.get(name);
    const want = here ? `use ${here} instead` : `expected one of ${[...jobOptions.keys()].join(", ")}`;
    throw invalid("option " + name, "unknown", want);
  }
  return encodeOptions(jobOptions, values, encodeJobValue);
}

function encodeValue(name: string, value: unknown, { unit, prefix }: Option): unknown {
  checkFinite(value, name);
  if (unit === "list") return entries(value, name);
  if (unit === "word" && typeof value === "string") return prefix + value.toUpperCase();
  return unit === "time" && value ? millis(value, name) : value;
}

/** checkFinite rejects NaN and Infinity, which would be sent as null and so be ignored. */
export function checkFinite(value: unknown, name: string): void {
  if (isNonFinite(value)) throw invalid(name, String(value), "expected a finite number");
}

export const isNonFinite = (value: unknown): value is number =>
  typeof value === "number" && !Number.isFinite(value);

export function warnNonFinite(warn: Warn, owner: string, name: string, value: number): void {
  warn(
    `${owner} ${name}`,
    `${name} of ${owner} is ${value}, so it is ignored; pass a finite number, or omit it`,
  );
}

/** withoutNonFinite omits the named settings if they are NaN or infinite, which release fc34218 ignored. */
export function withoutNonFinite<T extends object>(warn: Warn, owner: string, values: T, names: string[]): T {
  const out = { ...values } as Json;
  for (const name of names) {
    const value = out[name];
    if (!isNonFinite(value)) continue;
    warnNonFinite(warn, owner, name, value);
    delete out[name];
  }
  return out as T;
}

export function millis(value: unknown, name: string): string {
  const ms = tagOf(value) === "Date" ? (value as Date).getTime() : NaN;
  if (Number.isNaN(ms))
    throw invalid(
      name,
      tagOf(value) === "Date" ? "an invalid Date" : JSON.stringify(value),
      "expected a Date",
    );
  return String(ms);
}

function encodeJobValue(name: string, value: unknown, option: Option): unknown {
  if (name === "priority" && isNonFinite(value)) return undefined; // draft warns
  if (option.unit === "time") return millis(value, name);
  if (option.unit === "duration" || option.unit === "size") return String(whole(value, name));
  if (option.unit === "count" && option.parent) return whole(value, name);
  if (option.unit === "id") return idOf(value, name);
  if (option.unit === "ids") return idsOf(value, name);
  if (option.unit === "bool") return flag(value, name);
  if (option.unit === "amounts") return amounts(value, name);
  if (option.unit === "labels") {
    for (const [key, one] of Object.entries(value ?? {})) checkString(one, `${name}.${key}`);
    return JSON.parse(encode(value, name)); // a copy, without undefined values
  }
  if (option.unit === "text") checkString(value, name);
  if (option.unit === "count" && Number.isFinite(value) && !Number.isInteger(value))
    throw invalid(name, String(value), "expected a whole number");
  if (typeof value === "string") checkText(value, name);
  return encodeValue(name, value, option);
}

/** checkString catches an ID from a database, which the cluster would reject in protobuf's terms. */
function checkString(value: unknown, name: string): void {
  if (typeof value === "number" || typeof value === "bigint" || typeof value === "boolean")
    throw invalid(name, String(value), "expected a string, so convert it with String()");
}

/** entries copies a list of strings. A single string is one entry. */
export function entries(value: unknown, name: string): string[] {
  const list: unknown = typeof value === "string" ? [value] : value;
  if (!Array.isArray(list) || !Array.from(list).every((one) => typeof one === "string"))
    throw invalid(name, `of type ${tagOf(value)}`, "expected a string or an array of strings");
  for (const one of list as string[]) checkText(one, name);
  return [...(list as string[])];
}

/** integer rejects a number that would be rounded or, like NaN, ignored. */
export function integer(value: unknown, name: string): number {
  if (Number.isSafeInteger(value)) return value as number;
  throw invalid(
    name,
    typeof value === "number" ? String(value) : `of type ${tagOf(value)}`,
    "expected a whole number",
  );
}

/** amounts validates a map of resource names to counts. The cluster validates the names. */
export function amounts(value: unknown, name: string): Record<string, number> {
  const isCount = (count: unknown) => Number.isInteger(count) && Number(count) > 0 && Number(count) < 2 ** 31;
  // A Map would be sent as an empty object.
  if (tagOf(value) !== "Object" || !Object.values(defined(value!)).every(isCount)) {
    throw invalid(
      name,
      tagOf(value) === "Map" ? "a Map" : JSON.stringify(value),
      "expected an object of resource names and counts from 1 to 2147483647, such as { gpu: 1 }",
    );
  }
  return defined(value as Record<string, number>);
}

function whole(value: unknown, name: string): number {
  if (typeof value !== "number" || !Number.isSafeInteger(Math.round(value))) {
    throw invalid(
      name,
      typeof value === "number" || typeof value === "bigint" ? String(value) : JSON.stringify(value),
      "expected a number",
    );
  }
  return Math.round(value);
}

/** decodeOptions reads the options that a message has. */
export function decodeOptions(table: Table, message: Json): Json {
  const out: Json = {};
  for (const [name, { parent, json, unit, prefix }] of table) {
    const value = (parent ? (message[parent] as Json | undefined) : message)?.[json];
    if (value === undefined) continue;
    if (unit === "count" || unit === "duration" || unit === "size") out[name] = Number(value);
    else if (unit === "time") out[name] = new Date(Number(value));
    else if (unit === "word") out[name] = (value as string).replace(prefix!, "").toLowerCase();
    else out[name] = value;
  }
  return out;
}
