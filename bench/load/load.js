// What the load programs in JavaScript share. load.py says what their command line is and what they write.
// @ts-check
import { openSync, writeSync } from "node:fs";

export const servers = process.env.LOAD_SERVERS ?? "";
const payloadBytes = 256;
const batch = 100;
const file = openSync(process.env.LOAD_STARTS ?? "/dev/null", "a");
const record = new BigUint64Array(2);

/** now in nanoseconds since 1970. */
const now = () => BigInt(Math.round((performance.timeOrigin + performance.now()) * 1e6));
const payload = () => String(now()).replace(/(.{9})$/, ".$1").padEnd(payloadBytes, ".");

/** started writes the record of a job. @param {string} text */
export function started(text) {
  record[0] = BigInt(text.slice(0, 10) + text.slice(11, 20));
  record[1] = now();
  writeSync(file, record);
}

/**
 * main does what the command line asks for.
 * @param {{
 *   version: string, add: (text: string) => Promise<unknown>, addMany: (texts: string[]) => Promise<unknown>,
 *   work: (slots: number) => unknown
 * }} program
 */
export async function main({ version, add, addMany, work }) {
  const [verb, value] = process.argv.slice(2);
  if (verb === "version") console.log(version);
  else if (verb === "fill") {
    const end = performance.now() + 1000 * Number(value);
    let added = 0;
    for (; performance.now() < end; added += batch) await addMany(Array.from({ length: batch }, payload));
    writeSync(1, `${added}\n`);
  } else if (verb === "produce") {
    for (let due = performance.now(); ; due += 1000 / Number(value)) {
      await new Promise((go) => setTimeout(go, due - performance.now()));
      await add(payload());
    }
  } else if (verb === "work") return void (await work(Number(value)));
  else throw new Error("want version, fill SECONDS, produce RATE or work SLOTS");
  process.exit();
}
