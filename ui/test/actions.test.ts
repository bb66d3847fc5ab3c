import assert from "node:assert/strict";
import { test } from "node:test";
import type { Route } from "playwright-core";
import type { Queue } from "../src/api.js";
import { term } from "../src/words.js";
import {
  button,
  call,
  confirm,
  dialog,
  enqueue,
  failNext,
  fill,
  getJob,
  inspect,
  markup,
  openRow,
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";

// Finding and changing jobs in a real browser, with a client key for one user and one queue.

const hourMs = 3_600_000,
  delayed = { delayMs: hourMs },
  slowRetries = { limits: { backoffFirstMs: hourMs, backoffMostMs: hourMs } },
  trace = `Traceback (most recent call last):\n  File "send.py", line 7, in send\n    connect()\n\x1b[31mSMTPError\x1b[0m: ${markup}`,
  longName = "worker" + "0123456789".repeat(9) + markup;

const asAna = (queue: string) => signInAs("client", { users: ["ana"], queues: [queue] });
const search = (line: string, ...texts: RegExp[]) =>
  signed.shows(`jobs?f=${encodeURIComponent(line)}`, ...texts);
const listed = () => signed.page.locator("tr[data-row] a.plain").allInnerTexts();
const checkbox = (name: string) => signed.page.getByRole("checkbox", { name, exact: true });
const counts = async (name: string) =>
  (await call<{ queue: Queue }>("QueueService/GetQueue", { name })).queue.counts;

test("a retrying job shows its attempts, and can be updated, run, cancelled and deleted", async () => {
  await call("QueueService/SetQueue", { name: "mail", settings: { priorityCeiling: 5 } });
  const options = { ...slowRetries, idempotencyKey: "once" },
    id = await enqueue("mail", options),
    worker = await startWorker("mail", longName);
  await failNext(worker, trace);
  await asAna("mail");
  const { page } = signed;
  await signed.shows("queues", /Pending Retrying Running .* mail 0 1 0/, /1 job is waiting to retry/);
  await inspect("queues");
  await signed.shows("queues/mail", /1 job is waiting to retry/, /retrying 1 pending 0/, /Throughput/);
  await inspect("queue");
  await signed.shows(`jobs/${id}`, /retrying/, /Attempt 1 SMTPError.* failed \d+( ms|s)/);
  await openRow("Attempt 1", /^worker0123/);
  const error = page.getByRole("region", { name: "Error" }).locator("pre");
  assert.match(await error.innerText(), /\n {4}connect\(\)\nSMTPError: <img/);
  assert.match(await error.evaluate((pre) => getComputedStyle(pre).fontFamily), /monospace/);
  assert.equal(await button(/Delete|Retry/).count(), 0);
  await inspect("job-retrying");

  await button("Change priority…").click();
  await fill({ Priority: markup });
  await confirm("Update", /Priority: enter a whole number/);
  await inspect("priority");
  await fill({ Priority: "9" });
  await confirm("Update");
  assert.equal((await getJob(id)).priority, 5);

  const year = new Date().getFullYear() + 2;
  await button("Change start time…").click();
  await fill({ Delay: "2h", "Run at": `${year}-01-02T03:04:05` });
  await confirm("Update", /either a delay or a time/);
  await inspect("start");
  await fill({ Delay: "" });
  await confirm("Update");
  assert.equal(Number((await getJob(id)).dueMs), new Date(year, 0, 2, 3, 4, 5).getTime());

  await button("Run now").click();
  await button("Run now").waitFor({ state: "detached" });
  const claim = (await worker.claim(0))!;
  await worker.progress(claim, 0.5, "\x1b[1mhalfway", `\x1b[32msent\x1b[0m ${markup}\n`);
  await signed.shows(`jobs/${id}`, /sent <img/, /Attempt 1 SMTPError.* failed .* Attempt 2 running/);
  assert.equal(await button(/Change|Delete/).count(), 0);
  await openRow("Attempt 1", "connect()");
  await openRow("Attempt 2", "sent <img");
  await inspect("job-running");

  await button("Cancel").click();
  await button("Delete…").click();
  await sees(/keeps the idempotency key .* does not erase the job from the Raft log or from backups/);
  await confirm("Delete", /no longer claimed/);
  await inspect("delete");
  await worker.finish(claim, "stopped").catch((cause: Error) => assert.match(cause.message, /cancelled/));
  await confirm("Delete");
  await page.waitForURL(/jobs$/);
  await assert.rejects(getJob(id), { reason: "UNKNOWN_JOB" });
  assert.equal(await enqueue("mail", options), id);
});

test("jobs are found by ID, key, worker, error and retrying, and a partial search continues", async () => {
  const worker = await startWorker("find", markup),
    options = { ...slowRetries, idempotencyKey: markup },
    id = await enqueue("find", options);
  await failNext(worker, trace);
  await enqueue("find", { ...options, user: "ben" });
  await failNext(worker, trace, true);
  for (let i = 0; i < 5; i++) await enqueue("find", delayed);
  await asAna("find");
  for (const line of [
    id,
    term("key", markup),
    term("worker", markup),
    term("error", markup.toUpperCase()),
    "state:retrying queue:find",
  ]) {
    await search(line, /1 matching job/);
    assert.deepEqual(await listed(), [id], line);
  }
  assert.match(await signed.page.locator(".chip[aria-current=true]").innerText(), /^retrying\s1$/);
  await inspect("search");

  // With a lower scan limit, the server stops as it would in a large cluster.
  await signed.page.route("**/*JobService/List", (route) =>
    route.continue({ postData: { ...(route.request().postDataJSON() as object), maxLooked: 1 } }),
  );
  assert.doesNotMatch(await search("error:smtperror", /This search is partial/), /No jobs match/);
  await inspect("partial");
  await signed.page.getByRole("link", { name: "Continue search" }).click();
  await sees("1 job before");
  assert.deepEqual(await listed(), [id]);
});

test("each action changes only the selected rows", async () => {
  const first = await enqueue("rows", delayed),
    second = await enqueue("rows", delayed),
    unselected = await getJob(await enqueue("rows", delayed)),
    bens = await enqueue("rows", { ...delayed, user: "ben" });
  await asAna("rows");
  await search("queue:rows", /4 matching jobs/);
  assert.equal(await checkbox(`Select job ${bens}`).count(), 0);
  await checkbox("Select all jobs on this page").check();
  await sees("3 selected");
  await inspect("selected");
  await button("Clear selection").click();
  const apply = async (action: string, verb: string, values = {}): Promise<void> => {
    for (const id of [first, second]) await checkbox(`Select job ${id}`).check();
    await button(action).click();
    await fill(values);
    await confirm(`${verb} 2`);
  };
  await apply("Change priority of selected jobs", "Update", { Priority: "-3" });
  assert.equal((await getJob(first)).priority, -3);
  await apply("Change start time of selected jobs", "Update", { Delay: "2d" });
  assert(Number((await getJob(second)).dueMs) > Date.now() + 47 * hourMs);
  await apply("Run now: selected jobs", "Run");
  assert.deepEqual(await counts("rows"), { scheduled: "2", pending: "2" });
  await apply("Cancel selected jobs", "Cancel");
  await sees("Cancelled 2 jobs.");
  await search("queue:rows", /cancelled 2/);
  await apply("Retry selected jobs", "Retry");
  assert.deepEqual(await counts("rows"), { scheduled: "2", pending: "2", cancelled: "2" });

  // A job that cannot be changed is reported, and does not stop the others.
  await search("queue:rows", /6 matching jobs/);
  await checkbox("Select all jobs on this page").check();
  await button("Delete selected jobs").click();
  await sees("does not apply to 3 of the 5 selected jobs");
  await call("JobControlService/DeleteJob", { id: first });
  await confirm("Delete 2", /Deleted 1 of 2 jobs\. The first error was/);
  await inspect("refused");
  assert.deepEqual(await counts("rows"), { scheduled: "2", pending: "2" });
  assert.deepEqual(await getJob(unselected.id), unselected);
});

test("all matches are changed in batches, with progress, and the change can be stopped", async () => {
  const oldest = await enqueue("many", delayed),
    jobs = Array.from({ length: 1000 }, () => ({ kind: "send", queue: "many", user: "ana", ...delayed }));
  for (let i = 0; i < 2; i++) await call("JobService/EnqueueMany", { jobs });
  const bens = await getJob(await enqueue("many", { ...delayed, user: "ben" }));
  await asAna("many");
  await search("queue:many", /The newest 50 jobs/);
  const { page } = signed;
  let hold: (route: Route) => void;
  const secondBatch = new Promise<Route>((resolve) => (hold = resolve));
  await page.route("**/UpdateMany", (route) =>
    (route.request().postDataJSON() as { beforeId: string }).beforeId === "0"
      ? route.continue()
      : hold(route),
  );
  await button("Run now: all matching jobs").click();
  await button("Run 2,001").click();
  await sees("Processed 1,000 of 2,001 jobs");
  await confirm("Stop");
  await (await secondBatch).continue();
  await sees("2,000 of 2,001 jobs. You stopped the rest.");
  await page.unrouteAll();
  assert.deepEqual(await counts("many"), { scheduled: "2", pending: "2000" });

  await button("Change priority of all matching jobs").click();
  await fill({ Priority: "7" });
  await inspect("bulk");
  const late = await enqueue("many");
  await confirm("Update 2,001");
  assert.equal((await getJob(oldest)).priority, 7);
  assert.equal((await getJob(late)).priority, undefined);
  await call("JobService/Cancel", { id: late });
  await call("JobControlService/DeleteJob", { id: late });

  await button("Change start time of all matching jobs").click();
  await fill({ Delay: "1d" });
  await confirm("Update 2,001");
  assert.deepEqual(await counts("many"), { scheduled: "2002" });
  await button("Cancel all matching jobs").click();
  await confirm("Cancel 2,001");
  await button("Delete all matching jobs").click();
  await dialog().getByText("does not erase the job from the Raft log").waitFor();
  await confirm("Delete 2,001");
  assert.deepEqual(await counts("many"), { scheduled: "1" });
  assert.deepEqual(await getJob(bens.id), bens);
});

test("retried failures are left out of counts, error groups and bulk actions", async () => {
  const worker = await startWorker("open"),
    ids: string[] = [];
  for (const error of ["fixed", "first open", "second open"]) {
    ids.push(await enqueue("open"));
    await failNext(worker, error, true);
  }
  await call("JobService/Retry", { id: ids[0] });
  await asAna("open");
  await signed.shows("queues/open", /failed 2 /);
  await search("queue:open", /failed 2 /);
  await search("state:failed queue:open retried:show", /3 matching jobs .* retried as \d+ pending/);
  assert.deepEqual((await signed.page.locator(".errs code").allInnerTexts()).sort(), [
    "first open",
    "second open",
  ]);
  await signed.page.getByRole("link", { name: "Hide retried jobs" }).click();
  await sees("2 matching jobs");
  await button("Delete all matching jobs").click();
  await dialog().getByText("--not-retried").waitFor();
  await confirm("Delete 2");
  assert.equal((await getJob(ids[0]!)).error, "fixed");
});

test("actions that a key does not allow are hidden", async () => {
  const id = await enqueue("rights", delayed),
    actions = /Run|Change|Cancel|Retry|Delete|New job|Edit/;
  await signInAs("viewer", { users: ["ana"] });
  await search("queue:rights", /1 matching job/);
  await sees("Signed in as");
  assert.equal(await button(actions).or(signed.page.getByRole("checkbox")).count(), 0);
  await signed.page.getByRole("link", { name: id, exact: true }).click();
  await sees("Conditions for starting");
  assert.equal(await button(actions).count(), 0);

  await signInAs("client", { users: ["ben"] });
  await signed.shows(`jobs/${id}`, /belongs to another user/);
  await sees("Signed in as");
  assert.equal(await button(actions).count(), 0);
  await signed.shows("queues/rights");
  await button("New job…").waitFor();
  assert.equal(await button("Edit settings…").count(), 0);
});
