import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Client } from "@fairlane/client";
import type { Browser, Request } from "playwright-core";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { browse, median } from "./chromium.js";
import { Hands } from "./town.js";

// What the page costs while very many jobs wait: when each view shows what it read, and how long the
// browser waits for the answer to each of its requests. It only reports times. ui/ci leaves it out.
// After "make build" and "ui/ci quick":
//   FAIRLANE_BINARY=$PWD/bin/fairlane FAIRLANE_PAGE_JOBS=1000000 FAIRLANE_PAGE_QUEUES=10000 node ui/build/test/scale.test.js

const jobs = Number(process.env["FAIRLANE_PAGE_JOBS"] ?? 5000),
  users = Math.max(20, jobs / 100),
  queues = Number(process.env["FAIRLANE_PAGE_QUEUES"] ?? 1), // half of the jobs are spread over them
  busy = 20, // so many run, and so many have ended
  rounds = Number(process.env["FAIRLANE_PAGE_ROUNDS"] ?? 3);

/** filtered is the path of the jobs that match a filter line. */
const filtered = (line: string): string => `jobs?f=${encodeURIComponent(line)}`;

/** shown notes as shownMs when the view first showed what it read, in milliseconds since the navigation began. */
const shown = `(function look() {
  const main = document.querySelector("main");
  if (main?.childElementCount && !main.querySelector(":scope > p.dim"))
    requestAnimationFrame(() => setTimeout(() => (globalThis.shownMs = performance.now())));
  else requestAnimationFrame(look);
})();`;

let cluster: Cluster, client: Client, browser: Browser, hands: Hands;
let beats: ReturnType<typeof setInterval>;
const ids = { oldest: "", newest: "", runs: "", failed: "" };

before(async () => {
  cluster = await Cluster.start();
  client = new Client({ endpoints: cluster.endpoints, timeoutMs: 120_000 });
  browser = await browse();
  await client.read("ClusterService/SetSettings", { settings: { maxQueues: 20_000 } });
  await fill();
  hands = await Hands.register((method, request) => client.read(method, request), "gpu-1", "scale:32 *:8");
  for (let i = 0; i < busy; i++) {
    const claim = await hands.claim(0);
    ids.failed = claim!.job.id;
    await hands.finish(claim!, i % 4 ? "" : "out of memory", true);
  }
  for (let i = 0; i < busy; i++) ids.runs = (await hands.claim(0))!.job.id;
  beats = setInterval(() => void hands.heartbeat().catch(() => undefined), 2000);
  const { jobs: newest } = await client.read<{ jobs: { id: string }[] }>("JobService/List", { limit: 1 });
  ids.newest = newest[0]!.id;
  ids.oldest = String(BigInt(ids.runs) + 1n);
});

after(async () => {
  clearInterval(beats);
  await browser?.close();
  await client?.close();
  await cluster?.stop();
});

/** fill adds the jobs by four callers, 1,000 in a call. */
async function fill(): Promise<void> {
  let next = 0;
  const add = async (): Promise<void> => {
    while (next < jobs) {
      const first = next,
        n = Math.min(1000, jobs - first);
      next += n;
      const list = Array.from({ length: n }, (_, i) => ({
        kind: "image.generate",
        queue: first >= jobs / 2 && (first + i) % queues ? `queue_${(first + i) % queues}` : "scale",
        user: `user-${(first + i) % users}`,
        json: '{"prompt":"harbour at dawn","steps":60}',
      }));
      await client.change("JobService/EnqueueMany", { jobs: list, allOrNothing: true });
    }
  };
  await Promise.all([add(), add(), add(), add()]);
}

const views = (): string[] => [
  "",
  "jobs",
  ...["running", "pending", "succeeded", "failed"].map((state) => filtered(`state:${state}`)),
  ...["queue:scale", "user:user-7", "user:nobody", "kind:nothing", "label:a=b", "id:77"].map(filtered),
  ...["state:retrying", "error:nothing", "worker:nobody", "key:nothing"].map(filtered),
  ...["oldest", "newest", "runs", "failed"].map((name) => `jobs/${ids[name as keyof typeof ids]}`),
  "queues",
  "queues/scale",
  "workers",
  "schedules",
  "cluster",
  "limits",
  "usage",
  "log",
  "keys",
];
const held = (): string[] => [
  "",
  filtered("state:pending"),
  `jobs/${ids.newest}`,
  "queues",
  "queues/scale",
  "workers",
];

for (const [name, settings, paused, of] of [
  ["as usual", {}, false, views],
  ["the queue is paused", {}, true, held],
  ["the queue is at its limit", { maxRunning: "20" }, false, held],
  ["each user may run one job", { maxRunning: "0", maxRunningPerUser: "1" }, false, held],
] as const)
  test(`${jobs} jobs of ${users} users wait: ${name}`, async () => {
    await client.change("QueueService/SetQueue", { name: "scale", settings });
    await client.read(`QueueService/${paused ? "Pause" : "Resume"}Queue`, { name: "scale" });
    const requests = new Map<string, number[]>();
    for (const path of of()) {
      const times: number[] = [];
      for (let round = 0; round < rounds; round++) times.push(await visit(path, requests));
      console.log(`shown after ${row(times)}  /${decodeURIComponent(path)}`);
    }
    tell(requests);
    console.log("The same requests, and a scrape, while the browser uses no CPU:");
    tell(
      await replay([
        ...requests.keys(),
        'HistoryService/GetHistory {"range":"HISTORY_RANGE_DAY"}',
        "metrics",
      ]),
    );
  });

/** visit a view as somebody who has never been there, and note how long each answer took. */
async function visit(path: string, requests: Map<string, number[]>): Promise<number> {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 } });
  await context.addInitScript(shown);
  const page = await context.newPage(),
    open = new Set<Request>();
  const isCall = (request: Request): boolean =>
    request.method() === "POST" && !/(Watch\w+|Output)$/.test(request.url()); // those last as long as the view
  page.on("request", (request) => isCall(request) && open.add(request));
  page.on("requestfailed", (request) => open.delete(request));
  page.on("requestfinished", (request) => {
    if (!open.delete(request)) return;
    const { requestStart, responseStart } = request.timing(),
      key = `${request.url().replace(/.*\.v1\./, "")} ${request.postData() ?? ""}`;
    requests.set(key, [...(requests.get(key) ?? []), responseStart - requestStart]);
  });
  await page.goto(`${cluster.endpoints[0]}/${path}`);
  const ms = await page.waitForFunction(() => (globalThis as { shownMs?: number }).shownMs);
  if (path === "") {
    const waiting = await page.getByRole("region", { name: "Summary" }).innerText();
    assert(waiting.includes((jobs - 2 * busy).toLocaleString("en-US")), waiting);
  }
  while (open.size) await page.waitForEvent("requestfinished");
  const problem = page.getByRole("alert");
  assert.deepEqual(await problem.allInnerTexts(), [], path);
  const time = (await ms.jsonValue())!;
  await context.close();
  return time;
}

/** replay sends each request ten times, one at a time. A key is a method with its body, or a path. */
async function replay(keys: string[]): Promise<Map<string, number[]>> {
  const times = new Map(keys.map((key) => [key, [] as number[]]));
  for (let round = 0; round < 10; round++)
    for (const [key, all] of times) {
      const [method, body] = key.split(/ (.*)/),
        post = { method: "POST", headers: { "content-type": "application/json" }, body },
        start = performance.now();
      const response = await fetch(
        `${cluster.endpoints[0]}/${body ? "fairlane.v1." : ""}${method}`,
        body ? post : {},
      );
      await response.arrayBuffer();
      all.push(performance.now() - start);
    }
  return times;
}

const row = (all: number[]): string =>
  `${median(all).toFixed(0).padStart(5)} ms, at most ${Math.max(...all)
    .toFixed(0)
    .padStart(5)} (${all.length})`;

/** tell the slowest requests. */
function tell(requests: Map<string, number[]>): void {
  for (const [key, all] of [...requests].sort((a, b) => Math.max(...b[1]) - Math.max(...a[1])).slice(0, 15))
    console.log(`answered after ${row(all)}  ${key.slice(0, 150)}`);
}
