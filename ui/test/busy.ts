import { setTimeout as pause } from "node:timers/promises";
import { type Call, Hands } from "./town.js";

/** busy defines limits and a queue in the mode share, and runs their jobs until signal aborts. */
export async function busy(call: Call, signal: AbortSignal): Promise<void> {
  const perMinute = (amount: number) => ({ amount, periodMs: 60_000 });
  const limits = {
    llm: { numbers: { maxRunning: 8, rate: perMinute(500), costRate: perMinute(60_000) } },
    mail: { numbers: { rate: perMinute(100) } },
    site: { per: "LIMIT_PER_KEY", numbers: { maxRunning: 2 } },
  };
  for (const [name, settings] of Object.entries(limits))
    await call("LimitService/SetLimit", { name, settings });
  await call("LimitService/PauseLimit", { name: "mail", forMs: 600_000 });
  await call("QueueService/SetQueue", { name: "images", settings: { mode: "QUEUE_MODE_SHARE" } });
  const enqueue = (n: number, kind: string, queue: string, user: string, options: object = {}) =>
    call("JobService/EnqueueMany", {
      jobs: Array.from({ length: n }, () => ({ kind, queue, user, options })),
    });
  for (const [user, weight] of Object.entries({ ana: 4, ben: 2, cho: 1 })) {
    await call("UserService/SetUser", { name: user, settings: { weight } });
    await enqueue(900, "draw", "images", user);
    await enqueue(70 * weight, "ask", "chat", user, { limitedBy: ["llm"], cost: 400 });
    await enqueue(40 * weight, "fetch", "crawl", user, { limitedBy: ["site:example.org"] });
  }
  await enqueue(12, "send", "newsletter", "ben", { limitedBy: ["mail"] });

  const runMs: Record<string, number> = { ana: 900, ben: 300, cho: 1500 };
  const slot = async (queue: string, n: number): Promise<void> => {
    const worker = await Hands.register(call, `${queue}-${n}`, `${queue}:1`);
    while (!signal.aborted) {
      const claim = await worker.claim(0);
      await pause(claim ? runMs[claim.job.user] : 500);
      if (claim) await worker.finish(claim);
    }
  };
  await Promise.all(
    ["images", "chat", "crawl"].flatMap((queue) => [1, 2, 3, 4, 5, 6].map((n) => slot(queue, n))),
  );
}
