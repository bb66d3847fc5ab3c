import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { Client } from "@fairlane/client";
import { busy } from "./busy.js";
import { browse } from "./chromium.js";
import { startDev } from "./dev.js";

// Retakes docs/dashboard-*.png from "fairlane dev --example", in about three minutes. It needs Chromium,
// and pngquant to reduce the images to a palette. After "ui/ci quick" and then "make build":
//   FAIRLANE_BINARY=$PWD/bin/fairlane node ui/build/test/screenshots.js

const dev = await startDev(["dev", "--example"]);
const browser = await browse();
try {
  const page = await browser.newPage({ timezoneId: "UTC" });
  page.setDefaultTimeout(150_000);
  const save = async (name: string): Promise<void> => {
    const file = fileURLToPath(new URL(`../../../docs/dashboard-${name}.png`, import.meta.url));
    await page.mouse.move(0, 0);
    await page.setViewportSize({ width: 1440, height: 400 });
    const height = await page.evaluate(() => document.documentElement.scrollHeight);
    await page.setViewportSize({ width: 1440, height });
    const input = await page.screenshot();
    writeFileSync(file, execFileSync("pngquant", ["--nofs", "--strip", "-"], { input }));
    console.log(file);
  };

  await page.setViewportSize({ width: 1440, height: 900 });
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
  await browser.close();
  await dev.stop();
}
