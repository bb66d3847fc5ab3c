import { typeOf, type Stored } from "../../checkpoints.js";

export type RecordType = "step" | "error" | "wait";

/** Recorded is a step, an error or a wait of an earlier attempt. See JobCheckpoint in resume.proto. */
export interface Recorded {
  type: RecordType;
  name: string;
  number: number;
  order: number;
  after: number;
  parent: string;
  idleMs: number;
  hasOutput: boolean;
  echoed: boolean;
  retried: boolean;
  /** called is true once this attempt has called the operation. */
  called?: boolean;
}

export function recordOf(one: Stored): Recorded {
  return {
    type: typeOf(one) as RecordType,
    name: one.name,
    number: Number(one.number ?? 0),
    order: Number(one.order ?? 0),
    after: Number(one.after ?? 0),
    parent: one.parent ?? "",
    idleMs: Number(one.idleMs ?? 0),
    hasOutput: Boolean(one.output),
    echoed: one.echoed === true,
    retried: one.retried === true,
  };
}

/** Records has what earlier attempts did, and tracks how much of it this attempt has called. */
export class Records {
  all: Recorded[] = [];
  hasRetried = false;
  /** cursorOrder is the highest order of a cursor that the handler has loaded from an earlier attempt. */
  cursorOrder = 0;
  private readonly byName = new Map<string, Recorded>();
  /** upcoming has the records that are not due yet, by descending `after`. */
  private upcoming: Recorded[] = [];
  private readonly due = new Set<Recorded>();
  private readonly givenUp: Recorded[] = [];
  /** writers has the outermost records with output, by descending order. */
  private writers: Recorded[] = [];

  fill(all: Recorded[]): void {
    this.all = all;
    this.hasRetried = all.some(({ retried }) => retried);
    for (const one of all) this.byName.set(`${one.type} ${one.name}`, one);
    this.upcoming = all
      .filter((one) => (one.order || one.type === "wait") && !this.outcomeOf(one.parent))
      .sort((a, b) => b.after - a.after);
    this.writers = all
      .filter((one) => one.hasOutput && one.order && !one.parent)
      .sort((a, b) => b.order - a.order);
  }

  get(type: RecordType, name: string): Recorded | undefined {
    return this.byName.get(`${type} ${name}`);
  }

  /** outcomeOf returns the error or the value for the call of a step with this key. */
  outcomeOf(key: string): Recorded | undefined {
    const error = this.get("error", key);
    return error?.order ? error : this.get("step", key.slice(key.indexOf(":") + 1));
  }

  /** rival returns an uncalled record that was concurrent with this one, and that the handler should call by now. */
  rival(of: Recorded, delivered: number): Recorded | undefined {
    const reached = Math.max(delivered, of.after); // a cursor can have skipped the outcomes in between
    while ((this.upcoming.at(-1)?.after ?? Infinity) <= reached) this.due.add(this.upcoming.pop()!);
    for (const one of this.due) {
      // A record that the handler has gone past is dropped too, which keeps a replay linear.
      if (one.called || (one.order && one.order <= of.after)) this.due.delete(one);
      else if (one.after < of.order) return one;
    }
    return undefined;
  }

  giveUp(rival: Recorded): void {
    this.due.delete(rival);
    if (!this.isBehindCursor(rival)) this.givenUp.push(rival);
  }

  /** missing is a rival that the handler has never called. */
  get missing(): Recorded | undefined {
    return this.givenUp.find(({ called }) => !called);
  }

  isBehindCursor({ order, after }: Recorded): boolean {
    return (order || after + 1) <= this.cursorOrder;
  }

  /** nextBehindCursor removes and returns the oldest record with output that a cursor has skipped, up to an order. */
  nextBehindCursor(order: number): Recorded | undefined {
    const last = this.hasRetried ? 0 : Math.min(order, this.cursorOrder);
    while ((this.writers.at(-1)?.order ?? Infinity) <= last) {
      const one = this.writers.pop()!;
      if (!one.called) return one;
    }
    return undefined;
  }

  /** skipped returns the numbers of the uncalled records. A replayed step stands for the records inside it. */
  skipped(): number[] {
    const isCalled = (record: Recorded): boolean => {
      const chain = new Set([record]); // deploys can have nested two steps both ways
      for (const one of chain) {
        if (one.called) return true;
        chain.add(this.outcomeOf(one.parent) ?? one);
      }
      return false;
    };
    return this.all.filter((one) => one.number && !isCalled(one)).map(({ number }) => number);
  }
}
