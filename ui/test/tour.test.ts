import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { browse } from "./chromium.js";
import { startDev } from "./dev.js";

// Follows docs/howto/dashboard.md in a browser. The commands come from the guide, and every bold
// phrase in it must be a label that the dashboard shows at that point of the tour.

const guide = readFileSync(new URL("../../../docs/howto/dashboard.md", import.meta.url), "utf8");
const sections = new Map(guide.split(/^## /m).map((text) => [text.slice(0, text.indexOf("\n")), text]));
const followed = new Set<string>();

function section(heading: string): string {
  const text = sections.get(heading);
  assert(text, `the guide has no section "${heading}"`);
  followed.add(heading);
  return text;
}

const labels = (text: string): string[] =>
  [...text.matchAll(/\*\*(.+?)\*\*/gs)].map((found) => found[1]!.replace(/\s+/g, " "));
const command = (text: string): string => /```sh\n(.*?)\n```/s.exec(text)![1]!;
const labeled = (page: Page, label: string) =>
  page.getByText(label, { exact: true }).filter({ visible: true }).first();

async function expectLabels(page: Page, all: string[]): Promise<void> {
  for (const label of all) await labeled(page, label).waitFor();
}

async function openView(page: Page, name: string): Promise<void> {
  await page.getByRole("navigation").getByRole("link", { name }).click();
  await page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
}

let browser: Browser;
before(async () => {
  browser = await browse();
});
after(() => browser?.close());

async function open(url: string): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  page.setDefaultTimeout(90_000);
  await page.goto(url);
  return page;
}

test("the tour of the example cluster", async (t) => {
  const dev = await startDev(command(guide).split(" ").slice(1));
  t.after(() => dev.stop());
  const page = await open(dev.url);

  const lines = section("The views").split("\n"),
    rows = lines.filter((line) => line.startsWith("| **")).map(labels);
  const links = page.getByRole("navigation").getByRole("link");
  await links.first().waitFor();
  assert.deepEqual(
    (await links.allTextContents()).map((name) => name.replace(/\d+$/, "")), // without the number of alerts
    rows.map(([view]) => view),
  );
  const everywhere = labels(lines.filter((line) => !line.startsWith("|")).join("\n"));
  for (const [view, ...shown] of rows) {
    await openView(page, view!);
    await expectLabels(page, [...shown, ...everywhere]);
  }

  const [queues, queue, ...ofQueue] = labels(section("See users take turns"));
  await openView(page, queues!);
  await page.getByRole("link", { name: queue!, exact: true }).click();
  await expectLabels(page, ofQueue);

  // Pause the queue, so that the job stays pending however slow the test is.
  await page.getByRole("button", { name: "Pause", exact: true }).click();
  await page.getByRole("button", { name: "Resume", exact: true }).waitFor();
  const { jobs } = (await (
    await fetch(`${dev.url}fairlane.v1.JobService/List`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ filter: { queue, states: ["JOB_STATE_PENDING"] }, limit: 1 }),
    })
  ).json()) as { jobs: { id: string }[] };
  const [list, ...ofJob] = labels(section("Find out why a job is waiting"));
  assert(ofQueue.includes(list!), `"${list}" is not in the queue's view`);
  await page.goto(`${dev.url}jobs/${jobs[0]!.id}`);
  await expectLabels(page, ofJob);

  const [overview, kill, ...ofFailover] = labels(section("Watch a failover"));
  await openView(page, overview!);
  await page.getByRole("button", { name: kill! }).click();
  await expectLabels(page, ofFailover);
  await page.close();
});

test("signing in", async (t) => {
  const cluster = await Cluster.start();
  t.after(() => cluster.stop());
  const text = section("Sign in"),
    leader = await cluster.leader(),
    data = join(cluster.dir, `n${leader}`);
  const key = execFileSync("sh", ["-c", command(text).replace(/^fairlane/, '"$FAIRLANE_BINARY"')], {
    encoding: "utf8",
    env: { ...process.env, DATA: data },
  });
  cluster.run("auth", "on", "--yes", "--data", data);

  const [field, signIn, signOut, ...rest] = labels(text);
  assert.deepEqual(rest, []);
  const page = await open(cluster.endpoints[leader]!);
  await page.getByLabel(field!).fill(key.trim());
  await page.getByRole("button", { name: signIn! }).click();
  await page.getByRole("button", { name: signOut! }).waitFor();
  await openView(page, "Log");
  await page.getByText("Reading the log requires the operator role").waitFor();
  // The form can appear before the reload, and Chromium can hang if a page is closed while it reloads.
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: signOut! }).click()]);
  await page.getByLabel(field!).waitFor();
});

test("every section with a label was followed", () => {
  const skipped = [...sections].filter(([heading, text]) => labels(text).length && !followed.has(heading));
  assert.deepEqual(
    skipped.map(([heading]) => heading),
    [],
  );
});
