import assert from "node:assert/strict";
import { test } from "node:test";
import {
  button,
  call,
  choose,
  confirm,
  dialog,
  enqueue,
  failNext,
  fill,
  getJob,
  input,
  inspect,
  markup,
  openRow,
  row,
  rows,
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";
import { Hands } from "./town.js";

// Resumable jobs in a real browser that is signed in with one user's key.

/** attempt claims the next job, and returns what a handler can do with it. */
async function attempt(worker: Hands) {
  const claim = (await worker.claim(0))!,
    holder = { session: worker.session, fence: claim.fence };
  let sequence = 0;
  return {
    save: (type: string, values: Record<string, string>, durationMs = 0) =>
      call("ResumeService/SaveCheckpoints", {
        ...holder,
        sequence: ++sequence,
        checkpoints: Object.entries(values).map(([name, value]) => ({
          type: "CHECKPOINT_TYPE_" + type,
          name,
          value: btoa(value),
          durationMs,
        })),
      }),
    report: (more: object) =>
      call("ResumeService/SaveCheckpoints", { ...holder, sequence: ++sequence, ...more }),
    async enqueue(queue: string, names: string[]) {
      const children = names.map((name) => ({ name, job: { kind: "draw", queue } }));
      return (await call<{ ids: string[] }>("ResumeService/EnqueueChildren", { ...holder, children })).ids;
    },
    end: (outcome: object) => worker.end(claim, outcome),
  };
}

test("a job's page shows its steps, children and wait, and sends the signal", async () => {
  const id = await enqueue("book", { kind: "book" }),
    worker = await startWorker("book"),
    gpu = await startWorker("gpu");
  const first = await attempt(worker);
  await first.save("STEP", { [markup]: JSON.stringify({ secret: markup }) }, 5);
  await first.save("CURSOR", { page: "7" });
  const [cover, back] = await first.enqueue("gpu", ["cover", "back"]);
  await first.end({ suspend: {}, cost: 1200 });

  await signInAs("client", { users: ["ana"] });
  const text = await signed.shows(
    `jobs/${id}`,
    /suspended until its children have finished/,
    /2 of 2 are unfinished/,
    /cover/,
  );
  assert.doesNotMatch(text, /secret/);
  assert.equal(await button(/Run now|Change start time…/).count(), 0);
  await gpu.end((await gpu.claim(0))!, { success: {}, cost: 30 });
  await row("cover").getByText("succeeded").waitFor();
  await inspect("timeline-children");
  await openRow(markup, `"secret": "<img`);
  await openRow("cover", "cost 30");
  await inspect("timeline-value");

  await row("cover").getByRole("link").click();
  await sees("child cover of job");
  await signed.page.locator("main").getByRole("link", { name: id, exact: true }).click();
  await signed.page.getByRole("link", { name: "List 2 children" }).click();
  await sees("2 matching jobs");
  assert.deepEqual(await signed.page.locator(".jobs td.num a").allInnerTexts(), [back, cover]);

  await gpu.finish((await gpu.claim(0))!);
  await (await attempt(worker)).end({ suspend: { signal: "approved", timeoutMs: 172_800_000 }, cost: 0 });
  await signed.shows(`jobs/${id}`, /gets the signal "approved"/, /Total cost 1,200/, /approved waiting/);
  await openRow("Attempt 2", "cost 0");
  await inspect("timeline-signal");
  await button("Send signal…").last().click();
  await fill({ Name: "aproved", Value: "null" });
  await button("Send").click();
  await dialog().getByText('waits for the signal "approved", not for "aproved"').waitFor();
  await confirm("Close");
  await button("Send signal…").last().click();
  assert.equal(await input("Name").inputValue(), "approved");
  await fill({ Value: "yes" });
  await confirm("Send", /not valid JSON/);
  await inspect("signal-form");
  await fill({ Value: "9007199254740993" });
  await confirm("Send");
  await row("approved").getByText("received").waitFor();
  const saved = await signed.client.job(id).checkpoints({ values: true });
  assert.equal(saved.find(({ name }) => name === "approved")!.value, 9007199254740993n);
  await button("Send signal…").click();
  await fill({ Name: "approved", Value: "1" });
  await confirm("Send", /already sent/);

  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(`jobs/${id}`, /approved from client-\d+ received/);
  assert.equal(await button("Send signal…").count(), 0);
  await signInAs("client", { users: ["bob"] });
  assert.doesNotMatch(await signed.shows(`jobs/${id}`, /another user/), /approved|cover|1,200|client-/);
  assert.equal(await button("Send signal…").count(), 0);
});

test("a parent names the child that failed it, and can be retried fresh", async () => {
  const id = await enqueue("album"),
    worker = await startWorker("album");
  const first = await attempt(worker);
  await first.save("STEP", { plan: "1" });
  const [child] = await first.enqueue("album", [markup]);
  await first.end({ suspend: {} });
  await failNext(worker, "no ink", true);
  await (await attempt(worker)).end({ failure: { error: "child failed", discard: true, cause: child } });

  await signInAs("client", { users: ["ana"] });
  await signed.shows(`jobs/${child}`, /no ink/);
  await button("Retry…").click();
  await dialog().getByText("2 jobs will run again").waitFor();
  await inspect("child");
  await signed.shows(`jobs/${id}`, new RegExp(`its child, job ${child}, did not succeed`), /plan saved/);
  await inspect("timeline-failed");
  await button("Retry…").click();
  await dialog().getByText("1 unsuccessful child will also run again").waitFor();
  assert.equal(
    await dialog()
      .getByRole("group", { name: "Children that will run" })
      .getByText(child!, { exact: true })
      .count(),
    1,
  );
  await inspect("retry-parent");
  await choose("From a step");
  await input("Step or signal").selectOption("plan");
  await dialog().getByText("2 checkpoints will be forgotten").waitFor();
  await inspect("retry-from");
  await choose("From the start");
  await dialog().getByText("--fresh").waitFor();
  assert.doesNotMatch(await dialog().innerText(), /will also run|will be forgotten/);
  await confirm("Retry");
  const retry = (await getJob(id)).retriedAs!;
  await signed.page.waitForURL(`**/jobs/${retry}`);
  assert.deepEqual(await signed.client.job(retry).checkpoints(), []);
});

test("a job says that no worker can resume it", async () => {
  const id = await enqueue("old");
  await Hands.register(call, "old-sdk", "old:1", { resumable: false });
  await signed.client.job(id).signal("early");
  await signInAs("operator");
  await signed.shows(`jobs/${id}`, /no worker that serves queue old can resume jobs/, /none can resume jobs/);
  await inspect("no-resuming-worker");
  await signed.shows("workers", /old-sdk cannot resume jobs/);
});

test("hostile text in steps stays text, is read only when opened, and is hidden from other keys", async () => {
  await call("QueueService/SetQueue", { name: "kept", settings: { keepStepValues: true } });
  const id = await enqueue("kept", { limits: { backoffFirstMs: 3_600_000 } }),
    worker = await startWorker("kept"),
    named = (what: string): string => `${what} ${markup}`,
    first = await attempt(worker);
  const checkpoint = (type: string, name: string, value: string) => ({
    type: "CHECKPOINT_TYPE_" + type,
    name,
    value: btoa(value),
    output: btoa(named("output")),
  });
  await first.report({
    checkpoints: [
      checkpoint("STEP", named("good"), JSON.stringify(named("value"))),
      checkpoint("ERROR", "1:" + named("caught"), JSON.stringify({ message: named("message") })),
      checkpoint("ERROR", "1:sealed", "\xff\xfe"),
    ],
    waits: [{ name: "sleep:" + named("nap"), timeoutMs: 3_600_000 }],
    running: { steps: [{ name: named("slow"), durationMs: 1000 }] },
  });
  await signInAs("client", { users: ["bob"] });
  const secrets = /good|caught|slow|nap|broken|<img/;
  assert.doesNotMatch(await signed.shows(`jobs/${id}`, /another user/), secrets);

  await signInAs("client", { users: ["ana"] });
  const valuesRead: string[] = [];
  signed.page.on("request", (request) => {
    if (request.postData()?.includes('"values"'))
      valuesRead.push((request.postDataJSON() as { name: string }).name);
  });
  await signed.shows(`jobs/${id}`, /in step slow <img/, /sleep nap <img[^>]*> waiting/);
  await openRow(named("caught"), named("message"));
  await openRow("sealed", "2 bytes of binary data");
  assert.deepEqual(valuesRead, ["1:" + named("caught"), "1:sealed"]);
  await inspect("hostile-running");

  await first.end({ failure: { error: named("broken") } });
  await signed.shows("jobs?f=queue:kept", /failed in step slow <img[^>]*>: broken <img/);
  await inspect("hostile-list");
  await signInAs("client", { users: ["bob"] });
  assert.doesNotMatch(await signed.shows(`jobs/${id}`, /another user/), secrets);
  assert.doesNotMatch(await signed.shows("jobs?f=queue:kept", /matching job|No jobs match/), secrets);

  await signed.client.job(id).runNow();
  await (await attempt(worker)).end({ success: {} });
  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(
    `jobs/${id}`,
    /Attempts 2, of which 1 failed/,
    /slow <img[^>]*> broken <img[^>]*> failed/,
  );
  await openRow(named("good"), "value <img");
  await row(named("good")).getByText(named("output")).waitFor();
  await inspect("hostile-succeeded");
  assert.equal(
    await rows()
      .getByText(/^Attempt \d$/)
      .count(),
    2,
  );

  await signed.page.route("**/fairlane.v1.JobService/Get", async (route) => {
    const { job } = (await (await route.fetch()).json()) as { job: { finishedMs: string } };
    await route.fulfill({ json: { job: { ...job, enqueuedMs: String(Number(job.finishedMs) - 46_000) } } });
  });
  await signed.shows(`jobs/${id}`, /succeeded 46s for ana/);
});

test("a timeline of 10,000 checkpoints takes few requests and rows, and can be paged and searched", async (t) => {
  const id = await enqueue("long"),
    run = await attempt(await startWorker("long"));
  for (let page = 0; page < 10; page++) {
    const names = Array.from({ length: 1000 }, (_, i) => `item:${page}${String(i).padStart(3, "0")}`);
    if (page === 5) await run.enqueue("nobody", names);
    else await run.save("STEP", Object.fromEntries(names.map((name) => [name, "1"])), 1);
  }
  await signInAs("viewer", { users: ["ana"] });
  const { page } = signed,
    pages: string[] = [],
    began = performance.now();
  page.on("request", (request) => {
    if (request.url().endsWith("/ListCheckpoints")) pages.push(request.postData()!);
  });
  await page.goto(`${signed.cluster.endpoints[0]}/jobs/${id}`);
  await row("item:9999").waitFor();
  t.diagnostic(`opened in ${Math.round(performance.now() - began)} ms`);
  // A slow machine can begin a refresh, which repeats the same requests.
  assert.equal(new Set(pages).size, 10);
  assert.doesNotMatch(pages.join(), /"values"/);
  await sees("9,000 saved steps");
  assert.equal(await rows().count(), 40);
  await inspect("timeline-long");
  await button("Oldest").click();
  await row("item:0000").waitFor();
  await button("Later").click();
  await row("item:0050").waitFor();
  assert.equal(await rows().count(), 40);
  await page.getByLabel("Search the timeline").fill("child pending :512");
  await sees("10 of 10,002 rows");
  assert.equal(await rows().count(), 10);
});
