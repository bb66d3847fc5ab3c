import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { inspect } from "node:util";
import type { Chunk } from "../src/chunks.js";
import { guardGaps } from "../src/gaps.js";
import { fails } from "./setup.js";

const chunk = (text: string, offset: number, skipped = 0, attempt = 1): Chunk => ({
  data: new TextEncoder().encode(text),
  text,
  restarted: attempt > 1,
  attempt,
  offset,
  skipped,
  progress: undefined,
});
const parts = () => [chunk("a", 0), chunk("b", 6, 5), chunk("c", 7)];
const stream = (chunks = parts()) => guardGaps("1", Readable.from(chunks));
const dropped = fails("OUTPUT_DROPPED", /dropped 5 bytes .* offset 6/);

async function read<T>(each: (chunk: Chunk, i: number) => T, chunks?: Chunk[]): Promise<T[]> {
  const out: T[] = [];
  for await (const one of stream(chunks)) out.push(each(one, out.length));
  return out;
}
const collect = (chunks?: Chunk[]) => read((one) => one, chunks);

test("a reader that would take incomplete output for the whole gets an error", async () => {
  await assert.rejects(
    read(({ text }) => text),
    dropped,
  );
  await assert.rejects(
    read(({ data }) => data),
    dropped,
  );
  await assert.rejects(
    read((one, i) => i === 2 && one.text),
    dropped,
  );
  const [before, ...after] = await collect();
  assert.equal(before!.text, "a");
  for (const one of after) assert.throws(() => one.text, dropped);
});

test("a reader that knows about gaps, or does not use the content, gets none", async () => {
  assert.deepEqual(await read(({ text, skipped }) => "?".repeat(skipped) + text), ["a", "?????b", "c"]);
  assert.deepEqual(await read(({ text, offset }) => offset + text), ["0a", "6b", "7c"]);
  assert.deepEqual(await read((one, i) => (i ? one.text : one.skipped)), [0, "b", "c"]);
  assert.deepEqual(await read(({ progress, attempt }) => progress ?? attempt), [1, 1, 1]);
  const all = await collect();
  assert(all.some(({ skipped }) => skipped));
  all[1]!.text += "!";
  assert.equal(all.map(({ text }) => text).join(""), "ab!c");
});

test("a whole chunk can be copied, printed and compared", async () => {
  const second = async () => (await collect())[1]!,
    plain = parts()[1]!;
  assert.deepEqual({ ...(await second()) }, plain);
  assert.deepEqual(structuredClone(await second()), plain);
  assert.deepEqual(JSON.parse(JSON.stringify(await second())), JSON.parse(JSON.stringify(plain)));
  assert.match(inspect(await second()), /skipped: 5,[^]*text: 'b'/);
  assert.deepEqual(await second(), plain);
  assert.deepEqual(plain, await second());
});

test("a gap ends with its attempt", async () => {
  const twice = () => [...parts(), chunk("d", 0, 0, 2)];
  assert.deepEqual(await read((one) => (one.attempt === 2 ? one.text : ""), twice()), ["", "", "", "d"]);
  let text = "";
  for (const one of await collect(twice())) text = (one.restarted ? "" : text) + one.text;
  assert.equal(text, "d");
});
