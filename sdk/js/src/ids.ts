import { invalid } from "./errors.js";
import { isError, tagOf } from "./values.js";

// Job IDs have 64 bits, so they are sent as decimal strings.

export function jobId(id: string | number | bigint, name = "id"): string {
  if (typeof id === "number" && !Number.isSafeInteger(id))
    throw invalid(name, String(id), "a number cannot hold it exactly, so pass a decimal string or bigint");
  const text = String(id);
  if (!/^[1-9]\d{0,19}$/.test(text))
    throw invalid(name, JSON.stringify(text), "expected a job ID as a decimal string or bigint");
  return text;
}

/** idOf returns the ID of a JobRef. */
export function idOf(ref: unknown, name: string): string {
  if (isError(ref)) throw invalid(name, "an error", `that job was not enqueued: ${ref.message}`);
  if (tagOf(ref) === "Promise") throw invalid(name, "a promise", "await the enqueue first");
  const id = typeof ref === "object" ? (ref as { id?: unknown } | null)?.id : ref;
  if (typeof id === "string" || typeof id === "number" || typeof id === "bigint") return jobId(id, name);
  throw invalid(name, `of type ${tagOf(ref)}`, "expected a job or its ID");
}

/** idsOf returns the IDs of one JobRef or of an array of them. */
export function idsOf(refs: unknown, name: string): string[] {
  return Array.isArray(refs) ? Array.from(refs, (ref, i) => idOf(ref, `${name}[${i}]`)) : [idOf(refs, name)];
}
