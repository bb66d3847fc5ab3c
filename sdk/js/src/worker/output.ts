import { FairlaneError, fromBody, reasonOf, type ErrorBody } from "../errors.js";
import { jitter, onAbort, sleep } from "../time.js";
import type { Json } from "../wire.js";

// Buffered text is sent when it contains a mark or exceeds flushBytes, or after the output interval.
// That is flushMs, unless the handler sets another.
const marks = new Set([..."\n.?!,"].map((mark) => mark.charCodeAt(0)));
const flushBytes = 100,
  flushMs = 250;
/** progressMs between two reports of one run that are sent. */
const progressMs = 250;
const maxParts = 1024,
  maxPart = 256 << 10;
/** minPart bytes in one call are the least that is tried when a proxy rejects larger ones. */
const minPart = 256;
/** patienceMs is how long output is sent again when whole calls are rejected. */
const patienceMs = 60_000;
/** gapMs is the minimum time between the starts of two calls, unless the second is urgent. */
const gapMs = 10;
/** takenStep bytes are acknowledged before the main thread is told. It needs that only for backpressure. */
const takenStep = 4 << 10;
/** minBuffer bytes are allocated at least, so that tokens share an allocation. */
const minBuffer = 512;

/** Output is what one run has written and the cluster does not have yet. */
export class Output {
  /** base + kept.length is all that was written; 0 <= ready <= kept.length. */
  base = 0;
  kept: Buffer = Buffer.alloc(0);
  ready = 0;
  dueAt = 0;
  /** intervalMs is the output interval of the latest write. */
  intervalMs = flushMs;
  progress: { fraction: number; message: string } | undefined;
  progressAt = 0;
  over = false;
  /** told is the last value of base that the main thread was given. */
  told = 0;
  /** timer makes the sender look at this output again at timerAt. */
  timer: ReturnType<typeof setTimeout> | undefined;
  timerAt = Infinity;
  /** onShrink is called when `kept` may have become shorter. */
  onShrink: (() => void) | undefined;
  /** rejected is why the rest of the output cannot be stored. */
  rejected: string | undefined;
  /** spare is the unused end of the buffer that holds `kept`, so that many small writes take linear time. */
  private spare: Buffer = Buffer.alloc(0);

  constructor(readonly fence: string) {}

  write(data: Uint8Array, now: number, intervalMs: number): void {
    if (this.over || data.length === 0) return;
    this.intervalMs = intervalMs;
    if (this.ready === this.kept.length || now + intervalMs < this.dueAt) this.dueAt = now + intervalMs;
    const length = this.kept.length + data.length;
    if (data.length > this.spare.length) {
      const grown = Buffer.allocUnsafeSlow(Math.max(data.length + 2 * this.kept.length, minBuffer));
      this.spare = grown.subarray(this.kept.copy(grown));
    }
    this.spare.set(data);
    this.kept = Buffer.from(this.spare.buffer, this.spare.byteOffset - this.kept.length, length);
    this.spare = this.spare.subarray(data.length);
    if (
      intervalMs === 0 ||
      this.kept.length - this.ready > flushBytes ||
      data.some((byte) => marks.has(byte))
    )
      this.ready = this.kept.length;
  }

  /**
   * urgent reports whether the text must not wait for gapMs: its interval is shorter, or it fills a
   * call, so that the handler may be blocked.
   */
  urgent(): boolean {
    return (this.kept.length > 0 && this.intervalMs < gapMs) || this.kept.length >= maxPart;
  }

  /** wait is how long until a part is ready; Infinity: nothing waits. */
  wait(now: number): number {
    if (this.over) return Infinity;
    if (this.ready) return 0;
    const text = this.kept.length ? this.dueAt - now : Infinity;
    return Math.max(0, Math.min(text, this.progress ? this.progressAt - now : Infinity));
  }

  /** part is what is to be sent now. Letters stay whole where they can. */
  part(most: number, now: number): Json {
    if (this.kept.length && now >= this.dueAt) this.ready = this.kept.length;
    let end = Math.min(this.ready, most);
    if (end < this.kept.length)
      for (let i = 0; i < 3 && end > 1 && (this.kept[end]! & 0xc0) === 0x80; i++) end--;
    const part: Json = {
      fence: this.fence,
      offset: String(this.base),
      data: this.kept.toString("base64", 0, end),
    };
    if (this.progress && now >= this.progressAt) {
      part["progress"] = this.progress;
      this.progressAt = now + progressMs;
    }
    return part;
  }

  /**
   * has says that the cluster has everything below end; false: it has less than it acknowledged
   * before.
   */
  has(end: number): boolean {
    const bytes = Math.min(end - this.base, this.kept.length);
    if (bytes < 0) return false;
    this.kept = this.kept.subarray(bytes);
    this.ready = Math.max(0, this.ready - bytes);
    this.base += bytes;
    this.onShrink?.();
    return true;
  }

  end(): void {
    this.over = true;
    this.kept = this.spare = Buffer.alloc(0);
    this.ready = 0;
    this.progress = undefined;
    clearTimeout(this.timer);
    this.onShrink?.();
  }
}

/** Flight is the part of one output in a call. */
interface Flight {
  output: Output;
  part: Json;
}

export interface Answer {
  statuses?: { status?: string; end?: string; error?: ErrorBody }[];
}

/**
 * Sender sends the output and progress of all runs. One call is in flight at a time, and whatever
 * becomes ready meanwhile shares the next one. That starts gapMs after the previous one at the
 * earliest, unless an output is urgent. Each part has its offset, so a call is safe to retry.
 */
export class Sender {
  private readonly outputs = new Map<string, Output>();
  /** queue has the outputs that have something ready, oldest first. */
  private readonly queue = new Set<Output>();
  /** urgent is true if an urgent output was queued since the queue was last empty. */
  private urgent = false;
  private poke: (() => void) | undefined;
  /** room is the size of one call. It shrinks to fit a proxy's limit. */
  private room = maxPart;
  private rejectedSince: number | undefined;

  constructor(
    private readonly o: {
      send: (parts: Json[]) => Promise<Answer>;
      /** status of the claim of a part, as a heartbeat gives it. sent: when the call was. */
      status: (fence: string, status: string, sent: number) => void;
      taken: (fence: string, bytes: number) => void;
      rejected: (fence: string, why: string) => void;
      warn: (message: string, details: object) => void;
      signal: AbortSignal;
    },
  ) {
    onAbort(o.signal, () => {
      this.poke?.();
      for (const output of this.outputs.values()) {
        clearTimeout(output.timer);
        output.onShrink?.();
      }
    });
  }

  of(fence: string): Output {
    let output = this.outputs.get(fence);
    if (!output) this.outputs.set(fence, (output = new Output(fence)));
    return output;
  }

  write(fence: string, data: Uint8Array, intervalMs = flushMs): void {
    const output = this.of(fence),
      now = performance.now();
    output.write(data, now, intervalMs);
    this.schedule(output, now);
  }

  progress(fence: string, fraction: number, message: string): void {
    const output = this.of(fence);
    if (!output.over) output.progress = { fraction, message };
    this.schedule(output, performance.now());
  }

  /**
   * rest ends the output and gives what the cluster does not have, to go with the outcome. If that
   * is more than most, it waits.
   */
  async rest(fence: string, most: number): Promise<{ offset: string; data: string } | undefined> {
    const output = this.outputs.get(fence);
    while (output && output.kept.length > most && !output.over && !this.o.signal.aborted) {
      output.ready = output.kept.length;
      this.schedule(output, performance.now());
      await new Promise<void>((resolve) => (output.onShrink = resolve));
    }
    if (!output || output.kept.length === 0) return undefined;
    return { offset: String(output.base), data: output.kept.toString("base64") };
  }

  /** rejected returns why a part of the output could not be stored, if that has happened. */
  rejected(fence: string): string | undefined {
    return this.outputs.get(fence)?.rejected;
  }

  end(fence: string): void {
    this.outputs.get(fence)?.end();
    this.outputs.delete(fence);
  }

  async run(): Promise<void> {
    let pause = 0,
      nextCall = 0;
    while (!this.o.signal.aborted) {
      const now = performance.now(),
        early = this.queue.size > 0 && !this.urgent && now < nextCall,
        sent = early ? [] : this.gather(now);
      if (sent.length === 0) {
        const gap = early ? setTimeout(() => this.poke?.(), Math.ceil(nextCall - now)) : undefined;
        await new Promise<void>((resolve) => (this.poke = resolve));
        clearTimeout(gap);
        this.poke = undefined;
        continue;
      }
      nextCall = now + gapMs;
      const good = await this.deliver(sent, now),
        answered = performance.now();
      for (const { output } of sent) this.schedule(output, answered);
      pause = good ? 0 : Math.min(Math.max(2 * pause, 250), 5000);
      if (!good) await sleep(jitter(pause), this.o.signal);
    }
  }

  /**
   * schedule queues an output that has something ready, or else sets its timer. Each output has its
   * own, so a call never visits a run that has nothing to send.
   */
  private schedule(output: Output, now: number): void {
    const wait = output.wait(now);
    if (wait === 0) {
      this.urgent ||= output.urgent();
      if (this.urgent || this.queue.size === 0) this.poke?.();
      this.queue.add(output);
    } else if (now + wait < output.timerAt - 1 && !this.o.signal.aborted) {
      // Timers count whole milliseconds, so a smaller gain is not worth a new one.
      clearTimeout(output.timer);
      output.timerAt = now + wait;
      output.timer = setTimeout(() => {
        output.timerAt = Infinity;
        this.schedule(output, performance.now());
      }, Math.ceil(wait));
    }
  }

  /** gather takes as much from the queue as fits into one call. */
  private gather(now: number): Flight[] {
    const sent: Flight[] = [];
    let { room } = this;
    for (const output of this.queue) {
      if (sent.length === maxParts || room <= 0) break;
      this.queue.delete(output);
      if (output.wait(now) > 0) continue; // it has ended, or the previous call took what was ready
      const part = output.part(room, now);
      room -= (part["data"] as string).length + 100 + (output.progress?.message.length ?? 0);
      sent.push({ output, part });
    }
    this.urgent &&= this.queue.size > 0;
    return sent;
  }

  private async deliver(sent: Flight[], now: number): Promise<boolean> {
    let answer: Answer;
    try {
      answer = await this.o.send(sent.map((one) => one.part));
    } catch (error) {
      return this.o.signal.aborted ? false : this.callRejected(error as Error, sent, now);
    }
    this.rejectedSince = undefined;
    let good = true;
    sent.forEach(({ output, part }, i) => {
      const status = answer.statuses?.[i];
      if (!status || output.over) return;
      this.o.status(output.fence, status.status ?? "", now);
      // The cluster stores no more output for such a claim.
      if (status.status === "CLAIM_STATUS_LOST" || status.status === "CLAIM_STATUS_CANCELLED")
        return output.end();
      const refused = status.error && fromBody(status.error);
      if (!this.settle(output, part, Number(status.end ?? 0), refused)) good = false;
      if (output.base - output.told >= takenStep) this.o.taken(output.fence, (output.told = output.base));
    });
    return good;
  }

  private settle(output: Output, part: Json, end: number, refused: FairlaneError | undefined): boolean {
    if (refused?.reason === "STATE_FULL") return false; // kept until there is room
    if (!refused && output.progress === part["progress"]) output.progress = undefined;
    const known = (!refused || refused.reason === "OUTPUT_GAP") && output.has(end);
    if (known) return !refused;
    this.reject(output, refused?.message ?? "the cluster has less output than it previously acknowledged");
    return false;
  }

  /** callRejected handles the rejection of a whole call, and reports whether the next one can follow immediately. */
  private callRejected(error: Error, sent: Flight[], now: number): boolean {
    const tooLarge = isTooLarge(error);
    if (tooLarge && this.room > minPart) {
      this.room /= 2;
      return true;
    }
    if (!tooLarge && now - (this.rejectedSince ??= now) < patienceMs) {
      this.o.warn("job output rejected; keeping it and retrying", { why: error.message });
      return false;
    }
    this.rejectedSince = undefined;
    for (const { output } of sent) {
      if (output.kept.length) this.reject(output, error.message);
      else output.progress = undefined;
    }
    return false;
  }

  private reject(output: Output, why: string): void {
    output.rejected = `output rejected: ${why}`;
    output.end();
    this.o.rejected(output.fence, output.rejected);
  }
}

/** rejectionOf returns the error that ended a call, also if an earlier attempt of it had an unknown outcome. */
export function rejectionOf(error: unknown): unknown {
  return reasonOf(error) === "UNKNOWN_OUTCOME" ? (error as Error).cause : error;
}

export const isTooLarge = (error: unknown): boolean => reasonOf(rejectionOf(error)) === "TOO_LARGE";
