import { isError, tagOf } from "../values.js";

// Values on their way between the main thread and a handler thread. A structured clone silently turns
// a class instance into a plain object, and drops an error's name and fields.

/** Thrown is a thrown value in a form that can be cloned. */
export type Thrown =
  | { value: unknown }
  | { fields: Record<string, unknown>; cause: Thrown | undefined; errors: Thrown[] | undefined };

/** pack never throws. It keeps an error's name, message, stack, cause, inner errors and data fields. */
export function pack(thrown: unknown, budget = { errors: 20 }): Thrown {
  try {
    if (!isError(thrown)) return { value: structuredClone(thrown) };
    if (budget.errors-- <= 0) return { value: String(thrown) };
    const { name, message, stack, cause, errors } = thrown as AggregateError;
    const data = Object.entries(thrown).filter(([, value]) => !firstInstance(value));
    return {
      fields: structuredClone({ ...Object.fromEntries(data), name, message, stack }),
      cause: cause === undefined ? undefined : pack(cause, budget),
      errors: Array.isArray(errors) ? errors.slice(0, 20).map((one) => pack(one, budget)) : undefined,
    };
  } catch {
    return { value: `a thrown ${tagOf(thrown)} that cannot be copied out of its thread` };
  }
}

export function unpack(thrown: Thrown): unknown {
  if ("value" in thrown) return thrown.value;
  const options = thrown.cause && { cause: unpack(thrown.cause) };
  const error = thrown.errors
    ? new AggregateError(thrown.errors.map(unpack), "", options)
    : new Error("", options);
  for (const [key, value] of Object.entries(thrown.fields)) {
    const enumerable = key !== "name" && key !== "message" && key !== "stack";
    Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
  }
  return error;
}

const cloneable = /^(Object|Array|Date|RegExp|Map|Set|ArrayBuffer|DataView|\w+\d+(Clamped)?Array)$/;

/** Returns the name of the first type inside a value that a structured clone would not preserve. */
export function firstInstance(value: unknown, seen = new Set<unknown>()): string | undefined {
  if (typeof value === "function" || typeof value === "symbol") return typeof value;
  if (typeof value !== "object" || value === null || seen.has(value)) return undefined;
  seen.add(value);
  const prototype = Object.getPrototypeOf(value) as { constructor?: { name?: string } } | null;
  const type = prototype ? (prototype.constructor?.name ?? "") : "Object";
  if (type !== tagOf(value) || !cloneable.test(type)) return type || "class instance";
  if (ArrayBuffer.isView(value)) return undefined;
  const parts: Iterable<unknown> =
    type === "Map" || type === "Set" ? (value as Set<unknown>) : Object.values(value);
  for (const part of parts) {
    const found = firstInstance(part, seen);
    if (found) return found;
  }
  return undefined;
}

/** bareError has no stack frames, which would show the worker instead of the handler. */
export function bareError(message: string): Error {
  return Object.defineProperty(new Error(message), "stack", { value: message });
}
