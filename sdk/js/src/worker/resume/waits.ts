import { clearTimeout, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop
import type { Wait } from "./errors.js";
import type { Replay } from "./replay.js";
import type { NewWait, WaitStatus } from "./saves.js";
import { lineage, type Step } from "./steps.js";

const pollMs = 1000;
const maxPolledWithSave = 100;
/** A request can have maxWaits waits, with maxChildren children in total. */
const maxWaits = 1000,
  maxChildren = 10_000;

/** Open is a wait that is not over. Several calls can wait for the same name. */
interface Open {
  wait: NewWait;
  status?: WaitStatus;
  /** delivered is the number of outcomes that the handler had received at the first call. */
  delivered: number;
  callers: { resolve: (order: number) => void; reject: (error: unknown) => void }[];
}

/** Waits begins and polls the waits of one attempt. */
export class Waits {
  /** callers is the number of calls that are blocked. */
  callers = 0;
  private readonly open = new Map<string, Open>();
  /** over has the order of each wait that has ended in this attempt. */
  private readonly over = new Map<string, number>();
  private readonly unsent: NewWait[] = [];
  private hasSent = false;
  /** pollAt is the time of the next poll. */
  private pollAt = Infinity;
  private isPolling = false;
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly replay: Replay) {}

  get areBlocked(): boolean {
    return this.open.size > 0;
  }

  /** call resolves with the value of `read` when the wait is over, and it is the outcome's turn. */
  async call<T>(wait: NewWait, parent: Step | undefined, read: () => T | Promise<T>): Promise<T> {
    const { replay } = this,
      place = await replay.begin(parent),
      record = replay.records.get("wait", wait.name);
    if (record) record.called = true;
    replay.checkActive();
    const order =
      record?.order || (this.over.get(wait.name) ?? (await this.block({ ...wait, ...place }, parent)));
    return await replay.order.deliver(order, record, async () => {
      await replay.steps.writeSkipped(order);
      return await read();
    });
  }

  /** callAgain is like call, for a wait that was over and that the cluster reopens. */
  callAgain<T>(wait: NewWait, parent: Step | undefined, read: () => Promise<T>): Promise<T> {
    const record = this.replay.records.get("wait", wait.name);
    if (record) record.order = 0;
    this.over.delete(wait.name);
    return this.call(wait, parent, read);
  }

  private async block(wait: NewWait, parent: Step | undefined): Promise<number> {
    const { order } = this.replay;
    if (!this.open.has(wait.name)) {
      this.open.set(wait.name, { wait, delivered: order.count, callers: [] });
      if (this.unsent.push(wait) === 1) void order.request(() => this.begin());
    }
    const count = (change: number): void => {
      this.callers += change;
      for (const step of lineage(parent)) step.blocked += change;
    };
    count(1);
    try {
      return await new Promise((resolve, reject) =>
        this.open.get(wait.name)!.callers.push({ resolve, reject }),
      );
    } finally {
      count(-1);
    }
  }

  /** begin sends the waits that were called in one turn together, so that the cluster orders those that are over. */
  private async begin(): Promise<void> {
    const { order, records, steps } = this.replay;
    await order.turn();
    const waits = this.unsent.splice(0);
    if (!this.replay.isActive) return;
    const others = this.hasSent
      ? []
      : records.all.filter((one) => one.type === "wait" && !one.order && !one.called && !one.retried);
    this.hasSent = true;
    try {
      for (const { name } of waits) await steps.writeSkipped(records.get("wait", name)?.after ?? Infinity);
      const names = [...this.open.keys(), ...others.map(({ name }) => name)],
        awaitChildren = this.replay.onlyWaits && names.every((name) => name.startsWith("children:"));
      await this.send([...waits, ...others.map(({ name }) => ({ name }))], awaitChildren);
    } catch (error) {
      this.reject(
        error,
        waits.map(({ name }) => name),
      );
    }
  }

  private async send(waits: NewWait[], awaitChildren = false): Promise<void> {
    while (waits.length) {
      let children = 0;
      const end = waits.findIndex(
          (one, i) => i === maxWaits || (children += one.children?.length ?? 0) > maxChildren,
        ),
        some = waits.splice(0, end < 0 ? maxWaits : Math.max(end, 1));
      this.replay.accept(await this.replay.state.sendWaits(some, awaitChildren && !waits.length), some);
    }
  }

  update(name: string, status: WaitStatus): void {
    const open = this.open.get(name),
      record = this.replay.records.get("wait", name),
      now = performance.now();
    if (status.isOver) {
      if (record) record.order = status.order;
      this.over.set(name, status.order);
      if (!this.replay.isActive) return;
      this.open.delete(name);
      for (const { resolve } of open?.callers ?? []) resolve(status.order);
    } else if (open) {
      open.status = status;
      this.pollAt = Math.min(this.pollAt, now + (status.remainingMs || pollMs), now + pollMs);
    }
  }

  reject(error: unknown, names: Iterable<string> = this.open.keys()): void {
    for (const name of names) {
      for (const { reject } of this.open.get(name)?.callers ?? []) reject(error);
      this.open.delete(name);
    }
  }

  /** poll schedules or cancels the next poll. */
  poll(isWanted: boolean): void {
    clearTimeout(this.timer);
    if (!isWanted || this.isPolling || !this.open.size || this.pollAt === Infinity) return;
    const poll = async (): Promise<void> => {
      this.isPolling = true;
      this.pollAt = performance.now() + pollMs;
      await this.send(this.begun()).catch(() => {}); // the next poll or the suspension makes up for it
      this.isPolling = false;
    };
    const delayMs = Math.max(Math.ceil(this.pollAt - performance.now()), 0);
    this.timer = setTimeout(() => void this.replay.order.request(poll, true), delayMs);
  }

  toPollWithSave(): NewWait[] {
    return this.open.size <= maxPolledWithSave ? this.begun() : [];
  }

  private begun(): NewWait[] {
    return [...this.open].filter(([, { status }]) => status?.number).map(([name]) => ({ name }));
  }

  /** isOvertaken reports whether a blocked wait may have lost a race. */
  isOvertaken(): boolean {
    const { highest, count } = this.replay.order;
    return [...this.open.values()].some(
      ({ status, delivered }) => count > delivered || highest > (status?.after ?? Infinity),
    );
  }

  /** holdMs returns by how much the cluster extends the grace period of the blocked waits. */
  holdMs(): number {
    return [...this.open.values()].reduce((ms, { status }) => Math.min(ms, status?.holdMs ?? 0), Infinity);
  }

  /** describe returns the first blocked wait, preferably one that has lost no race, and the numbers of all. */
  describe(): { first: Wait; numbers: number[] } {
    const all = [...this.open.values()],
      { name, timeoutMs } = (all.find(({ delivered }) => delivered === this.replay.order.count) ?? all[0]!)
        .wait,
      [type, own] = splitWaitName(name);
    return {
      first: type === "children" ? {} : { [type]: own, timeoutMs },
      numbers: all.flatMap(({ status }) => status?.number || []),
    };
  }
}

export function splitWaitName(name: string): [type: string, name: string] {
  const colon = name.indexOf(":");
  return [name.slice(0, colon), name.slice(colon + 1)];
}

/** childrenWait returns the wait for the children with these first IDs. */
export function childrenWait(ids: string[]): NewWait {
  const children = [...new Set(ids)],
    numbers = children.map(BigInt),
    min = numbers.reduce((a, b) => (a < b ? a : b));
  return { name: `children:${min}+${numbers.length}+${numbers.reduce((a, b) => a + b)}`, children };
}
