import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { Client, type Job } from "@fairlane/client";
import { type Browser, type BrowserContextOptions, chromium } from "playwright-core";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { Hands, town } from "./town.js";

// The page in a real browser, on a real cluster that a test kills parts of.

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const views = [
  "",
  "jobs",
  "queues",
  "queues/image",
  "workers",
  "schedules",
  "cluster",
  "usage",
  "log",
  "keys",
];

let cluster: Cluster, client: Client, browser: Browser, workers: Hands[];
let beats: ReturnType<typeof setInterval>;

before(async () => {
  cluster = await Cluster.start();
  client = new Client({ endpoints: cluster.endpoints });
  workers = await town(client);
  beats = setInterval(() => workers.forEach((one) => void one.heartbeat().catch(() => undefined)), 2000);
  browser = await chromium.launch({
    executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium",
    args: ["--no-sandbox"],
  });
});

after(async () => {
  clearInterval(beats);
  await browser?.close();
  await client?.close();
  await cluster?.stop();
});

/** open a view at a node. Whatever the page writes to the console as an error fails the test. */
async function open(
  path: string,
  o: BrowserContextOptions & { node?: number; init?: string; quiet?: boolean } = {},
) {
  const { node = 0, init, quiet = true, ...options } = o;
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, ...options });
  context.setDefaultTimeout(90_000); // of a machine that has much else to do
  if (init) await context.addInitScript(init);
  const page = await context.newPage(),
    problems: string[] = [];
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("console", (message) => {
    // Only the nodes of fairlane dev have this path; the page asks whether this is one.
    if (message.type() === "error" && !message.location().url.endsWith("/v1/dev"))
      problems.push(message.text());
  });
  page.on("dialog", (dialog) => problems.push(`a dialog: ${dialog.message()}`));
  await page.goto(`${cluster.endpoints[node]}/${path}`);
  await page.locator("main > :not(.dim)").first().waitFor();
  return {
    page,
    close: async () => {
      await context.close();
      if (quiet) assert.deepEqual(problems, [], path);
    },
  };
}

const jobOf = async (filter: object): Promise<string> => {
  const { jobs } = await client.read<{ jobs?: { id: string }[] }>("JobService/List", { filter, limit: 1 });
  assert(jobs?.[0], `no job for ${JSON.stringify(filter)}`);
  return jobs[0].id;
};

test("every page shows the town, fits the window, and axe finds nothing serious", async () => {
  const waits = await jobOf({ user: "fay", states: ["JOB_STATE_PENDING"] }),
    runs = await jobOf({ user: "ana", states: ["JOB_STATE_RUNNING"] });
  const failed = await jobOf({ states: ["JOB_STATE_FAILED"] });
  const problems: string[] = [];
  const want: Record<string, RegExp> = {
    "": /Turns in image/,
    jobs: /report\.monthly/,
    queues: /The oldest job in queue reports is too large for every lane: it needs 16 GiB.*fast_lane/,
    "queues/image": /eve is next, having had no turn yet/,
    workers:
      /queue reports is too large for every lane.*13 of 18 slots in use, 3 draining and 2 free\..*run-1 is using 4 slots for image/s,
    schedules: /No schedule has missed a run in the last day\. Next is billing\/sync.*billing\/monthly/,
    cluster: /All 3 nodes are up|took over [\d.]+ s later/, // a busy machine may have cost a leader
    usage: /max_jobs .* of 2,000,000.*max_queues/,
    log: /heartbeats or clock updates/,
    keys: /This cluster does not require an API key/,
    [`jobs/${waits}`]:
      /User fay is at the limit of 3 running jobs in queue image\..*Raise max_running_per_user of queue image to 4/s,
    [`jobs/${runs}`]: /step 1 of 60/,
    [`jobs/${failed}`]: /CUDA out of memory/,
    "jobs?f=state:failed": /2 matching jobs/,
    "jobs/99999999": /Job 99999999 was not found/,
    nowhere: /Page nowhere was not found/,
  };
  for (const [path, words] of Object.entries(want)) {
    const { page, close } = await open(path, { init: axe, quiet: path !== "jobs/99999999" }); // the browser notes the 404
    await page
      .waitForFunction(
        ([text, flags]) =>
          new RegExp(text!, flags).test(document.querySelector("main")!.innerText.replace(/\s+/g, " ")),
        [words.source, words.flags],
      )
      .catch(async () => assert.match(await page.locator("main").innerText(), words, path));
    for (const [width, colorScheme] of [
      [1440, "light"],
      [360, "dark"],
    ] as const) {
      await page.setViewportSize({ width, height: 900 });
      await page.emulateMedia({ colorScheme });
      const over = await page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      assert(over <= 0, `${path} is ${over} px wider than ${width}`);
      const found = await page.evaluate(async () => {
        const { violations } = await (globalThis as unknown as Axe).axe.run({ resultTypes: ["violations"] });
        return violations
          .filter((one) => one.impact === "serious" || one.impact === "critical")
          .map(
            (one) =>
              `${one.id}: ${one.nodes
                .map((node) => node.html)
                .join(" ")
                .slice(0, 400)}`,
          );
      });
      problems.push(...found.map((one) => `${path} at ${width}: ${one}`));
    }
    await close();
  }
  assert.deepEqual(problems, []);
});
interface Axe {
  axe: {
    run(o: object): Promise<{ violations: { id: string; impact: string; nodes: { html: string }[] }[] }>;
  };
}

test("what happens is seen without a reload, and an address holds a filter", async () => {
  const { page, close } = await open("jobs?f=kind:live.one");
  await page.getByText("No jobs match the filter.").waitFor();
  const job = await client.enqueue("live.one", {}, { queue: "live", user: "ana" });
  await page.getByRole("link", { name: job.id, exact: true }).click();
  await page.getByText("All 3 lanes that could run this job are full or unavailable.").waitFor();
  const hands = await Hands.register((method, request) => client.read(method, request), "live-1", "live:1");
  const claim = await hands.claim(0);
  await hands.progress(claim!, 0.5, "half of it", "first line\n");
  await page.getByText("first line").waitFor();
  assert.equal(await page.getByRole("progressbar").getAttribute("aria-valuenow"), "50");
  await hands.finish(claim!);
  await page.getByText("succeeded").first().waitFor();
  await page.goBack();
  assert.equal(await page.getByLabel("Filter").inputValue(), "kind:live.one");
  await page.getByText("1 matching job").waitFor();
  await close();
});

/** listener notes the id of each event that the page receives, beside the page. */
const listener = `
  globalThis.seen = [];
  const real = globalThis.fetch;
  globalThis.fetch = async (...args) => {
    const answer = await real(...args);
    if (!String(args[0]).endsWith("/WatchEvents") || !answer.ok) return answer;
    const [mine, theirs] = answer.body.tee();
    (async () => {
      const reader = mine.getReader(), text = new TextDecoder("latin1");
      let all = "";
      for (;;) {
        const part = await reader.read();
        if (part.done) return;
        all += text.decode(part.value);
        const ids = [...all.matchAll(/"id":"(\\d+\\.\\d+\\.\\d+)"/g)];
        if (ids.length) { seen.push(...ids.map((id) => id[1])); all = all.slice(ids.at(-1).index + ids.at(-1)[0].length); }
      }
    })().catch(() => undefined);
    return new Response(theirs, { status: answer.status, headers: answer.headers });
  };`;

test("a leader is killed while somebody watches: no event is missed", async () => {
  const leader = await cluster.leader(),
    follower = (leader + 1) % 3;
  const { page, close } = await open("jobs?f=queue:watched", {
    node: follower,
    init: listener,
    quiet: false,
  });
  const add = (n: number): Promise<Job> => client.enqueue("watched", { n }, { queue: "watched" });
  const seen = (): Promise<string[]> =>
    page.evaluate(() => (globalThis as unknown as { seen: string[] }).seen);
  const shows = (job: Job) => page.getByRole("link", { name: job.id, exact: true }).waitFor();
  await shows(await add(0));
  for (let n = 1; n <= 5; n++) await add(n);
  await cluster.kill(leader);
  let last!: Job;
  for (let n = 6; n <= 10; n++) last = await add(n);
  await shows(last);
  const all: string[] = [],
    ending = new AbortController();
  for await (const event of client.events({ after: "0", queue: "watched", signal: ending.signal })) {
    all.push(event.id);
    if (event.job === last.id) break;
  }
  const got = (await seen()).filter((id) => all.includes(id));
  assert.deepEqual(got, all, "the events that the page got");
  await close();
  cluster.begin(leader);
  // The next test may cut this node off, which must know something by then.
  const ready = () =>
    fetch(`${cluster.endpoints[leader]}/readyz`).then(
      (res) => res.ok,
      () => false,
    );
  while (!(await ready())) await new Promise((go) => setTimeout(go, 50));
});

test("a node that is cut off shows what it knows, and how old that is", async () => {
  const running = await jobOf({ user: "ana", states: ["JOB_STATE_RUNNING"] });
  await cluster.kill(0);
  await cluster.kill(1);
  const { page, close } = await open(`jobs/${running}`, { node: 2, quiet: false });
  await page.getByText("Showing this node's data as of").waitFor();
  await page.getByText("This node cannot reach a majority").waitFor();
  await page.getByText("image.generate").first().waitFor();
  const other = page.getByRole("link", { name: cluster.endpoints[0]!.replace("http://", "") });
  assert.equal(await other.getAttribute("href"), `${cluster.endpoints[0]}/jobs/${running}`);
  await page.goto(`${cluster.endpoints[2]}/queues/image`);
  await page.getByText("is next").first().waitFor();
  cluster.begin(0);
  cluster.begin(1);
  await cluster.leader();
  await page.getByText("Showing this node's data as of").waitFor({ state: "detached" });
  await close();
});

test("a page whose own node is gone keeps what it shows, and goes on when the node is back", async () => {
  const { page, close } = await open("queues", { node: 2, quiet: false });
  await page.getByRole("link", { name: "image", exact: true }).waitFor();
  await cluster.kill(2);
  await page.getByText("Disconnected since").waitFor();
  assert(await page.getByRole("link", { name: "image", exact: true }).isVisible(), "the old rows stay");
  await client.enqueue("later", {}, { queue: "while_away" });
  cluster.begin(2);
  await page.getByRole("link", { name: "while_away", exact: true }).waitFor({ timeout: 60_000 });
  await page.getByText("Disconnected since").waitFor({ state: "detached" });
  await close();
});

test("the Cluster view lists nodes whose API address is not known yet", async () => {
  const { page, close } = await open("queues");
  await page.route("**/ListNodes", async (route) => {
    const json = (await (await route.fetch()).json()) as { nodes: { member: { apiAddress?: string } }[] };
    for (const { member } of json.nodes) delete member.apiAddress;
    await route.fulfill({ json });
  });
  await page.getByRole("navigation").getByRole("link", { name: "Cluster" }).click();
  await page.getByRole("region", { name: "Nodes" }).getByRole("row").nth(3).waitFor();
  await page.unrouteAll({ behavior: "ignoreErrors" });
  await close();
});

test("what touches many says how many first", async () => {
  await client.enqueueMany(
    Array.from({ length: 7 }, () => ({ task: "bulk", options: { queue: "bulk", user: "ana" } })),
  );
  const { page, close } = await open("jobs?f=kind:bulk state:pending");
  await page.getByText("7 matching jobs").waitFor();
  await page.getByRole("button", { name: "Cancel all matching" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText("Cancel 7 jobs?").waitFor();
  await dialog.getByRole("button", { name: "Go back" }).click();
  await page.getByText("7 matching jobs").waitFor();
  await page.getByRole("button", { name: "Cancel all matching" }).click();
  await dialog.getByRole("button", { name: "Cancel 7" }).click();
  await page.getByText("No jobs match the filter.").waitFor();
  await page.goto(`${cluster.endpoints[0]}/jobs?f=kind:bulk state:cancelled`);
  await page.getByRole("button", { name: "Retry all matching" }).click();
  await dialog.getByRole("button", { name: "Retry 7" }).click();
  await dialog.waitFor({ state: "hidden" });
  const { jobs } = await client.read<{ jobs: { id: string; retryOf?: string }[] }>("JobService/List", {
    filter: { kind: "bulk", states: ["JOB_STATE_PENDING"] },
  });
  assert.equal(jobs.filter((job) => job.retryOf).length, 7);

  // A button changes the jobs that can be changed so, and nobody revives cancelled ones unasked.
  await page.goto(`${cluster.endpoints[0]}/jobs?f=kind:bulk`);
  await page.getByRole("button", { name: "Retry all matching" }).click();
  await dialog.getByText("Jobs that were cancelled are skipped").waitFor();
  await dialog.getByRole("button", { name: "Close" }).click();
  await page.goto(`${cluster.endpoints[0]}/jobs?f=kind:bulk state:pending,cancelled,succeeded`);
  await page.getByRole("button", { name: "Cancel all matching" }).click();
  await dialog.getByText("7 pending jobs match").waitFor();
  await dialog.getByText("fairlane job cancel --all-matching --state pending --kind bulk").waitFor();
  await dialog.getByRole("button", { name: "Go back" }).click();

  // What was run again leads to its successor.
  await page.goto(`${cluster.endpoints[0]}/jobs/${jobs.find((job) => job.retryOf)!.retryOf}`);
  await page.getByRole("link", { name: /^Retried as/ }).click();
  await page.getByText("Retry of", { exact: true }).waitFor();
  assert.equal(await page.getByRole("button", { name: "Retry" }).count(), 0);
  await close();
});

test("each button can be copied as a command", async () => {
  const { page, close } = await open("schedules");
  await page.getByRole("button", { name: "Pause: nightly" }).click();
  await page.getByRole("button", { name: "Resume: nightly" }).waitFor();
  await page.getByRole("button", { name: "Commands" }).click();
  const dialog = page.getByRole("dialog");
  for (const command of ["schedule list", "schedule resume nightly", "schedule trigger billing/sync"])
    await dialog.getByText(`fairlane ${command}`, { exact: true }).waitFor();
  await dialog.getByRole("button", { name: "Close" }).click();
  await page.getByRole("button", { name: "Resume: nightly" }).click();
  await page.getByRole("button", { name: "Pause: nightly" }).waitFor();
  await close();
});

test("the keyboard goes everywhere", async () => {
  const { page, close } = await open("");
  await page.keyboard.press("g");
  await page.keyboard.press("q");
  await page.getByRole("heading", { name: "Queues" }).waitFor();
  const rows = page.locator("tr[data-row] a.plain");
  await rows.nth(1).waitFor();
  const focused = (): Promise<string> =>
    page.evaluate(() => (document.activeElement as HTMLElement).innerText);
  await page.setViewportSize({ width: 1440, height: 300 });
  await page.keyboard.press("ArrowDown"); // it scrolls, as on every page
  await page.waitForFunction(() => scrollY > 0);
  await page.keyboard.press("j");
  assert.equal(await focused(), await rows.nth(0).innerText());
  await page.keyboard.press("ArrowDown");
  assert.equal(await focused(), await rows.nth(1).innerText());
  await page.keyboard.press("k");
  assert.equal(await focused(), await rows.nth(0).innerText());
  await page.keyboard.press("Enter");
  await page.waitForURL(/queues\/\w+$/);
  await page.keyboard.press("/");
  await page.getByLabel("Filter").fill("user:eve");
  await page.keyboard.press("Enter");
  await page.getByText("1 matching job").waitFor();
  await page.keyboard.press("Escape");
  await page.keyboard.press("p");
  await page.getByRole("button", { name: /^paused at/ }).waitFor();
  await page.keyboard.press("?");
  await page.getByRole("dialog").getByText("Keyboard").waitFor();
  await close();
});

test("script in any text that users give stays text", async () => {
  const bad = `<img src=x onerror="globalThis.hacked=1"><script>hacked=1</script>`;
  const call = <T>(method: string, request: object): Promise<T> => client.read<T>(method, request);
  const hands = await Hands.register(call, bad, "script:3", { kinds: [bad] });
  const options = { queue: "script", user: bad, labels: { [bad]: bad }, maxAttempts: 1 };
  const [fails, runs, , waits] = (await client.enqueueMany(
    Array.from({ length: 5 }, () => ({ task: bad, args: { bad }, options })),
  )) as Job[];
  const first = await hands.claim(0);
  await hands.progress(first!, 0.1, bad, bad);
  await hands.finish(first!, bad);
  await hands.progress((await hands.claim(0))!, 0.1, bad, bad);
  await hands.claim(0);
  await hands.claim(0);
  const job = { kind: bad, queue: "script", user: bad, json: "{}" };
  await client.change("ScheduleService/PutSchedule", {
    schedule: { name: "script", spec: "@every 1h", description: bad, job },
  });
  const jobs = [fails, runs, waits].map((one) => `jobs/${one!.id}`);
  const { page, close } = await open(encodeURIComponent("<img src=x onerror=hacked=1>"));
  for (const path of [
    "",
    ...views,
    "queues/script",
    `jobs?f=${encodeURIComponent(`user:"${bad}"`)}`,
    ...jobs,
    "nowhere",
  ]) {
    const run = await page.evaluate(() => ({
      hacked: (globalThis as { hacked?: number }).hacked,
      made: document.querySelectorAll("body img, body script").length,
    }));
    assert.deepEqual(run, { hacked: undefined, made: 0 }, `before ${path}`);
    await page.goto(`${cluster.endpoints[0]}/${path}`);
    await page.locator("main > :not(.dim)").first().waitFor();
    if (path.startsWith("jobs/")) await page.getByText(bad).first().waitFor();
  }
  await close();
  workers.push(hands);
});

test("a key sees its own jobs whole and no name of others, and may do no more than it may", async () => {
  const fairlane = (...args: string[]): string =>
    execFileSync(process.env["FAIRLANE_BINARY"]!, args, { encoding: "utf8" }).trim();
  const data = join(cluster.dir, "n0");
  const root = fairlane("key", "create", "root", "--role", "admin", "--data", data);
  const ana = fairlane("key", "create", "ana-app", "--role", "client", "--user", "ana", "--data", data);
  const admin = new Client({ endpoints: cluster.endpoints, key: root });
  await admin
    .change("ClusterService/SetSettings", { settings: { auth: "AUTH_ON" } })
    .catch(() => admin.read("ClusterService/SetSettings", { settings: { auth: "AUTH_ON" } }));
  clearInterval(beats);

  const { page, close } = await open("workers", { quiet: false });
  await page.getByLabel("API key").fill("flk_wrong");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("alert").waitFor();
  await page.getByLabel("API key").fill(ana);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("Signed in as ana-app").waitFor();
  assert.doesNotMatch(
    await page.evaluate(() => document.cookie + JSON.stringify(localStorage)),
    /flk_|fairlane-\w{8}/,
  );
  for (const path of views) {
    await page.goto(`${cluster.endpoints[0]}/${path}`);
    await page.locator("main > :not(.dim)").first().waitFor();
    const text = await page.locator("body").innerText();
    for (const name of ["fay", "eve", "clinic-a", "cho", "harbour"])
      assert(!new RegExp(`\\b${name}\\b`).test(text), `${path} tells of ${name}`);
  }
  await page.goto(`${cluster.endpoints[0]}/queues/image`);
  await page.getByText("Your next job is").waitFor();
  const pause = page.getByRole("button", { name: "Pause" });
  assert.equal(await pause.getAttribute("aria-disabled"), "true");
  await pause.click({ force: true }); // it says why not
  await page.getByRole("alert").getByText("is not allowed to do this").waitFor();
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: "Sign out" }).click()]);
  await page.getByLabel("API key").waitFor();
  await close();
  await admin.close();
});
