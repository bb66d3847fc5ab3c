// Compiled and never run: the types that a schema gives to enqueue and to the handler.
import * as v from "valibot";
import { z } from "zod";
import { type Client, type Schema, type Task, task } from "../src/index.js";
import type { Worker } from "../src/worker/index.js";

const list = z.string().transform((text) => text.split(","));
const tag = task("tag", { args: list });
const page = task("page", { args: v.object({ url: v.string(), depth: v.optional(v.number(), 1) }) });
const remind = task("remind", { args: z.object({ at: z.iso.datetime().transform((at) => new Date(at)) }) });
const count = task<string[], number, string>("count", { args: list });

export async function inputAndOutput(client: Client, worker: Worker): Promise<void> {
  await client.enqueue(tag, "a,b");
  // @ts-expect-error this is the output, which the schema rejects
  await client.enqueue(tag, ["a", "b"]);
  await client.enqueue(page, { url: "u" });
  // @ts-expect-error a misspelled field
  await client.enqueue(page, { url: "u", deph: 1 });
  await client.enqueue(remind, { at: "2030-01-01T00:00:00Z" });
  await client.enqueue(remind, { at: new Date() }); // sent as the same string
  (await (await client.enqueue(count, "a")).wait()) satisfies number;
  await client.schedules.put({ name: "a", spec: "@daily" }, tag, "a,b");
  // @ts-expect-error this is the output
  await client.schedules.put({ name: "a", spec: "@daily" }, tag, ["a"]);
  worker.handle(tag, (tags) => void (tags satisfies string[]));
  worker.handle(page, ({ depth }) => void (depth satisfies number));
}

type Tree = string | Tree[] | { [name: string]: Tree };

export async function withoutInputType<A, R>(client: Client, any: Task<A, R>, args: A): Promise<R> {
  const annotated: Task<string[], void> = tag;
  const schema: Schema<string[]> = list;
  await withoutInputType(client, annotated, []);
  await withoutInputType(client, page, { url: "u", depth: 1 });
  await client.enqueue(task<{ n: number }, string>("n", { args: z.object({ n: z.coerce.number() }) }), {
    n: 1,
  });
  await client.enqueue(task<Tree>("tree"), [{ a: "b" }]);
  await client.enqueue(task("json", { args: z.object({ a: z.json(), b: z.number().default(1) }) }), {
    a: [1],
  });
  // @ts-expect-error Schema<A> takes an A
  await client.enqueue(task("annotated", { args: schema }), 1);
  return await (await client.enqueue<A, R>(any, args)).wait();
}
