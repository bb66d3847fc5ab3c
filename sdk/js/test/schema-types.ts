// Compiled and never run: the types that a schema gives to enqueue and to the handler.
import * as v from "valibot";
import { z } from "zod";
import {
  type Client,
  type FairlaneError,
  type Job,
  type NewJob,
  type Schema,
  type Task,
  task,
} from "../src/index.js";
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

const size = task<{ url: string }, { bytes: number }>("size");
const ok = <T>(one: T | FairlaneError) => one as T;

export async function many<A>(
  client: Client,
  some: NewJob<A>[],
  own: Task<A, string>,
  args: A,
): Promise<void> {
  const [a, b, c] = await client.enqueueMany([
    { task: count, args: "a,b" },
    { task: size, args: { url: "u" }, options: { user: "ana" } },
    { task: "raw", args: 1 },
  ]);
  (await ok(a).wait()) satisfies number;
  (await ok(b).wait()).bytes satisfies number;
  // @ts-expect-error a kind has no result type
  (await ok(c).wait()) satisfies string;
  const sizes = await client.enqueueMany(["u"].map((url) => ({ task: size, args: { url } })));
  (await ok(sizes[0]!).wait()).bytes satisfies number;
  // @ts-expect-error this is the output
  await client.enqueueMany([{ task: count, args: ["a"] }]);
  // @ts-expect-error these are the arguments of the other task
  await client.enqueueMany([
    { task: count, args: { url: "u" } },
    { task: size, args: "a" },
  ]);
  // @ts-expect-error a field has the wrong type
  await client.enqueueMany([1].map((url) => ({ task: size, args: { url } })));
  await client.enqueueMany(some);
  await client.enqueueMany([{ task: own, args }]);
  await client.enqueueMany([{ task: "raw" }] as NewJob[]);
  await client.enqueueMany([{ task: size, args: { url: "u" } }] as NewJob<{ url: string }>[]);
  await client.enqueueMany([{ task: size, args: { url: "u" } }] as const);
  await client.enqueueMany<[{ url: string }, number]>([
    { task: size, args: { url: "u" } },
    { task: "n", args: 1 },
  ]);
  (await client.enqueueMany([])) satisfies (Job | FairlaneError)[];
}
