import { wireType, type CheckpointType, type Stored } from "../checkpoints.js";
import { FairlaneError } from "../errors.js";
import { utf8Length } from "../json.js";
import { fromBase64, type Json } from "../wire.js";

const maxCount = 10_000,
  maxBytes = 2 << 20,
  overheadBytes = 64;
const order = (["step", "cursor", "child", "signal"] as const).map(wireType);

type Kept = Stored & { sequence?: number };

const keyOf = ({ type, name }: Stored): string => `${order.indexOf(type)} ${name}`;
const sizeOf = (one: Stored): number => overheadBytes + utf8Length(one.name) + (one.sizeBytes ?? 0);

/** FakeCheckpoints has one job's checkpoints in memory, within a cluster's limits. */
export class FakeCheckpoints {
  private readonly all = new Map<string, Kept>();
  private bytes = 0;

  constructor(inherited: Iterable<Stored> = []) {
    for (const one of inherited) this.put(one);
  }

  get size(): number {
    return this.all.size;
  }

  values(): Stored[] {
    return [...this.all.values()];
  }

  get(type: CheckpointType, name: string): Stored | undefined {
    return this.all.get(keyOf({ type: wireType(type), name }));
  }

  put(given: Kept): void {
    const one = { ...given, sizeBytes: fromBase64(given.value ?? "").length },
      old = this.all.get(keyOf(one)),
      bytes = this.bytes + sizeOf(one) - (old ? sizeOf(old) : 0);
    if (bytes > maxBytes || (!old && this.size >= maxCount)) {
      const text =
        "a job can have 10,000 checkpoints with 2 MiB in total. Save less, use a store for large values, or split the job";
      throw new FairlaneError("CHECKPOINT_LIMIT", text, { code: "FL1207" });
    }
    this.bytes = bytes;
    this.all.set(keyOf(one), one);
  }

  /** save implements SaveCheckpoints. */
  save(request: Json, by: Pick<Stored, "job" | "attempt" | "savedMs">): void {
    const sequence = Number(request["sequence"]);
    for (const one of (request["checkpoints"] ?? []) as Stored[]) {
      const old = this.all.get(keyOf(one)),
        isOwn = old?.job === by.job && old?.attempt === by.attempt;
      if (!(isOwn && (old?.sequence ?? 0) > sequence)) this.put({ ...one, ...by, sequence });
    }
  }

  /** list implements ListCheckpoints, in one page. */
  list({ type, name, values }: Json): Json {
    const keys = name ? [keyOf({ type, name } as Stored)] : [...this.all.keys()].sort(),
      found = keys.flatMap((key) => this.all.get(key) ?? []).filter((one) => !type || one.type === type);
    return { checkpoints: found.map((one) => ({ ...one, value: values ? one.value : undefined })) };
  }
}
