import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { Client } from "@fairlane/client";
import { button, call, dialog, enqueue, inspect, markup, sees, signed, signInAs } from "./driver.js";
import { Hands } from "./town.js";

// Two teams on a shared worker, as an operator and as one of the teams sees them.

const shows = (path: string, ...all: RegExp[]) => signed.shows(path, ...all);
const payload = `{"id":12345678901234567891,"tags":["a",${JSON.stringify(markup)}],"price":1.10}`;
let wiki: string, pool: Hands, finished: string;

const gone = (text: string) =>
  signed.page.locator("main").getByText(text).first().waitFor({ state: "detached" });

test("an admin creates a team's key that can pause its queues", async () => {
  await shows("keys", /root admin/);
  await button("New key").click();
  await dialog().getByLabel("Name", { exact: true }).fill("wiki");
  await dialog().getByLabel("Role").selectOption("client");
  await dialog().getByLabel("Prefix").fill("wiki_");
  await dialog().getByLabel("Allow it to pause").check();
  await sees("--allow-pause");
  await inspect("operator-new-key");
  await button("Create key").click();
  wiki = await dialog().getByText(/^flk_/).innerText();
  const data = ["--data", join(signed.cluster.dir, "n0")];
  signed.cluster.run("key", "set", "wiki", "--max-jobs", "4", "--max-bytes", "1MiB", ...data);
  signed.cluster.run("key", "create", "mail", "--role", "client", "--prefix", "mail_", ...data);

  pool = await Hands.register(call, "pool-1", "*:2 mail_out:8");
  await Hands.register(call, "mail_own", "mail_digest:3");
  const mail = { user: "mail_", kind: "send" };
  for (let i = 0; i < 5; i++) {
    await enqueue("mail_out", mail);
    await pool.finish((await pool.claim(1))!, "refused", true);
  }
  const team = new Client({ endpoints: signed.cluster.endpoints, key: wiki }),
    job = { kind: "index", queue: "wiki_pages", json: payload };
  finished = (await team.read<{ id: string }>("JobService/Enqueue", { job })).id;
  await pool.finish((await pool.claim(0))!);
  for (let i = 0; i < 3; i++) await team.read("JobService/Enqueue", { job });
  await team.close();
  assert(await pool.claim(0));
  for (const name of ["mail_a", "mail_b", "mail_c", "mail_d", "mail_e"]) {
    await enqueue(name, mail);
    await call("QueueService/PauseQueue", { name });
  }
  await shows("keys", /wiki client, can pause .* max_jobs 3 of 4 max_bytes \S+ \w+ of 1 MiB/);
  await inspect("operator-keys");
});

test("alerts collapse, and the jobs table has the enqueue time", async () => {
  await shows("jobs", /Show 5 more alerts/, /Enqueued/, /wiki_pages 0 \d\d:\d\d:\d\d/);
  const { page } = signed,
    alerts = page.getByRole("region", { name: "Alerts" }).getByRole("link");
  assert.equal(await alerts.count(), 1);
  assert((await page.locator("tr[data-row]").first().boundingBox())!.y < 450);
  await inspect("operator-jobs");
  await button("Show 5 more alerts").click();
  await alerts.nth(5).waitFor();
  await shows("jobs", /Collapse alerts/); // it is remembered
  await button("Collapse alerts").click();
  await shows(
    "",
    /mail_a is paused/,
    /mail_e is paused/,
    /Collapse alerts/,
    /Failed since \S+ 5 of 6 finished/,
  );
  await inspect("operator-overview");
});

test("the prefix filter narrows every list, and follows the links", async () => {
  const { page } = signed;
  await page.getByLabel("Prefix").fill("wiki_");
  await page.getByText("of 1 finished").waitFor();
  await gone("mail_");
  await sees("of 2 slots, including shared");
  await inspect("operator-overview-prefix");
  for (const [view, text] of [
    ["Jobs", "4 matching jobs"],
    ["Queues", "wiki_pages"],
    ["Workers", "1 of 2 slots in use"],
    ["Schedules", "No schedules match the prefix wiki_."],
    ["Keys", "can pause"],
  ] as const) {
    await page.getByRole("navigation").getByRole("link", { name: view }).click();
    await sees(text);
    assert.doesNotMatch(await page.locator("main").innerText(), /mail/, view);
  }
  // A bulk change would ignore the prefix.
  assert.doesNotMatch(
    await shows("jobs?f=state:pending&prefix=wiki_", /pending 2 .* failed 0/),
    /All matches/,
  );
  await shows("jobs?f=queue:wiki_pages&prefix=wiki_", /All matches/);
  await inspect("operator-jobs-prefix");
});

test("queues, workers and keys can be searched", async () => {
  for (const [view, search, found, other] of [
    ["queues", "PAGE", "wiki_pages", "mail_out"],
    ["workers", "own", "mail_own", "pool-1"],
    ["keys", "Wik", "can pause", "mail_"],
  ] as const) {
    await shows(view, new RegExp(other));
    const field = signed.page.getByLabel(`Search ${view}`);
    await field.fill(search);
    await gone(other);
    await sees(found);
    await inspect(`operator-${view}-search`);
    await field.fill(markup);
    await sees(`No ${view} match the search "${markup}".`);
  }
});

test("a schedule's failed run looks failed, even after a later success", async () => {
  const name = "wiki_nightly",
    worker = await Hands.register(call, "wiki_cron", "wiki_cron:1");
  await call("ScheduleService/PutSchedule", {
    schedule: { name, spec: "@yearly", job: { kind: "dump", queue: "wiki_cron", user: "wiki_" } },
  });
  for (const error of ["", "no disk", "", "no disk"]) {
    await call("ScheduleService/TriggerSchedule", { name });
    await worker.finish((await worker.claim(0))!, error, true);
  }
  const runs = signed.page.getByRole("img", { name: "fired, failed, fired, failed", exact: true });
  await shows("schedules", /the last run failed/);
  const color = (i: number) =>
    runs
      .locator("i")
      .nth(i)
      .evaluate((one) => getComputedStyle(one).backgroundColor);
  assert.notEqual(await color(0), await color(1));
  await inspect("operator-schedules");
});

test("the cluster view has the versions and the last backup", async () => {
  const { version, clusterRules } = await call<{ version: string; clusterRules: number }>(
    "ClusterService/Status",
    {},
  );
  const text = await shows("cluster", /Last automatic backup none: no reachable node has --backup-dir/);
  assert(
    text.includes(`leader ${version}`) && text.includes(`Release ${version} Format version ${clusterRules}`),
    text,
  );

  const { cluster } = signed;
  await cluster.kill(2);
  process.env["FAIRLANE_BACKUP_DIR"] = join(cluster.dir, "backups");
  cluster.begin(2);
  delete process.env["FAIRLANE_BACKUP_DIR"];
  await shows("cluster", /Last automatic backup \d\d:\d\d:\d\d, [^,]+ ago, on \S+ every 1h 00m/);
  const entries = [{ action: "save_snapshot", by: "root", atMs: String(Date.now()), text: "save snapshot" }];
  await signed.page.route("**/ListAudit", (route) => route.fulfill({ json: { entries } }));
  await shows("cluster", /Last downloaded backup [^,]+, [^,]+ ago, by root/);
  await inspect("operator-cluster");
});

test("a team sees its own figures, the shared worker, and formatted JSON", async () => {
  await signed.signIn(wiki);
  for (const [view, ...all] of [
    ["", /Running 1 of 3 slots, including shared Failed since \S+ 2 of 5 finished/, /shared worker 2/],
    ["jobs", /pending 2 running 1 succeeded 3 failed 2 /],
    ["queues", /wiki_pages/],
    ["workers", /1 of 3 slots in use/, /shared worker 1 \*:2/],
    ["schedules", /wiki_nightly/],
    ["keys", /Your API key .* max_jobs 3 of 4/],
    ["cluster", /Format version \d/],
  ] as const) {
    assert.doesNotMatch(await shows(view, ...all), /mail|No worker|backup/, view);
    await inspect(`team-${view || "overview"}`);
  }
  assert.equal(await signed.page.getByLabel("Prefix").count(), 0);
  await shows(`jobs/${finished}`, /Payload/);
  assert.deepEqual(await signed.page.locator("dd pre").allTextContents(), [
    `{\n  "id": 12345678901234567891,\n  "tags": [\n    "a",\n    ${JSON.stringify(markup)}\n  ],\n  "price": 1.10\n}`,
    '{\n  "ok": true\n}',
  ]);
  await inspect("team-job");
});

test("a team pauses and resumes its queue, but does not lift an operator's pause", async () => {
  assert.doesNotMatch(await shows("queues/wiki_pages", /Next jobs/), /paused/);
  assert.equal(await button("Edit settings…").count(), 0);
  await button("Pause").click();
  await sees("Its team paused it.");
  await inspect("team-queue-paused");
  await button("Resume").click();
  await button("Pause").waitFor();
  await call("QueueService/PauseQueue", { name: "wiki_pages" });
  await sees("An operator paused it.");
  assert.match((await button("Resume").getAttribute("title"))!, /only an operator can resume it/);
});

test("revoking a key names its schedules", async () => {
  await signInAs("admin");
  const team = new Client({ endpoints: signed.cluster.endpoints, key: wiki }),
    schedule = { name: "wiki_weekly", spec: "@weekly", job: { kind: "index", queue: "wiki_pages" } };
  await team.read("ScheduleService/PutSchedule", { schedule });
  await team.close();
  await shows("keys", /wiki client/);
  await button("Revoke… wiki").click();
  await button("Revoke").click();
  await sees(/schedules keep firing.*wiki_weekly/);
  await inspect("operator-revoked-key");
  await button("Close").click();
});
