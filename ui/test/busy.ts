import { setTimeout as pause } from "node:timers/promises";
import { type Call, Hands } from "./town.js";

// The model workloads of the screenshots. The manual's captions quote their numbers.

const GiB = 2 ** 30;

async function enqueue(call: Call, count: number, job: object): Promise<void> {
  await call("JobService/EnqueueMany", { jobs: Array.from({ length: count }, () => job) });
}

/** blockedJob returns the ID of a job that waits for GPU memory and for its user's token budget. */
export async function blockedJob(call: Call): Promise<string> {
  const numbers = { costRate: { amount: 6000, periodMs: 60_000 } };
  await call("LimitService/SetLimit", { name: "budget", settings: { per: "LIMIT_PER_USER", numbers } });
  const job = (user: string) => ({
    kind: "llm.generate",
    queue: "inference",
    user,
    json: JSON.stringify({ prompt: "Summarize this contract" }),
    memoryBytes: 16 * GiB,
    options: { limitedBy: ["budget"], cost: 5000 },
  });
  for (const [i, user] of ["ana", "ben"].entries()) {
    const worker = await Hands.register(call, `gpu-${i + 1}`, "inference:2", { memoryBytes: 24 * GiB });
    await enqueue(call, 1, job(user));
    await worker.claim(0);
  }
  return (await call<{ id: string }>("JobService/Enqueue", { job: job("ana") })).id;
}

/** busy keeps three named limits in use until signal aborts, and leaves its last jobs running. */
export async function busy(call: Call, signal: AbortSignal): Promise<void> {
  const perMinute = (amount: number) => ({ amount, periodMs: 60_000 });
  const limits = {
    llm: { numbers: { maxRunning: 4, rate: perMinute(500), costRate: perMinute(200_000) } },
    speech: { numbers: { rate: perMinute(100) } },
    training: { per: "LIMIT_PER_USER", numbers: { maxRunning: 1 } },
  };
  for (const [name, settings] of Object.entries(limits))
    await call("LimitService/SetLimit", { name, settings });
  await call("LimitService/PauseLimit", { name: "speech", forMs: 600_000 });
  await call("QueueService/SetQueue", { name: "images", settings: { mode: "QUEUE_MODE_SHARE" } });
  for (const [user, weight] of Object.entries({ ana: 4, ben: 2, cho: 1 })) {
    await call("UserService/SetUser", { name: user, settings: { weight } });
    await enqueue(call, 900, { kind: "image.generate", queue: "images", user });
    const options = { limitedBy: ["llm"], cost: 400 };
    await enqueue(call, 150 * weight, { kind: "chat.complete", queue: "chat", user, options });
    await enqueue(call, 300, { kind: "tune", queue: "tuning", user, options: { limitedBy: ["training"] } });
  }
  await enqueue(call, 12, { kind: "speak", queue: "voice", user: "ben", options: { limitedBy: ["speech"] } });

  const runMs: Record<string, number> = { ana: 1800, ben: 600, cho: 3000 };
  const slot = async (queue: string, n: number): Promise<void> => {
    const worker = await Hands.register(call, `${queue}-${n}`, `${queue}:1`);
    for (;;) {
      const claim = await worker.claim(0);
      await pause(claim ? runMs[claim.job.user] : 500);
      if (signal.aborted) return;
      if (claim) await worker.finish(claim);
    }
  };
  await Promise.all(
    ["images", "chat", "tuning", "voice"].flatMap((queue) =>
      [1, 2, 3, 4, 5, 6, 7].map((n) => slot(queue, n)),
    ),
  );
}
