import assert from "node:assert/strict";
import * as net from "node:net";
import { test } from "node:test";
import { Link } from "../src/link.js";
import { envelope } from "../src/wire.js";
import { WorkStream } from "../src/worker/stream.js";
import { Cluster } from "./cluster.js";
import { serve } from "./proxies.js";

const hour = 3_600_000;

test("a call leaves a frozen leader after the election", { timeout: 60_000 }, async (t) => {
  const cluster = await Cluster.start({ nodes: 3 });
  const leader = await cluster.leader();
  t.after(async () => {
    cluster.signal(leader, "SIGCONT");
    await cluster.stop();
  });
  const endpoints = [0, 1, 2].map((i) => cluster.endpoints[(leader + i) % 3]!);
  const read = async (host: string) => {
    const link = new Link({ endpoints: endpoints.map((url) => url.replace("127.0.0.1", host)) });
    t.after(() => link.close());
    assert.ok(await link.call("ClusterService/GetSettings", () => ({}), { limitMs: hour }));
  };
  cluster.signal(leader, "SIGSTOP");
  // With another name than the advertised one, a client cannot tell which endpoint is the leader.
  await Promise.all([read("127.0.0.1"), read("localhost")]);
  await read("127.0.0.1"); // a client that starts after the election
});

/** linger outlasts the poll that follows the last attempt, because timers fire in order. */
const linger = () => new Promise((resolve) => setTimeout(resolve, 1100));

const witness = "http://witness.invalid";

/** nodes is a fetch for which only the witness responds. It reports one failover. */
function nodes(polls: AbortSignal[], frozen: AbortSignal[] = []): typeof fetch {
  return async (url, init) => {
    const signal = init!.signal!,
      poll = (url as string).endsWith("/WaitLeader");
    (poll ? polls : frozen).push(signal);
    if (poll && polls.length === 1) return Response.json({ term: "2", failover: true });
    if (!poll && (url as string).startsWith(witness))
      return Response.json({ code: "not_found", message: "reached the witness" }, { status: 404 });
    return await new Promise((_, reject) =>
      signal.addEventListener("abort", () => reject(signal.reason as Error)),
    );
  };
}

test("a stream leaves a frozen leader", async (t) => {
  t.mock.method(Math, "random", () => 0); // streams begin at the first endpoint
  const frozen: AbortSignal[] = [];
  const link = new Link({
    endpoints: ["http://frozen.invalid", witness],
    fetch: nodes([], frozen),
    firstContactMs: hour,
  });
  t.after(() => link.close());
  const stream = link.follow(
    "JobService/WatchJob",
    () => ({}),
    () => ({}),
  );
  await assert.rejects(stream.next(), /reached the witness/);
  assert.match(String(frozen[0]!.reason), /new leader/);
});

test("a worker's stream leaves a frozen leader, and the poll ends with it", async (t) => {
  const polls: AbortSignal[] = [];
  const frozen = await serve(
    t,
    net.createServer((socket) => socket.on("error", () => {}).resume()),
  );
  const link = new Link({ endpoints: [frozen, witness], fetch: nodes(polls) });
  t.after(() => link.close());
  const o = { lowest: () => 1, news() {}, leader() {}, link, signal: link.closed };
  await assert.rejects(WorkStream.open(link.nodes.pick(), undefined, "1", o), /new leader/);
  assert.equal(link.nodes.pick(), witness);
  await linger();
  assert.equal(polls.length, 2);
  assert.ok(polls[1]!.aborted);
});

test("a stream whose reader pauses holds no poll, and does not miss a failover", async (t) => {
  t.mock.method(Math, "random", () => 0);
  const polls: AbortSignal[] = [],
    others = nodes(polls);
  const link = new Link({
    endpoints: ["http://frozen.invalid", witness],
    firstContactMs: hour,
    fetch: async (url, init) => {
      if (!(url as string).endsWith("frozen.invalid/fairlane.v1.JobService/WatchJob"))
        return await others(url, init);
      const body = new ReadableStream({
        start(stream) {
          stream.enqueue(envelope({}));
          init!.signal!.addEventListener("abort", () => stream.error(init!.signal!.reason));
        },
      });
      return new Response(body, { headers: { "content-type": "application/connect+json" } });
    },
  });
  t.after(() => link.close());
  const stream = link.follow(
    "JobService/WatchJob",
    () => ({}),
    () => ({ out: [1] }),
    { signal: AbortSignal.timeout(30_000) },
  );
  await stream.next();
  await assert.rejects(
    link.call("JobService/Get", () => ({})),
    /reached the witness/,
  );
  await linger();
  assert.ok(polls.at(-1)!.aborted);
  await assert.rejects(stream.next(), /reached the witness/);
});

test("slow calls share one poll, which ends when the link closes", async () => {
  const polls: AbortSignal[] = [],
    others = nodes(polls);
  const link = new Link({
    endpoints: ["http://frozen.invalid", witness],
    fetch: others,
    firstContactMs: hour,
  });
  await assert.rejects(
    link.call("JobService/Get", () => ({})),
    /reached the witness/,
  );
  const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
  await pause(5);
  const untrack = link.failover.track(witness, () => {});
  await pause(300);
  untrack();
  assert.deepEqual(
    polls.slice(1).map((poll) => poll.aborted),
    [false],
  );
  await link.close();
  assert.ok(polls[1]!.aborted);
});

test("a failover leaves a bulk change alone", async (t) => {
  const frozen: AbortSignal[] = [];
  const link = new Link({
    endpoints: ["http://frozen.invalid", witness],
    fetch: nodes([], frozen),
    firstContactMs: hour,
  });
  t.after(() => link.close());
  void link.call("JobService/CancelMany", () => ({}), { limitMs: hour }).catch(() => {});
  await assert.rejects(
    link.call("JobService/Get", () => ({})),
    /reached the witness/,
  );
  assert.deepEqual(
    frozen.slice(0, 2).map((call) => call.aborted),
    [false, true],
  );
});
