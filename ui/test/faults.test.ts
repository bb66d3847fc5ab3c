import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import { Client } from "@fairlane/client";
import type { AxeResults } from "axe-core";
import type { Browser, BrowserContext, Page } from "playwright-core";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { browse } from "./chromium.js";
import { startDev } from "./dev.js";
import { type Call, Hands } from "./town.js";

// The dashboard with many windows, awkward names, failing components and failing nodes.

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const markup = "<img src=x onerror=alert(1)>";
const workerName = `${markup} job 77 ${"w".repeat(80)}`;
/** The browser resolves host to loopback, but does not treat it as a secure context. */
const host = "fairlane.test";
const windows = 9;

let cluster: Cluster, client: Client, browser: Browser, worker: Hands;
let url: string, viewer: string, operator: string, failedJob: string;
const call: Call = (method, request) => client.read(method, request);

before(async () => {
  cluster = await Cluster.start();
  url = cluster.endpoints[0]!.replace("127.0.0.1", host);
  const data = ["--data", join(cluster.dir, `n${await cluster.leader()}`)];
  const createKey = (role: string, ...more: string[]): string =>
    /flk_\w+/.exec(cluster.run("key", "create", `the-${role}`, "--role", role, ...more, ...data))![0];
  client = new Client({ endpoints: cluster.endpoints, key: createKey("admin") });
  viewer = createKey("viewer", "--user", "ana");
  operator = createKey("operator");
  cluster.run("auth", "on", "--yes", ...data);
  await call("ClusterService/SetSettings", { settings: { limits: { leaseMs: 3_600_000 } } });

  worker = await Hands.register(call, workerName, "default:24");
  failedJob = (await client.enqueue(markup, {}, { user: "u".repeat(100) })).id;
  await worker.finish(
    (await worker.claim(0))!,
    `\x1b[31mError: ${markup}\x1b[0m\n  at send (mail.js:1)`,
    true,
  );
  for (let i = 0; i < windows; i++) {
    await client.enqueue(markup, {}, { user: "ana" });
    const claim = (await worker.claim(0))!;
    await worker.progress(claim, 0.1, "\x1b[32mstarted\x1b[0m", `first of ${claim.job.id};`);
  }
  browser = await browse([`--host-resolver-rules=MAP ${host} 127.0.0.1`, "--no-proxy-server"]);
});

after(async () => {
  await browser?.close();
  await client?.close();
  await cluster?.stop();
});

/** profile is a browser profile, whose windows share connections. An uncaught error fails the test. */
async function profile(t: TestContext): Promise<BrowserContext> {
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 } }),
    errors: string[] = [];
  context.setDefaultTimeout(90_000);
  context.on("weberror", (error) => errors.push(error.error().message));
  t.after(async () => {
    await context.close();
    assert.deepEqual(errors, []);
  });
  return context;
}

async function signIn(t: TestContext, key: string): Promise<Page> {
  const page = await (await profile(t)).newPage();
  await page.goto(url);
  await page.getByLabel("API key").fill(key);
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByText("Signed in as").waitFor();
  return page;
}

const openView = (page: Page, name: string): Promise<void> =>
  page.getByRole("navigation").getByRole("link", { name }).click();

/** renderErrors collects the errors that error boundaries catch, even if they are shown only briefly. */
function renderErrors(page: Page): string[] {
  const errors: string[] = [];
  page.on("console", (message) => {
    if (/^\w*Error\b/.test(message.text())) errors.push(message.text());
  });
  return errors;
}

/** inspect checks the layout, the escaping and the accessibility of a view. */
async function inspect(page: Page): Promise<void> {
  await page.evaluate(axe);
  for (const [width, colorScheme] of [
    [360, "dark"],
    [1440, "light"],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate<AxeResults>("axe.run({ resultTypes: ['violations'] })");
    const overflowing = await page.evaluate(() =>
      [...document.querySelectorAll("html, .panel, .wk > div, .mini > a")]
        .filter(
          (box) => box.scrollWidth > box.clientWidth + 1 && getComputedStyle(box).overflowX === "visible",
        )
        .map((box) => `overflow: ${box.outerHTML.slice(0, 100)}`),
    );
    const problems = [...overflowing, ...violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`)];
    assert.equal(problems.join("\n"), "", `${page.url()} at ${width} px: ${problems.join("\n")}`);
  }
  assert.equal(await page.locator("body img").count(), 0);
  assert.doesNotMatch(await page.locator("body").innerHTML(), /\[3\dm/);
}

test("the log names workers and links jobs, for operators only", async (t) => {
  const page = await signIn(t, operator);
  await openView(page, "Log");
  for (const text of [`claims job ${failedJob} for lane 0`, `finishes job ${failedJob}: failure`]) {
    const row = page.getByRole("row").filter({ hasText: text });
    assert((await row.innerText()).includes(`worker "${markup} job 77`));
    assert.deepEqual(await row.getByRole("link").allInnerTexts(), [failedJob]);
  }
  await page.getByText("sign in to the dashboard with API key the-operator").waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /(session|claim) \d/);
  await inspect(page);

  const restricted = await signIn(t, viewer);
  const response = restricted.waitForResponse("**/ReadLog");
  await openView(restricted, "Log");
  assert.equal((await response).status(), 403);
  await restricted.getByText("Reading the log requires the operator role").waitFor();
});

test("long names, wide lanes, markup and color codes stay inside their boxes", async (t) => {
  const longName = "mailer-deployment-7d9f8b6c5d-x2k4q-eu-central-1-compute-internal";
  const page = await signIn(t, operator),
    alerts = [
      {
        level: "ALERT_LEVEL_BAD",
        kind: "worker_backoff",
        title: `Worker ${longName} fails.`,
        detail: `\x1b[31m${markup}`,
      },
    ];
  await page.route("**/ListAlerts", (route) => route.fulfill({ json: { alerts } }));
  for (const path of ["", "workers", "workers?small=yes", "usage"]) {
    await page.goto(`${url}/${path}`);
    await page
      .getByText(/w{80}|u{100}/)
      .first()
      .waitFor();
    await inspect(page);
  }
});

test("a view that throws leaves the navigation working, and recovers", async (t) => {
  const page = await signIn(t, viewer),
    errors = renderErrors(page);
  // The first response breaks a part of its view, and the second the view's own component.
  for (const [view, method, json, recovered] of [
    ["Cluster", "ListNodes", { nodes: [{}] }, "Entries behind"],
    ["Workers", "ListWorkers", { workers: [{}], totals: { workers: "1" } }, "slots in use"],
  ] as const) {
    await openView(page, "Keys");
    await page.route(`**/${method}`, (route) => route.fulfill({ json }));
    await openView(page, view);
    await page.locator("main").getByText("This view could not be displayed.").waitFor();
    await inspect(page);
    await page.unrouteAll();
    await page.getByText(recovered).waitFor();
  }
  assert.notDeepEqual(errors, []);
});

test("a key that is not told the epoch receives events", async (t) => {
  const key = { name: "app", roles: ["ROLE_CLIENT"], users: ["ana"] };
  const page = await signIn(t, (await call<{ secret: string }>("KeyService/PutKey", { key })).secret);
  await page.goto("about:blank");
  const request = page.waitForRequest("**/WatchEvents");
  await page.goto(url);
  assert.match((await request).postData()!, /"after":"\d+\.\d+\.\d+"/);
});

test("output is live in a browser that blocks local storage", async (t) => {
  const page = await signIn(t, viewer);
  await page.addInitScript(
    `Object.defineProperty(window, "localStorage", { get() { throw new Error("blocked"); } })`,
  );
  await client.enqueue("blocked", {}, { user: "ana" });
  const claim = (await worker.claim(0))!;
  await page.goto(`${url}/jobs/${claim.job.id}`);
  for (const text of ["one;", "two;"]) {
    await worker.progress(claim, 0.5, "", text);
    await page.getByText(text).waitFor();
  }
  await worker.finish(claim);
});

test("nine windows follow nine running jobs over HTTP/1.1, also without a leader", async (t) => {
  const first = await signIn(t, viewer),
    claims = [...worker.claims],
    pages: Page[] = [];
  assert.equal(await first.evaluate(() => isSecureContext), false);
  const shows = (i: number, rest: string): Promise<void> =>
    pages[i]!.getByText(`first of ${claims[i]!.job.id};${rest}`, { exact: true }).waitFor();
  for (const [i, claim] of claims.entries()) {
    pages.push(i ? await first.context().newPage() : first);
    await pages[i]!.goto(`${url}/jobs/${claim.job.id}`);
    await shows(i, "");
  }
  for (const claim of claims) await worker.progress(claim, 0.5, "", markup);
  for (let i = 0; i < windows; i++) await shows(i, markup);

  // A window that gets the focus streams again, from where it was.
  const streaming = first.waitForRequest((request) => !!request.postData()?.includes('"follow":true'));
  await first.evaluate(() => dispatchEvent(new Event("focus")));
  await streaming;
  await worker.progress(claims[0]!, 0.9, "", "last");
  await shows(0, markup + "last");
  await first.close();
  await worker.finish(claims[1]!);
  await pages[1]!.locator(".st.succeeded").first().waitFor();

  await Promise.all([1, 2].map((i) => cluster.kill(i)));
  await pages[2]!.getByText("Showing this node's data as of").waitFor();
  await pages[2]!.reload();
  await shows(2, markup);
  for (const i of [1, 2]) cluster.begin(i);
  await call("ClusterService/SetSettings", { settings: { limits: { leaseMs: 3_600_000 } } });
});

test("every view of a node that restarted alone renders, and fills once there is a leader", async (t) => {
  const alone = await Cluster.start();
  t.after(() => alone.stop());
  const page = await (await profile(t)).newPage(),
    errors = renderErrors(page),
    leader = await alone.leader();
  await page.goto(alone.endpoints[leader]!);
  await page.getByText("This cluster is empty").waitFor();
  await Promise.all([0, 1, 2].map((i) => alone.kill(i)));
  await page.getByText("Disconnected since").waitFor();
  alone.begin(leader);
  await page.getByText("Disconnected since").waitFor({ state: "detached" });

  await page.goto(`${alone.endpoints[leader]}/cluster`);
  await page.getByRole("region", { name: "Nodes" }).getByRole("row").nth(3).waitFor();
  await page.getByText("This node cannot reach").first().waitFor();
  await inspect(page);
  for (const name of [
    "Jobs",
    "Queues",
    "Limits",
    "Workers",
    "Schedules",
    "Usage",
    "Log",
    "Keys",
    "Overview",
  ]) {
    await openView(page, name);
    await page.getByRole("heading", { level: 1, name }).waitFor();
  }
  await page.getByText("Waiting for the node").waitFor();
  alone.begin((leader + 1) % 3);
  await page.getByText("This cluster is empty").waitFor();
  assert.deepEqual(errors, []);
});

test("killing the leader from its own dashboard shows the failover", async (t) => {
  const dev = await startDev(["dev"]),
    devClient = new Client({ endpoints: dev.url });
  t.after(() => devClient.close().then(() => dev.stop()));
  const { members } = await devClient.read<{ members: { leader?: boolean; apiAddress: string }[] }>(
    "ClusterService/Status",
    {},
  );
  const page = await (await profile(t)).newPage(),
    errors = renderErrors(page);
  await page.goto(members.find((one) => one.leader)!.apiAddress.replace(/^(http:\/\/)?/, "http://"));
  await Promise.all([
    page.getByText("The node that serves this dashboard is unreachable.").waitFor(),
    page.getByRole("button", { name: "Kill the leader" }).click(),
  ]);
  await page.getByText("All nodes are back.").waitFor();
  await page.getByText("No gap in the log").waitFor();
  await inspect(page);
  assert.deepEqual(errors, []);
});
