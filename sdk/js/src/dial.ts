import type { LookupFunction, Socket } from "node:net";
import { builtins } from "./settings.js";

/** maxSocketPath is the length in bytes that every system accepts. */
const maxSocketPath = 100;
/** maxFailures bounds the addresses whose failure is remembered. */
const maxFailures = 256;

/**
 * Resolver orders the addresses of a DNS name so that those that failed come last. Node skips an
 * address that it cannot connect to, but a node that is frozen or has no leader accepts connections.
 */
export class Resolver {
  private readonly failedAt = new Map<string, number>();
  private readonly shared = new Set<string>();

  /** failed reports whether the address has alternatives, and if so moves it behind them. */
  failed(address: string): boolean {
    if (!this.shared.has(address)) return false;
    this.failedAt.set(address, performance.now());
    return true;
  }

  readonly lookup: LookupFunction = (host, options, done) => {
    builtins!.getBuiltinModule!("node:dns").lookup(host, { ...options, all: true }, (error, all) => {
      if (error) return done(error, "");
      if (this.shared.size >= maxFailures) for (const known of [this.shared, this.failedAt]) known.clear();
      if (all.length > 1 && host !== "localhost") for (const one of all) this.shared.add(one.address);
      all.sort((a, b) => (this.failedAt.get(a.address) ?? 0) - (this.failedAt.get(b.address) ?? 0));
      if (options.all) done(null, all);
      else done(null, all[0]!.address, all[0]!.family);
    });
  };
}

/** connectSocket connects to a Unix socket, through a temporary link if its path is too long. */
export function connectSocket(path: string): Socket {
  const load = builtins!.getBuiltinModule!;
  if (Buffer.byteLength(path) <= maxSocketPath) return load("node:net").connect({ path });
  const fs = load("node:fs"),
    dir = fs.mkdtempSync(load("node:os").tmpdir() + "/fl-");
  const remove = () => fs.rmSync(dir, { recursive: true, force: true });
  fs.symlinkSync(load("node:path").resolve(path), dir + "/s");
  return load("node:net")
    .connect({ path: dir + "/s" })
    .once("connect", remove)
    .once("close", remove);
}
