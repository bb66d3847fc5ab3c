// Jobs as the scenarios write them.
import type { EnqueueOptions } from "../src/index.js";
import { decode } from "../src/json.js";

export type Options = Record<string, unknown>;

/** made is a job of the API as this SDK takes it. */
export function made(job: Options) {
  const { kind, json, limits, runAtMs, onTimeout, ...rest } = {
    ...job,
    ...(job["limits"] as Options | undefined),
  };
  const options: Options = { ...rest };
  for (const [name, value] of Object.entries(rest))
    if (/Ms$|Bytes$/.test(name)) options[name] = Number(value);
  if (runAtMs !== undefined) options["runAt"] = new Date(Number(runAtMs));
  if (onTimeout !== undefined) options["onTimeout"] = word(onTimeout);
  void limits;
  return {
    task: kind as string,
    args: decode((json as string | undefined) ?? "null"),
    options: options as EnqueueOptions,
  };
}

export const word = (name: unknown) =>
  (name as string).replace(/^(ON_TIMEOUT|CATCH_UP|OVERLAP)_/, "").toLowerCase();
