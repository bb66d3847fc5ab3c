import { wireType } from "../checkpoints.js";
import type { Json } from "../wire.js";
import type { NewWait } from "../worker/resume/saves.js";
import { splitWaitName } from "../worker/resume/waits.js";
import type { FakeCheckpoints, Kept } from "./checkpoints.js";

/** pollMs is how soon a running handler notices that the test has ended one of its waits. */
const pollMs = 10;

/** FakeWaits evaluates one job's waits at a time of the fake's clock. */
export class FakeWaits {
  constructor(
    private readonly checkpoints: FakeCheckpoints,
    private readonly now: number,
    private readonly hasEnded: (child: string) => boolean,
  ) {}

  /** poll begins or polls the waits of a SaveCheckpoints request, and returns their statuses. */
  poll(request: Json): Json[] {
    const { checkpoints } = this;
    const waits = ((request["waits"] ?? []) as NewWait[]).map(({ timeoutMs = Infinity, ...wait }) => {
      const begun = checkpoints.get("wait", wait.name),
        deadline = this.now + timeoutMs;
      return (
        begun ?? checkpoints.put({ ...wait, type: wireType("wait"), number: ++checkpoints.order, deadline })
      );
    });
    this.settle(waits);
    return waits.map(({ number, order, after, holdMs }) => ({
      number,
      order,
      after,
      holdMs,
      remainingMs: pollMs,
    }));
  }

  /** settle gives an order to those of the waits that have ended, and reports whether any is over. */
  settle(waits: Kept[]): boolean {
    const { checkpoints } = this,
      ended = waits.filter((one) => !one.order && this.endOf(one) <= this.now);
    for (const wait of ended.sort((a, b) => this.endOf(a) - this.endOf(b))) {
      const [type, name] = splitWaitName(wait.name);
      wait.order = ++checkpoints.order;
      if (type === "signal" && !checkpoints.get("signal", name))
        checkpoints.put({ type: wireType("signal"), name, timedOut: true });
    }
    return waits.some(({ order }) => order);
  }

  private endOf({ name, children, deadline }: Kept): number {
    if (children) return children.every(this.hasEnded) ? this.now : Infinity;
    const [type, own] = splitWaitName(name),
      signal = type === "signal" && this.checkpoints.get("signal", own);
    // The clock stands still between signals, so they count as long past, in their order of arrival.
    return signal ? signal.position! - Number.MAX_SAFE_INTEGER : deadline!;
  }
}
