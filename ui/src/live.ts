import { useEffect, useLayoutEffect, useReducer, useRef, useState } from "preact/hooks";
import {
  type Event,
  events,
  type FairlaneError,
  forget,
  isStalled,
  lastProxyProblem,
  lastSeen,
  onContact,
  read,
  readStatus,
  reasonOf,
  see,
  sleep,
  type StatusResponse,
  type WhoAmIResponse,
} from "./api.js";
import { type Mode, pollMs, watchMode } from "./connections.js";
import type { Alerts } from "./needs.js";
import { prefixFilter } from "./route.js";
import { num } from "./words.js";

// What changes while somebody looks: one stream of events for the whole page says when a view is
// to be read again, or the node's log index does in a window that polls. Old data stay in sight until
// new ones are there.

/** Live is what every view needs to know of the node. */
class Live {
  status: StatusResponse | undefined;
  me: WhoAmIResponse | undefined;
  /** oldSince: since when the node has not answered. */
  oldSince = 0;
  held = false;
  /** refused is why the node wants a key; empty: it takes what we show. */
  refused = "";
  /** badKey: we showed a key, and it takes it no longer. */
  badKey = false;
  /** alerts: what needs somebody; undefined: not yet known. */
  alerts: Alerts | undefined;
  /** leaderless is why this node knows of no leader; empty: it knows one. */
  leaderless = "";
  mode: Mode = "idle";
  private clockOffset = 0;
  private lastEvent = "";
  private polledIndex: number | undefined;
  private stream: AbortController | undefined;
  private readonly listeners = new Set<() => void>();
  private readonly hearers = new Set<(event: Event | undefined) => void>();

  now(): number {
    return Date.now() + this.clockOffset;
  }

  begin(): void {
    let problem = "";
    onContact((there) => {
      if (there === !this.oldSince && problem === lastProxyProblem()) return;
      problem = lastProxyProblem();
      this.oldSince = there ? 0 : this.oldSince || this.now();
      if (there) {
        // The node may have restarted, so start from its status.
        this.rest();
        this.follow();
      }
      this.changed();
    });
    watchMode((mode) => {
      if (mode === this.mode) return;
      this.mode = mode;
      this.rest();
      this.follow();
      this.changed();
    });
  }

  refuse(error: FairlaneError): void {
    this.refused = error.message;
    this.badKey = reasonOf(error) !== "NO_KEY";
    this.rest();
    this.changed();
  }

  /** index of the log that the newest answer is about. */
  get index(): number {
    return lastSeen();
  }

  changed(): void {
    for (const one of [...this.listeners]) one();
  }

  listen(f: () => void): () => void {
    this.listeners.add(f);
    return () => this.listeners.delete(f);
  }

  /** hear calls f with each event, and without one when the log has advanced by unknown events. */
  hear(f: (event: Event | undefined) => void): () => void {
    this.hearers.add(f);
    return () => this.hearers.delete(f);
  }

  private rest(): void {
    this.stream?.abort();
    this.stream = undefined;
  }

  private follow(): void {
    if (this.stream || this.mode === "idle") return;
    const stream = (this.stream = new AbortController());
    void this.run(stream.signal).catch((error: unknown) => {
      if (stream.signal.aborted) return;
      this.stream = undefined;
      if (isKeyRefusal(error)) this.refuse(error as FairlaneError);
      else setTimeout(() => this.follow(), 2000);
    });
  }

  private async run(signal: AbortSignal): Promise<void> {
    const [me] = await Promise.all([read("KeyService/WhoAmI", {}, signal), this.poll(signal)]);
    this.me = me;
    this.changed();
    while (this.mode === "poll" || isStalled()) {
      this.lastEvent = "";
      await sleep(pollMs, signal);
      await this.poll(signal);
    }
    this.lastEvent ||= `${num(this.status?.epoch)}.${this.polledIndex}.0`;
    for await (const event of events(this.lastEvent, signal)) {
      this.lastEvent = event.id || this.lastEvent;
      for (const hear of [...this.hearers]) hear(event);
    }
  }

  private async poll(signal: AbortSignal): Promise<void> {
    const status = await readStatus(signal),
      index = num(status.appliedIndex);
    if (this.status && this.status.epoch !== status.epoch) forget(); // a backup was restored
    if (this.polledIndex !== undefined && this.polledIndex !== index)
      for (const hear of [...this.hearers]) hear(undefined);
    this.polledIndex = index;
    this.status = status;
    if (status.clockMs) this.clockOffset = num(status.clockMs) - Date.now();
    see(status.appliedIndex);
    this.changed();
  }
}

export const live = new Live();

const isKeyRefusal = (error: unknown): boolean =>
  ["NO_KEY", "BAD_KEY", "KEY_ENDED"].includes(reasonOf(error) ?? "");

/** useLive draws anew when something about the node has changed. */
export function useLive(): Live {
  const [, draw] = useReducer<number, void>((n) => n + 1, 0);
  useLayoutEffect(() => live.listen(() => draw()), []); // a later effect could miss a change
  return live;
}

export interface Reading<T> {
  data: T | undefined;
  error: FairlaneError | undefined;
  /** again reads now, for example after a change by this page. */
  again: () => void;
}

/** kept are the newest readings of views, so that going back shows them at once. */
const kept = new Map<string, unknown>();
export const forgetReadings = (): void => kept.clear();

/** timerOnly is the `concerns` of a reading that changes in the cluster do not trigger. */
export const timerOnly = (): boolean => false;

/**
 * useReading reads what a view shows, and again when an event concerns it, or at the latest after
 * `every` ms. The pause between two readings grows with what one costs.
 */
export function useReading<T>(
  view: string,
  get: (signal: AbortSignal) => Promise<T>,
  concerns: (event: Event) => boolean = () => true,
  every = 5000,
): Reading<T> {
  const key = `${prefixFilter()} ${view}`;
  const [state, setState] = useState<{ key: string; data?: T; error?: FairlaneError }>({ key: "" });
  const again = useRef(() => {});
  const latest = useRef({ get, concerns, every });
  latest.current = { get, concerns, every };
  useEffect(() => {
    const ending = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined,
      due = Infinity,
      busy = false,
      stale = false,
      earliest = 0;
    const plan = (ms: number): void => {
      const at = Math.max(performance.now() + ms, earliest);
      if (at >= due) return;
      due = at;
      clearTimeout(timer);
      timer = setTimeout(() => void run(false), at - performance.now());
    };
    const run = async (forced: boolean): Promise<void> => {
      due = Infinity;
      if (busy) return void (stale = true);
      if (!forced && (document.hidden || live.held)) return plan(500);
      busy = true;
      stale = false;
      const began = performance.now();
      try {
        const data = await latest.current.get(ending.signal);
        kept.delete(key);
        kept.set(key, data);
        if (kept.size > 30) kept.delete(kept.keys().next().value!);
        if (!ending.signal.aborted) setState({ key, data });
      } catch (error) {
        if (ending.signal.aborted) return;
        if (isKeyRefusal(error)) live.refuse(error as FairlaneError);
        setState((old) => ({
          key,
          data: old.key === key ? old.data : undefined,
          error: error as FairlaneError,
        }));
      } finally {
        busy = false;
        // At most 5 s: what waited for a leader, or for a node that is away, cost the server nothing.
        earliest = performance.now() + Math.min(5000, Math.max(700, 10 * (performance.now() - began)));
        if (!ending.signal.aborted) plan(stale ? 0 : latest.current.every);
        live.changed();
      }
    };
    again.current = () => void run(true);
    const stop = live.hear((event) => {
      const { concerns } = latest.current;
      if (event ? event.kind === "reset" || concerns(event) : concerns !== timerOnly) plan(60);
    });
    void run(true);
    return () => {
      ending.abort();
      clearTimeout(timer);
      stop();
    };
  }, [key]);
  const current = state.key === key;
  return {
    data: current ? state.data : (kept.get(key) as T | undefined),
    error: current ? state.error : undefined,
    again: () => again.current(),
  };
}

/** useOnce reads once for each key, and caches nothing. It returns undefined until that key's response. */
export function useOnce<T>(key: string, get: (signal: AbortSignal) => Promise<T>) {
  const [state, setState] = useState<{ key: string; data?: T; error?: string }>();
  useLayoutEffect(() => {
    const ending = new AbortController(),
      { signal } = ending;
    get(signal).then(
      (data) => signal.aborted || setState({ key, data }),
      (error: Error) => signal.aborted || setState({ key, error: error.message }),
    );
    return () => ending.abort();
  }, [key]);
  return state?.key === key ? state : undefined;
}

/** useNow draws anew each second, unless the page is held still. */
export function useNow(): number {
  const [now, set] = useState(live.now());
  useEffect(() => {
    const timer = setInterval(() => {
      if (!live.held && !live.oldSince && !document.hidden) set(live.now());
    }, 1000);
    return () => clearInterval(timer);
  }, []);
  return now;
}
