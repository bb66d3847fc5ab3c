// Reads and runs the programs of sdk/fakes/programs.txt, which explains their format.
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { reasonOf, type Client, type FairlaneError, type Job, type JobError } from "../src/index.js";
import { jobOptions } from "../src/options.gen.js";
import { Discard, GiveBack, RateLimited, RetryAfter, Snooze, Worker, type Run } from "../src/worker/index.js";

export interface Program {
  title: string;
  steps: string[];
  /** differences says what a fake does instead of agreeing: raises, warns or skips. */
  differences: Record<string, string>;
}

export const remedy = /use a test cluster.*startCluster\(\)/;
const patienceMs = 30_000;
const ids = ["id", "retry_of", "retried_as", "after", "prerequisites.cause"];
const executions = new Map<string, Execution>();

export function readPrograms(): Program[] {
  const programs: Program[] = [];
  for (const line of readFileSync(new URL("../../../fakes/programs.txt", import.meta.url), "utf8").split(
    "\n",
  )) {
    const [verb = "", ...fakes] = line.trim().split(" ");
    if (["raises", "warns", "skips"].includes(verb))
      for (const fake of fakes) programs.at(-1)!.differences[fake] = verb;
    else if (line.startsWith(" ")) programs.at(-1)!.steps.push(line.trim());
    else if (verb && verb !== "#") programs.push({ title: line, steps: [], differences: {} });
  }
  return programs;
}

/** scripted is the handler of the kind "program". */
export async function scripted(args: unknown, run: Run): Promise<string> {
  const [key, script] = args as [string, string],
    execution = executions.get(key)!,
    attempts = script.split("/");
  execution.fences.set(`${run.id}.${run.attempt}`, run.fence);
  for (const action of attempts[Math.min(run.attempt, attempts.length) - 1]!.split("+"))
    await execution.act(run, ...(action.split(":") as [string]));
  return "ok";
}

const camel = (name: string) => name.replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());

/** field reads a field by its name in the table, which has no unit. */
function field(object: unknown, path: string): unknown {
  return path.split(".").reduce((value, name) => {
    const fields = (value ?? {}) as Record<string, unknown>;
    return fields[camel(name)] ?? fields[camel(name) + "At"] ?? fields[camel(name) + "Bytes"];
  }, object);
}

async function poll(read: () => unknown): Promise<void> {
  for (const end = Date.now() + patienceMs; !(await read()) && Date.now() < end;) await sleep(5);
}

async function first<T>(items: AsyncIterable<T>, wanted = (_: T): unknown => true): Promise<T | undefined> {
  for await (const item of items) if (wanted(item)) return item;
  return undefined;
}

/** Execution is one run of a program. `key` replaces "$". */
export class Execution {
  readonly fences = new Map<string, bigint>();
  private readonly names = new Map<string, string>();
  /** A handler can run before its job has a name, so notes are formatted later. */
  private readonly noted: (() => string)[] = [];

  constructor(
    private readonly key: string,
    private readonly client: Client,
  ) {
    executions.set(key, this);
  }

  /** run returns the first difference from the table, or "". An error that asks for a test cluster is thrown. */
  async run({ steps }: Program): Promise<string> {
    for (const line of steps) {
      const [step, expected = ""] = line.replaceAll("$", this.key).split(" => ");
      const actual = await this.step(...(step!.split(" ") as [string]));
      const matches = expected.startsWith("!")
        ? `${actual} `.startsWith(`${expected} `)
        : actual === expected;
      if (expected ? !matches : actual.startsWith("!")) return `${line}, but got ${actual}`;
    }
    return "";
  }

  private async step(verb: string, ...args: string[]): Promise<string> {
    try {
      return this.show(await this.steps[verb]!(...args));
    } catch (error) {
      if (!reasonOf(error) || remedy.test(String(error))) throw error;
      return this.show(error);
    }
  }

  private show(value: unknown, name = ""): string {
    if (value instanceof Error) {
      const { reason, code, error } = value as JobError;
      return `!${reason} ${error === undefined ? code : this.show(error, "error")}`;
    }
    if (typeof value === "boolean") return String(value);
    if (value instanceof Date) return value.getTime() ? "time" : "-";
    if (value instanceof Uint8Array) return Buffer.from(value).toString() || "-";
    if (Array.isArray(value)) return value.map((one) => this.show(one, name)).join(name ? "," : " ") || "-";
    if (!value) return "-";
    if (name === "progress") {
      const { fraction, message, at } = value as { fraction: number; message: string; at: Date };
      return `${fraction}:${message}:${this.show(at)}`;
    }
    if (typeof value === "object") return Object.entries(value).flat().join(":") || "-";
    const text = (value as string | number).toString();
    if (name.endsWith("error"))
      return /boom\d+/.exec(text)?.[0] ?? text.replace(/\d+/g, (id) => this.show(id, "id"));
    return name === "worker" ? "yes" : (ids.includes(name) && this.names.get(text)) || text;
  }

  private job(name: string): Job {
    return this.client.job([...this.names].find(([, one]) => one === name)?.[0] ?? name);
  }

  private named(name: string, job: Job | FairlaneError): unknown {
    if (job instanceof Error) return job;
    if (!this.names.has(job.id)) this.names.set(job.id, name);
    return this.names.get(job.id);
  }

  private options(words: string[]): object {
    const value = (name: string, text: string): unknown => {
      if (name === "labels" || name === "needs")
        return { [text.split(":")[0]!]: value("", text.split(":")[1]!) };
      if (name === "after") return text.split(",").map((one) => this.job(one));
      if (name === "batch") return this.job(text);
      if (name === "run_at") return new Date(Date.now() + Number(text));
      return /^-?\d+$/.test(text) ? Number(text) : text === "true" || text;
    };
    const option = (name: string) =>
      ["Ms", "FirstMs", "Bytes"].map((unit) => name + unit).find((one) => jobOptions.has(one)) ?? name;
    const given = words.filter((word) => word !== "async").map((word) => word.split("=") as [string, string]);
    return Object.fromEntries(given.map(([name, text]) => [option(camel(name)), value(name, text)]));
  }

  private newJob(script: string, words: string[]) {
    return {
      task: script === "idle" ? "idle" : "program",
      args: [this.key, script],
      options: this.options(words),
    };
  }

  private async read(name: string, path: string): Promise<unknown> {
    const job = this.job(name),
      [attempt, rest] = path.split(".");
    if (!Number(attempt)) return field(await job.get(), path);
    if (rest === "fence") return this.fences.get(`${job.id}.${attempt}`);
    return field((await job.attempts())[Number(attempt) - 1], rest!);
  }

  /** act carries out one action of a script. */
  async act(run: Run, action: string, ...args: string[]): Promise<void> {
    const boom = `boom${run.attempt}`,
      number = Number(args[0]),
      note = (text: unknown) => this.noted.push(() => this.show(text));
    const errors: Record<string, () => Error> = {
      fail: () => new Error(boom),
      discard: () => new Discard(boom),
      snooze: () => new Snooze(number),
      retry_after: () => new RetryAfter(number, new Error(boom)),
      give_back: () => new GiveBack(boom, 0),
      rate_limited: () => new RateLimited(args[0]!, 100),
    };
    if (errors[action]) throw errors[action]();
    const actions: Record<string, () => unknown> = {
      ok: () => {},
      block: () => sleep(number),
      write: () => run.write(args[0]!),
      cost: () => run.setCost(number),
      see: () => this.noted.push(() => args.map((path) => this.show(field(run, path), path)).join(" ")),
      do: async () => note(await this.step(args[0]!, run.id, ...args.slice(1))),
      hang: async () => {
        await poll(() => run.signal.aborted);
        note(reasonOf(run.signal.reason));
      },
      results: async () => {
        const all: [string, string][] = [];
        for await (const { id, state, error, result } of run.results())
          all.push([id, `:${state}:${this.show(error || result, "error")}`]);
        this.noted.push(() => all.map(([id, text]) => this.names.get(id) + text).join(" "));
      },
      progress: () => {
        run.progress(number, "half");
        return poll(() => this.read(run.id, "progress")); // a worker may drop a report just before the outcome
      },
    };
    await actions[action]!();
  }

  private readonly steps: Record<string, (...args: string[]) => unknown> = {
    enqueue: async (name, script, ...words) => {
      const { task, args, options } = this.newJob(script, words);
      return this.named(name, await this.client.enqueue(task, args, options));
    },
    many: async (...words) => {
      const allOrNothing = words[0] === "all_or_nothing";
      const jobs = words
        .slice(Number(allOrNothing))
        .join(" ")
        .split(" , ")
        .map((job) => job.split(" "));
      const given = jobs.map(([, script, ...rest]) => this.newJob(script!, rest));
      const added = await this.client.enqueueMany(given, { allOrNothing });
      return added.map((one, i) => this.named(jobs[i]![0]!, one));
    },
    wait: (name) => this.job(name).wait({ signal: AbortSignal.timeout(patienceMs) }),
    get: (name, ...paths) =>
      Promise.all(paths.map(async (path) => this.show(await this.read(name, path), path))),
    until: async (name, state) => {
      await poll(async () => (await this.read(name, "state")) === state);
      const actual = (await this.read(name, "state")) as string;
      return actual !== state && "!" + actual;
    },
    apart: async (from, to, min, max = "Infinity") => {
      const number = async (path: string) =>
        path === "now" ? Date.now() : Number(await this.read(path[0]!, path.slice(2))) || NaN;
      const difference = -(await number(from)) + (await number(to));
      return !(difference >= Number(min) && difference <= Number(max)) && `!${difference}`;
    },
    notes: async (count) => {
      await poll(() => this.noted.length >= Number(count));
      return this.noted.slice(0, Number(count)).map((note) => note());
    },
    sleep: (ms) => sleep(Number(ms)),
    cancel: (name) => this.job(name).cancel(),
    seal: (name) => this.job(name).seal(),
    delete: (name) => this.job(name).delete(),
    retry: async (name, as, script = "") =>
      this.named(
        as,
        await (script ? this.job(name).retryWith("program", [this.key, script]) : this.job(name).retry()),
      ),
    update: async (name, ...words) => {
      const updated = await (words.length
        ? this.job(name).update(this.options(words))
        : this.job(name).runNow());
      return [updated.changed, updated.state, updated.priority, updated.dueAt];
    },
    run_now: (name) => this.steps["update"]!(name),
    stream: async (name) => {
      let text = "",
        rest: unknown[] = [];
      try {
        for await (const chunk of this.job(name).stream()) {
          text += chunk.text;
          if (chunk.progress) rest = [this.show(chunk.progress, "progress")];
        }
      } catch (error) {
        if ((error as Error).name !== "JobError") throw error;
        rest.push(error);
      }
      return [text, ...rest];
    },
    why: async (name) => {
      const { state, constraints } = await this.job(name).why();
      return [state, constraints.length > 0];
    },
    find: async (...words) => {
      const found = [];
      for await (const { id } of this.client.jobs(this.options(words))) found.push(this.names.get(id));
      return found;
    },
    limit: (name, ...words) => this.client.limits.set(name, this.options(words)),
    pause_limit: (name) => this.client.limits.pause(name),
    resume_limit: (name) => this.client.limits.resume(name),
    delete_limit: (name) => this.client.limits.delete(name),
    totals: async (name) => {
      const { totalStarts, totalCost } = await this.client.limits.get(name);
      return [totalStarts, totalCost];
    },
    call: (what, name) => {
      const { client } = this;
      const calls: Record<string, () => Promise<unknown>> = {
        cancel_jobs: () => client.cancelMany({ queue: name }),
        retry_jobs: () => client.retryMany({ queue: name }),
        update_jobs: () => client.updateMany({ queue: name }, { priority: 1 }),
        delete_jobs: () => client.deleteMany({ queue: name }),
        queues: async () => (await client.queues.list()).length && "yes",
        set_queue: async () => (await client.queues.set(name, { maxRunning: 1 })).name,
        pause_queue: () => client.queues.pause(name),
        watch_queue: async () => (await first(client.queues.watch(name)))?.name,
        set_user: async () => void (await client.users.set(name, { weight: 2 })),
        shares: () => client.queues.shares(name),
        put_schedule: async () =>
          (await client.schedules.put({ name, spec: "@yearly" }, "idle", null)).change,
        trigger_schedule: () => client.schedules.trigger(name),
        coordinator: () => client.schedules.coordinator(name),
        events: async () => (await first(client.events({ after: "0", queue: name }), ({ job }) => job))?.kind,
        worker: () =>
          new Worker(client, { lanes: `${name}:1` })
            .handle("program", scripted)
            .run({ signal: AbortSignal.timeout(100) }),
      };
      return calls[what]!();
    },
  };
}
