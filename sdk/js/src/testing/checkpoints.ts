import { overheadBytes, wireType, type Stored, type StoredType } from "../checkpoints.js";
import { FairlaneError } from "../errors.js";
import { utf8Length } from "../json.js";
import { fromBase64, type Json } from "../wire.js";
import type { Suspend } from "../worker/resume/errors.js";

const maxCount = 10_000,
  maxBytes = 2 << 20;
const order = (["step", "cursor", "child", "signal", "error", "wait"] as const).map(wireType);

/** `position` numbers the checkpoints as they are stored. A wait has `children` or a `deadline`. */
export type Kept = Stored & {
  sequence?: number;
  position?: number;
  children?: string[];
  deadline?: number;
  holdMs?: number;
};

/** extendHolds reports whether a job that was suspended for these waits should run again, because it was not idle. */
export function extendHolds(waits: Kept[], { busyMs = 0 }: Suspend): boolean {
  const isNew = waits.some(({ holdMs = 0 }) => busyMs > holdMs / 10);
  if (isNew) for (const wait of waits) wait.holdMs = (wait.holdMs ?? 0) + 1000 + 10 * busyMs;
  return isNew;
}

const isRecord = ({ type }: Stored): boolean => type === wireType("error") || type === wireType("wait");

const keyOf = ({ type, name }: Stored): string => `${order.indexOf(type)} ${name}`;
const sizeOf = (one: Stored): number =>
  isRecord(one) ? 0 : overheadBytes + utf8Length(one.name) + (one.sizeBytes ?? 0);

/** FakeCheckpoints has one job's checkpoints in memory, within a cluster's limits. */
export class FakeCheckpoints {
  /** order is the latest order or number, and records is the number of errors and waits. */
  order = 0;
  records = 0;
  private position = 0;
  private readonly all = new Map<string, Kept>();
  private bytes = 0;

  constructor(inherited: Iterable<Stored> = []) {
    for (const one of inherited) this.put(one);
  }

  get size(): number {
    return this.all.size - this.records;
  }

  values(): Kept[] {
    return [...this.all.values()];
  }

  get(type: StoredType, name: string): Kept | undefined {
    return this.all.get(keyOf({ type: wireType(type), name }));
  }

  put(given: Kept): Kept {
    const one = { ...given, position: ++this.position, sizeBytes: fromBase64(given.value ?? "").length },
      old = this.all.get(keyOf(one)),
      bytes = this.bytes + sizeOf(one) - (old ? sizeOf(old) : 0);
    if (bytes > maxBytes || (!old && !isRecord(one) && this.size >= maxCount)) {
      const text =
        "a job can have 10,000 checkpoints with 2 MiB in total. Save less, use a store for large values, or split the job";
      throw new FairlaneError("CHECKPOINT_LIMIT", text, { code: "FL1207" });
    }
    this.bytes = bytes;
    this.all.set(keyOf(one), one);
    this.order = Math.max(this.order, Number(one.order ?? 0), Number(one.number ?? 0));
    if (!old && isRecord(one)) this.records++;
    return one;
  }

  /** save implements SaveCheckpoints, except for its waits. */
  save(request: Json, by: Pick<Stored, "job" | "attempt" | "savedMs">): Json {
    const sequence = Number(request["sequence"]);
    if (request["forget"]) this.forget();
    for (const name of (request["echoed"] ?? []) as string[]) this.get("step", name)!.echoed = true;
    const orders = ((request["checkpoints"] ?? []) as Stored[]).map((one) => {
      const old = this.all.get(keyOf(one)),
        isOwn = old?.job === by.job && old?.attempt === by.attempt,
        number = ++this.order;
      if (!(isOwn && (old?.sequence ?? 0) > sequence))
        this.put({ ...one, ...by, sequence, number, order: number });
      return number;
    });
    return { replay: true, orders };
  }

  /** forget drops all errors. A cluster keeps those that an approval may depend on. */
  forget(): void {
    for (const [key, { type }] of this.all)
      if (type === wireType("error") && this.all.delete(key)) this.records--;
  }

  /** suspend returns the waits of a suspension, by deadline. */
  suspend({ waits = [], skipped = [] }: Suspend): Kept[] {
    const numbered = (numbers: number[]) =>
      this.values().filter((one) => one.deadline && numbers.includes(Number(one.number)));
    // A handler that has left an earlier wait behind polls with a cursor, and needs its failed step to run again.
    if (numbered(skipped).length) this.forget();
    return numbered(waits).sort((a, b) => a.deadline! - b.deadline! || 0);
  }

  /** list implements ListCheckpoints, in one page. */
  list({ type, name, values, replay }: Json): Json {
    const keys = name ? [keyOf({ type, name } as Stored)] : [...this.all.keys()].sort(),
      found = keys
        .flatMap((key) => this.all.get(key) ?? [])
        .filter((one) => (type ? one.type === type : replay || !isRecord(one)));
    return { checkpoints: found.map((one) => ({ ...one, value: values ? one.value : undefined })) };
  }
}
