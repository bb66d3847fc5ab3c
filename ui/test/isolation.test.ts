import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client } from "@fairlane/client";
import { Signed } from "./signed.js";
import { type Call, Hands } from "./town.js";

// Resources, holds, back-offs, quotas and usage in a real browser, on a cluster that requires API keys.

const GiB = 2 ** 30;
const clockFile = (process.env["FAIRLANE_CLOCK_FILE"] = `${tmpdir()}/fairlane-clock-${process.pid}`);
let signed: Signed, client: Client;
const call: Call = (method, request) => client.read(method, request),
  shows = (path: string, ...all: RegExp[]) => signed.shows(path, ...all);

before(async () => {
  signed = await Signed.start();
  client = signed.client;
});
after(() => signed?.stop());
after(() => rmSync(clockFile, { force: true }));

async function historyIsDeleted(): Promise<void> {
  writeFileSync(clockFile, "10000"); // advances the clock of nodes that were built with failpoints
  const remains = async () => !(await client.jobs({ states: ["succeeded"] }).next()).done;
  for (let i = 0; i < 600 && (await remains()); i++) await setTimeout(200);
  assert(!(await remains()), "a crowded cluster kept its finished jobs");
}

test("a job that does not fit is not called next, and its hold is shown", async () => {
  const queue = "images",
    small = () =>
      client.enqueue("draw", null, { queue, user: "ana", memoryBytes: 4 * GiB, needs: { gpu: 1 } });
  await client.queues.set(queue, {
    holdAfterMs: 3_600_000,
    maxJobs: 100,
    maxRunCeilingMs: 7_200_000,
    priorityCeiling: 0,
  });
  const gpu = await Hands.register(call, "gpu-1", "images:4 fast:1@2GiB..4GiB", {
    memoryBytes: 24 * GiB,
    resources: { gpu: 4 },
  });
  await small();
  assert(await gpu.claim(0));
  const large = await client.enqueue("draw", null, {
    queue,
    user: "ben",
    memoryBytes: 20 * GiB,
    needs: { gpu: 2 },
    startWithinMs: 3_600_000,
  });
  await small();
  assert.equal((await gpu.claim(0))?.job.user, "ana");
  const passed = await shows(
    "queues/images",
    /from ben is first in line, but it does not fit a worker now\. Later jobs/,
    /Quotas 3 of 100 unfinished jobs Ceilings timeout 2h 00m, priority 0 Holds after .* 1h 00m/,
  );
  assert.doesNotMatch(passed, /is next/);
  assert.equal(await signed.page.locator(".tag.next, .will.first").count(), 0);
  await shows(
    `jobs/${large.id}`,
    /6 GiB of memory must become free on gpu-1/,
    /Memory 20 GiB Needs 2 gpu Start deadline \S/,
  );

  await client.queues.set(queue, { holdAfterMs: 1 });
  const behind = await small();
  assert.equal(await gpu.claim(0), undefined);
  await shows("queues/images", /A worker holds capacity for it/, /capacity held/);
  await shows(`jobs/${large.id}`, /gpu-1 holds capacity for this job/);
  await shows(`jobs/${behind.id}`, new RegExp(`held for job ${large.id}`));
  await shows(
    "workers",
    new RegExp(`held for job ${large.id}`),
    /fast:1@2GiB\.\.4GiB/,
    /In use: 8 GiB of 24 GiB memory, 2 of 4 gpu\. Reserved: 2 GiB for fast/,
  );

  const never = await client.enqueue("draw", null, { queue, memoryBytes: 600 * 2 ** 20, needs: { tpu: 1 } });
  await shows(
    `jobs/${never.id}`,
    /The job needs 600 MiB of memory and 1 tpu/,
    /images:1@600MiB --resource tpu=1/,
  );
});

test("a worker that is backed off is named, and its alert leads to it", async () => {
  await client.queues.set("mail", { workerBackoffMs: 600_000 });
  const healthy = await Hands.register(call, "healthy", "mail:1"),
    broken = await Hands.register(call, "broken", "mail:1");
  await Promise.all(
    Array.from({ length: 30 }, () => client.enqueue("send", null, { queue: "mail", user: "ana" })),
  );
  for (let i = 0; i < 5; i++) await healthy.finish((await healthy.claim(0))!);
  for (let claim; (claim = await broken.claim(0));) await broken.finish(claim, "no disk");
  await shows("workers", /backed off from kind send in queue mail.*after \d+ consecutive failures/);
  await shows("", /broken/);
  await signed.page.getByRole("link", { name: "View workers" }).waitFor();
});

test("usage shows each limit with its reserve and holders, to operators only", async () => {
  const key = {
    name: "shop",
    roles: ["ROLE_CLIENT"],
    users: ["*"],
    prefix: "shop_",
    quota: { maxJobs: 5000 },
  };
  const { secret } = await call<{ secret: string }>("KeyService/PutKey", { key });
  await shows("keys", /shop_ max_jobs 0 of 5,000/);
  await call("ClusterService/SetSettings", { settings: { maxJobs: 1000, reservePercent: 10 } });
  const shop = new Client({ endpoints: signed.cluster.endpoints, key: secret }),
    job = { task: "flood", options: { queue: "shop_mail", user: "shop_eve" } };
  const flood = () => shop.enqueueMany(Array.from({ length: 1000 }, () => job));
  await flood();
  // A crowded cluster deletes finished jobs after 10 s. The count is stable once their space is refilled.
  await historyIsDeleted();
  await flood();
  await shop.close();
  await shows("usage", /max_jobs 900 of 1,000 100 shop_eve \d+ .*shop \d+/);
  const bar = signed.page.getByRole("meter", { name: "max_jobs", exact: true });
  assert.match((await bar.getAttribute("class"))!, /hot/);
  assert.match((await bar.locator("b").getAttribute("style"))!, /10%/);
  await shows("", /max_jobs/);
  await signed.page.getByRole("link", { name: "View usage" }).waitFor();

  await signed.signIn(secret);
  await shows("usage", /It requires the operator role/);
  await shows("jobs/1", /Queue hidden/); // another team's job
  await Hands.register(call, "shop_mixed", "shop_mail:3 images:2"); // the key sees no queue of one lane
  await shows("workers", /shop_mail:3/, /:2/);
});
