import { Client } from "@fairlane/client";

/** call makes a plain call of the HTTP API; see docs/http-api.md. */
export type Call = <T = Record<string, unknown>>(method: string, request: object) => Promise<T>;

interface Claim {
  fence: string;
  job: { id: string; kind: string; user: string };
}

/**
 * Hands is a worker whose every step is decided by its caller, so that a test or a picture finds the
 * slots just as it wants them.
 */
export class Hands {
  readonly claims: Claim[] = [];
  private number = 0;
  private readonly offsets = new Map<string, number>();
  private constructor(
    readonly name: string,
    private readonly call: Call,
    readonly session: string,
  ) {}

  static async register(call: Call, name: string, lanes: string, more: object = {}): Promise<Hands> {
    const nonce = String(Math.floor(Math.random() * 2 ** 52) + 1);
    const { session } = await call<{ session: string }>("WorkerService/Register", {
      name,
      nonce,
      lanes,
      resumable: true,
      ...more,
    });
    return new Hands(name, call, session);
  }

  /** claim a job for a lane; undefined: there is none for it now. */
  async claim(lane: number): Promise<Claim | undefined> {
    const number = String(++this.number);
    const answer = await this.call<{ claim?: Claim }>("WorkerService/Claim", {
      session: this.session,
      lane,
      number,
      lowest: number,
    });
    if (answer.claim) this.claims.push(answer.claim);
    return answer.claim;
  }

  async progress(claim: Claim, fraction: number, message: string, text = ""): Promise<void> {
    const offset = this.offsets.get(claim.fence) ?? 0,
      data = Buffer.from(text);
    this.offsets.set(claim.fence, offset + data.length);
    const part = {
      fence: claim.fence,
      offset,
      data: data.toString("base64"),
      progress: { fraction, message },
    };
    await this.call("WorkerService/AppendOutput", { session: this.session, parts: [part] });
  }

  /** finish a claim: with a result, or with an error. */
  async finish(claim: Claim, error = "", discard = false): Promise<void> {
    const outcome = error ? { failure: { error, discard } } : { success: { result: btoa('{"ok":true}') } };
    await this.end(claim, outcome);
  }

  /** end finishes a claim with any outcome of FinishRequest. */
  async end(claim: Claim, outcome: object): Promise<void> {
    const number = String(++this.number),
      { session } = this;
    await this.call("WorkerService/Finish", {
      session,
      fence: claim.fence,
      number,
      lowest: number,
      ...outcome,
    });
    this.claims.splice(this.claims.indexOf(claim), 1);
  }

  async heartbeat(): Promise<void> {
    const fences = this.claims.map((claim) => claim.fence);
    await this.call("WorkerService/Heartbeat", { session: this.session, fences });
  }
}

const GiB = 2 ** 30;

/**
 * town fills a cluster as an ordinary busy day would: users take turns for pictures, one is at its
 * limit, one worker helps another queue, one drains, and the jobs of reports fit nowhere.
 */
export async function town(client: Client): Promise<Hands[]> {
  const call: Call = (method, request) => client.read(method, request);
  await client.queues.set("image", { maxRunningPerUser: 3 });
  await client.queues.set("voice", { mode: "fifo", maxRunning: 1 });
  for (const name of ["manual", "fast_lane", "reports"]) await client.queues.set(name, {});
  const many = (n: number, kind: string, queue: string, user: string, args: unknown, more: object = {}) =>
    client.enqueueMany(
      Array.from({ length: n }, () => ({ task: kind, args, options: { queue, user, ...more } })),
    );
  const picture = { prompt: "harbour at dawn", steps: 60 };

  const gpu1 = await Hands.register(call, "gpu-1", "image:2@16GiB image>*:1@8GiB");
  const gpu2 = await Hands.register(call, "gpu-2", "image:2@16GiB");
  const run1 = await Hands.register(call, "run-1", "fast_lane:1 manual>*:4@8GiB");
  const run2 = await Hands.register(call, "run-2", "fast_lane:1 manual>*:4@8GiB");
  const voice = await Hands.register(call, "voice-1", "voice:1");
  const own = await Hands.register(call, "clinic-b-pc", "fast_lane:2", { user: "clinic-b" });

  // Turns that are over.
  const large = { memoryBytes: 8 * GiB, maxAttempts: 1 };
  for (let round = 0; round < 3; round++)
    for (const user of ["ana", "ben", "cho", "dev"])
      await many(1, "image.generate", "image", user, picture, large);
  for (let i = 0, claim; (claim = await gpu2.claim(0)); i++) {
    const out = i === 3 || i === 7;
    await gpu2.progress(claim, 0.1, "load the model", "load model sdxl-2\nallocate 9.20 GiB\n");
    await gpu2.finish(claim, out ? "CUDA out of memory: tried to allocate 9.20 GiB" : "");
  }

  // What runs: each job is there when its worker asks, and no other that the lane could take.
  const run = async (
    hands: Hands,
    lane: number,
    kind: string,
    queue: string,
    user: string,
    args: unknown,
    more = {},
  ) => {
    await many(1, kind, queue, user, args, more);
    const claim = await hands.claim(lane);
    if (claim?.job.user !== user)
      throw new Error(`${hands.name} got a job of ${claim?.job.user}, not of ${user}`);
    return claim;
  };
  const flow = { flow: "intake" },
    small = { memoryBytes: 2 * GiB };
  const flows = [
    await run(run2, 1, "workflow.run", "manual", "clinic-a", flow),
    await run(run2, 1, "workflow.run", "manual", "clinic-b", flow),
  ];
  await call("WorkerService/Drain", { name: "run-2" });
  await run(run1, 0, "workflow.run", "fast_lane", "clinic-b", flow);
  await run(voice, 0, "voice.call", "voice", "dev", { room: "r-2210" });
  for (const user of ["ana", "fay", "cho", "dev"])
    await run(run1, 1, "image.upscale", "image", user, { source: "harbour.png", tiles: 12 }, small);
  await run(gpu1, 0, "image.generate", "image", "ana", picture, large);
  await run(gpu1, 0, "image.generate", "image", "ben", picture, large);
  await run(gpu1, 1, "image.generate", "image", "fay", picture, large);
  await run(gpu2, 0, "image.generate", "image", "fay", picture, large);
  await run(gpu2, 0, "image.generate", "image", "cho", picture, large);

  // What waits.
  const waiting = { ana: 41, ben: 6, cho: 3, dev: 9, fay: 17, eve: 1 };
  for (const [user, n] of Object.entries(waiting))
    await many(n, "image.generate", "image", user, picture, large);
  await many(2, "workflow.run", "manual", "clinic-a", flow);
  await many(1, "workflow.run", "manual", "clinic-b", flow);
  await many(1, "workflow.run", "manual", "clinic-c", flow);
  await many(1, "voice.call", "voice", "dev", { room: "r-2211" });
  await many(1, "voice.call", "voice", "ops", { room: "r-2212" });
  await many(12, "report.monthly", "reports", "ops", { month: "2026-11" }, { memoryBytes: 16 * GiB });

  let step = 0;
  for (const hands of [gpu1, gpu2, run1]) {
    for (const claim of hands.claims) {
      const at = 9 + ((step += 7) % 45);
      const lines = Array.from(
        { length: at },
        (_, i) => `step ${i + 1} of 60  loss ${(0.92 - i * 0.011).toFixed(3)}\n`,
      );
      await hands.progress(claim, at / 60, `step ${at} of 60`, lines.join(""));
    }
  }
  await run2.progress(flows[0]!, 0.8, "4 of 5 steps", "read form\nask clinic\n");
  await run2.progress(flows[1]!, 0.4, "2 of 5 steps", "read form\n");

  const job = (kind: string, queue: string) => ({ kind, queue, user: "ops", json: "{}" });
  const put = (schedule: object) => client.change("ScheduleService/PutSchedule", { schedule });
  await put({
    name: "billing/monthly",
    spec: "0 14 18 * *",
    zone: "Europe/Berlin",
    job: job("report.monthly", "reports"),
  });
  await put({
    name: "billing/sync",
    spec: "@every 15s",
    job: { ...job("sync", "default"), coordinator: "maintenance" },
  });
  await put({ name: "nightly", spec: "0 2 * * *", zone: "Europe/Berlin", job: job("nightly", "manual") });
  await put({
    name: "digest",
    spec: "30 8 * * mon-fri",
    zone: "America/New_York",
    job: job("digest", "manual"),
  });
  await client.change("ScheduleService/PauseSchedule", { name: "digest" });
  return [gpu1, gpu2, run1, run2, voice, own];
}
