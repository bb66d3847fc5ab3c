import assert from "node:assert/strict";
import { test } from "node:test";
import { type Field, formatField, labelOf } from "../src/fields.js";
import { queueFields } from "../src/options.gen.js";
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
  sees,
  signed,
  signInAs,
  startWorker,
} from "./driver.js";

// The forms for jobs, schedules and queues in a real browser, each with the weakest key that can use it.

const payload = `{"id": 12345678901234567891, "price": 1.10, "note": ${JSON.stringify(markup)}}`;
const shownJob = () => getJob(/jobs\/(\d+)/.exec(signed.page.url())![1]!);
const expand = (section: string) => dialog().getByText(section, { exact: true }).click();

test("a client creates a job, and invalid input creates nothing", async () => {
  await signInAs("client", { users: [markup], queues: ["orders"] });
  const open = async (): Promise<void> => {
    await signed.shows("jobs");
    await button("New job…").click();
    await expand("Job options");
    await expand("Retries, timeouts and resources");
    await fill({
      Kind: markup,
      Payload: payload,
      "Idempotency key": markup,
      Labels: `note=${markup}`,
      Affinity: markup,
      Memory: "2GiB",
      Needs: "gpu=2",
      "Max attempts": "7",
    });
    await expand("Retries, timeouts and resources");
  };
  await open();
  await fill({ Coordinator: markup });
  await expand("Job options");
  await confirm("Create job", /coordinator/);
  assert.equal(await signed.page.locator(":focus[aria-invalid=true]").getAttribute("name"), "coordinator");
  await fill({ Coordinator: "", Payload: markup });
  await expand("Job options");
  await confirm("Create job", /Payload: this is not valid JSON/);
  await inspect("new-job");
  await fill({ Payload: payload, Queue: "other" });
  await confirm("Create job", /queue/);
  assert.equal((await call("JobService/List", {}))["jobs"], undefined);
  await fill({ Queue: "orders" });
  await confirm("Create job");
  const job = await shownJob();
  assert.deepEqual(job, {
    ...job,
    kind: markup,
    user: markup,
    queue: "orders",
    json: payload,
    labels: { note: markup },
    memoryBytes: "2147483648",
    maxAttempts: 7,
    options: { needs: { gpu: 2 }, affinity: markup },
  });

  await open();
  await confirm("Create job");
  await sees("No new job was created");
  assert.equal((await shownJob()).id, job.id);
});

test("a job is retried with an edited payload, and large integers keep their digits", async () => {
  const id = await enqueue("edit", { json: payload }),
    worker = await startWorker("edit");
  await failNext(worker, `Error: ${markup}\n    at charge (billing.js:12:7)`, true);
  await signInAs("client", { users: ["ana"], queues: ["edit"] });
  await signed.shows(`jobs/${id}`, /12345678901234567891/);
  await inspect("job-failed");
  await button("Retry…").click();
  await choose("With another payload");
  assert.equal(await input("Payload").inputValue(), payload);
  const edited = payload.replace("1.10", "2.50");
  await fill({ Payload: edited });
  await inspect("retry");
  await confirm("Retry");
  const { json, retryOf } = await shownJob();
  assert.deepEqual([json, retryOf, (await getJob(id)).json], [edited, id, payload]);

  await failNext(worker, "again", true);
  await button("Retry…").click();
  await choose("With another payload");
  await input("Payload format").selectOption("base64");
  await confirm("Retry", /not valid base64/);
  await fill({ Payload: "/wAB" });
  await confirm("Retry");
  assert.equal((await shownJob()).data, "/wAB");
});

test("editing a schedule keeps its other fields, and does not overwrite a concurrent change", async () => {
  const name = "billing/report";
  const stored = async () =>
    (await call<{ status: { schedule: { job: object } } }>("ScheduleService/GetSchedule", { name })).status
      .schedule;
  const job = {
    kind: "report",
    queue: "reports",
    user: "ana",
    json: payload + "\r\n".repeat(1000), // too large for the list, and a text area would drop each \r
    labels: { [markup]: "a\nb" },
    limits: { maxRunMs: 0 },
    options: { needs: { gpu: 1 } },
  };
  const startMs = Date.UTC(new Date().getFullYear() + 2, 0) + 123;
  await call("ScheduleService/PutSchedule", {
    schedule: { name, spec: "@daily", startMs, misfireGraceMs: -1, spread: true, group: "app", job },
  });
  const before = await stored();
  await signInAs("client", { users: ["ana"], queues: ["reports"] });
  await signed.shows("schedules");
  await button(`Edit: ${name}`).click();
  await sees("Next, in the schedule's zone");
  await fill({ Spec: markup });
  await confirm("Save", /img/);
  await fill({ Spec: "30 2 * * *", Zone: markup });
  await confirm("Save", /zone/);
  await fill({ Zone: "Europe/Berlin", Kind: markup });
  await sees(/Next, .* 02:30:00/);
  await inspect("schedule");
  await expand("Schedule options");
  for (const [label, valid] of Object.entries({ Group: "app", Queue: "reports", User: "ana" })) {
    await fill({ [label]: markup });
    await confirm("Save", new RegExp(label, "i"));
    assert.equal(await dialog().locator("img").count(), 0);
    await fill({ [label]: valid });
  }
  await fill({ Description: markup });
  await input("Overlap").selectOption("queue");
  await inspect("schedule-options");
  await confirm("Save");
  assert.deepEqual(await stored(), {
    ...before,
    spec: "30 2 * * *",
    zone: "Europe/Berlin",
    description: markup,
    overlap: "OVERLAP_QUEUE",
    job: { ...before.job, kind: markup },
  });

  await button(`Edit: ${name}`).click();
  await fill({ Spec: "@hourly" });
  await call("ScheduleService/PutSchedule", { schedule: before });
  await confirm("Save", /changed after you opened this form/);
  assert.deepEqual(await stored(), before);
});

test("a schedule looks failing until a run succeeds", async () => {
  const name = "backup",
    worker = await startWorker(name),
    spec = `@at ${new Date().getFullYear() + 2}-01-01T00:00:00Z`;
  await call("ScheduleService/PutSchedule", {
    schedule: { name, spec, job: { kind: markup, queue: name, user: "ana" } },
  });
  for (let i = 0; i < 2; i++) {
    await call("ScheduleService/TriggerSchedule", { name });
    await failNext(worker, markup, true);
  }
  await signInAs("client", { users: ["ana"] });
  assert.doesNotMatch(
    await signed.shows("schedules", /backup failing .* 2 runs failed in a row/),
    /No schedule has/,
  );
  await inspect("schedules");
  await signInAs("viewer", { users: ["ana"] });
  await signed.shows("schedules", /backup failing/);
  await sees("Signed in as");
  assert.equal(await button(/: backup/).count(), 0);
  await call("ScheduleService/TriggerSchedule", { name });
  await worker.finish((await worker.claim(0))!);
  await signed.page.locator("tr.failing").waitFor({ state: "detached" });
});

/** example returns a valid value for any queue setting, which differs from those of the others. */
function example(field: Field, i: number): string {
  if (field.name === "heartbeat") return "5s";
  const byUnit: Record<string, string | undefined> = {
    count: `${100 + i}`,
    duration: `${i}m30s`,
    size: `${i}MiB`,
    list: "api",
    bool: "true",
    word: field.words?.at(-1),
  };
  return byUnit[field.unit] ?? assert.fail(`no example for ${field.name}`);
}

test("an operator edits every queue setting, and only changes are saved", async () => {
  const name = "images";
  const stored = async () =>
    (await call<{ queue: { settings: object } }>("QueueService/GetQueue", { name })).queue.settings;
  await call("LimitService/SetLimit", { name: "api", settings: { numbers: { maxRunning: 5 } } });
  await enqueue(name);
  await signInAs("operator");
  await signed.shows(`queues/${name}`);
  await button("Edit settings…").click();
  assert.equal(await input("Lease").getAttribute("placeholder"), "1h, from the cluster");
  await inspect("queue-settings");
  await fill({ "Limited by": markup });
  await confirm("Save", /limited_by/);
  for (const [i, field] of queueFields.entries())
    if (field.unit === "bool") await input(labelOf(field.name)).check();
    else await input(labelOf(field.name))[field.words ? "selectOption" : "fill"](example(field, i));
  await confirm("Save");
  await sees("Not covered: 1 job waiting");
  await sees(`fairlane job update --all-matching --queue ${name} --add-limit`);
  await button("Close").click();
  const saved = await stored();
  assert.deepEqual(
    queueFields.map((field) => formatField(field, saved)),
    queueFields.map(example),
  );
  await sees("heartbeat 5s");

  await button("Edit settings…").click();
  await fill({ "Max running": "", Retention: "7d" });
  await input("Keep step values").uncheck();
  await call("QueueService/SetQueue", { name, settings: { maxJobs: 9 } });
  await confirm("Save");
  assert.deepEqual(await stored(), {
    ...saved,
    maxRunning: "0",
    retentionMs: "604800000",
    maxJobs: "9",
    keepStepValues: false,
  });

  await button("Edit settings…").click();
  await fill({ "Limited by": "", Retention: "" });
  await input("Mode").selectOption("");
  await confirm("Save");
  assert.doesNotMatch(JSON.stringify(await stored()), /limitedBy|SHARE|retentionMs/);
});

test("a job shows its effective options, and what a ceiling lowered", async () => {
  await call("QueueService/SetQueue", { name: "capped", settings: { maxAttemptsCeiling: 2 } });
  const job = { kind: "k", queue: "capped", limits: { maxAttempts: 9, backoffFirstMs: 3_600_000 } };
  const { id } = await call<{ id: string }>("JobService/Enqueue", { job });
  await signInAs("viewer", { users: ["*"] });
  await signed.shows(
    `jobs/${id}`,
    /max_backoff 1h/,
    /max_attempts is 2, lowered from 9 by the queue's max_attempts_ceiling/,
  );
});
