import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import type { AxeResults } from "axe-core";
import type { Locator } from "playwright-core";
import { gaps, marked, type Point, rates, timeline, type Timeline } from "../src/series.js";
import { Signed } from "./signed.js";
import { type Call, Hands } from "./town.js";

// The overview and its charts, as a viewer whose key is restricted to one team's queues.

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const stepMs = 15_000;
const markup = "<img src=x onerror=alert(1)>";

let signed: Signed;
const violations: string[] = [];
const call: Call = (method, request) => signed.client.read(method, request);

before(async () => {
  signed = await Signed.start();
  const enqueue = (n: number, queue: string, more: object = {}): Promise<unknown> =>
    call("JobService/EnqueueMany", {
      jobs: Array.from({ length: n }, () => ({ kind: "send", queue, user: "shop_ana", ...more })),
    });
  await enqueue(7, "shop_mail", { limits: { backoffFirstMs: 3_600_000, backoffMostMs: 3_600_000 } });
  await enqueue(40, "bank_mail", { user: "bank_ben", delayMs: 3_600_000 });
  const worker = await Hands.register(call, "mailer", "shop_mail:1");
  for (const error of ["", "", "", "", "", markup, markup])
    await worker.finish((await worker.claim(0))!, error);

  const key = { name: "shop", roles: ["ROLE_VIEWER"], prefix: "shop_", users: ["*"] };
  await signed.signIn((await call<{ secret: string }>("KeyService/PutKey", { key })).secret);
  await signed.page.addInitScript(axe);
  signed.page.on("console", (message) => {
    if (message.text().includes("Content Security Policy")) violations.push(message.text());
  });
});

after(async () => {
  await signed?.stop();
  assert.deepEqual(violations, []);
});

const panel = (): Locator => signed.page.getByRole("region", { name: "History", exact: true });
const chart = (name: string): Locator => panel().getByRole("figure", { name });
const summary = (name: RegExp): Locator => panel().getByRole("img", { name });

/** drawn waits until the throughput chart has a pixel of exactly this color. */
async function drawn(rgb: number[]): Promise<void> {
  await signed.page.waitForFunction((want) => {
    const canvas = document.querySelector<HTMLCanvasElement>(".history canvas")!;
    const { data } = canvas.getContext("2d")!.getImageData(0, 0, canvas.width, canvas.height);
    return data.some((_, i) => i % 4 === 0 && want.every((value, k) => data[i + k] === value));
  }, rgb);
}

function sample(toMs: number, ...points: [step: number, coveredMs: number, enqueued: number][]): Timeline {
  const all = points.map(([step, ms, enqueued]): Point => ({
    atMs: String(step * stepMs),
    coveredMs: String(ms),
    enqueued,
  }));
  return timeline({ fromMs: "0", toMs: String(toMs), stepMs: String(stepMs), points: all });
}

test("a missing step is a gap, an idle step is zero, and an isolated value is marked", () => {
  const time = sample(5 * stepMs, [0, stepMs, 30], [1, stepMs, 0], [3, 5000, 20]);
  assert.deepEqual(rates(time, "enqueued"), [2, 0, null, 4, null]);
  assert.deepEqual(marked(rates(time, "enqueued")), [3]);
  assert.deepEqual(gaps(time), [
    [30_000, 45_000],
    [60_000, 75_000],
  ]);
});

test("a step that has barely started makes no spike", () => {
  assert.deepEqual(rates(sample(stepMs + 10, [0, stepMs, 0], [1, 10, 15]), "enqueued"), [0, 1]);
  assert.deepEqual(rates(sample(10, [0, 10, 15]), "enqueued"), [null]);
});

test("the overview counts retrying jobs and does not reassure", async () => {
  const text = await signed.shows("", /Retrying 2 /, /Throughput/);
  assert.doesNotMatch(text, /No alerts/);
  await summary(/^Throughput\. 7 jobs enqueued and 5 succeeded\./).waitFor();
  await summary(/^Failures\. 2 failed attempts and 0 failed jobs\./).waitFor();
  // The other team's 40 delayed jobs are not counted.
  await summary(/^Backlog\..*Retrying: latest 2, peak 2\. Delayed: latest 0, peak 0\./).waitFor();
  await summary(/^Wait time\. p50: latest/).waitFor();
  await summary(/^Run time\. p50: latest/).waitFor();
});

test("the charts share a cursor, which the pointer and the keyboard move", async () => {
  const { page } = signed;
  await summary(/^Run time/).hover();
  await panel()
    .getByText(/^\d\d:\d\d\S* to \d\d:\d\d/)
    .waitFor();
  assert.equal(await page.locator(".u-cursor-x:not(.u-off)").count(), 5);
  await page.mouse.move(0, 0);
  await panel().getByText("Latest values").waitFor();

  await panel()
    .getByRole("group", { name: /^Charts/ })
    .press("End");
  await panel()
    .getByText(/^\d\d:\d\d\S* to \d\d:\d\d/)
    .waitFor();
  await chart("Backlog").getByRole("button", { name: "Retrying 2" }).click();
  await chart("Backlog").getByRole("button", { name: "Retrying", pressed: false }).waitFor();
});

test("both themes are drawn and pass axe, at both widths", async () => {
  const { page } = signed;
  await panel().getByRole("button", { name: "Show as table" }).click();
  for (const [width, colorScheme, gridColor] of [
    [360, "dark", [0x2b, 0x30, 0x34]],
    [1440, "light", [0xdc, 0xdf, 0xe1]],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    await drawn([...gridColor]);
    assert(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    const found = await page.evaluate<AxeResults>("axe.run({ resultTypes: ['violations'] })");
    assert.deepEqual(
      found.violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html}`),
      [],
    );
  }
  await page.getByRole("button", { name: "Live at" }).click(); // no refresh can redraw the charts
  await page.getByRole("button", { name: "Theme" }).click();
  await drawn([0x2b, 0x30, 0x34]);
});

test("the range is in the URL", async () => {
  const { page } = signed;
  const requested = page.waitForRequest((request) => !!request.postData()?.includes("HISTORY_RANGE_DAY"));
  await panel().getByRole("button", { name: "Last day" }).click();
  await requested;
  assert.equal(new URL(page.url()).search, "?range=day");
  await page.reload();
  await panel().getByRole("button", { name: "Last day", pressed: true }).waitFor();
  await summary(/^Throughput\. 7 jobs enqueued/).waitFor();
});

test("the overview needs neither history nor alerts, and says what is missing", async () => {
  const { page } = signed;
  await page.route("**/GetHistory", () => undefined); // never responds
  await page.route("**/ListAlerts", (route) =>
    route.fulfill({ status: 403, json: { code: "permission_denied", message: markup } }),
  );
  const text = await signed.shows("", /Retrying 2 /, /Loading history/, /Alerts could not be loaded/);
  assert(text.includes(markup), text);
  await page.unrouteAll();

  // A node responds to an unknown service in the same way as the previous release does.
  await page.route("**/GetHistory", (route) =>
    route.continue({ url: route.request().url().replace("HistoryService", "UnknownService") }),
  );
  await signed.shows("", /This node runs a version that keeps no history/);
  await page.unrouteAll();
});

test("an outage of the whole cluster is a gap, followed by a leader change", async () => {
  const { cluster } = signed;
  await Promise.all([0, 1, 2].map((i) => cluster.kill(i)));
  const gapMs = Math.ceil(Date.now() / stepMs) * stepMs;
  await pause(gapMs + stepMs + 100 - Date.now()); // only a whole step is a gap
  for (const i of [0, 1, 2]) cluster.begin(i);
  const ready = (): Promise<boolean> =>
    fetch(`${cluster.endpoints[0]}/readyz`).then(
      (response) => response.ok,
      () => false,
    );
  while (!(await ready())) await pause(100);

  await signed.shows("", /No data from \S+ to/, /[Ll]eader change/);
  await panel().getByRole("button", { name: "Show as table" }).click();
  // The rows are newest first.
  await panel()
    .getByRole("table")
    .filter({ hasText: /leader changed.*no data/s })
    .waitFor();
  const cells = panel().getByRole("row", { name: "no data" }).first().getByRole("cell");
  assert.deepEqual(new Set(await cells.allInnerTexts()), new Set(["–"]));
});
