import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { Client } from "@fairlane/client";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { blockedJob, busy } from "./busy.js";
import { browse } from "./chromium.js";
import { startDev } from "./dev.js";
import type { Call } from "./town.js";
import { startTraffic } from "./traffic.js";

// Retakes docs/dashboard-*.png in about 14 minutes, or only the scenes that the arguments name. It
// needs Chromium, and pngquant to reduce the images to a palette. Use an idle machine, and compare
// each picture with its caption. After "ui/ci quick" and then "make build":
//   FAIRLANE_BINARY=$PWD/bin/fairlane node ui/build/test/screenshots.js [why|tour|flow|overview]

const browser = await browse();
const page = await browser.newPage({ timezoneId: "UTC", viewport: { width: 1440, height: 900 } });
page.setDefaultTimeout(150_000);

async function save(name: string, maxHeight = Infinity): Promise<void> {
  const file = fileURLToPath(new URL(`../../../docs/dashboard-${name}.png`, import.meta.url));
  await page.mouse.move(0, 0);
  await page.setViewportSize({ width: 1440, height: 400 });
  const height = await page.evaluate(() => document.documentElement.scrollHeight);
  await page.setViewportSize({ width: 1440, height: Math.min(height, maxHeight) });
  const input = await page.screenshot();
  writeFileSync(file, execFileSync("pngquant", ["--nofs", "--strip", "-"], { input }));
  console.log(file);
}

/** withDev runs a scene on a new development cluster. */
async function withDev(flags: string[], scene: (url: string, call: Call) => Promise<void>): Promise<void> {
  const dev = await startDev(["dev", ...flags]),
    client = new Client({ endpoints: dev.url });
  try {
    await scene(dev.url, (method, request) => client.read(method, request));
  } finally {
    await client.close();
    await dev.stop();
  }
}

async function why(url: string, call: Call): Promise<void> {
  await page.goto(`${url}jobs/${await blockedJob(call)}`);
  await page.getByText("Conditions for starting").waitFor();
  await pause(3000);
  await save("why", 568); // only the explanation, so that it fits on the README's first screen
}

async function tour(url: string): Promise<void> {
  await page.goto(`${url}queues/pictures`);
  await pause(90_000); // the first turns, when only ana had jobs, have left the board
  await page.getByText(/^ana is next/).waitFor();
  await save("turns");

  await page.goto(url);
  await page.getByRole("button", { name: "Kill the leader" }).click();
  await page.getByText("No running job lost its lease.").waitFor(); // shown 90 s after the failover
  await save("failover");
}

async function flow(url: string, call: Call): Promise<void> {
  const stop = new AbortController(),
    working = busy(call, stop.signal);
  await pause(15_000); // the first bursts are spent
  await page.goto(`${url}limits`);
  await pause(60_000); // the recent rates cover a minute
  stop.abort();
  await working;
  await pause(6000); // every panel has polled the same state
  await save("limits");
  await page.goto(`${url}queues/images`);
  await page.getByText("Shares of slot time").waitFor();
  await save("shares");
}

/** overview shows steady traffic, and the start of the recovery from an incident. */
async function overview(): Promise<void> {
  const cluster = await Cluster.start();
  try {
    const client = new Client({ endpoints: cluster.endpoints }),
      traffic = startTraffic(client);
    await pause(360_000);
    traffic.chatFails = true;
    await pause(150_000);
    traffic.chatFails = false;
    await pause(12_000);
    await traffic.stop(); // so that all panels read the same state
    await page.goto(cluster.endpoints[0]!);
    await page.getByRole("figure", { name: "Throughput" }).waitFor();
    await save("overview");
    await client.close();
  } finally {
    await cluster.stop();
  }
}

const wanted = (scene: string): boolean => process.argv.length === 2 || process.argv.includes(scene);
try {
  if (wanted("why")) await withDev([], why);
  if (wanted("tour")) await withDev(["--example"], tour);
  if (wanted("flow")) await withDev([], flow);
  if (wanted("overview")) await overview();
} finally {
  await browser.close();
}
