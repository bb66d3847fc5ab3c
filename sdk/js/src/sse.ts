import { JobError } from "./errors.js";
import type { Cancel, Job } from "./job.js";
import { sleep, span } from "./time.js";

/** beatMs without anything to send, after which a comment keeps proxies from closing the connection. */
const beatMs = 15_000;

/** serverSentEvents is Job.sse. */
export async function* serverSentEvents(job: Job, o: Cancel): AsyncGenerator<string, void, void> {
  const own = span([o.signal]),
    chunks = job.stream({ signal: own.signal, allowGaps: true });
  let attempt = 0,
    next = chunks.next();
  try {
    for (;;) {
      const beat = span([]);
      const got = await Promise.race([next, sleep(beatMs, beat.signal)]);
      beat.abort(undefined);
      if (!got) {
        yield ":\n\n";
        continue;
      }
      if (got.done) break;
      const { text, skipped, progress, waiting, signal = "" } = got.value;
      if (got.value.attempt !== attempt) yield event("attempt", { attempt: (attempt = got.value.attempt) });
      if (text || skipped) yield event("output", { text, skipped: skipped ? String(skipped) : undefined });
      if (progress) yield event("progress", { fraction: progress.fraction, message: progress.message });
      if (waiting) yield event("waiting", { signal });
      next = chunks.next();
    }
    yield event("done", { state: "JOB_STATE_SUCCEEDED" });
  } catch (error) {
    if (!(error instanceof JobError)) throw error;
    yield event("done", { state: "JOB_STATE_" + error.state.toUpperCase() });
  } finally {
    // The reader may have left while a chunk was awaited.
    next.catch(() => undefined);
    own.abort(new Error("the reader disconnected"));
    own.end();
  }
}

function event(name: string, data: object): string {
  return `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`;
}

/** response is Job.response. */
export function response(job: Job, o: Cancel): Response {
  const gone = span([o.signal]),
    events = serverSentEvents(job, { signal: gone.signal }),
    utf8 = new TextEncoder();
  const leave = (why?: unknown) => {
    gone.abort(why);
    gone.end();
  };
  const body = new ReadableStream<Uint8Array<ArrayBuffer>>({
    pull: async (controller) => {
      try {
        const next = await events.next();
        if (!next.done) return controller.enqueue(utf8.encode(next.value));
        leave();
        controller.close();
      } catch (error) {
        leave();
        throw error;
      }
    },
    cancel: async () => {
      leave(new Error("the reader disconnected"));
      await events.return().catch(() => undefined);
    },
  });
  return new Response(body, {
    headers: {
      "content-type": "text/event-stream; charset=utf-8",
      "cache-control": "no-store",
      "x-accel-buffering": "no", // or nginx holds events back until its buffer is full
    },
  });
}
