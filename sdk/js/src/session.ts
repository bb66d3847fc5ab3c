import { FairlaneError, isSessionEnd, reasonOf, unknownOutcome } from "./errors.js";
import { type Attempts, type Link } from "./link.js";
import { Live } from "./live.js";
import { orAbort, span } from "./time.js";
import { isTraceRefusal, withoutTraces } from "./trace.js";

/**
 * window is how far numbers may run ahead of the lowest unanswered one. The cluster keeps the
 * answers of that many.
 */
const window = 1024;

/** untracedMs is how long jobs are sent without their trace context after a node rejected it. */
const untracedMs = 60_000;

/**
 * confirmMs is how long a session can be idle before it is opened again, ahead of the next write.
 * If the write itself found that the session has expired, after an attempt that got no response,
 * nobody could tell what that attempt did. The other SDKs do the same.
 */
const confirmMs = 30_000;

/**
 * Ticket is one numbered call, from before its first attempt until its answer or until nobody waits
 * for it any more.
 */
export interface Ticket {
  readonly number: number;
  /** bringsClaim: the answer may hand out a job. */
  readonly bringsClaim: boolean;
  /** settle is called once when a call that waits on the server is to be answered soon. */
  settle: (() => void) | undefined;
}

/**
 * Book numbers the calls of one session and knows which of them are unanswered.
 * For every open number: lowest <= number < next <= lowest + window.
 */
export class Book {
  private next = 1;
  private low = 1;
  private readonly open = new Live<number, Ticket>();
  private waiting: (() => void)[] = [];

  constructor(readonly session: string) {}

  get lowest(): number {
    return this.low;
  }

  /** horizon is the number that the next call will get. */
  get horizon(): number {
    return this.next;
  }

  /**
   * begin draws a number. It waits while the window is full; then long calls are asked to settle.
   */
  async begin(signal: AbortSignal, bringsClaim = false): Promise<Ticket> {
    while (this.next - this.low >= window) {
      await orAbort(new Promise<void>((resolve) => this.waiting.push(resolve)), signal);
    }
    const ticket: Ticket = { number: this.next++, bringsClaim, settle: undefined };
    this.open.set(ticket.number, ticket);
    this.ask(ticket.number - window / 2);
    return ticket;
  }

  /** end says that the answer has arrived, or that nobody will ask for it again. */
  end(ticket: Ticket): void {
    if (!this.open.delete(ticket.number)) return;
    while (this.low < this.next && !this.open.has(this.low)) this.low++;
    const waiting = this.waiting;
    this.waiting = [];
    for (const go of waiting) go();
  }

  /**
   * claimOpenBelow reports whether an unanswered call below the horizon may still hand out a job.
   */
  claimOpenBelow(horizon: number): boolean {
    return this.open.values().some((ticket) => ticket.number < horizon && ticket.bringsClaim);
  }

  /** settleBelow asks all calls below the horizon to settle. */
  settleBelow(horizon: number): void {
    for (const { number } of this.open.values()) if (number < horizon) this.ask(number);
  }

  private ask(number: number): void {
    const ticket = this.open.get(number);
    const settle = ticket?.settle;
    if (ticket) ticket.settle = undefined;
    settle?.();
  }
}

/** newNonce draws the random number by which the cluster knows a repeated opening; never 0. */
export function newNonce(): string {
  const [high, low] = crypto.getRandomValues(new Uint32Array(2));
  return ((BigInt(high!) << 32n) | BigInt(low!) | 1n).toString();
}

/**
 * Session numbers the calls of a client that change something, so that a repeated one takes effect
 * once.
 */
export class Session {
  private book: Book | undefined;
  private nonce = newNonce();
  private opening: Promise<Book> | undefined;
  /** heard is the last use on both clocks: one stops while the machine sleeps, and the other can be set. */
  private heard = { mono: 0, wall: 0 };
  private untracedUntil = 0;

  constructor(
    private readonly link: Link,
    private readonly name: string,
  ) {}

  /** id is the session that was opened last, if any. */
  get id(): string | undefined {
    return this.book?.session;
  }

  private current(): Promise<Book> {
    const idleMs = Math.max(performance.now() - this.heard.mono, Date.now() - this.heard.wall);
    if (this.opening && idleMs < confirmMs) return this.opening;
    this.touch();
    const limit = span([], openingMs, () => abandoned);
    const opening = this.open(limit.signal).catch((error: unknown) => {
      if (!isForeign(error)) throw error;
      this.nonce = newNonce();
      return this.open(limit.signal);
    });
    // Without a session the next call tries again.
    opening.catch(() => this.forget(opening)).finally(() => limit.end());
    return (this.opening = opening);
  }

  /** open gets the same session for the same nonce, unless that session has ended. */
  private async open(signal: AbortSignal): Promise<Book> {
    const request = { nonce: this.nonce, name: this.name };
    const { session } = await this.link.call<{ session: string }>("JobService/OpenSession", () => request, {
      harmless: true,
      signal,
    });
    if (!this.book || this.book.session !== session) this.book = new Book(session);
    return this.book;
  }

  private touch(): void {
    this.heard = { mono: performance.now(), wall: Date.now() };
  }

  /** until waits for the shared opening, or until the caller goes; undefined: it was given up. */
  private async until(
    opening: Promise<Book>,
    signal: AbortSignal,
    attempts: Attempts,
  ): Promise<Book | undefined> {
    try {
      return await orAbort(opening, signal);
    } catch (error) {
      this.link.check({ signal }, attempts);
      if (error === abandoned) return undefined;
      throw attempts.unknown ? unknownOutcome(error) : error;
    }
  }

  private forget(opening: Promise<Book>): void {
    if (this.opening === opening) this.opening = undefined;
  }

  /**
   * call sends a call that changes something, under one number. keyed: it protects itself by an
   * idempotency key, so that it may also be sent in another session.
   */
  async call<T>(method: string, request: object, signal: AbortSignal, keyed = false): Promise<T> {
    const attempts: Attempts = { unknown: false, first: 0 };
    for (;;) {
      const opening = this.current();
      const book = await this.until(opening, signal, attempts);
      if (!book) continue;
      if (!book.session) this.forget(opening); // only a mock accepts a request without one
      const ticket = await book.begin(signal);
      try {
        const repeat = () => ({
          session: book.session,
          number: String(ticket.number),
          lowest: String(book.lowest),
        });
        const send = async (message: object) => {
          const build = () => ({ ...message, repeat: repeat() });
          const response = await this.link.call<T>(method, build, { signal, attempts });
          this.touch();
          return response;
        };
        if (performance.now() >= this.untracedUntil) {
          try {
            return await send(request);
          } catch (error) {
            if (!isTraceRefusal(error)) throw error;
            this.untracedUntil = performance.now() + untracedMs;
          }
        }
        // Under the same number: the cluster takes both forms as the same request.
        return await send(withoutTraces(request));
      } catch (error) {
        const why = reasonOf(error) === "UNKNOWN_OUTCOME" ? (error as FairlaneError).cause : error;
        if (!isSessionEnd(why) && !isForeign(why)) throw error;
        this.forget(opening);
        // Unknown and without a key: sent again in a new session it might take place twice.
        if (attempts.unknown && !keyed) throw error;
      } finally {
        book.end(ticket);
      }
    }
  }
}

/**
 * openingMs after which an opening is given up, so that it does not outlive those who wait for it.
 * They begin another.
 */
const openingMs = 10_000;
const abandoned = new Error("timed out opening a session");

/** isForeign: after the key in the file was replaced by another one, the session belongs to the old key. */
function isForeign(error: unknown): boolean {
  return (error as FairlaneError | undefined)?.metadata?.["what"] === "session";
}
