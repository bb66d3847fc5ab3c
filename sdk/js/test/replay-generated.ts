// Generates handlers, interrupts each at every point, and compares it with a run without that interruption.
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import type { Client, Job } from "../src/index.js";
import { current } from "../src/worker/current.js";
import { Worker, type DurableRun } from "../src/worker/index.js";
import type { Running } from "../src/worker/run.js";
import { gate } from "./replay-handlers.js";

export async function outputOf(job: Job): Promise<string> {
  let text = "";
  for await (const chunk of job.stream()) text = (chunk.restarted ? "" : text) + chunk.text;
  return text;
}

const kinds = ["nested", "step", "fallback", "retry", "race", "write", "child", "signals", "sleep"] as const;
const interruptions = ["suspend", "release", "kill"] as const;

interface Part {
  kind: (typeof kinds)[number];
  name: string;
  inner: Part[];
}

function generate(seed: number): Part[] {
  let state = seed,
    count = 0;
  const below = (n: number) => ((state = Math.imul(state, 1664525) + 1013904223) >>> 12) % n;
  const part = (kind: Part["kind"]): Part => ({
    kind,
    name: `${kind}${count++}`,
    inner: kind === "nested" ? [0, 1].map(() => part(kinds[below(kinds.length)]!)) : [],
  });
  const left = [...kinds];
  return Array.from({ length: 6 }, () => part(left.splice(below(left.length), 1)[0]!));
}

class Refused extends Error {}

/** Trial is one job. It outlives the attempts, so a step can tell that it is wrongly run again. */
class Trial {
  readonly points = new Set<string>();
  private readonly delivered = new Set<string>();

  constructor(
    readonly parts: Part[],
    private readonly at?: string,
    private readonly how?: (typeof interruptions)[number],
  ) {}

  async perform(run: DurableRun, parts: Part[]): Promise<unknown[]> {
    const values = [];
    for (const part of parts) {
      values.push((await this.part(run, part)) ?? null);
      await this.point(run, `after ${part.name}`);
    }
    return values;
  }

  private async point(run: DurableRun, name: string): Promise<void> {
    const isFirst = !this.points.has(name),
      running = current.getStore() as Running;
    this.points.add(name);
    if (name !== this.at) return;
    if (this.how === "suspend") return await run.sleep("interruption", 1100); // longer than any grace period
    if (!isFirst) return;
    // Like a dead worker, an attempt that has lost its claim saves and forgets nothing.
    if (this.how === "kill") running.stop("LOST_CLAIM");
    else await running.resumeState().release();
    throw run.signal.reason;
  }

  private async step(run: DurableRun, name: string, f: () => unknown, call = name): Promise<unknown> {
    const value = await run
      .step(name, async () => {
        if (this.delivered.has(call)) return "run again";
        return await f();
      })
      .catch((error: unknown) => {
        if (!(error instanceof Refused)) throw error;
      });
    this.delivered.add(call);
    return value;
  }

  private async part(run: DurableRun, { kind, name, inner }: Part): Promise<unknown> {
    const say = (text: string) => async () => {
      await run.write(`<${text}`);
      await this.point(run, `in ${text}`);
      await run.write(">");
      return text;
    };
    const refuse = () => say(name)().then(() => Promise.reject(new Refused())),
      other = `${name}b`;
    switch (kind) {
      case "step":
        return await this.step(run, name, say(name));
      case "nested":
        return await this.step(run, name, () => this.perform(run, inner));
      case "fallback":
      case "retry": {
        const first = await this.step(run, name, refuse);
        await this.point(run, `caught ${name}`);
        return first ?? (await this.step(run, kind === "retry" ? name : other, say(other), other));
      }
      case "race": {
        const decided = gate(),
          loser = this.step(run, other, () => decided.opened.then(() => other)),
          winner = await Promise.race([
            loser,
            this.step(run, name, () => run.write(name).then(() => name)),
          ]).finally(decided.open);
        await this.point(run, `decided ${name}`);
        return [winner, await loser];
      }
      case "write":
        return await run.write(`[${name}]`);
      case "child": {
        const child = await run.enqueue(name, "echo", name, { queue: run.queue });
        await this.point(run, `enqueued ${name}`);
        return await run.waitFor([child]);
      }
      case "signals":
        return await Promise.race(
          [other, "sent"].map((one) => run.waitForSignal(one, { timeoutMs: 600_000 })),
        );
      case "sleep":
        return await run.sleep(name, 1);
    }
  }
}

/** checkGenerated tries `count` seeds from `first`, or from the environment variable SEED. */
export async function checkGenerated(
  t: TestContext,
  client: Client,
  first: number,
  count: number,
): Promise<void> {
  const trials: Trial[] = [],
    worker = new Worker(client, { lanes: "generated:100" })
      .handle("echo", (text) => text)
      .handle("trial", (i: number, run) => trials[i]!.perform(run, trials[i]!.parts));
  const observe = async (trial: Trial) => {
    const job = await client.enqueue("trial", trials.push(trial) - 1, {
      queue: "generated",
      backoffFirstMs: 1,
    });
    if (JSON.stringify(trial.parts).includes("signals")) await job.signal("sent", "yes");
    return { output: await outputOf(job), result: await job.wait() };
  };
  void worker.run({ signal: t.signal });
  try {
    for (let i = 0; i < count; i++) {
      const seed = Number(process.env["SEED"] ?? first) + i,
        reference = new Trial(generate(seed)),
        expected = await observe(reference);
      assert.doesNotMatch(JSON.stringify(expected), /run again/, `SEED=${seed}`);
      const checks = [...reference.points].flatMap((at) =>
        interruptions.map(async (how) => {
          const got = await observe(new Trial(reference.parts, at, how)),
            trial = `SEED=${seed}: ${how} ${at}`;
          assert.deepEqual({ trial, ...got }, { trial, ...expected });
        }),
      );
      await Promise.all(checks);
    }
    t.diagnostic(`${trials.length} jobs`);
  } finally {
    await worker.stop();
  }
}
