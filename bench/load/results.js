// The callers of the "enqueue to result" programs in JavaScript. ../results.go defines the requests
// on stdin and the responses on stdout.
// @ts-check
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

export const servers = (process.env.LOAD_SERVERS ?? "").split(" ");
export const slots = 128;
const value = process.env.LOAD_VALUE ?? "";

/** leaf is the body of every step and child. */
export const leaf = async () => value;

/** correct counts the results that equal leaf's. @param {unknown[]} results */
export const correct = (results) => results.filter((result) => result === value).length;

/**
 * named calls start with count different names.
 * @template T @param {number} count @param {(name: string) => T} start
 */
export const named = (count, start) => Array.from({ length: count }, (_, i) => start(`n${i}`));

/**
 * inTurn awaits count operations one at a time, and counts the correct results.
 * @param {number} count @param {(name: string) => PromiseLike<unknown>} start
 */
export async function inTurn(count, start) {
  const results = [];
  for (let i = 0; i < count; i++) results.push(await start(`n${i}`));
  return correct(results);
}

/** installed returns a package's name and version. @param {string} name */
export const installed = (name) => `${name} ${JSON.parse(readFileSync(`node_modules/${name}/package.json`, "utf8")).version}`;

/**
 * main serves requests. open starts the worker, and returns the function that runs one job.
 * @param {string} version @param {() => Promise<(kind: string, args: any) => Promise<unknown>>} open
 */
export async function main(version, open) {
  if (process.argv[2] === "version") return console.log(`${version}, Node ${process.versions.node}`);
  console.log = console.info = console.error; // stdout is reserved for responses
  const call = await open();
  for await (const line of createInterface({ input: process.stdin })) {
    const { kind, args, want, callers, seconds } = JSON.parse(line);
    /** @type {number[]} */
    const millis = [];
    const begin = performance.now();
    const elapsed = () => (performance.now() - begin) / 1000;
    const caller = async () => {
      do {
        const sent = performance.now();
        const got = await call(kind, args);
        millis.push(performance.now() - sent);
        if (got !== want) throw new Error(`${kind} returned ${got}, want ${want}`);
      } while (elapsed() < seconds);
    };
    await Promise.all(named(callers, caller)).catch((error) => {
      console.error(error);
      process.exit(1); // a worker may handle uncaught errors
    });
    process.stdout.write(`${JSON.stringify({ seconds: elapsed(), millis })}\n`);
  }
  process.exit();
}
