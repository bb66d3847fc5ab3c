import assert from "node:assert/strict";
import { test } from "node:test";
import { task } from "../src/index.js";
import { FakeCluster, FakeRun } from "../src/testing.js";
import { ChildFailed, SignalTimeout, Suspended, type ResumableRun } from "../src/worker/index.js";
import handlers from "./resume-handlers.js";
import { programs, World } from "./resume-programs.js";
import { quiet } from "./setup.js";

for (const [name, program] of Object.entries(programs))
  test(`FakeCluster: ${name}`, async (t) => {
    const fake = new FakeCluster(handlers, { logger: quiet });
    await fake.client.limits.set("one", { maxRunning: 1 });
    await program(new World(t, fake.client, "default", () => fake.advance(1)));
  });

const draw = task<string, string>("draw");
let outlines = 0;

async function book(topic: string, run: ResumableRun): Promise<string> {
  const outline = await run.step("outline", () => ({ title: topic, at: new Date(++outlines * 0) }));
  outline.at satisfies string;
  await run.save("seen", run.attempt);
  const [picture] = await run.waitFor([await run.enqueue("cover", draw, outline.title, { queue: "gpu" })]);
  const approved = await run.waitForSignal<boolean>("approved", { timeoutMs: 60_000 });
  return approved ? picture.toUpperCase() : "rejected";
}

test("FakeRun takes a handler through its attempts", async () => {
  outlines = 0;
  const first = new FakeRun({ id: "7" });
  await assert.rejects(first.call(book, "owls"), Suspended);
  assert.deepEqual(first.steps, { outline: { title: "owls", at: "1970-01-01T00:00:00.000Z" } });
  assert.deepEqual([first.suspension, first.cursors, first.run.stepKey("a")], [{}, { seen: 1 }, "7:a"]);
  assert.deepEqual(first.children, [
    { id: "1001", name: "cover", kind: "draw", args: "owls", options: { queue: "gpu" } },
  ]);

  const second = first.next({ children: { cover: { result: "owl.png" } } });
  await assert.rejects(book("owls", second.run), Suspended);
  assert.deepEqual(second.suspension, { signal: "approved", timeoutMs: 60_000 });

  const third = second.next({ signals: { approved: true } });
  assert.equal(await third.call(book, "owls"), "OWL.PNG");
  assert.deepEqual([outlines, third.run.attempt, third.run.charged, third.children.length], [1, 3, 0, 1]);
});

test("FakeRun starts in the middle, with failed children and timeouts", async () => {
  outlines = 0;
  const steps = { outline: { title: "saved" } };
  await assert.rejects(
    new FakeRun({ steps, children: { cover: { error: "no ink" } } }).call(book, ""),
    ChildFailed,
  );
  const late = new FakeRun({ steps, children: { cover: {} }, timedOut: ["approved"] });
  await assert.rejects(late.call(book, ""), SignalTimeout);
  assert.deepEqual([outlines, late.children[0]!.args], [0, "saved"]);
  await assert.rejects(
    new FakeRun().call((_, run) => run.enqueue("a", "idle"), null),
    /without waiting for its child "a"/,
  );
});

test("FakeCluster times a signal out only when the test advances its clock", async () => {
  const fake = new FakeCluster({ book }).handle(draw, (text) => text),
    job = await fake.client.enqueue("book", "owls"),
    ended = job.ended();
  await fake.untilSuspended(job, "approved");
  await fake.advance(59_999);
  assert.equal((await job.get()).suspension?.signal, "approved");
  await fake.advance(1);
  assert.match((await ended).error, /SignalTimeout/);
  await assert.rejects(fake.untilSuspended(job), /has finished as FAILED/);
});
