// The adapter of this package for the scenarios of all SDKs; sdk/scenarios/README.md has the protocol.
// After ./ci: node build/test/scenario.js
import { createInterface } from "node:readline";
import { Client, type EventFilter, type FairlaneError, type Schedule, task } from "../src/index.js";
import { Worker, type WorkerEvent } from "../src/worker/index.js";
import { decode } from "../src/json.js";
import { made, word, type Options } from "./made.js";
import { goOn, steps, tell } from "./steps.js";

const clients = new Map<string, Client>();
const workers = new Map<string, Worker>();
const runs = new Map<string, Promise<void>>();

const problem = (error: unknown) => {
  const { reason, code, name, message } = error as FairlaneError;
  return { reason: reason ?? name, code: code ?? "", message };
};

async function call(name: string, o: Options): Promise<unknown> {
  if (name === "client") {
    const {
      name: own = "",
      endpoints,
      key,
      timeoutMs,
    } = o as { name?: string; endpoints: string[]; key?: string; timeoutMs?: number };
    clients.set(own, new Client({ endpoints, key, timeoutMs }));
    return {};
  }
  if (name === "close") {
    await Promise.all([...clients.values()].map((client) => client.close()));
    return {};
  }
  if (name === "stop") {
    const worker = workers.get(o["name"] as string);
    workers.delete(o["name"] as string);
    await worker?.stop();
    return {};
  }
  if (name === "join") {
    await runs.get(o["name"] as string);
    return {};
  }
  if (name === "go_on") return goOn(o["id"] as string);
  const { client: which, ...rest } = o;
  const client = which === undefined ? [...clients.values()][0] : clients.get(which as string);
  if (!client) throw new Error("there is no such client: call client first");
  if (rest["id"] !== undefined) return await aboutJob(name, client, rest);
  if (name === "enqueue") {
    const job = made(rest);
    const { id, deduplicated } = await client.enqueue(job.task, job.args, job.options);
    return { id, deduplicated };
  }
  if (name === "enqueue_many") {
    const jobs = await client.enqueueMany((rest["jobs"] as Options[]).map(made), {
      allOrNothing: rest["allOrNothing"] === true,
    });
    return jobs.map((one) => (one instanceof Error ? { error: problem(one) } : { id: one.id }));
  }
  if (name === "events") {
    const { count, ...filter } = rest as unknown as EventFilter & { count: number };
    const out: object[] = [];
    for await (const { id, kind, job, state } of client.events(filter)) {
      if (out.push({ id, kind, job, state }) === count) break;
    }
    return out;
  }
  if (name === "put_schedule") {
    const { job, catchUp, overlap, startMs, endMs, ...schedule } = rest;
    const { task: kind, args, options } = made(job as Options);
    const time = (ms: unknown) => (ms === undefined ? undefined : new Date(Number(ms)));
    const words = {
      catchUp: catchUp && word(catchUp),
      overlap: overlap && word(overlap),
      start: time(startMs),
      end: time(endMs),
    };
    return {
      change: (
        await client.schedules.put({ ...schedule, ...words } as Schedule, task<unknown>(kind), args, options)
      ).change,
    };
  }
  if (name === "worker" || name === "run") return await work(client, rest, name === "run");
  return (await operate(name, client, rest)) ?? {};
}

async function operate(call: string, client: Client, given: Options): Promise<unknown> {
  const { name, settings, ...o } = given as { name: string; settings: object; user?: string };
  if (call === "set_limit") return await client.limits.set(name, settings, o);
  if (call === "list_limits") return (await client.limits.list()).map((limit) => limit.name);
  if (call === "pause_limit") return await client.limits.pause(name, o);
  if (call === "resume_limit") return await client.limits.resume(name, o);
  if (call === "delete_limit") return await client.limits.delete(name, o);
  if (call === "set_user") return await client.users.set(name, settings);
  if (call === "set_queue") return void (await client.queues.set(name, settings));
  if (call === "shares")
    return Object.fromEntries((await client.queues.shares(name)).map((one) => [one.user, one.entitled]));
  if (call === "get_limit") {
    const { state, states, overrides, totalStarts, totalCost } = await client.limits.get(name, o);
    const { running, pending, open, paused, cost } = o.user ? states[0]! : state;
    return { running, pending, open, paused, cost, totalStarts, totalCost, overrides: overrides.length };
  }
  throw new Error(`no call is named ${call}`);
}

async function aboutJob(name: string, client: Client, o: Options): Promise<unknown> {
  const job = client.job(o["id"] as string);
  const signal = o["timeoutMs"] === undefined ? undefined : AbortSignal.timeout(Number(o["timeoutMs"]));
  if (name === "wait") return await job.wait({ signal });
  if (name === "cancel") return { cancelled: await job.cancel() };
  if (name === "retry") return { id: (await job.retry({ fresh: o["fresh"] === true })).id };
  if (name === "signal") return { stored: await job.signal(o["name"] as string, o["value"]) };
  if (name === "checkpoints") return (await job.checkpoints()).map(({ type, name }) => ({ type, name }));
  if (name === "get") {
    const { id, state, attempt, charged, error, worker, fence, result, ...rest } = await job.get();
    const resumed = {
      totalCost: rest.totalCost ?? 0,
      suspended: !!rest.suspension,
      parent: rest.parent ?? "0",
    };
    const value = result.length ? decode(Buffer.from(result).toString()) : null;
    return { id, state, attempt, charged, error, worker, fence, result: value, ...resumed };
  }
  if (name !== "output") throw new Error(`no call is named ${name}`);
  let parts: Uint8Array[] = [],
    restarted = false;
  for await (const chunk of job.stream()) {
    if (chunk.restarted) {
      parts = [];
      restarted = true;
    }
    parts.push(chunk.data);
    if (o["bytes"] !== undefined && Buffer.concat(parts).length >= Number(o["bytes"])) break;
  }
  return { data: Buffer.concat(parts).toString("base64"), restarted };
}

async function work(client: Client, o: Options, main: boolean): Promise<unknown> {
  const { name, lanes, kinds, graceMs, stopWithinMs, exitWhenIdleMs, processes, warm, singleCalls } = o as {
    name: string;
    lanes: string;
    kinds: string[];
    graceMs?: number;
    stopWithinMs?: number;
    exitWhenIdleMs?: number;
    processes?: boolean;
    warm?: number;
    singleCalls?: boolean;
  };
  let begun = false,
    told = () => {};
  const started = new Promise<void>((resolve) => (told = resolve));
  const observe = (event: WorkerEvent) => {
    if (event.kind !== "registered") return;
    begun = true;
    told();
  };
  const worker = new Worker(client, {
    name,
    lanes,
    graceMs,
    stopMs: stopWithinMs,
    exitWhenIdleMs,
    observe,
    warm,
    runThroughOutages: o["runThroughOutages"] === true,
    singleCalls,
  });
  if (processes) worker.handleIn(new URL("./steps.js", import.meta.url), kinds);
  else for (const kind of kinds) worker.handle(kind, steps);
  workers.set(name, worker);
  const over = main
    ? worker.run().then(() => process.exit(0))
    : worker.run({ signal: new AbortController().signal });
  runs.set(name, over);
  // A worker that ends by itself says why; one that never began does so in the answer.
  over.catch((error: unknown) => begun && tell({ event: "worker_ended", name, error: problem(error) }));
  await Promise.race([started, over]);
  return {};
}

for await (const line of createInterface({ input: process.stdin })) {
  const request = JSON.parse(line) as { id: number; call: string; with?: Options };
  void call(request.call, request.with ?? {}).then(
    (ok) => tell({ id: request.id, ok: ok ?? null }),
    (error: unknown) => tell({ id: request.id, error: problem(error) }),
  );
}
process.exit(0);
