import { invalid } from "./errors.js";
import type { Warn } from "./log.js";
import { checkObject } from "./options.js";

// Callers pass a run, a Request or their own context where a method takes a signal. The other fields of
// such an object are not options, and this file tells them from options that are misspelled.

/** Use is what a method does: it reads, it changes something, or its options select what it lists. */
export type Use = "read" | "write" | "filter";

/**
 * checkContext validates the options of a method that takes `signal` and `names`. It rejects a field that
 * is evidently meant as an option, and ignores the rest. That is logged for a filter, which then matches
 * more, and for an object without a signal.
 */
export function checkContext(warn: Warn, o: object, use: Use, names: readonly string[] = []): void {
  checkObject(o);
  const known = [...names, "signal"],
    hasSignal = "signal" in o,
    want = `expected one of ${known.join(", ")}`;
  const ignored: string[] = [];
  for (const [name, value] of Object.entries(o)) {
    if (value === null && use === "filter" && names.includes(name)) warnOfNull(warn, name);
    if (value === undefined || known.includes(name)) continue;
    const mistaken =
      (hasSignal ? names : known).some((one) => resembles(name, one)) ||
      (use === "write" && Boolean(value) && /^(dry_?run|atomic)$/i.test(name)) ||
      (!hasSignal && /^timeout(Ms)?$/.test(name));
    if (mistaken) throw invalid("option " + name, "unknown", want);
    ignored.push(name);
  }
  if (ignored.length === 0 || (hasSignal && use !== "filter")) return;
  const message = `unknown options are ignored: ${JSON.stringify(ignored).slice(0, 200)}; ${want}`;
  warn(message, message);
}

/** warnOfNull reports a restriction that has no effect. Programs for earlier releases rely on it not being an error. */
export function warnOfNull(warn: Warn, name: string): void {
  warn(`null ${name}`, `${name} is null, so it restricts nothing; pass a value, or omit ${name}`);
}

/** resembles reports that two names differ only in case, underscores and one typing error. */
function resembles(given: string, known: string): boolean {
  if (known.length < 4) return false; // "id" is not a misspelling of "ids"
  let a = given.toLowerCase().replaceAll("_", ""),
    b = known.toLowerCase();
  while (a && a[0] === b[0]) [a, b] = [a.slice(1), b.slice(1)];
  while (a && a.at(-1) === b.at(-1)) [a, b] = [a.slice(0, -1), b.slice(0, -1)];
  return (a.length <= 1 && b.length <= 1) || (a.length === 2 && b === a[1]! + a[0]!);
}
