import { invalid } from "./errors.js";
import type { Schema } from "./task.js";

/** maxIssues are named in an error. A long list can have one issue for each element. */
const maxIssues = 10;

/** Returns what the task's schema makes of the arguments, or throws INVALID_ARGUMENT. */
export async function checkArgs(
  task: { readonly kind: string; readonly args?: Schema<unknown> },
  args: unknown,
): Promise<unknown> {
  if (!task.args) return args;
  const checked = await task.args["~standard"].validate(args);
  if (!checked.issues) return checked.value;
  const issues = checked.issues
    .slice(0, maxIssues)
    .map(({ path = [], message }) => (path.length ? `${path.map(keyOf).join(".")}: ${message}` : message));
  if (checked.issues.length > maxIssues) issues.push(`and ${checked.issues.length - maxIssues} more`);
  throw invalid("args", "invalid", `the schema rejects the arguments of ${task.kind}: ${issues.join("; ")}`);
}

/** A segment of a path is a key, or an object that holds one, as in valibot. */
function keyOf(segment: unknown): string {
  return String(typeof segment === "object" && segment !== null && "key" in segment ? segment.key : segment);
}
