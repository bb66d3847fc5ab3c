import { encodeBytes } from "../../checkpoints.js";
import { withGetters } from "../../getters.js";
import { describeLoss, encode, type Loss } from "../../json.js";
import { isBytes } from "../../values.js";
import type { Running } from "../run.js";
import { misuse } from "./errors.js";

/** Encoded is the value of a step or a cursor. `plain` is set if `value` has getters, and omits them. */
export interface Encoded {
  value: Uint8Array;
  plain?: Uint8Array;
}

const utf8 = new TextEncoder();

export function encodeValue(
  running: Running,
  type: "step" | "cursor",
  name: string,
  value: unknown,
): Encoded {
  if (isBytes(value)) return { value: encodeBytes(value) };
  if (value === undefined) return { value: new Uint8Array() };
  const what = `the value of ${type} ${JSON.stringify(name)}`,
    warn = (loss: Loss) => running.warn(...describeLoss(running.run.kind, loss));
  const lost = (getter: string) =>
    running.warn(
      `getter ${getter}`,
      `${what} is saved without its getter ${getter}, which does not return JSON data. Await or convert it inside the step`,
    );
  try {
    const text = encode(value, "result", warn),
      plain = utf8.encode(text),
      full = type === "step" && withGetters(value, text, lost);
    return full ? { value: utf8.encode(full), plain } : { value: plain };
  } catch (error) {
    throw misuse(`${what} cannot be saved: ${(error as Error).message}`);
  }
}
