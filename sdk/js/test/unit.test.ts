import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { inspect } from "node:util";
import { Client } from "../src/client.js";
import { endpoint, endpoints } from "../src/endpoints.js";
import { Book } from "../src/session.js";
import { decode, encode } from "../src/json.js";
import { task } from "../src/task.js";
import { sleep, span } from "../src/time.js";
import { isAfter } from "../src/types.js";
import { envelope, Frames, fromConnect } from "../src/wire.js";
import { Claims, left, type Claim, type HeartbeatAnswer } from "../src/worker/claims.js";
import { outcomeOf, RetryAfter, Snooze } from "../src/worker/steer.js";

test("messages of a stream are found, however it was cut", () => {
  const sent = [{ a: "ä😀" }, { b: 2 }, {}];
  const all = Buffer.concat(sent.map(envelope));
  for (const size of [1, 2, 3, 7, all.length]) {
    const frames = new Frames(),
      got: unknown[] = [];
    for (let at = 0; at < all.length; at += size)
      for (const frame of frames.add(all.subarray(at, at + size))) got.push(frame.message);
    assert.deepEqual(got, sent, `cut every ${size} bytes`);
  }
});

test("the details of an error are read from protobuf", () => {
  // google.rpc.ErrorInfo{reason: "BUSY", domain: "fairlane", metadata: {code: "FL1104"}},
  // google.rpc.RetryInfo{retry_delay: 1.5 s}
  const info = Buffer.concat([
    field(1, "BUSY"),
    field(2, "fairlane"),
    field(3, Buffer.concat([field(1, "code"), field(2, "FL1104")])),
  ]);
  const retry = field(1, Buffer.from([8, 1, 16, 0x80, 0xca, 0xb5, 0xee, 0x01]));
  const value = (b: Buffer) => b.toString("base64").replace(/=+$/, "");
  const { error, verdict } = fromConnect({
    code: "resource_exhausted",
    message: "busy",
    details: [
      { type: "google.rpc.ErrorInfo", value: value(info) },
      { type: "google.rpc.RetryInfo", value: value(retry) },
    ],
  });
  assert.deepEqual(
    [error.reason, error.code, error.retryAfterMs, verdict],
    ["BUSY", "FL1104", 1500, "nothing"],
  );
});

function field(number: number, data: string | Buffer): Buffer {
  const bytes = Buffer.from(data as string);
  return Buffer.concat([Buffer.from([(number << 3) | 2, bytes.length]), bytes]);
}

test("addresses are read as people write them", () => {
  assert.equal(endpoint("10.0.0.11"), "http://10.0.0.11:7171");
  assert.equal(endpoint("node:99/"), "http://node:99");
  assert.equal(endpoint("[::1]:7171"), "http://[::1]:7171");
  assert.equal(endpoint("https://lanes.example/proxy/"), "https://lanes.example/proxy");
  const key = "flk_" + "a1".repeat(21) + "Z";
  assert.deepEqual(endpoints(`web:${key}@a:1, http://web:${key}@b:2;a:1`), {
    urls: ["http://a:1", "http://b:2"],
    key,
  });
  for (const [bad, words] of [
    ["7171", /use 127\.0\.0\.1:7171/],
    ["ftp://a", /http:/],
    ["", /at least one/],
    ["a:99999", /host:port/],
  ] as const) {
    assert.throws(() => endpoints([bad]), words, bad);
  }
  assert.throws(
    () => endpoint("http://ana:hunter2@node:1"),
    (error: Error) => !error.message.includes("hunter2"),
  );
});

test("what JSON would change is refused, with its place", () => {
  assert.equal(
    encode({ at: new Date(0), none: null, gone: undefined, text: "😀\u0000" }, "args"),
    '{"at":"1970-01-01T00:00:00.000Z","none":null,"text":"😀\\u0000"}',
  );
  const self: Record<string, unknown> = {};
  self["self"] = self;
  for (const [value, words] of [
    [{ a: [1, NaN] }, /args\.a\[1\] is NaN/],
    [{ m: new Map() }, /args\.m is a Map/],
    [{ b: new Uint8Array(1) }, /base64/],
    ["\ud83d", /surrogate/],
    [self, /circular reference/],
    [new Date(NaN), /invalid Date/],
  ] as const) {
    assert.throws(() => encode(value, "args"), words);
  }
});

test("an integer is never silently another one: beyond 2^53 it is a bigint", () => {
  const text =
    '{"a":9007199254740993,"b":[-9007199254740993,18446744073709551615],"c":"9007199254740993\\"9"}';
  const value = { a: 2n ** 53n + 1n, b: [-(2n ** 53n) - 1n, 2n ** 64n - 1n], c: '9007199254740993"9' };
  assert.deepEqual(decode(text), value);
  assert.equal(encode(value, "args"), text);
  for (const exact of [2 ** 53, 1e20, 2 ** 64, 0.12345678901234567, 1e300, "1234567890123456"])
    assert.equal(decode(encode(exact, "args")), exact);
  assert.equal(decode(String(2n ** 64n)), 2n ** 64n);
  assert.equal(decode("1" + "0".repeat(400)), 10n ** 400n);
  const long = "1234567890123456 ".repeat(60_000);
  assert.deepEqual(decode(JSON.stringify([long, 1])), [long, 1]);
});

test("a misspelled option is told where it stands", () => {
  assert.throws(
    () => task("a", { maxAttemps: 3 } as object),
    /option maxAttemps is unknown; expected one of .*maxAttempts/,
  );
  assert.throws(() => task("a", { attempts: 3 } as object), /use maxAttempts instead/);
});

test("numbers of a session: the lowest is unanswered, the window is never left", async () => {
  const book = new Book("1"),
    none = new AbortController().signal;
  const first = await book.begin(none, true);
  let settled = 0;
  first.settle = () => settled++;
  const rest = [];
  for (let i = 1; i < 1024; i++) rest.push(await book.begin(none));
  assert.equal(settled, 1, "a call that is half a window old is asked to settle, once");
  let more = false;
  const next = book.begin(none).then((ticket) => {
    more = true;
    return ticket.number;
  });
  for (const ticket of rest) book.end(ticket);
  await Promise.resolve();
  assert.deepEqual(
    [book.lowest, more, book.claimOpenBelow(2), book.claimOpenBelow(1)],
    [1, false, true, false],
  );
  book.end(first);
  assert.equal(await next, 1025);
  assert.equal(book.lowest, 1025);
});

test("events are in the order of their numbers, not of their text", () => {
  assert.deepEqual(
    [
      isAfter("7.10.0", "7.9.3"),
      isAfter("7.9.3", "7.10.0"),
      isAfter("1.1.1", ""),
      isAfter("", ""),
      isAfter("8.1.0", "7.9.9"),
    ],
    [true, false, true, false, true],
  );
});

test("what a handler throws says what comes next", () => {
  const told = outcomeOf(new RetryAfter(50, new Error("later")));
  assert("error" in told && told.retryAfterMs === 50 && told.error.includes("caused by: Error: later"));
  assert.deepEqual(outcomeOf(new Snooze(10)), { snoozeMs: 10 });
  const never = outcomeOf(new Snooze(Infinity));
  assert("snoozeMs" in never && Number.isSafeInteger(never.snoozeMs), "JSON has no Infinity");
  const long = outcomeOf("ä".repeat(20_000));
  assert("error" in long && Buffer.byteLength(long.error) <= 16384 && !long.error.includes("\ufffd"));
});

test("no limit of time is none: Infinity does not end at once", async () => {
  const limit = span([], Infinity),
    stop = new AbortController();
  let over = false;
  const slept = sleep(Infinity, stop.signal).then(() => (over = true));
  await setTimeout(1); // timers of the same length end in order, and one that is too long gets 1 ms
  assert.deepEqual([limit.signal.aborted, over], [false, false]);
  limit.end();
  stop.abort();
  await slept;
});

test("a client or job that is logged shows no key", async () => {
  const key = "flk_" + "a1".repeat(21) + "Z";
  await using client = new Client({ endpoints: "127.0.0.1:1", key });
  for (const one of [client, client.job("7"), client.queues, client.schedules]) {
    const text = inspect(one, { depth: null }) + JSON.stringify(one);
    assert(!text.includes(key) && text.includes("127.0.0.1:1"), text);
  }
});

/** claimsOf a session with one claim, whose handler runs. */
async function claimsOf(
  t: TestContext,
  beatMs: number,
  send: (fences: string[]) => Promise<HeartbeatAnswer>,
) {
  const ending = new AbortController(),
    lost: string[] = [];
  t.after(() => ending.abort());
  const claims = new Claims(60_000, new Book("1"), {
    send,
    lost: (_, why) => lost.push(why),
    stop: () => {},
    outage: () => lost.push("outage"),
    release: () => {},
    draining: () => {},
    end: () => {},
    failed: () => {},
    log: () => {},
    paused: () => false,
    signal: ending.signal,
  });
  const claim: Claim = {
    fence: "7",
    lane: 0,
    job: {},
    timed: false,
    leaseMs: 60_000,
    beatMs,
    state: "held",
    granted: performance.now(),
    started: false,
    stopped: undefined,
    done: undefined,
  };
  claims.add(claim);
  assert.equal(await claims.start(claim), true);
  void claims.watch();
  void claims.beats();
  return { claim, lost };
}

const fine = (fences: string[]) => Promise.resolve({ statuses: fences.map(() => "CLAIM_STATUS_OK") });

test("heartbeats go on after some that failed", { timeout: 20_000 }, async (t) => {
  await new Promise<void>((resolve, reject) => {
    let beats = 0;
    claimsOf(t, 1, async (fences) => {
      if (++beats < 3) throw new Error("the leader is gone");
      resolve();
      return await fine(fences);
    }).catch(reject);
  });
});

test("a handler is stopped at three quarters of its lease, and keeps its claim", async (t) => {
  const { claim, lost } = await claimsOf(t, 20_000, () => new Promise(() => {}));
  assert.equal(left(claim, claim.granted + 45_000), 0);
  claim.granted -= 45_000;
  while (!lost.length) await setTimeout(10);
  assert.deepEqual([lost, claim.state, claim.stopped], [["outage"], "held", undefined]);
});

test("a clock that jumps costs no lease: the cluster is asked at once", async (t) => {
  let beats = 0;
  t.mock.method(performance, "now", () => 1000); // so no heartbeat is ever due for its age
  t.mock.method(Date, "now", () => 0);
  const { claim, lost } = await claimsOf(t, 20_000, (fences) => {
    beats++;
    return fine(fences);
  });
  t.mock.method(performance, "now", () => 2000);
  t.mock.method(Date, "now", () => 3_600_000);
  while (claim.granted !== 2000) await setTimeout(10); // the answer counts again
  assert.deepEqual([lost, claim.state, beats], [[], "held", 1]);
  t.mock.method(Date, "now", () => 1000);
  await setTimeout(1200); // the next look
  assert.deepEqual([lost, claim.state], [[], "held"]);
});

test("a page in place of an answer loses nothing, unless no node ever answered", async () => {
  const page = () => new Response("<html>wait", { status: 403, headers: { "content-type": "text/html" } });
  let pages = 0;
  const fetch = (url: string) => {
    if (!url.endsWith("/Enqueue")) return Promise.resolve(Response.json({ queues: [], session: "1" }));
    return Promise.resolve(pages++ < 3 ? page() : Response.json({ id: "7" }));
  };
  const client = new Client({ endpoints: "http://127.0.0.1:9", fetch: fetch as typeof globalThis.fetch });
  await client.queues.list();
  assert.equal((await client.enqueue("greet", {})).id, "7");
  assert.equal(pages, 4);
  await client.close();

  const stranger = new Client({
    endpoints: "http://127.0.0.1:9",
    fetch: () => Promise.resolve(page()),
  });
  await assert.rejects(stranger.enqueue("greet", {}), /is not a Fairlane node/);
  await stranger.close();
});
