import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { type Cluster, freePort, owned } from "../../sdk/js/test/cluster.js";

/** shipped returns the path of a file in deploy/monitoring. The tests run from ui/build/test. */
export const shipped = (name: string): string =>
  fileURLToPath(new URL(`../../../deploy/monitoring/${name}`, import.meta.url));

export interface Sample {
  metric: Record<string, string>;
  value: [time: number, value: string];
}

/** Prometheus is a real server that scrapes a cluster and evaluates the shipped rules, unchanged. */
export class Prometheus {
  private constructor(
    private readonly address: string,
    private readonly child: ChildProcess,
  ) {}

  static async start(cluster: Cluster, key: string): Promise<Prometheus> {
    const address = `127.0.0.1:${await freePort()}`,
      file = join(cluster.dir, "prometheus.yml"),
      targets = cluster.endpoints.map((url) => new URL(url).host);
    const config = {
      global: { scrape_interval: "3s", evaluation_interval: "1s" },
      rule_files: [shipped("alerts.yml")],
      scrape_configs: [
        { job_name: "jobs", authorization: { credentials: key }, static_configs: [{ targets }] },
      ],
    };
    writeFileSync(file, JSON.stringify(config));
    const args = [
      `--config.file=${file}`,
      `--storage.tsdb.path=${join(cluster.dir, "tsdb")}`,
      `--web.listen-address=${address}`,
      "--log.level=error",
    ];
    const child = owned(spawn("prometheus", args, { stdio: ["ignore", "ignore", "inherit"] }));
    await once(child, "spawn");
    return new Prometheus(address, child);
  }

  async query(query: string): Promise<Sample[]> {
    const response = await fetch(`http://${this.address}/api/v1/query?query=${encodeURIComponent(query)}`),
      text = await response.text();
    assert(response.ok, `${query}: ${text}`);
    return (JSON.parse(text) as { data: { result: Sample[] } }).data.result;
  }

  async stop(): Promise<void> {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
  }
}
