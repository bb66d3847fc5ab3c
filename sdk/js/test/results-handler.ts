// A handler of dependencies.test.ts, which runs both on the main thread and in a handler thread.
import { reasonOf, type ResultsOptions } from "../src/index.js";
import type { Run } from "../src/worker/index.js";

export async function collect(options: ResultsOptions, run: Run): Promise<unknown> {
  const { total, succeeded, failed } = run.prerequisites,
    results = [];
  try {
    for await (const first of run.results(options)) if (first) break; // each pass starts from the beginning
    for await (const { state, result, error } of run.results(options))
      results.push(
        result instanceof Uint8Array ? [...result] : (result ?? `${state}: ${/broken/.test(error)}`),
      );
  } catch (error) {
    return reasonOf(error);
  }
  return { total, succeeded, failed, results };
}

export default { collect };
