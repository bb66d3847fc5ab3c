// Programs with steps, children and signals, which must give the same results in a cluster and in the fake.
import assert from "node:assert/strict";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import type { Client, EnqueueOptions, Job, JobInfo } from "../src/index.js";
import { all, fails } from "./setup.js";

/** World has one queue, with one slot for the handlers of resume-handlers.ts. */
export class World {
  readonly log: string;
  private seen = 0;

  constructor(
    t: TestContext,
    readonly client: Client,
    readonly queue: string,
    /** tick lets a little time pass. */
    private readonly tick: () => Promise<unknown> = () => setTimeout(5),
  ) {
    const dir = mkdtempSync(join(tmpdir(), "fairlane-resume-"));
    t.after(() => rmSync(dir, { recursive: true }));
    this.log = join(dir, "calls");
  }

  start(kind: string, mode?: string, options: EnqueueOptions = {}): Promise<Job> {
    const { log, queue } = this;
    return this.client.enqueue(kind, { log, mode }, { queue, user: "ana", backoffFirstMs: 1, ...options });
  }

  /** calls returns the paid calls since the last time. Deleting the file would lose a concurrent write. */
  calls(): string[] {
    if (!existsSync(this.log)) return [];
    const lines = readFileSync(this.log, "utf8").split("\n").slice(this.seen, -1);
    this.seen += lines.length;
    return lines;
  }

  async until<T>(read: () => T | Promise<T>): Promise<NonNullable<T>> {
    for (const end = Date.now() + 60_000; Date.now() < end; await this.tick()) {
      const value = await read();
      if (value) return value;
    }
    throw new Error(`timed out waiting for ${String(read)}`);
  }

  suspended(job: Job, signal?: string): Promise<JobInfo> {
    return this.until(async () => {
      const info = await job.get();
      assert(!info.finishedAt, `the job has ${info.state}: ${info.error}`);
      return info.suspension && info.suspension.signal === signal ? info : undefined;
    });
  }

  async children(parent: { id: string }): Promise<JobInfo[]> {
    return (await all(this.client.jobs({ parent }))).reverse();
  }
}

export const names = async (job: Job): Promise<string[]> =>
  (await job.checkpoints()).map(({ type, name }) => `${type} ${name}`);

export const programs: Record<string, (w: World) => Promise<void>> = {
  async "a parent and its children complete on one slot, under a limit of one"(w) {
    const job = await w.start("book", undefined, { limitedBy: "one", maxAttempts: 1 }),
      waiting = await w.suspended(job, "approved");
    assert.deepEqual([waiting.state, waiting.charged, waiting.children?.succeeded], ["scheduled", 0, 3]);
    assert.deepEqual(await names(job), ["step outline", "child cover", "child page:0", "child page:1"]);
    assert.deepEqual((await job.checkpoints({ values: true }))[0]!.value, ["a", "b"]);
    await assert.rejects(job.runNow(), fails("WRONG_STATE"));
    assert.equal(await job.signal("approved", { by: "eve" }), true);
    assert.deepEqual(await job.wait(), [[52, 50], "BA", "eve"]);
    assert.deepEqual(w.calls(), ["outline", "draw a", "draw b", "bind"]);
    assert.deepEqual(
      (await w.children(job)).map(({ childName, user, parent }) => [childName, user, parent]),
      ["page:0", "page:1", "cover"].map((name) => [name, "ana", job.id]),
    );
    const attempts = await job.attempts(),
      { totalCost, attemptCosts } = await job.get();
    for (const { outcome, cost, number } of attempts)
      assert.deepEqual([outcome, cost], [number < attempts.length ? "suspended" : "succeeded", number]);
    assert.deepEqual([totalCost, attemptCosts?.[2]], [attempts.reduce((sum, one) => sum + one.number, 0), 2]);
    await assert.rejects(job.signal("other"), fails("WRONG_STATE"));
  },

  async "a step returns the same decoded value in every attempt, and a failure forgets its error"(w) {
    const job = await w.start("values");
    assert.deepEqual(await job.wait(), ["ok", 2, "short"]);
    assert.match((await job.attempts())[0]!.error!, /again/);
    assert.deepEqual(w.calls(), ["date", "none", "nil", "big", "empty", "json"]);
  },

  async "a timeout stays a timeout, and differs from a signal without a value"(w) {
    const job = await w.start("timeouts");
    assert.equal(await job.signal("empty"), true);
    assert.equal(await job.signal("empty", "second"), false);
    await w.suspended(job, "more");
    await assert.rejects(job.signal("late", 1), fails("WRONG_STATE"));
    await job.signal("more");
    assert.deepEqual(await job.wait(), [null, "late timed out"]);

    const impatient = await w.start("impatient");
    await w.until(async () => (await impatient.get()).finishedAt);
    const { error, attempt } = await impatient.get();
    assert.match(error, /SignalTimeout: the signal "never"/);
    assert.equal(attempt, 2);
  },

  async "catching a suspension changes nothing, and a running step is saved first"(w) {
    for (const mode of ["return", "throw"]) {
      const job = await w.start("swallow", mode);
      assert.equal((await w.suspended(job, "go")).charged, 0);
      assert.deepEqual(await names(job), ["step slow"]);
      await job.signal("go", "real");
      assert.deepEqual(await job.wait(), [1, "real"]);
      assert.deepEqual(w.calls().sort(), ["SUSPENDED,SUSPENDED,SUSPENDED", "slow"]);
    }
  },

  async "a failure waits for a step that is still running"(w) {
    assert.deepEqual(await (await w.start("concurrent")).wait(), [1, 2]);
    assert.deepEqual(w.calls(), ["slow"]);
  },

  async "a deploy can change the steps, and a forgotten child delays the dependents"(w) {
    const job = await w.start("deployed"),
      dependent = await w.start("raw", undefined, { after: job, when: "ended" });
    assert.deepEqual(await job.wait(), ["new2", "c1", "a1"]);
    assert.deepEqual(w.calls(), ["a", "b", "c", "new"]);
    assert.equal((await dependent.get()).prerequisites?.unfinished, 1);
    await w.client.job((await w.children(job))[0]!.id).cancel();
    await dependent.wait();
  },

  async "a failed child fails its parent, and a retry runs only that child"(w) {
    assert.deepEqual(await (await w.start("parent", "ended")).wait(), ["failed undefined", "succeeded GOOD"]);
    const job = await w.start("parent"),
      failed = await job.ended();
    assert.match(failed.error, /incomplete[^]*child "bad" \(job \d+\) failed: Error: no ink/);
    assert.deepEqual([failed.charged, failed.failedChild], [1, (await w.children(job))[1]!.id]);
    w.calls();
    writeFileSync(w.log + ".fixed", "");
    const key = (await job.checkpoints({ values: true }))[0]!.value;
    assert.deepEqual(await (await job.retry()).wait(), [key, "GOOD", "BAD"]);
    assert.deepEqual(w.calls(), ["draw bad"]);
  },

  async "a retry keeps the key of a step that was never saved"(w) {
    const job = await w.start("unsaved", undefined, { maxAttempts: 1 });
    await job.ended();
    await (await job.retry()).ended();
    const [first, ...later] = w.calls();
    assert.deepEqual(later, [first]);
  },

  async "a fresh retry starts over, with other step keys"(w) {
    const job = await w.start("parent");
    await job.ended();
    w.calls();
    writeFileSync(w.log + ".fixed", "");
    const old = (await job.checkpoints({ values: true }))[0]!.value;
    const fresh = await job.retry({ fresh: true });
    const [key, ...results] = (await fresh.wait()) as string[];
    assert.notEqual(key, old);
    assert.deepEqual(results, ["GOOD", "BAD"]);
    assert.deepEqual(w.calls(), ["key", "draw good", "draw bad"]);
  },

  async "a deleted child is reported, and does not run again"(w) {
    const job = await w.start("parent");
    await job.ended();
    await w.client.job((await w.children(job))[0]!.id).delete();
    w.calls();
    writeFileSync(w.log + ".fixed", "");
    const { error, charged } = await (await job.retry()).ended();
    assert.match(error, /the child "good" \(job \d+\) was deleted/);
    assert.deepEqual([charged, w.calls()], [1, ["draw bad"]]);
  },

  async "cancelling a suspended parent reaches its grandchildren"(w) {
    const job = await w.start("nested", "1");
    await w.suspended(job);
    const child = w.client.job((await w.children(job))[0]!.id);
    await w.suspended(child);
    await job.cancel();
    assert.equal((await w.client.job((await w.children(child))[0]!.id).ended()).state, "cancelled");
  },

  async "a step that ends after a cancel is saved, and no other begins"(w) {
    const job = await w.start("stopped");
    await w.until(() => w.calls().length);
    await job.cancel();
    assert.deepEqual(await w.until(() => w.calls()[0]), "CANCELLED true");
    assert.deepEqual(await names(job), ["step first"]);
  },

  async "a mistake in the handler fails the job permanently, with its cause"(w) {
    const errors = {
      stepTwice: /step "a" is used twice/,
      longName: /name of a step .* expected 1 to 128 bytes/,
      notAFunction: /function of step a is of type Promise/,
      notJSON: /value of step "a" cannot be saved.*Map/,
      tooLarge: /value of step "a" is 262146 bytes.*store/,
      tooMuch: /cursor "c10" was not saved/,
      childTwice: /child "a" is enqueued twice/,
      otherKind: /child "a" already exists with the kind idle/,
      notAwaited: /without waiting for its child "forgotten"/,
      forbidden: /child "a": option unique is set/,
      forbiddenDefault: /option idempotencyKey is a default of the task/,
      otherUser: /belongs to its parent's user/,
      noTimeout: /timeoutMs is undefined/,
      notAChild: /children\[0\] is not a child/,
    };
    for (const [mode, expected] of Object.entries(errors)) {
      const { state, error, attempt } = await (await w.start("mistake", mode)).ended();
      assert.match(error, expected);
      assert.deepEqual([state, attempt], ["failed", mode === "otherKind" ? 2 : 1], mode);
    }
    assert.deepEqual(w.calls(), ["paid"]);
  },
};
