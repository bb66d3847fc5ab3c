import { invalid } from "./errors.js";
import { builtins as host } from "./settings.js";
import { checkNames } from "./options.js";

/**
 * Holds large arguments and results, so that the job carries only a reference. A key is the SHA-256 of
 * the data, as 64 lowercase hexadecimal digits. The SDK verifies what it reads, and never deletes an
 * object. See docs/features/large-values.md.
 */
export interface Store {
  /** Stores the data durably. If the key exists, write it again, so that the object's age starts over. */
  put(key: string, data: Uint8Array<ArrayBuffer>): unknown;
  /** Returns the object, but no more than its first `size` bytes. Throws if it does not exist. */
  get(key: string, size: number): Uint8Array | Promise<Uint8Array>;
  /** A value of more bytes goes into the store. Defaults to 256 KiB, and cannot exceed 1 MiB. */
  readonly threshold?: number;
  /** A value of more bytes is neither written nor read, which limits a worker's memory. Defaults to 256 MiB. */
  readonly maxSize?: number;
}

export const isStoreKey = (key: unknown): key is string =>
  typeof key === "string" && /^[0-9a-f]{64}$/.test(key);

/** node loads Node's modules on use, so that this file can be bundled for other runtimes. */
function node() {
  if (!host?.getBuiltinModule)
    throw invalid("store", "a DirectoryStore", "this runtime has no file system, so implement Store instead");
  return { fs: host.getBuiltinModule("node:fs/promises"), path: host.getBuiltinModule("node:path") };
}

/** A store in an existing directory that producers and workers share, such as an NFS mount. Node only. */
export class DirectoryStore implements Store {
  readonly path: string;
  readonly threshold: number | undefined;
  readonly maxSize: number | undefined;

  constructor(path: string, o: Pick<Store, "threshold" | "maxSize"> = {}) {
    if (typeof path !== "string" || !path) throw invalid("path", "missing", "expected a directory's path");
    checkNames(o, ["threshold", "maxSize"]);
    this.path = node().path.resolve(path);
    this.threshold = o.threshold;
    this.maxSize = o.maxSize;
  }

  async put(key: string, data: Uint8Array): Promise<void> {
    const { fs } = node(),
      final = this.file(key),
      temporary = `${final}.${crypto.randomUUID().replaceAll("-", "")}.tmp`;
    try {
      // The directory is not created: if a mount is missing, no other machine would see the file.
      await fs.writeFile(temporary, data, { flag: "wx", flush: true });
      await fs.rename(temporary, final);
    } catch (error) {
      await fs.unlink(temporary).catch(() => undefined);
      throw error;
    }
    // Windows and some network file systems cannot sync a directory.
    const directory = await fs.open(this.path).catch(() => undefined);
    await directory?.sync().catch(() => undefined);
    await directory?.close();
  }

  async get(key: string, size: number): Promise<Uint8Array> {
    const { fs } = node(),
      { O_RDONLY, O_NOFOLLOW, O_NONBLOCK } = fs.constants;
    // A link could lead out of the directory, and opening a FIFO would block.
    const file = await fs.open(this.file(key), O_RDONLY | O_NOFOLLOW | O_NONBLOCK);
    try {
      const stat = await file.stat();
      if (!stat.isFile()) throw new Error(`${this.file(key)} is not a regular file`);
      const data = new Uint8Array(Math.min(size, stat.size));
      for (let at = 0; at < data.length;) {
        const { bytesRead } = await file.read(data, at, Math.min(data.length - at, 1 << 30), at);
        if (bytesRead === 0) return data.subarray(0, at);
        at += bytesRead;
      }
      return data;
    } finally {
      await file.close();
    }
  }

  /**
   * Deletes the objects that were last written more than `olderThanMs` ago, and returns their number.
   * Choose an age beyond the longest time from an enqueue until the job's retention expires. Other
   * files are kept.
   */
  async prune(olderThanMs: number): Promise<number> {
    if (typeof olderThanMs !== "number" || !(olderThanMs > 0))
      throw invalid("olderThanMs", String(olderThanMs), "expected a positive number of milliseconds");
    const { fs, path } = node(),
      before = Date.now() - olderThanMs;
    let deleted = 0;
    for await (const entry of await fs.opendir(this.path)) {
      if (!/^[0-9a-f]{64}(\.[0-9a-f]{32}\.tmp)?$/.test(entry.name)) continue;
      const file = path.join(this.path, entry.name);
      try {
        const stat = await fs.lstat(file);
        if (stat.isDirectory() || stat.mtimeMs >= before) continue;
        await fs.unlink(file);
        deleted++;
      } catch (error) {
        // Another machine can prune at the same time.
        if ((error as { code?: string }).code !== "ENOENT") throw error;
      }
    }
    return deleted;
  }

  private file(key: string): string {
    if (!isStoreKey(key)) throw invalid("key", "not a store key", "expected 64 lowercase hexadecimal digits");
    return node().path.join(this.path, key);
  }
}
