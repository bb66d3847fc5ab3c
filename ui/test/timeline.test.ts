import assert from "node:assert/strict";
import { test } from "node:test";
import {
  button,
  call,
  confirm,
  dialog,
  enqueue,
  failNext,
  fill,
  getJob,
  input,
  inspect,
  markup,
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";
import { Hands } from "./town.js";

// Resumable jobs in a real browser that is signed in with one user's key.

const rows = () =>
  signed.page.getByRole("list", { name: "Attempts, steps, children and signals" }).getByRole("listitem");
const row = (name: string) => rows().filter({ has: signed.page.getByTitle(name, { exact: true }) });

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
  await row(markup).getByRole("button").click();
  await dialog().getByText(`"secret": "<img`).waitFor();
  await inspect("timeline-value");
  await confirm("Close");

  await row("cover").getByRole("link").click();
  await sees("child cover of job");
  await signed.page.locator("main").getByRole("link", { name: id, exact: true }).click();
  await signed.page.getByRole("link", { name: "List 2 children" }).click();
  await sees("2 matching jobs");
  assert.deepEqual(await signed.page.locator(".jobs td.num a").allInnerTexts(), [back, cover]);

  await gpu.finish((await gpu.claim(0))!);
  await (await attempt(worker)).end({ suspend: { signal: "approved", timeoutMs: 172_800_000 }, cost: 0 });
  await signed.shows(
    `jobs/${id}`,
    /gets the signal "approved"/,
    /Total cost 1,200/,
    /cost 0/,
    /approved waiting/,
  );
  await inspect("timeline-signal");
  await button("Send signal…").last().click();
  assert.equal(await input("Name").inputValue(), "approved");
  await fill({ Value: "yes" });
  await confirm("Send", /not valid JSON/);
  await inspect("signal-form");
  await fill({ Value: "9007199254740993" });
  await confirm("Send");
  await row("approved").getByText("received").waitFor();
  assert.equal((await signed.client.job(id).checkpoints({ values: true })).at(-1)!.value, 9007199254740993n);
  await button("Send signal…").click();
  await fill({ Name: "approved" });
  await confirm("Send", /already sent/);

  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(`jobs/${id}`, /approved received/);
  assert.equal(await button("Send signal…").count(), 0);
  await signInAs("client", { users: ["bob"] });
  assert.doesNotMatch(await signed.shows(`jobs/${id}`, /another user/), /Timeline|approved|cover|1,200/);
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
  await button("Repair…").waitFor();
  await inspect("child");
  await signed.shows(`jobs/${id}`, new RegExp(`its child, job ${child}, did not succeed`), /plan saved/);
  await inspect("timeline-failed");
  await button("Retry fresh…").click();
  await confirm("Retry fresh");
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

test("a timeline of 10,000 checkpoints can be scrolled and searched", async () => {
  const id = await enqueue("long"),
    run = await attempt(await startWorker("long"));
  for (let page = 0; page < 10; page++) {
    const names = Array.from({ length: 1000 }, (_, i) => `item:${page}${String(i).padStart(3, "0")}`);
    if (page === 5) await run.enqueue("nobody", names);
    else await run.save("STEP", Object.fromEntries(names.map((name) => [name, "1"])), 1);
  }
  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(`jobs/${id}`, /9,000 saved steps/, /10,001 rows/);
  assert((await rows().count()) < 50);
  await signed.page
    .getByRole("group", { name: "Chart" })
    .evaluate((chart) => chart.scrollTo(0, chart.scrollHeight));
  await row("item:9999").waitFor();
  await inspect("timeline-long");
  await signed.page.getByLabel("Search the timeline").fill("child pending :512");
  await sees("10 of 10,001 rows");
  assert.equal(await rows().count(), 10);
});
