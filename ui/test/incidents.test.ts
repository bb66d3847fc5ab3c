import assert from "node:assert/strict";
import { type ChildProcess, execFile, execFileSync, spawn, spawnSync } from "node:child_process";
import { mkdirSync, readFileSync, renameSync, symlinkSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { Client } from "@fairlane/client";
import type { AxeResults } from "axe-core";
import { owned } from "../../sdk/js/test/cluster.js";
import { Prometheus, shipped } from "./prometheus.js";
import { Signed } from "./signed.js";
import { Hands } from "./town.js";

// Stages eight incidents in one cluster with authentication. The overview, check, top and a shipped
// Prometheus rule must report each of them to a viewer key. No incident is resolved, so that the
// rules' waiting times overlap.

const binary = process.env["FAIRLANE_BINARY"]!,
  markup = "<img src=x onerror=alert(1)>";
const keys = { viewer: "", client: "", worker: "", operator: "" },
  workers: ChildProcess[] = [],
  rules: string[] = [];
let signed: Signed, prometheus: Prometheus, producer: Client, disk: string | undefined;

const envOf = (role: keyof typeof keys) => ({
  ...process.env,
  FAIRLANE_API_KEY: keys[role],
  FAIRLANE_ENDPOINTS: signed.cluster.endpoints.join(),
  FAIRLANE_TIMEOUT: "60s",
});

const cli = (role: keyof typeof keys, ...args: string[]) =>
  new Promise<{ status: unknown; text: string }>((resolve) =>
    execFile(binary, args, { env: envOf(role) }, (error, out, err) =>
      resolve({ status: error?.code ?? 0, text: out + err }),
    ),
  );

async function operate(...args: string[]) {
  const { status, text } = await cli("operator", ...args);
  assert.equal(status, 0, text);
}

function work(name: string, lanes: string, script: string) {
  const args = ["work", "--worker-name", name, "--lanes", lanes, "--", "sh", "-c", script];
  workers.push(owned(spawn(binary, args, { stdio: "ignore", env: envOf("worker") })));
}

const enqueue = (n: number, queue: string, options: object = {}, task = "run") =>
  producer.enqueueMany(
    Array.from({ length: n }, (_, i) => ({
      task,
      options: { queue, user: i % 2 ? "ana" : "ben", ...options },
    })),
  );

async function eventually(check: () => Promise<void>) {
  for (const until = Date.now() + 240_000; ; await pause(500))
    try {
      return await check();
    } catch (error) {
      if (Date.now() > until) throw error;
    }
}

const found = (query: string) =>
  eventually(async () => assert((await prometheus.query(query)).length, query));

const checks = (args: string, status: number, words: RegExp) =>
  eventually(async () => {
    const got = await cli("viewer", ...args.split(" "));
    assert.match(got.text, words);
    assert.equal(got.status, status, got.text);
  });

/** reported expects an incident everywhere. The first incident makes `check alerts` critical. */
async function reported(words: RegExp, rule: string, labels: string) {
  await checks("check alerts", 2, words);
  await checks("top", 0, words);
  await signed.page.getByRole("region", { name: "Alerts" }).getByText(words).first().waitFor();
  rules.push(`alertname="Fairlane${rule}", ${labels}`);
}

/** smallDisk moves node 1 to a file system of its own, if this process may mount one. */
async function smallDisk() {
  const { cluster } = signed,
    dir = join(cluster.dir, "disk"),
    data = join(cluster.dir, "n1");
  mkdirSync(dir);
  if (spawnSync("mount", ["-t", "tmpfs", "-o", "size=800m", "tmpfs", dir]).status !== 0) return;
  disk = dir;
  await cluster.kill(1);
  execFileSync("cp", ["-a", data, dir]);
  renameSync(data, data + ".old");
  symlinkSync(join(dir, "n1"), data);
  cluster.begin(1);
}

before(async () => {
  signed = await Signed.start();
  const data = ["--data", join(signed.cluster.dir, "n0")];
  for (const role of ["viewer", "client", "worker", "operator"] as const) {
    const users = role === "operator" ? [] : ["--user", "*"];
    [keys[role]] = /flk_\w+/.exec(
      signed.cluster.run("key", "create", role, "--role", role, ...users, ...data),
    )!;
  }
  await smallDisk();
  producer = new Client({ endpoints: signed.cluster.endpoints, key: keys.client });
  prometheus = await Prometheus.start(signed.cluster, keys.viewer);
  await signed.signIn(keys.viewer);
});

after(async () => {
  for (const one of workers) one.kill("SIGKILL");
  await prometheus?.stop();
  await producer?.close();
  if (disk) execFileSync("umount", ["--lazy", disk]);
  await signed?.stop();
});

test("a busy cluster with a backlog and occasional failures raises nothing", async () => {
  for (const name of ["mail-1", "mail-2"])
    work(
      name,
      "mail:1",
      'sleep 0.1; [ "$FAIRLANE_KIND$FAIRLANE_ATTEMPT" != flaky1 ] || [ $((FAIRLANE_JOB_ID % 20)) != 0 ]',
    );
  await found('fairlane_workers{state="active"} == 2');
  await enqueue(300, "mail", {}, "flaky");
  await found('fairlane_jobs_finished_total{outcome="succeeded"} > 100');
  await checks("check alerts", 0, /^OK: no alerts/);
  await signed.page.locator(".calm").waitFor();
  await found('fairlane_jobs_finished_total{outcome="succeeded"} == 300');
  await found('fairlane_attempts_failed_total{queue="mail"} == 15');
  // A node was restarted above, and a stalled machine can make one miss a probe.
  assert.deepEqual(
    await prometheus.query('max_over_time(fairlane_alerts{kind!~"node_.*|no_leader"}[1h])'),
    [],
  );
  assert.deepEqual(await prometheus.query('ALERTS{alertstate="firing"}'), []);
});

test("a retry storm", async () => {
  await operate("queue", "set", "billing", "--max-attempts", "10", "--backoff", "1h");
  work("billing-1", "billing:4", `printf '\\033[31m%s\\033[0m' '${markup}' >&2; exit 1`);
  await enqueue(200, "billing");
  await reported(/attempts in queue billing failed/, "JobsFailing", 'queue="billing", severity="critical"');
  await checks("check queue billing", 2, /200 jobs are waiting to retry/);
  await checks("check queue mail", 0, /^OK/);
  await checks("check cluster", 0, /check alerts reports 1 alert/);
  await checks("check alerts --ignore attempts_failing", 0, /^OK/);
  await checks("top", 0, /200 retrying/);
  await signed.page.getByRole("region", { name: "Alerts" }).getByText(markup).waitFor();
});

test("a broken worker", async () => {
  work("gpu-1", "video:1", "sleep 0.2");
  await enqueue(2, "video");
  await found('fairlane_jobs{queue="video", state="succeeded"} == 2');
  work("gpu-2", "video:1", "exit 1");
  await checks("worker list", 0, /gpu-2/);
  await enqueue(40, "video", { maxAttempts: 10 });
  await reported(/Worker gpu-2 failed \d+ jobs/, "WorkerBroken", 'queue="video"');
  await checks("check workers", 1, /worker_backoff/);
});

test("a failing schedule", async () => {
  work("cron-1", "cron:1", "exit 1");
  await operate(
    ..."schedule put report --kind run --queue cron --max-attempts 1 --spec".split(" "),
    "@every 1s",
  );
  await reported(/runs of schedule report failed/, "ScheduleFailing", 'queue="cron", severity="critical"');
  await found('fairlane_alerts{kind="schedule_failing", severity="critical"}');
  await operate(
    ..."schedule put report --kind run --queue cron --max-attempts 1 --spec".split(" "),
    "@every 24h",
  );
});

test("an exhausted rate limit", async () => {
  await operate("limit", "set", "llm", "--rate", "1/1h");
  work("chat-1", "chat:2", "true");
  await enqueue(5, "chat", { limitedBy: ["llm"] });
  await reported(/Limit llm is exhausted/, "LimitExhausted", 'queue="chat"');
});

test("no worker for a kind", async () => {
  const { client } = signed;
  await Hands.register((method, request) => client.read(method, request), "art-1", "art:1", {
    kinds: ["draw"],
  });
  await enqueue(1, "art", {}, markup);
  await reported(
    /No worker handles jobs of kind "<img src=x/,
    "NoWorker",
    'queue="art", severity="critical"',
  );
  await checks("check workers", 2, /no_handler/);
});

test("a full state", async () => {
  await operate("cluster", "settings", "set", "max_jobs=200");
  const refused = await fetch(`${signed.cluster.endpoints[0]}/fairlane.v1.JobService/Enqueue`, {
    method: "POST",
    headers: { "content-type": "application/json", authorization: `Bearer ${keys.client}` },
    body: JSON.stringify({ job: { kind: "run", user: "ana" } }),
  });
  assert.equal(refused.headers.get("Fairlane-Reason"), "STATE_FULL");
  await reported(/has used \d+% of max_jobs/, "StateFillingUp", 'severity="critical"');
  await checks("check cluster", 2, /state_full/);
});

test("every query of the Grafana dashboard returns data", async () => {
  const { panels, annotations, templating } = JSON.parse(readFileSync(shipped("grafana.json"), "utf8")) as {
    panels: { targets?: { expr: string }[] }[];
    annotations: { list: { expr: string }[] };
    templating: { list: { type: string; query: string }[] };
  };
  const values: Record<string, string> = {
    $namespace: ".*",
    $job: "jobs",
    $queue: ".*",
    $__rate_interval: "1h",
  };
  const queries = [
    ...[...annotations.list, ...panels.flatMap((panel) => panel.targets ?? [])].map((one) => one.expr),
    ...templating.list
      .filter((one) => one.type === "query")
      .map((one) => one.query.replace(/^label_values\((.*), (\w+)\)$/, "count by ($2) ($1)")),
  ];
  assert(queries.length > panels.length);
  await operate("cluster", "transfer");
  for (const query of queries) await found(`(${query.replace(/\$\w+/g, (name) => values[name]!)}) >= 0`); // not NaN
  const guide = readFileSync(shipped("../../docs/howto/autoscaling.md"), "utf8");
  const scaler = /query: (.*)/.exec(guide)![1]!.replaceAll('namespace="prod"', 'namespace=~".*"');
  await found(`(${scaler}) == 0`);
  await found(`(${scaler.replace("images", "art")}) == 1`);
});

test("a full disk", async (t) => {
  if (!disk && (!process.env["CI"] || process.env["CI_UNPRIVILEGED"]))
    return t.skip("run as root to mount a disk");
  assert(disk, "cannot mount a file system: run as root, or set CI_UNPRIVILEGED");
  const leave = (mebibytes: number) => {
    const free = Number(
      execFileSync("df", ["-B1", "--output=avail", disk!], { encoding: "utf8" }).split("\n")[1],
    );
    execFileSync("fallocate", ["-l", String(free - mebibytes * 2 ** 20), join(disk!, `other-${mebibytes}`)]);
  };
  leave(330);
  await checks("check cluster --ignore state_full", 1, /of its disk left/);
  leave(10);
  await reported(/too little disk space|has \d% of its disk left/, "DiskFillingUp", 'severity="critical"');
  await checks("check cluster --ignore state_full", 2, /disk_low/);
});

test("a node that is down", async () => {
  await signed.cluster.kill(2);
  await reported(/Node \S+ is unreachable/, "NodeDown", 'severity="critical"');
  rules.push('alertname="FairlaneScrapeFailing"');
});

test("a rule fires for each incident, and the overview passes axe", async () => {
  for (const rule of rules) await found(`max_over_time(ALERTS{alertstate="firing", ${rule}}[1h])`);
  await signed.page.addInitScript({ path: createRequire(import.meta.url).resolve("axe-core/axe.min.js") });
  await signed.shows("", /is unreachable/);
  const { violations } = await signed.page.evaluate<AxeResults>("axe.run({ resultTypes: ['violations'] })");
  assert.deepEqual(
    violations.filter((one) => one.impact !== "minor"),
    [],
  );
  const path = process.env["FAIRLANE_SCREENSHOT"];
  if (path) await signed.page.screenshot({ path, fullPage: true });
});

test("a lost majority is critical, also on a node that restarts alone", async () => {
  await signed.cluster.kill(1);
  await checks("check alerts", 2, /cannot reach a majority/);
  await found('ALERTS{alertname="FairlaneNoLeader"}');
  await signed.cluster.kill(0);
  signed.cluster.begin(0);
  await checks("check alerts --timeout 8s", 2, /leader/);
});
