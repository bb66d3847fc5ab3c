import { Client, type Event, FairlaneError, reasonOf } from "@fairlane/client";
import { type Chunk, OutputReader } from "../../sdk/js/src/chunks.js";
import { proxyFailure } from "../../sdk/js/src/errors.js";
import { sleep } from "../../sdk/js/src/time.js";
import type { Responses, StatusResponse, WhoAmIResponse } from "./api.gen.js";
import { pollMs } from "./connections.js";
import { num } from "./words.js";

// The node that served the page, and what its API answers. Numbers of 64 bits are text, and fields
// that are 0, false or empty are left out: see proto/fairlane/v1.

export type * from "./api.gen.js";
export type Method = keyof Responses;

/** base is the address of the page's root: paths of views and calls are relative to it. */
export const base = document.baseURI;

/** seen is the highest log index of all answers. No later one may be older, whichever node gives it. */
let seen = 0;
export const lastSeen = (): number => seen;
export const see = (index: string | undefined): void => void (seen = Math.max(seen, num(index)));
/** forget what was seen: the cluster has begun to count anew. */
export const forget = (): void => void (seen = 0);

/** proxyProblem explains the last response if it was a proxy's error. Otherwise it is empty. */
let proxyProblem = "";
export const lastProxyProblem = (): string => proxyProblem;

function proxyProblemOf({ status, headers }: Response): string {
  if (status < 502 || status > 504 || headers.has("fairlane-reason")) return "";
  return proxyFailure(location.host, status).replace(/^a/, "A") + ".";
}

/** contact is told whether the node answers. */
let contact: (there: boolean) => void = () => {};
export const onContact = (f: (there: boolean) => void): void => void (contact = f);

/**
 * stalled is true while the node has neither caught up nor found a leader, for example after it
 * restarted alone. It would hold most requests for seconds, which uses up the browser's connections,
 * so they wait here instead.
 */
let stalled = false;
export const isStalled = (): boolean => stalled;
const servedWhileStalled = /\/(Status|WhoAmI|ListNodes|ReadLog|GetHistory)$/;

export async function readStatus(signal: AbortSignal): Promise<StatusResponse> {
  const status = await read("ClusterService/Status", {}, signal);
  stalled = !status.totals && !status.leaderId;
  return status;
}

const client = new Client({
  endpoints: base,
  name: "page",
  firstContactMs: Infinity, // the page came from this node: it is no wrong address
  fetch: async (url, init) => {
    while (stalled && !servedWhileStalled.test(url as string) && !init?.signal?.aborted) await sleep(100);
    // A node holds a call for 5 s at most. One whose machine is off refuses nothing: it is silent.
    const late = setTimeout(() => contact(false), 6000);
    try {
      // With this header the node answers reads from its own state, and needs no leader for them.
      const headers = new Headers(init?.headers);
      headers.set("fairlane-index", String(seen));
      const answer = await fetch(url, { ...init, headers });
      proxyProblem = proxyProblemOf(answer);
      contact(!proxyProblem);
      return answer;
    } catch (error) {
      if (!init?.signal?.aborted) {
        proxyProblem = "";
        contact(false);
      }
      throw error;
    } finally {
      clearTimeout(late);
    }
  },
});

export { type Event, FairlaneError, OutputReader, reasonOf, sleep };

export const events = (after: string, signal: AbortSignal): AsyncGenerator<Event> =>
  client.events({ after, signal });

/** noted remembers the index of an answer, or that of the entry which made a change. */
async function noted<T>(answering: Promise<T>): Promise<T> {
  const answer = await answering,
    { index, position } = answer as { index?: string; position?: { index?: string } };
  see(position?.index ?? index);
  return answer;
}

/** read makes a call that changes nothing. */
export const read = <M extends Method>(
  method: M,
  request: object = {},
  signal?: AbortSignal,
): Promise<Responses[M]> => noted(client.read<Responses[M]>(method, request, { signal }));

/**
 * soon gives `otherwise` where an answer takes long or is refused: only a leader has some, and the
 * rest of a view does not need them.
 */
export async function soon<T>(
  signal: AbortSignal,
  otherwise: T,
  ask: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const own = new AbortController(),
    stop = (): void => own.abort();
  const timer = setTimeout(stop, 1500);
  signal.addEventListener("abort", stop);
  try {
    return await ask(own.signal);
  } catch (error) {
    if (signal.aborted) throw error;
    return otherwise;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", stop);
  }
}

/** change makes a call that takes effect once, however often it is sent. */
export const change = <M extends Method>(method: M, request: object = {}): Promise<Responses[M]> =>
  noted(client.change<Responses[M]>(method, request));

/** set makes a call whose repetition changes nothing more, such as pausing a queue. */
export const set = read;

/** output yields a job's output from the reader's position until the job has finished. */
export async function* output(
  reader: OutputReader,
  stream: boolean,
  signal: AbortSignal,
): AsyncGenerator<Chunk> {
  for (let finished = false; ; await sleep(pollMs, signal)) {
    yield* client.link.follow(
      "JobService/StreamOutput",
      () => ({ ...reader.request(), follow: stream }),
      (message) => {
        const { out, then } = reader.read(message);
        finished = then === "end";
        return { out, then: then && "end" };
      },
      { signal },
    );
    if (finished) return;
  }
}

/** dev calls a route that only the nodes of fairlane dev have, all on this machine; undefined: this is none of them. */
export async function dev(
  what: "" | "/example" | "/kill",
  signal?: AbortSignal,
): Promise<{ example: boolean } | undefined> {
  if (!/^(localhost|127\.[\d.]+|\[::1\])$/.test(new URL(base).hostname)) return undefined;
  const answer = await fetch(new URL("v1/dev" + what, base), { method: what ? "POST" : "GET", signal });
  if (answer.ok) return (await answer.json()) as { example: boolean };
  if (what) throw await refusal(answer);
  return undefined;
}

/** isTaken: the cluster knows this secret as that of the key. */
export async function isTaken(secret: string, name: string): Promise<boolean> {
  const answer = await fetch(new URL("fairlane.v1.KeyService/WhoAmI", base), {
    method: "POST",
    headers: { authorization: "Bearer " + secret, "content-type": "application/json" },
    body: "{}",
  });
  return answer.ok && ((await answer.json()) as WhoAmIResponse).name === name;
}

/** signIn shows a key once, and leaves a cookie that no script can read. */
export async function signIn(key: string): Promise<void> {
  const answer = await fetch(new URL("v1/session", base), {
    method: "POST",
    headers: { authorization: "Bearer " + key.trim() },
  });
  if (!answer.ok) throw await refusal(answer);
}

export async function signOut(): Promise<void> {
  const answer = await fetch(new URL("v1/session", base), { method: "DELETE" });
  if (!answer.ok) throw await refusal(answer);
}

async function refusal(answer: Response): Promise<Error> {
  const body = (await answer.json().catch(() => ({}))) as { message?: string };
  return new Error(
    proxyProblemOf(answer) || (body.message ?? `The node responded with HTTP status ${answer.status}.`),
  );
}
