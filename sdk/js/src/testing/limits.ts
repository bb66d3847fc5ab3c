import { FairlaneError, invalid } from "../errors.js";
import { utf8Length } from "../json.js";
import { jobOptions, jobRanges } from "../options.gen.js";
import type { Json } from "../wire.js";

// The cluster's limits on a new job. A test compares them with a real cluster.

/** maxTextBytes of a kind, a label's key or its value. */
const maxTextBytes = 128;
const name = /^\w{1,64}$/;
const queueName = /^\w([\w.-]{0,62}\w)?$/;
export const limitName = /^[\w./-]{1,128}$/;

/** checkJob throws the error with which the cluster would reject a job. The client checks the payload's size. */
export function checkJob(job: Json): void {
  const values: Json = {};
  for (const [option, { parent, json }] of jobOptions)
    values[option] = (parent ? (job[parent] as Json | undefined) : job)?.[json] ?? undefined;
  fits("kind", job["kind"], maxTextBytes);
  holds(job["kind"], "kind", "expected a non-empty string");
  for (const [option, [min, max]] of Object.entries(jobRanges)) {
    const value = values[option],
      { unit } = jobOptions.get(option)!;
    if (value === undefined) continue;
    if (unit === "text") fits(option, value, max);
    else if (unit === "labels" || unit === "amounts" || unit === "list" || unit === "ids")
      holds(Object.keys(value!).length <= max, option, `the limit is ${max} entries`);
    else {
      const n = Number(value);
      holds(Number.isInteger(n) && min <= n && n <= max, option, `expected an integer from ${min} to ${max}`);
    }
  }
  for (const [key, value] of Object.entries(values["labels"] ?? {})) {
    holds(key, "labels", "a key cannot be empty");
    fits("a label's key", key, maxTextBytes);
    fits("a label's value", value, maxTextBytes);
  }
  const { queue, coordinator = "" } = values as { queue?: string; coordinator?: string };
  holds(
    !queue || queueName.test(queue),
    "queue",
    "use only letters, digits and underscores, and hyphens or dots between them",
  );
  holds(/^[\w./-]*$/.test(coordinator), "coordinator", "use only letters, digits and _-./");
  for (const resource of Object.keys(values["needs"] ?? {}))
    holds(
      name.test(resource) && resource !== "memory",
      "needs",
      "a name has letters, digits and underscores, and is not memory",
    );
  for (const entry of (values["limitedBy"] ?? []) as string[]) {
    const [, limit = "", key = ""] = /^([^:]*)(?::(\P{Cc}+))?$/u.exec(entry) ?? [];
    fits("a limit's key", key, 256);
    holds(limitName.test(limit), "limitedBy", "expected name or name:key, without control characters");
  }
  holds(
    !(Number(values["delayMs"]) && Number(values["runAt"])),
    "delayMs",
    "specify only one of delayMs and runAt",
  );
  holds(
    !(Number(values["leaseMs"]) < 3 * Number(values["heartbeatMs"])),
    "leaseMs",
    "it must be at least three times heartbeatMs",
  );
  checkUnique(values);
}

function checkUnique({ unique, uniqueUntil, when, ...values }: Json): void {
  const number = (option: string) => Number(values[option] ?? 0),
    debounceMs = number("debounceMs"),
    maxMs = number("maxDebounceMs");
  holds(
    !uniqueUntil || /_(CLAIMED|ENDED)$/.test(uniqueUntil as string),
    "uniqueUntil",
    "expected claimed or ended",
  );
  holds(!when || /_(SUCCEEDED|ENDED)$/.test(when as string), "when", "expected succeeded or ended");
  holds(unique || !uniqueUntil, "uniqueUntil", "it requires the option unique");
  holds(unique || !debounceMs, "debounceMs", "it requires the option unique");
  holds(
    !maxMs || (debounceMs && maxMs >= debounceMs),
    "maxDebounceMs",
    "it requires debounceMs, and cannot be below it",
  );
  holds(
    !debounceMs || !(uniqueUntil === "UNIQUE_UNTIL_ENDED" || number("delayMs") || number("runAt")),
    "debounceMs",
    'it cannot be combined with delayMs, runAt or uniqueUntil: "ended"',
  );
}

function fits(field: string, value: unknown, max: number): void {
  holds(typeof value === "string", field, "expected a string");
  const size = utf8Length(value as string);
  if (size > max)
    throw new FairlaneError("TOO_LARGE", `${field} is ${size} bytes, and the limit is ${max}`, {
      code: "FL1502",
    });
}

export function holds(condition: unknown, field: string, want: string): void {
  if (!condition) throw invalid(field, "invalid", want);
}
