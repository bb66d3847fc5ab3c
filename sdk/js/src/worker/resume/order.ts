import { clearTimeout, setImmediate, setTimeout } from "node:timers"; // not the global ones, which Jest's fake timers stop
import { longest } from "../../time.js";
import type { Recorded, Records } from "./records.js";

/** patienceMs is how much later than in the recorded attempt a handler can call the other side of a race. */
const patienceMs = 100;
/** maxTimerMs is the longest timer around several operations that a replay waits for. */
const maxTimerMs = 60_000;

const resolved = Promise.resolve();

/** afterMicrotasks calls f when no microtask is left. Fake timers replace nextTick, and mark it with a clock. */
function afterMicrotasks(f: () => void): void {
  void resolved.then(() =>
    "clock" in Reflect.get(process, "nextTick") ? setImmediate(f) : process.nextTick(f),
  );
}

interface Outcome {
  order: number;
  record: Recorded | undefined;
  /** The requests up to this number were in flight when the outcome arrived, and can bring a lower order. */
  barrier: number;
  prepare: (() => Promise<void>) | undefined;
  deliver: () => void;
}

/** Sequencer delivers outcomes to the handler in the cluster's order, one in each turn of the event loop. */
export class Sequencer {
  /** highest and last are orders of delivered outcomes, and count is their number. */
  highest = 0;
  last = 0;
  count = 0;
  /** busyAt is the time of the latest call, outcome, or response other than to a poll. */
  busyAt = performance.now();
  private activeAt = this.busyAt;
  private readonly beganAt = this.busyAt;
  /** isReacting is true while the microtasks that follow a call or an outcome run. */
  private isReacting = false;
  private readonly queue: Outcome[] = [];
  private readonly inFlight = new Set<number>();
  private requests = 0;
  private readonly starting: (() => void)[] = [];
  private pumping = false;
  private holds = true;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly records: Records,
    private readonly isFake: boolean,
    /** settled is called whenever nothing more can be delivered, and the handler has reacted. */
    private readonly settled: () => void,
  ) {}

  get isEmpty(): boolean {
    return !this.queue.length && !this.inFlight.size;
  }

  /** noteCall returns how long a replay should wait for the call that the handler is making. */
  noteCall(isConcurrent: boolean): number {
    // The handler's own timer can span several operations. It fires just as late when replaying them takes no time.
    const now = performance.now(),
      timerMs = isConcurrent && !this.isReacting ? Math.min(now - this.beganAt, maxTimerMs) : 0,
      idleMs = Math.round(Math.max(now - this.activeAt, timerMs));
    this.touch();
    return idleMs;
  }

  /** touch notes that the handler is active. */
  touch(): void {
    this.busyAt = this.activeAt = performance.now();
    if (!this.isReacting) afterMicrotasks(() => (this.isReacting = false));
    this.isReacting = true;
    this.wake();
  }

  async request<T>(send: () => T | Promise<T>, isPoll = false): Promise<T> {
    const number = ++this.requests;
    this.inFlight.add(number);
    try {
      return await send();
    } finally {
      this.inFlight.delete(number);
      if (!isPoll) this.busyAt = performance.now();
      this.wake();
    }
  }

  /** deliver resolves in the outcome's turn, like `prepare`, which it calls when the outcome is next. */
  deliver<T>(order: number, record: Recorded | undefined, prepare?: () => Promise<T>): Promise<T> {
    return new Promise((resolve) => {
      let prepared: Promise<T>;
      const ignore = () => {};
      this.insert({
        order,
        record,
        barrier: order ? this.requests : 0,
        prepare: prepare && (() => (prepared = prepare()).then(ignore, ignore)),
        deliver: () => resolve(prepared),
      });
    });
  }

  /** caughtUp resolves when no recorded outcome is about to be delivered, so that a function can start. */
  caughtUp(): Promise<void> {
    this.wake();
    return new Promise((resolve) => this.starting.push(resolve));
  }

  /** stopHolding is called when the handler can call no more operations. */
  stopHolding(): void {
    this.holds = false;
    this.wake();
  }

  wake(): void {
    if (!this.pumping) void this.pump();
  }

  /** turn resolves when the handler has reacted to everything so far. */
  turn(): Promise<void> {
    // Advancing a fake's clock runs a handler as far as it can go without I/O.
    return new Promise((resolve) => (this.isFake ? afterMicrotasks(resolve) : setImmediate(resolve)));
  }

  private insert(outcome: Outcome): void {
    let low = 0;
    for (let high = this.queue.length; low < high;) {
      const middle = (low + high) >> 1;
      if (this.queue[middle]!.order <= outcome.order) low = middle + 1;
      else high = middle;
    }
    this.queue.splice(low, 0, outcome);
    this.wake();
  }

  private async pump(): Promise<void> {
    this.pumping = true;
    clearTimeout(this.timer);
    for (;;) {
      await this.turn();
      const next = this.queue[0],
        [oldest = Infinity] = this.inFlight,
        isHeld = next?.record !== undefined && this.isHeld(next.record);
      // The call that a held outcome waits for can be inside one of these functions.
      if (this.starting.length && (isHeld || !next?.record)) {
        clearTimeout(this.timer);
        for (const start of this.starting.splice(0)) start();
      } else if (!next || isHeld || oldest <= next.barrier) break;
      else if (next.prepare) {
        await next.prepare();
        next.prepare = undefined;
      } else this.deliverNext();
    }
    this.pumping = false;
    this.settled();
  }

  private deliverNext(): void {
    const { order, deliver } = this.queue.shift()!;
    this.highest = Math.max(this.highest, order);
    this.last = order || this.last;
    this.count++;
    this.touch();
    deliver();
  }

  private isHeld(record: Recorded): boolean {
    const { records } = this;
    for (let rival; this.holds && record.order && (rival = records.rival(record, this.highest));) {
      if (this.inFlight.size || this.starting.length) return true;
      const isSkipped = records.isBehindCursor(rival) && !records.isBehindCursor(record),
        leftMs = this.activeAt + (isSkipped ? 0 : rival.idleMs) + patienceMs - performance.now();
      if (leftMs > 0) {
        this.timer = setTimeout(() => this.wake(), Math.min(Math.ceil(leftMs), longest));
        return true;
      }
      records.giveUp(rival);
    }
    return false;
  }
}
