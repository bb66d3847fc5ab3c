import assert from "node:assert/strict";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { Client } from "@fairlane/client";
import type { Browser, Page } from "playwright-core";
import { Cluster } from "../../sdk/js/test/cluster.js";
import { browse } from "./chromium.js";

/** Signed is a browser that is signed in to a cluster that requires API keys. It starts as an admin. */
export class Signed {
  page!: Page;
  private readonly problems: string[] = [];
  private constructor(
    readonly cluster: Cluster,
    readonly client: Client,
    private readonly browser: Browser,
  ) {}

  static async start(): Promise<Signed> {
    const cluster = await Cluster.start();
    try {
      const data = ["--data", join(cluster.dir, `n${await cluster.leader()}`)];
      const [key] = /flk_\w+/.exec(cluster.run("key", "create", "root", "--role", "admin", ...data))!;
      cluster.run("auth", "on", "--yes", ...data);
      const client = new Client({ endpoints: cluster.endpoints, key });
      await client.read("ClusterService/SetSettings", { settings: { limits: { leaseMs: 3_600_000 } } });
      const signed = new Signed(cluster, client, await browse());
      await signed.signIn(key);
      return signed;
    } catch (error) {
      await cluster.stop();
      throw error;
    }
  }

  async stop(): Promise<void> {
    await this.browser.close();
    await this.client.close();
    await this.cluster.stop();
  }

  /** signIn replaces page by one of another key. */
  async signIn(key: string): Promise<void> {
    await this.page?.close();
    const page = (this.page = await this.browser.newPage({ viewport: { width: 1440, height: 900 } }));
    page.setDefaultTimeout(60_000);
    page.on("pageerror", (error) => this.problems.push(error.message));
    await page.goto(this.cluster.endpoints[0]!);
    await page.getByLabel("API key").fill(key);
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByText("Signed in as").waitFor();
  }

  /** shows opens a view, waits until it has all the texts, and returns its text. */
  async shows(path: string, ...all: RegExp[]): Promise<string> {
    const { page } = this;
    await page.goto(`${this.cluster.endpoints[0]}/${path}`);
    const main = page.locator("main"),
      text = async () => (await main.innerText()).replace(/\s+/g, " ");
    for (const words of all) {
      for (let i = 0; i < 300 && !words.test(await text()); i++) await setTimeout(200);
      assert.match(await text(), words);
    }
    assert.deepEqual(this.problems, []);
    for (const width of [360, 1440]) {
      await page.setViewportSize({ width, height: 900 });
      assert(
        await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
        `${path} is wider than ${width} px`,
      );
    }
    return await text();
  }
}
