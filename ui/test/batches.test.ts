import assert from "node:assert/strict";
import { test } from "node:test";
import {
  button,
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
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";

// Batches, dependencies and unique jobs in a real browser, with a client key for one user.

const link = (name: string) => signed.page.getByRole("link", { name, exact: true }).first();

test("a batch shows its progress and members, and can be sealed and cancelled", async () => {
  const batch = await enqueue("zip", { options: { open: true, when: "WHEN_ENDED" } }),
    members = [];
  for (let i = 0; i < 12; i++) members.push(await enqueue("draw", { options: { batch } }));
  const worker = await startWorker("draw");
  for (let i = 0; i < 3; i++) await worker.finish((await worker.claim(0))!);
  await failNext(worker, markup, true);

  await signInAs("viewer", { users: ["ana"] });
  await signed.shows(`jobs/${batch}`, /open, 4 of 12 finished/, /2 not shown/);
  assert.equal(await button(/Seal|Cancel/).count(), 0);

  await signInAs("client", { users: ["ana"] });
  const text = await signed.shows(
    `jobs/${batch}`,
    /scheduled blocked/,
    /waiting for 8 of its 12 prerequisites to finish, and for the batch to be sealed/,
    /succeeded 3 failed 1 unfinished 8/,
    /Prerequisites 8 unfinished, not sealed/,
  );
  assert.doesNotMatch(text, /1970|due in|Run now|End delay/);
  await inspect("batch");
  await worker.finish((await worker.claim(0))!);
  await sees("open, 5 of 12 finished");
  assert.equal(await signed.page.getByRole("progressbar").getAttribute("aria-valuenow"), "5");

  await link("1 failed").click();
  await sees("1 matching job");
  await link(members[3]!).click();
  await link(batch).click();
  await button("Seal…").click();
  await confirm("Seal");
  await sees("sealed, 5 of 12 finished");
  assert.equal(await button("Seal…").count(), 0);

  await button("Cancel…").click();
  assert.match(await dialog().innerText(), /12 members. All unfinished members are cancelled too/);
  await confirm("Cancel batch");
  await signed.shows(`jobs?f=batch:${batch}+state:cancelled`, /7 matching jobs/);
  await signed.shows("jobs?f=batch:x", /needs the ID of a batch/);
});

test("a job from the form waits for other jobs, and links to the one that cancelled it", async () => {
  const first = await enqueue("steps"),
    second = await enqueue("steps");
  await signInAs("client", { users: ["ana"] });
  await signed.shows("jobs", /matching jobs/);
  await button("New job…").click();
  await dialog().getByText("Job options").click();
  await dialog().getByText("Unique jobs, dependencies and batches").click();
  await fill({ Kind: "publish", Delay: "1h", Unique: markup, After: `${first}, x` });
  await confirm("Create job", /After: enter job IDs/);
  await fill({ After: `${first}, ${second}`, Batch: "999999" });
  await confirm("Create job", /999999/);
  await input("Batch").scrollIntoViewIfNeeded();
  await inspect("dependency-form");
  await fill({ Batch: "" });
  await confirm("Create job");
  await sees("0 of 2 finished");
  const id = signed.page.url().split("/").at(-1)!;
  assert.deepEqual((await getJob(id)).options, { unique: markup, after: [first, second] });

  await button("End delay").click();
  await button("End delay").waitFor({ state: "detached" });
  await signed.shows("jobs?f=kind:publish", /scheduled .* blocked/);
  await signed.shows(
    `jobs/${id}`,
    /2 prerequisites must finish/,
    new RegExp(`pending ${first} .* pending ${second}`),
  );

  await failNext(await startWorker("steps"), "broken", true);
  await signed.shows(`jobs/${id}`, new RegExp(`because its prerequisite, job ${first}, did not succeed`));
  await inspect("dependency-cancelled");
  await button("Retry…").click();
  await dialog().getByText("2 jobs will run again").waitFor();
  await choose("Only this job");
  await dialog().getByRole("alert").getByText(`runs without its prerequisite job ${first}`).waitFor();
  assert.match(await dialog().innerText(), /takes this job's place/);
  await inspect("retry-without-prerequisite");
  await confirm("Retry");
  await sees("whose place this job took");
  await sees("1 of 2 finished");
});
