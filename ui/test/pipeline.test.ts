import assert from "node:assert/strict";
import { test } from "node:test";
import type { Job } from "../src/api.js";
import {
  button,
  call,
  choose,
  confirm,
  dialog,
  enqueue,
  failNext,
  getJob,
  inspect,
  markup,
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";
import type { Hands } from "./town.js";

// The tree of a pipeline, and its repair, in a real browser that is signed in with one user's key.

const rows = () => signed.page.getByRole("list", { name: "Jobs of the pipeline" }).getByRole("listitem");
const row = (id: string) =>
  rows().filter({ has: signed.page.locator(".tree-job > a, .tree-job > b").getByText(id, { exact: true }) });
const lead = () => signed.page.locator(".lead");
const succeedNext = async (worker: Hands) => worker.finish((await worker.claim(0))!);
const retryOf = async (id: string) => (await getJob(id)).retriedAs!;
const ended = (id: string) => signed.client.job(id).ended();

/** tree returns each row as its level and its job. */
const tree = () =>
  rows().evaluateAll((all) =>
    all.map(
      (one) => `${one.ariaLevel} ${one.querySelector(".tree-job > a, .tree-job > b")?.textContent ?? "more"}`,
    ),
  );

const step = (queue: string, task: string, options: object = {}) => ({
  task,
  options: { queue, user: "ana", ...options },
});

test("a pipeline shows its failure in context, and a repair first says what will run", async () => {
  const { client } = signed,
    onFinish = step("reports", "report");
  const order = await enqueue("orders", { kind: "order", options: { open: true } }),
    member = { batch: order };
  const moderate = await enqueue("book", { kind: "moderate", options: member }),
    book = await enqueue("book", { kind: "bind", options: { ...member, open: true, after: [moderate] } });
  const pages: string[] = [];
  for (let i = 0; i < 3; i++) pages.push(await enqueue("book", { options: { batch: book } }));
  const { id: publish } = await client.enqueue("publish", null, {
    ...member,
    queue: "book",
    user: "ana",
    after: book,
    onFinish,
  });
  const report = String(Number(publish) + 1),
    worker = await startWorker("book");
  await signInAs("client", { users: ["ana"] });
  await signed.shows(`jobs/${publish}`, /It is held up by job/, /callback/);
  assert.equal(await button(/Retry/).count(), 0);
  for (const id of [book, order]) await client.job(id).seal();
  for (let i = 0; i < 3; i++) await succeedNext(worker);
  await failNext(worker, `${markup} no ink`, true);

  await row(pages[2]!).getByText("no ink").waitFor();
  await lead().getByRole("link", { name: pages[2], exact: true }).waitFor();
  await ended(order);
  assert.deepEqual(await tree(), [
    `1 ${order}`,
    `2 ${moderate}`,
    `2 ${book}`,
    ...[2, 0, 1].map((i) => `3 ${pages[i]}`),
    `2 ${publish}`,
    `1 ${report}`,
  ]);
  assert.match(await row(book).innerText(), /sealed, 4 of 4 finished, 1 failed/);
  await inspect("pipeline");
  await button(`Members of batch ${book}`).click();
  await row(pages[2]!).waitFor({ state: "detached" });

  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(`jobs/${order}`, /no ink/);
  assert.equal(await button(/Retry/).count(), 0);

  await signInAs("client", { users: ["ana"] });
  await signed.shows(`jobs/${pages[0]}`, /Pipeline/);
  await button(`Retry job ${book}…`).click();
  await dialog().getByText("5 jobs will run again").waitFor();
  const planned = await dialog().locator("tbody td:first-child").allInnerTexts();
  assert.deepEqual(planned, [order, book, pages[2], publish, report]);
  assert.equal((await getJob(book)).retriedAs, undefined);
  await inspect("repair");
  await confirm("Retry 5");

  await signed.shows(`jobs/${book}`, new RegExp(`retry of ${pages[2]}`));
  await succeedNext(worker);
  await row(await retryOf(pages[2]!))
    .getByText("succeeded")
    .waitFor();
  await row(await retryOf(book))
    .getByRole("link", { name: book, exact: true })
    .waitFor();
  assert.equal(await button(/Retry/).count(), 0);
  await inspect("pipeline-repaired");
});

test("an old failure in a large batch comes first, and is repaired while the batch runs", async () => {
  const size = 2000,
    batch = await enqueue("zips", { kind: "zip", options: { open: true, when: "WHEN_ENDED" } });
  const [bad, unwanted] = [
    await enqueue("large", { options: { batch } }),
    await enqueue("idle", { options: { batch } }),
  ];
  await signed.client.enqueueMany(Array.from({ length: size }, () => step("idle", "draw", { batch })));
  await failNext(await startWorker("large"), "no ink", true);
  await signed.client.job(unwanted).cancel();

  await signInAs("client", { users: ["ana"] });
  await signed.shows(`jobs/${batch}`, /no ink/);
  assert.deepEqual((await tree()).slice(0, 3), [`1 ${batch}`, `2 ${bad}`, `2 ${unwanted}`]);
  assert.equal(await rows().count(), 12);
  await inspect("large-batch");
  await button("Show more members").click();
  await rows().nth(41).waitFor();

  await button("Retry…").click();
  await dialog().getByText("1 job will run again").waitFor();
  await confirm("Retry");
  await row(bad).waitFor({ state: "detached" });
});

test("a repair says which job it cannot retry, before and afterwards", async () => {
  const batch = await enqueue("zips", { kind: "zip", options: { open: true } });
  await enqueue("refused", { options: { batch } });
  const unwanted = await enqueue("idle", { options: { batch } });
  await failNext(await startWorker("refused"), "no ink", true);
  await signed.client.job(unwanted).cancel();
  await signed.shows(`jobs/${batch}`, /no ink/);
  await button("Retry…").click();
  await dialog().getByText(`Job ${unwanted} cannot be retried`).waitFor();
  await inspect("repair-refused");
  await dialog()
    .getByRole("button", { name: /^Retry/ })
    .click();
  await dialog().getByText(`Job ${unwanted} was not retried`).waitFor();
  await inspect("repair-result");
  await confirm("Close");
});

test("a long chain is loaded in parts and is not indented, and all matches can be repaired", async () => {
  const ids = (await signed.client.chain(Array.from({ length: 150 }, () => step("chain", "step")))).map(
    ({ id }) => id,
  );
  await failNext(await startWorker("chain"), "broken", true);
  await ended(ids.at(-1)!);
  await signInAs("client", { users: ["ana"] });
  await signed.shows(`jobs/${ids[75]}`, /Show earlier jobs/);
  assert.deepEqual(
    await tree(),
    ["more", ...ids.slice(70, 81), "more"].map((id) => `1 ${id}`),
  );
  await button("Show later jobs").click();
  await row(ids[110]!).waitFor();
  await inspect("chain");

  await signed.shows("jobs?f=queue:chain+state:failed", /1 matching job/);
  await button("Retry all matching jobs").click();
  await dialog().getByText("150 jobs will run again").waitFor();
  await dialog().getByText("and 50 more").waitFor();
  await confirm("Retry 150");
  await sees("Retried 150 jobs.");
  const filter = { queue: "chain", states: ["JOB_STATE_SCHEDULED", "JOB_STATE_PENDING"] };
  assert.equal((await call<{ jobs: Job[] }>("JobService/List", { filter, limit: 1000 })).jobs.length, 150);
});

test("a superseded job links to the newer one, and cannot be retried", async () => {
  const options = { unique: "doc", debounceMs: 3_600_000 },
    old = await enqueue("index", { options });
  await signed.client.job(old).runNow();
  await failNext(await startWorker("index"), "broken", true);
  const newer = await enqueue("index", { options });
  await signed.shows(`jobs/${old}`, new RegExp(`superseded by job ${newer}, a newer change`));
  assert.equal(await button(/Retry/).count(), 0);
});

test("a repair that continues says so, and an older cluster gets no new field", async () => {
  const [first, second] = await signed.client.chain([step("old", "a"), step("old", "b")]);
  await failNext(await startWorker("old"), "broken", true);
  await signInAs("client", { users: ["ana"] });
  const { page } = signed;
  await page.route("**/fairlane.v1.JobService/Retry", (route) =>
    route.fulfill({ json: { repair: { retried: "70000", inProgress: true } } }),
  );
  await signed.shows(`jobs/${first.id}`, /Pipeline/);
  await button("Retry…").click();
  await dialog().getByText("At least 70,000 jobs will run again").waitFor();
  await button("Retry 70,000").click();
  await sees("The cluster continues the repair");

  for (const [clusterRules, tooNew] of [
    [9, /notRetried|suspended|"signal"|"kept"|"replay"|fromStep/],
    [8, /notRetried|suspended|"signal"|dependents|repair/],
  ] as const) {
    await signInAs("client", { users: ["ana"] });
    const sent: string[] = [];
    await signed.page.route("**/fairlane.v1.ClusterService/Status", async (route) =>
      route.fulfill({ json: { ...((await (await route.fetch()).json()) as object), clusterRules } }),
    );
    signed.page.on("request", (request) => sent.push(request.postData() ?? ""));
    await signed.shows("jobs?f=queue:old+state:suspended+signal:go", /signal:go needs format version 10/);
    await signed.shows("jobs?f=queue:old+state:failed", /All matches/);
    await button("Retry all matching jobs").click();
    await dialog().getByText("will run again").waitFor();
    await signed.shows(`jobs/${second.id}`, /Pipeline/);
    await button("Retry…").click();
    await choose("Only this job");
    await dialog().getByText("1 job will run again").waitFor();
    assert.equal(await dialog().getByRole("radio", { name: "repair" }).count(), clusterRules - 8);
    assert.doesNotMatch(sent.join(), tooNew);
    assert.doesNotMatch(sent.join(), /"id":"\d+","dryRun"/);
    await signed.page.unrouteAll({ behavior: "ignoreErrors" });
  }
});
