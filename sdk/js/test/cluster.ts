import assert from "node:assert/strict";
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import type { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { nodeFetch } from "../src/http.js";
import { Certificates, type TLS } from "../src/node.js";

const children = new Set<ChildProcess>();

/** owned: the child ends with this process, also when the runner ends it because a test took too long. */
export function owned<C extends ChildProcess>(child: C): C {
  children.add(child.once("exit", () => children.delete(child)));
  return child;
}
for (const name of ["SIGTERM", "SIGINT"] as const) {
  process.once(name, () => {
    for (const child of children) child.kill("SIGKILL");
    process.exit(1);
  });
}

/** Cluster is three real nodes, or one, each a process of its own. */
export class Cluster {
  private readonly nodes: (ChildProcess | undefined)[] = [];
  private constructor(
    readonly dir: string,
    private readonly ports: number[],
    private readonly secure: boolean,
    private readonly size: number,
  ) {}

  static async start(o: { tls?: boolean; nodes?: 1 | 3 } = {}): Promise<Cluster> {
    const ports = await Promise.all(Array.from({ length: 9 }, freePort));
    const dir = mkdtempSync(join(tmpdir(), "fairlane-js-"));
    const cluster = new Cluster(dir, ports, o.tls === true, o.nodes ?? 3);
    if (o.tls) cluster.run("tls", "init", "--dir", join(cluster.dir, "certs"), "--node", "node,127.0.0.1");
    for (let i = 0; i < cluster.size; i++) cluster.begin(i);
    try {
      await cluster.leader();
    } catch (error) {
      await cluster.stop();
      throw error;
    }
    return cluster;
  }

  get endpoints(): string[] {
    return this.ports.slice(0, this.size).map((port) => `http${this.secure ? "s" : ""}://127.0.0.1:${port}`);
  }

  /** tls of a caller: node, client, worker or operator. */
  tls(name: string): Required<TLS> {
    const file = (name: string) => join(this.dir, "certs", name);
    return { ca: file("ca.pem"), cert: file(name + ".pem"), key: file(name + ".key") };
  }

  /** run gives what a command of the program prints. */
  run(...args: string[]): string {
    return execFileSync(program(), args, { encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
  }

  begin(i: number): void {
    const others = this.endpoints
      .filter((_, k) => k !== i)
      .map((url) => url.replace(/^.*\//, ""))
      .join();
    const { ca, cert, key } = this.tls("node");
    const node = spawn(
      program(),
      [
        "server",
        "--data",
        join(this.dir, `n${i}`),
        "--listen",
        `127.0.0.1:${this.ports[i]}`,
        "--raft",
        `127.0.0.1:${this.ports[i + 3]}`,
        "--gossip",
        `127.0.0.1:${this.ports[i + 6]}`,
        ...(others ? ["--bootstrap-expect", "3", "--join", others] : ["--bootstrap"]),
        "--log-level",
        "error",
        ...(this.secure ? ["--tls-ca", ca, "--tls-cert", cert, "--tls-key", key] : []),
      ],
      { stdio: ["ignore", "ignore", "inherit"] },
    );
    this.nodes[i] = owned(node);
  }

  /** leader gives its position, once there is one that serves. */
  async leader(): Promise<number> {
    const certificates = this.secure ? new Certificates(this.tls("operator")) : undefined;
    const call = nodeFetch(certificates, new AbortController().signal)!;
    for (
      const until = Date.now() + 30_000;
      Date.now() < until;
      await new Promise((go) => setTimeout(go, 50))
    ) {
      for (const [i, url] of this.endpoints.entries()) {
        const status = await call(url + "/fairlane.v1.ClusterService/Status", {
          method: "POST",
          headers: { "content-type": "application/json" },
          body: "{}",
          signal: AbortSignal.timeout(1000),
          redirect: "manual",
        })
          .then(async (res) => JSON.parse(await res.text()) as { role?: string; notReady?: string })
          .catch(() => undefined);
        if (status?.role === "leader" && !status.notReady) return i;
      }
    }
    throw new Error("the cluster has no leader after 30 s");
  }

  /**
   * killLeader ends its process without a warning, starts it again, and waits until another one
   * leads.
   */
  async killLeader(): Promise<void> {
    const i = await this.leader();
    await this.kill(i);
    this.begin(i);
    await this.leader();
  }

  signal(i: number, signal: NodeJS.Signals): void {
    this.nodes[i]!.kill(signal);
  }

  async kill(i: number): Promise<void> {
    const node = this.nodes[i];
    this.nodes[i] = undefined;
    if (!node || node.exitCode !== null) return;
    const gone = new Promise((resolve) => node.once("exit", resolve));
    node.kill("SIGKILL");
    await gone;
  }

  async stop(): Promise<void> {
    await Promise.all([0, 1, 2].map((i) => this.kill(i)));
    rmSync(this.dir, { recursive: true, force: true });
  }
}

function program(): string {
  const binary = process.env["FAIRLANE_BINARY"];
  assert(binary, "FAIRLANE_BINARY names the program to test with; ./ci sets it");
  return binary;
}

/**
 * reservedPorts yields ports from the allocator that all tests share. It holds them, and those at
 * the given offsets above them, until this process exits.
 */
export async function* reservedPorts(...offsets: number[]): AsyncGenerator<number, never> {
  const program = "github.com/fairlane-scheduler/fairlane/internal/testenv/ports/reserve";
  const command = ["run", program, ...offsets.map(String)];
  const cwd = new URL("../../../", import.meta.url); // in the Go module, from ui/build too
  for (;;) {
    const allocator = spawn("go", command, { cwd, stdio: ["pipe", "pipe", "inherit"] });
    const line = await createInterface(allocator.stdout)[Symbol.asyncIterator]().next();
    assert(!line.done, "the port allocator failed");
    for (const handle of [allocator, allocator.stdin as Socket, allocator.stdout as Socket]) handle.unref();
    yield* line.value.split(" ").map(Number);
  }
}

const reserved = reservedPorts();

/** freePort returns an unused port, which stays reserved until this process exits. */
export async function freePort(): Promise<number> {
  return (await reserved.next()).value;
}

/** signal gives a promise and the function that resolves it. */
export function signal<T = void>(): { wait: Promise<T>; tell: (value: T) => void } {
  let tell!: (value: T) => void;
  const wait = new Promise<T>((resolve) => (tell = resolve));
  return { wait, tell };
}
