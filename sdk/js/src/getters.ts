import { decode, encode } from "./json.js";
import { isBytes, tagOf } from "./values.js";
import { fromBase64, toBase64, type Json } from "./wire.js";

// The getters of the class instances in a step's value, which JSON would drop.
//
// The value keeps its JSON form, and its first instance gets one more property with the getters of all instances.
// Most getters return a part of the value, so objects and long strings are numbered in the order of a traversal,
// and are saved only once. A tab after the JSON announces the property, so data from elsewhere cannot imitate it.

const property = "$fairlane.getters";

/** Packed is what a getter returned. A number refers to a part, and `v` is any other JSON. */
type Packed = number | Packed[] | { v: unknown } | { bytes: Packed };
type Table = [part: number, getters: Record<string, Packed>][];

const minSharedLength = 16;
/** maxHops ends a chain of getters that each return a new instance. */
const maxHops = 2;

/** restored has the getters of decoded objects, so that an enclosing step can save them again. */
const restored = new WeakMap<object, string[]>();

const isObject = (value: unknown): value is Json => typeof value === "object" && value !== null;
const field = (of: unknown, key: string): unknown =>
  isObject(of) ? Object.getOwnPropertyDescriptor(of, key)?.value : undefined;
/** isLive reports whether reading from a value can start or consume work. */
const isLive = (value: object): boolean => "then" in value || Symbol.asyncIterator in value;

/** getterNames returns the public getters that an object inherits from its classes. */
export function getterNames(value: object): string[] {
  const names = new Set<string>();
  let prototype = Object.getPrototypeOf(value) as object | null;
  for (let base; prototype && (base = Object.getPrototypeOf(prototype) as object | null); prototype = base)
    for (const [name, descriptor] of Object.entries(Object.getOwnPropertyDescriptors(prototype)))
      if (descriptor.get && !name.startsWith("_") && !Object.hasOwn(value, name)) names.add(name);
  return [...names];
}

/** readGetter returns undefined if the getter throws. */
export function readGetter(of: object, name: string): unknown {
  // A stand-in takes the getter's assignments, such as a cache. Private fields need the object itself.
  for (const receiver of [Object.create(of), of]) {
    try {
      const value: unknown = Reflect.get(of, name, receiver);
      if (tagOf(value) === "Promise") void Promise.prototype.then.call(value, undefined, () => {});
      if (value !== undefined) return value === receiver ? of : value;
    } catch {
      // The getter does not apply to this object.
    }
  }
  return undefined;
}

function savedNames(value: object): string[] {
  if (tagOf(value) !== "Object" || "toJSON" in value || isLive(value)) return [];
  return restored.get(value) ?? getterNames(value);
}

/** find returns the first object in a value that passes the test. */
function find(value: unknown, test: (one: Json) => boolean): Json | undefined {
  if (!isObject(value) || ArrayBuffer.isView(value) || typeof value["toJSON"] === "function")
    return undefined;
  if (test(value)) return value;
  for (const part of Object.values(value)) {
    const found = find(part, test);
    if (found) return found;
  }
  return undefined;
}

/** traverse visits the numbered parts of decoded JSON, each with the value that it was encoded from. */
function traverse(json: unknown, source: unknown, visit: (part: unknown, source: unknown) => void): void {
  if (typeof json === "string" && json.length >= minSharedLength) visit(json, json);
  if (!isObject(json)) return;
  visit(json, source);
  const fields = isObject(source) && "toJSON" in source ? undefined : source;
  for (const key of Object.keys(json)) traverse(json[key], field(fields, key), visit);
}

/**
 * withGetters returns `text`, the JSON of `value`, with the getters added, or undefined if there are none.
 * `lost` is called for a getter whose value is not data.
 */
export function withGetters(value: unknown, text: string, lost: (name: string) => void): string | undefined {
  if (!find(value, (one) => savedNames(one).length > 0)) return undefined;
  const numbers = new Map<unknown, number>(),
    instances: { number: number; part: Json; source: object; hops: number }[] = [];
  let count = 0;
  const add = (json: unknown, from: unknown, hops: number): unknown => {
    traverse(json, from, (part, source) => {
      const number = count++;
      if (source !== undefined) numbers.set(source, number);
      if (hops < maxHops && isObject(source) && savedNames(source).length)
        instances.push({ number, part: part as Json, source, hops });
    });
    return json;
  };
  const pack = (one: unknown, json: unknown, hops: number): Packed => {
    if (Array.isArray(one) && Array.isArray(json) && !numbers.has(one) && one.every(isObject))
      return json.map((item, i) => pack(one[i], item, hops));
    return numbers.get(one) ?? { v: add(json, one, hops) };
  };
  const packGetter = (one: unknown, hops: number): Packed => {
    if (!isBytes(one)) return numbers.get(one) ?? pack(one, decode(lenient(one)), hops);
    return { bytes: packGetter(toBase64(one), hops) };
  };

  const root = decode(text),
    table: Table = [];
  // The value can include one that an earlier release has read, with a table that no longer applies.
  for (let other; (other = find(root, (one) => Object.hasOwn(one, property)));) delete other[property];
  add(root, value, 0);
  for (const { number, source, hops } of instances) {
    const getters: Record<string, Packed> = {};
    table.push([number, getters]);
    for (const name of savedNames(source)) {
      const one = readGetter(source, name);
      if (isObject(one) && isLive(one)) {
        lost(name);
        continue;
      }
      try {
        if (one !== undefined) getters[name] = packGetter(one, hops + 1);
      } catch {
        lost(name);
      }
    }
  }
  if (!instances[0]) return undefined;
  instances[0].part[property] = table;
  return lenient({ toJSON: () => root }) + "\t"; // accepts whatever the value's own toJSON methods returned
}

const lenient = (value: unknown): string => encode(value, "result", () => {});

/** restoreGetters turns the saved getters of a decoded value into properties. Like getters, they are not enumerable. */
export function restoreGetters(root: unknown, bytes: Uint8Array): unknown {
  const holder = bytes.at(-1) === "\t".charCodeAt(0) && find(root, (one) => Array.isArray(one[property]));
  if (!holder) return root;
  const table = holder[property] as Table,
    parts: unknown[] = [];
  delete holder[property];
  const add = (json: unknown): unknown => (traverse(json, undefined, (part) => parts.push(part)), json);
  const unpack = (packed: Packed): unknown => {
    if (typeof packed === "number") return parts[packed];
    if (Array.isArray(packed)) return packed.map(unpack);
    return "v" in packed ? add(packed.v) : fromBase64(unpack(packed.bytes) as string);
  };
  add(root);
  for (const [number, getters] of table) {
    const part = parts[number] as object;
    restored.set(part, Object.keys(getters));
    for (const [name, packed] of Object.entries(getters))
      Object.defineProperty(part, name, { ...settable(name, unpack(packed)), configurable: true });
  }
  return root;
}

/** An assignment creates an ordinary property, as it does for any other name. */
function settable(name: string, saved: unknown): PropertyDescriptor {
  return {
    get: () => saved,
    set(value: unknown) {
      Object.defineProperty(this, name, { value, enumerable: true, writable: true, configurable: true });
      const others = restored.get(this)?.filter((one) => one !== name);
      restored.set(this, others ?? []);
    },
  };
}
