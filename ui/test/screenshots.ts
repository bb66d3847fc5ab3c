import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client } from "@fairlane/client";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { busy } from "./busy.js";
import { browse } from "./chromium.js";
import { startDev } from "./dev.js";
import { startTraffic } from "./traffic.js";

// Retakes docs/dashboard-*.png. The argument "tour" takes only those of "fairlane dev --example", in
// about three minutes, and "overview" only the one with charts, in about ten. It needs Chromium, and
// pngquant to reduce the images to a palette. After "ui/ci quick" and then "make build":
//   FAIRLANE_BINARY=$PWD/bin/fairlane node ui/build/test/screenshots.js [tour|overview]

const browser = await browse();
const page = await browser.newPage({ timezoneId: "UTC", viewport: { width: 1440, height: 900 } });
page.setDefaultTimeout(150_000);

async function save(name: string): Promise<void> {
  const file = fileURLToPath(new URL(`../../../docs/dashboard-${name}.png`, import.meta.url));
  await page.mouse.move(0, 0);
  await page.setViewportSize({ width: 1440, height: 400 });
  const height = await page.evaluate(() => document.documentElement.scrollHeight);
  await page.setViewportSize({ width: 1440, height });
  const input = await page.screenshot();
  writeFileSync(file, execFileSync("pngquant", ["--nofs", "--strip", "-"], { input }));
  console.log(file);
}

async function tour(): Promise<void> {
  const dev = await startDev(["dev", "--example"]);
  try {
    await page.goto(`${dev.url}queues/pictures`);
    await page.getByTitle("past turn").nth(13).waitFor(); // the board's history is full
    await save("turns");

    await page.getByRole("link", { name: /^turn 7:/ }).click();
    await page.getByText("Conditions for starting").waitFor();
    await save("why");

    await page.goto(dev.url);
    await page.getByRole("button", { name: "Kill the leader" }).click();
    await page.getByText("No running job lost its lease.").waitFor(); // shown 90 s after the failover
    await save("failover");

    const client = new Client({ endpoints: dev.url }),
      stop = new AbortController();
    const working = busy((method, request) => client.read(method, request), stop.signal);
    await page.waitForTimeout(15_000); // the first bursts are spent
    await page.goto(`${dev.url}limits`);
    await page.waitForTimeout(20_000); // the recent rates settle
    await save("limits");
    await page.goto(`${dev.url}queues/images`);
    await page.getByText("Shares of slot time").waitFor();
    await save("shares");
    stop.abort();
    await working;
    await client.close();
  } finally {
    await dev.stop();
  }
}

/** overview shows steady traffic, a leader change, and the start of the recovery from an incident. */
async function overview(): Promise<void> {
  const cluster = await Cluster.start();
  try {
    const client = new Client({ endpoints: cluster.endpoints }),
      traffic = startTraffic(client);
    await pause(170_000);
    await cluster.killLeader();
    await pause(190_000);
    traffic.webhooksFail = true;
    await pause(150_000);
    traffic.webhooksFail = false;
    await pause(12_000);
    await page.goto(cluster.endpoints[0]!);
    await page.getByRole("figure", { name: "Throughput" }).waitFor();
    await save("overview");
    await traffic.stop();
    await client.close();
  } finally {
    await cluster.stop();
  }
}

try {
  if (process.argv[2] !== "overview") await tour();
  if (process.argv[2] !== "tour") await overview();
} finally {
  await browser.close();
}
