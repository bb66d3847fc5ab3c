import { randomInt } from "node:crypto";
import { setTimeout as pause } from "node:timers/promises";
import type { Client } from "@fairlane/client";

/** Traffic is a light, varying load on three queues, in which the chat model can be made to fail. */
export interface Traffic {
  chatFails: boolean;
  stop(): Promise<void>;
}

const queues = [
  { queue: "embeddings", kind: "text.embed", perSecond: 4, runMs: 250, slots: 4 },
  { queue: "chat", kind: "chat.complete", perSecond: 3, runMs: 400, slots: 5 },
  { queue: "speech", kind: "audio.transcribe", perSecond: 2, runMs: 1300, slots: 4 },
];

export function startTraffic(client: Client): Traffic {
  const stopped = new AbortController(),
    startMs = Date.now();
  const run = async ({ queue, kind, perSecond, runMs, slots }: (typeof queues)[number]): Promise<void> => {
    const { session } = await client.read<{ session: string }>("WorkerService/Register", {
      name: `${queue}-1`,
      nonce: randomInt(1, 2 ** 47),
      lanes: `${queue}:${slots}`,
    });
    const open = new Set<number>();
    let next = 0;
    const send = async <T>(method: string, request: object): Promise<T> => {
      const number = ++next;
      open.add(number);
      const response = await client.read<T>(`WorkerService/${method}`, {
        ...request,
        session,
        number,
        lowest: Math.min(...open),
      });
      open.delete(number);
      return response;
    };
    const work = async (): Promise<void> => {
      while (!stopped.signal.aborted) {
        const { claim } = await send<{ claim?: { fence: string } }>("Claim", { waitMs: 2000 });
        if (!claim) continue;
        const fails = traffic.chatFails && queue === "chat" && Math.random() < 0.9;
        await pause(fails ? 900 + 600 * Math.random() : runMs * (0.4 + 2 * Math.random() ** 3));
        if (stopped.signal.aborted) return; // the job stays running for the screenshot
        const failure = { error: "POST /v1/chat/completions: 503 Service Unavailable" };
        await send("Finish", { fence: claim.fence, ...(fails ? { failure } : { success: {} }) });
      }
    };
    const working = Promise.all(Array.from({ length: slots }, work));
    while (!stopped.signal.aborted) {
      const wave = 1 + 0.3 * Math.sin((Date.now() - startMs) / 45_000);
      const jobs = Array.from({ length: Math.ceil(perSecond * wave * (0.4 + Math.random())) }, (_, i) => ({
        task: kind,
        args: {},
        options: { queue, user: ["ana", "ben", "cho"][i % 3], maxAttempts: 3, backoffFirstMs: 20_000 },
      }));
      await Promise.all([client.enqueueMany(jobs), pause(1000)]);
    }
    await working;
  };
  const running = Promise.all(queues.map(run));
  const traffic: Traffic = {
    chatFails: false,
    stop: async () => {
      stopped.abort();
      await running;
    },
  };
  return traffic;
}
