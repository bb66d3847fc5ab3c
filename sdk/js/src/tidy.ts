import { stateOf } from "./types.js";

const counts = new Set(
  (
    "scheduled pending running succeeded failed timedOut cancelled users liveClaims waiting memberCount fired missed " +
    "skipped coalesced triggered backfilled count ticks retrying failedInARow demand"
  ).split(" "),
);

/**
 * tidy makes an answer easier to use: times and counts become numbers, states short. Ids stay text,
 * for they can have 64 bits.
 */
export function tidy<T>(value: unknown, name = ""): T {
  let out = value;
  if (Array.isArray(value)) out = value.map((one) => tidy(one, name));
  else if (typeof value === "object" && value !== null) {
    out =
      name === "labels"
        ? value
        : Object.fromEntries(Object.entries(value).map(([key, one]) => [key, tidy(one, key)]));
  } else if (typeof value === "string") {
    if ((name.endsWith("Ms") || counts.has(name)) && /^-?\d+$/.test(value)) out = Number(value);
    else if (value.startsWith("JOB_STATE_")) out = stateOf(value);
  }
  return out as T;
}
