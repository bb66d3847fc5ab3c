import { fromBody, isKeyRefusal, judge } from "../errors.js";
import { Live } from "../live.js";
import { measure } from "../protobuf.js";
import { afterTurn, onAbort } from "../time.js";
import type { Json } from "../wire.js";
import type { Relayed, RelayedAnswer, ToThread } from "./messages.js";
import { resumeRequests } from "./work.js";

/** maxBytes keeps a large request from delaying the heartbeats and outcomes on the stream. */
const maxBytes = 64 << 10;
/** The save of a step that took longer than quickMs is sent immediately, because the next step may block the loop. */
const quickMs = 5;

const kinds: Record<string, Relayed["kind"]> = {
  "ResumeService/SaveCheckpoints": "save",
  "ResumeService/EnqueueChildren": "children",
};

/** Relay passes saves and children to the connection thread, which sends them on the worker's stream. */
export class Relay {
  private readonly open = new Live<number, (answer: Json | undefined) => void>();
  private readonly unsent: Relayed[] = [];
  private readonly pending = new WeakMap<AbortSignal, Set<(error: unknown) => void>>();
  private last = 0;

  constructor(private readonly send: (m: ToThread) => void) {}

  /** call makes at most one attempt. It resolves with undefined if the request must be sent as a unary RPC. */
  call(method: string, given: Json, signal: AbortSignal): Promise<Json | undefined> {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const kind = kinds[method],
        request = kind === "children" ? withPriorities(given) : given;
      if (!kind || measure(resumeRequests[kind], request) > maxBytes) return resolve(undefined);
      const id = ++this.last,
        pending = this.pendingOf(signal).add(reject);
      this.open.set(id, (answer) => {
        pending.delete(reject);
        if (!answer?.["error"]) return resolve(answer?.[kind] as Json | undefined);
        const error = fromBody(answer["error"]),
          isOld = error.reason === "CLUSTER_TOO_OLD" || error.reason === "UNKNOWN_METHOD";
        if (judge(error.reason) !== "final" || isKeyRefusal(error) || isOld) resolve(undefined);
        else reject(error);
      });
      this.unsent.push({ id, kind, request });
      const [step] = (request["checkpoints"] ?? []) as { durationMs?: number }[];
      if ((step?.durationMs ?? 0) > quickMs) this.flush();
      else if (this.unsent.length === 1) afterTurn(this.flush);
    });
  }

  /** pendingOf returns the calls that a signal rejects. It ends with its attempt, so one listener serves all steps. */
  private pendingOf(signal: AbortSignal): Set<(error: unknown) => void> {
    if (!this.pending.has(signal)) {
      this.pending.set(signal, new Set());
      onAbort(signal, () => this.pendingOf(signal).forEach((reject) => reject(signal.reason)));
    }
    return this.pending.get(signal)!;
  }

  accept(all: RelayedAnswer[]): void {
    for (const { id, answer } of all) {
      this.open.get(id)?.(answer);
      this.open.delete(id);
    }
  }

  /** flush sends the requests that would otherwise share a message at the end of this turn. */
  readonly flush = (): void => {
    if (this.unsent.length) this.send({ t: "relay", all: this.unsent.splice(0) });
  };
}

/** Protobuf does not distinguish a priority of 0 from none, which would inherit the parent's. */
function withPriorities(request: Json): Json {
  const children = (request["children"] as { job: Json }[]).map((child) =>
    child.job["priority"] === undefined ? child : { ...child, hasPriority: true },
  );
  return { ...request, children };
}
