import { fromBody, isKeyRefusal, reasonOf, type ErrorBody } from "./errors.js";
import { attemptMs, fallbackMs, type Link } from "./link.js";
import { Live } from "./live.js";
import { newNonce } from "./session.js";
import { afterTurn, onAbort, sleep } from "./time.js";
import type { Json } from "./wire.js";

const maxIds = 256;
/** maxPolls of a group are in flight. The newer one makes the older one return. */
const maxPolls = 2;
/** pollMs is below the read timeout of most proxies. */
const pollMs = 25_000;
/** minPollMs limits the rate of polls that return nothing. */
const minPollMs = 100;
const unwanted = new Error("no wait is left");

interface Waiter {
  resolve: (result: Json | undefined) => void;
  reject: (error: unknown) => void;
}

/** Results lets the waits of one client share long polls of ResultService.WaitResults. */
export class Results {
  private readonly groups: Group[] = [];
  private unsupportedUntil = 0;

  constructor(private readonly link: Link) {}

  /** wait resolves with the JobResult of a finished job, or with undefined if the caller must watch the job instead. */
  wait(id: string, signal: AbortSignal | undefined): Promise<Json | undefined> {
    return new Promise((resolve, reject) => {
      this.link.closed.throwIfAborted();
      signal?.throwIfAborted();
      // An ID beyond 64 bits would make the whole request invalid.
      if (performance.now() < this.unsupportedUntil || !/^[1-9]\d{0,18}$/.test(id)) return resolve(undefined);
      const group = this.groupFor(id);
      const waiter: Waiter = {
        resolve: (result) => (unlisten?.(), resolve(result)),
        reject: (error) => (unlisten?.(), reject(error)),
      };
      const unlisten = signal && onAbort(signal, () => (group.remove(id, waiter), reject(signal.reason)));
      group.add(id, waiter);
    });
  }

  private groupFor(id: string): Group {
    const open = this.groups.findLast(({ waits }) => waits.size < maxIds || waits.has(id));
    if (open) return open;
    const group = new Group(this.link, () => (this.unsupportedUntil = performance.now() + fallbackMs));
    this.groups.push(group);
    return group;
  }
}

/** Group polls for up to maxIds jobs. It holds no request or timer while it has no waits. */
class Group {
  readonly waits = new Live<string, { id: string; waiters: Set<Waiter> }>();
  private readonly number = newNonce();
  /** polls has the IDs that each request in flight names. */
  private polls: Set<string>[] = [];
  private latest: Set<string> | undefined;
  private polling = new AbortController();
  private isPlanned = false;

  constructor(
    private readonly link: Link,
    private readonly unsupported: () => void,
  ) {}

  add(id: string, waiter: Waiter): void {
    if (!this.waits.has(id)) this.waits.set(id, { id, waiters: new Set() });
    this.waits.get(id)!.waiters.add(waiter);
    this.plan();
  }

  remove(id: string, waiter: Waiter): void {
    const waiters = this.waits.get(id)?.waiters;
    if (waiters?.delete(waiter) && !waiters.size) this.waits.delete(id);
    this.plan();
  }

  private plan(): void {
    if (!this.waits.size && this.polls.length) {
      this.polling.abort(unwanted);
      this.polling = new AbortController();
      this.polls = [];
    }
    if (this.isPlanned || !this.waits.size) return;
    this.isPlanned = true;
    afterTurn(() => {
      this.isPlanned = false;
      const isNamed = ({ id }: { id: string }): boolean => this.polls.some((ids) => ids.has(id));
      if (this.polls.length < maxPolls && !this.waits.values().every(isNamed)) void this.poll();
    });
  }

  private async poll(): Promise<void> {
    const { signal } = this.polling,
      began = performance.now(),
      ids = (this.latest = new Set<string>()),
      isFirst = this.polls.push(ids) === 1;
    const request = (): Json => {
      ids.clear();
      for (const { id } of this.waits.values()) ids.add(id);
      return { ids: [...ids], waitMs: pollMs, group: this.number };
    };
    request();
    try {
      const { results = [] } = await this.link.call<{ results?: Json[] }>(
        "ResultService/WaitResults",
        request,
        { signal, harmless: true, apart: true, replacesStream: true, limitMs: pollMs + attemptMs },
      );
      for (const result of results) {
        const unknown = result["unknown"] as ErrorBody | undefined;
        for (const waiter of this.take(result["id"] as string))
          if (unknown) waiter.reject(fromBody(unknown));
          else waiter.resolve(result);
      }
      if (!results.length && isFirst && this.latest === ids)
        await sleep(began + minPollMs - performance.now(), signal);
    } catch (error) {
      if (!signal.aborted) this.fail(ids, error);
    }
    this.polls = this.polls.filter((other) => other !== ids);
    this.plan();
  }

  /** fail sends the waits to WatchJob, unless that would meet the same error. */
  private fail(ids: Set<string>, error: unknown): void {
    const isGeneral = this.link.closed.aborted || isKeyRefusal(error) || reasonOf(error) === "NO_ANSWER";
    if (!isGeneral) this.unsupported();
    for (const id of ids)
      for (const waiter of this.take(id))
        if (isGeneral) waiter.reject(error);
        else waiter.resolve(undefined);
  }

  private take(id: string): Iterable<Waiter> {
    const wait = this.waits.get(id);
    this.waits.delete(id);
    return wait?.waiters ?? [];
  }
}
