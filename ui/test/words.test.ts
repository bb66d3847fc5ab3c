import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { limitCommand, numbersText, observed, rateText, withSample } from "../src/flow.js";
import { newSecret, sha256 } from "../src/secret.js";
import { stripAnsi } from "../src/ansi.js";
import { applyEdits, formatField, parseField, queuePatch, queueUnset } from "../src/fields.js";
import { jobFields, queueFields, scheduleFields } from "../src/options.gen.js";
import { axisOf, type Row } from "../src/timeline-rows.js";
import { indentJson, parsePayload, payloadTexts } from "../src/payload.js";
import {
  errorLine,
  flagsOf,
  bytes,
  clock,
  deedsOf,
  laneMemory,
  laneSize,
  minute,
  minuteIn,
  parse,
  pieces,
  shell,
  span,
  term,
  without,
} from "../src/words.js";

const now = Date.UTC(2026, 11, 18, 14, 32, 7);

test("a filter line becomes the filter of the API", () => {
  const line = 'state:failed,timed_out queue:image user:ana kind:"two words" label:tenant=7=8 since:2h id:12';
  const { filter, wrong } = parse(line, now);
  assert.deepEqual(wrong, []);
  assert.deepEqual(filter, {
    states: ["JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT"],
    queue: "image",
    user: "ana",
    kind: "two words",
    labels: { tenant: "7=8" },
    enqueuedFromMs: String(now - 2 * 36e5),
    idPrefix: "12",
    notRetried: true,
  });
  assert.deepEqual(parse("", now), { filter: {}, wrong: [] });
});

test("lists of failures omit retried jobs, and an older cluster gets no new field", () => {
  const failed = { states: ["JOB_STATE_FAILED"] };
  assert.deepEqual(parse("state:failed retried:show"), { filter: failed, wrong: [] });
  assert.equal(parse("state:failed,cancelled").filter.notRetried, undefined);
  assert.equal(flagsOf("state:failed", true), "--state failed --not-retried");
  assert.equal(flagsOf("state:suspended signal:a:b retried:show"), "--suspended --signal a:b");
  assert.deepEqual(parse("state:suspended signal:a:b").filter, {
    states: ["JOB_STATE_SCHEDULED"],
    suspended: true,
    signal: "a:b",
  });
  assert.deepEqual(parse("state:failed", now, false).filter, failed);
  const old = parse("state:suspended signal:a", now, false);
  assert.deepEqual([old.filter, old.wrong.length], [{}, 2]);
});

test("what is no filter is named, with what to write", () => {
  for (const [line, want] of [
    ["colour:red", '"colour" is not a valid filter'],
    ["failed", '"failed" is not a valid filter'],
    ["state:broken", 'Unknown state "broken"'],
    ["since:soon", "needs a time"],
    ["label:x", "a name and a value"],
    ["queue:", '"queue" is not a valid filter'],
  ] as const) {
    const { filter, wrong } = parse(line, now);
    assert.match(wrong.join(), new RegExp(want), line);
    assert.deepEqual(filter, {}, line);
  }
});

test("a field can be taken out of a line, and put in", () => {
  assert.equal(without('state:failed kind:"two words" queue:a', "state"), 'kind:"two words" queue:a');
  assert.equal(parse(term("kind", "a b:c")).filter.kind, "a b:c");
});

test("times and sizes are short and exact", () => {
  assert.deepEqual([0, 59_400, 61_000, 3_720_000, 90_000_000].map(span), [
    "0s",
    "59s",
    "1m 01s",
    "1h 02m",
    "1d 01h",
  ]);
  assert.equal(span(-5), "0s");
  assert.deepEqual([0, 1536, 8 * 2 ** 30].map(bytes), ["0 bytes", "1.5 KiB", "8 GiB"]);
  assert.match(clock(now - 864e5, now), /^Dec 17, /);
  assert.doesNotMatch(clock(now, now), /Dec/);
  assert.equal(laneMemory("manual>*:4@8GiB"), 8 * 2 ** 30);
  assert.equal(laneMemory("manual>*:4"), 0);
  assert.equal(laneMemory("fast:1@2GiB..4GiB"), 4 * 2 ** 30);
  assert.deepEqual([20 * 2 ** 30, 1536 * 2 ** 20, 1025].map(laneSize), ["20GiB", "1536MiB", "2KiB"]);
});

test("instants in a sentence are found, and those of a schedule name its zone if it is not ours", () => {
  const text = "skipped 2 from 2026-12-18T14:30:00.201+00:00 to 14:31:00Z: paused";
  const at = Date.UTC(2026, 11, 18, 14, 30);
  assert.deepEqual(pieces(text, now), [
    "skipped 2 from ",
    { text: "2026-12-18T14:30:00.201+00:00", ms: at + 201 },
    " to ",
    { text: "14:31:00Z", ms: at + 60_000 },
    ": paused",
  ]);
  assert.deepEqual(pieces("call 12:30 of r-2026-12"), ["call 12:30 of r-2026-12"]);
  const ours = Intl.DateTimeFormat().resolvedOptions().timeZone;
  assert.equal(minuteIn(ours, now, now), minute(now, now));
  assert.equal(minuteIn("No/Such_Place", now, now), minute(now, now));
  const other = ["Asia/Ho_Chi_Minh", "America/New_York"].find(
    (zone) => minute(now, now, zone) !== minute(now, now),
  );
  assert.match(minuteIn(other!, now, now), / in (Ho Chi Minh|New York)$/);
  assert.match(clock(now - 400 * 864e5, now), /2025, /);
});

test("what operators did is told in few words, and what a program did to many things is one line", () => {
  const act = (ago: number, action: string, about: Record<string, string>, by = "") => ({
    atMs: String(now - ago),
    action,
    about,
    by,
    text: "the server's words",
  });
  const told = deedsOf([
    act(0, "drain", { undo: "false", worker: "run-2" }, "ops"),
    act(1000, "set_queue", { queue: "a" }),
    act(2000, "set_queue", { queue: "b", max_running: "1" }),
    act(90_000, "set_queue", { max_running: "1", mode: "fifo", queue: "voice" }),
    act(95_000, "pause_queue", { queue: "mail" }, "ops"),
    act(96_000, "something_new", { queue: "mail" }),
  ]);
  assert.deepEqual(
    told.map((one) => one.text),
    [
      "run-2 started draining, by ops",
      "queue a and 1 other configured",
      "queue voice set to max running 1, mode fifo",
      "queue mail paused, by ops",
      "the server's words",
    ],
  );
});

test("an argument of a command is quoted when it must be", () => {
  assert.equal(shell("image"), "image");
  assert.equal(shell("a'b; rm"), "'a'\\''b; rm'");
  assert.equal(shell(""), "''");
});

test("a secret of the page is one that the cluster takes", () => {
  assert.match(newSecret(), /^flk_[0-9A-Za-z]{43}$/);
  assert.notEqual(newSecret(), newSecret());
  for (const text of ["", newSecret(), "x".repeat(55), "x".repeat(56), "x".repeat(200)])
    assert.equal(sha256(text), createHash("sha256").update(text).digest("hex"), text);
});

test("a limit's numbers and commands", () => {
  assert.equal(rateText({ amount: "60000", periodMs: "60000" }), "60,000 per minute");
  assert.equal(rateText({ amount: "7", periodMs: "90000" }), "7 per 90s");
  assert.equal(rateText({ amount: "7", periodMs: "1500" }), "7 per 1500ms");
  assert.equal(
    numbersText({ maxRunning: "0", rate: {}, costBurst: "5" }),
    "any number running, any rate, cost burst 5",
  );
  assert.equal(
    limitCommand("pause", "-a", { key: "b c" }),
    "fairlane limit pause --user '' --key 'b c' -- -a",
  );
});

test("the recent rate covers the last minute of one limit", () => {
  const rate = (...all: [atMs: number, starts: number][]) =>
    observed(
      all.map(([atMs, starts]) => ({ atMs, starts, cost: 0 })).reduce(withSample, []),
      "starts",
      60_000,
    );
  assert.equal(rate([0, 0], [1000, 50]), undefined);
  assert.equal(rate([0, 0], [70_000, 900], [100_000, 1000]), 200);
  assert.equal(rate([0, 900], [10_000, 0], [20_000, 10]), 60); // it was deleted and created again
});

test("a filter finds jobs by ID, key, worker, error and retrying", () => {
  const error = 'no file "C:\\a b\\"',
    line = `12 34 key:a:b worker:w ${term("error", error)} state:retrying`;
  assert.deepEqual(parse(line), {
    filter: {
      ids: ["12", "34"],
      idempotencyKey: "a:b",
      worker: "w",
      errorContains: error,
      retrying: true,
      states: ["JOB_STATE_SCHEDULED"],
    },
    wrong: [],
  });
  assert.equal(
    flagsOf(line),
    `--id 12 --id 34 --idempotency-key a:b --worker w --error '${error}' --retrying`,
  );
  assert.equal(without(line, "state") + " state:retrying", line);
  assert.match(parse("state:retrying,failed").wrong.join(), /cannot be combined/);
  assert.match(parse("constructor:x").wrong.join(), /not a valid filter/);
});

test("errors lose their escape sequences and are summarized by their cause", () => {
  assert.equal(
    stripAnsi("\x1b[1;31ma\x1b(B\x1b[m[0] \x1b]8;;file:///x\x1b\\b\x1b]8;;\x07\n\x1b[3"),
    "a[0] b\n",
  );
  assert.equal(errorLine("\x1b[31mError: a\n  at b"), "Error: a");
  assert.equal(errorLine("Traceback (most recent call last):\n  File x\nKeyError: 1\n"), "KeyError: 1");
});

const field = (name: string) =>
  [...jobFields, ...queueFields, ...scheduleFields].find((one) => one.name === name)!;

test("form fields convert exactly in both directions", () => {
  for (const [name, text, value] of [
    ["lease", "1d2h3m4s5ms", "93784005"],
    ["misfire_grace", "unlimited", "-1"],
    ["max_run", "0", "0"],
    ["memory", "1536MiB", "1610612736"],
    ["max_jobs", "9223372036854775807", "9223372036854775807"],
    ["labels", '"a=b"=" c\\n"\nd=', { "a=b": " c\n", d: "" }],
    ["needs", "gpu=8", { gpu: "8" }],
    ["batch", "18446744073709551615", "18446744073709551615"],
    ["after", "9007199254740993, 7", ["9007199254740993", "7"]],
    ["mode", "round_robin", "QUEUE_MODE_ROUND_ROBIN"],
  ] as const) {
    assert.deepEqual(parseField(field(name), text), value);
    assert.equal(formatField(field(name), applyEdits([field(name)], {}, { [name]: text })), text);
  }
  assert.equal(parseField(field("memory"), "1.5 GiB"), "1610612736");
});

test("invalid input names its field and a remedy", () => {
  for (const [name, text, message] of [
    ["batch", "1 2", /one job ID/],
    ["batch", "18446744073709551616", /one job ID/],
    ["after", "1, 0", /enter job IDs/],
    ["after", ",", /enter job IDs/],
    ["after", Array.from({ length: 101 }, (_, i) => i + 1).join(), /at most 100 job IDs/],
    ["lease", "30", /Lease: enter a duration/],
    ["lease", "1h 30", /enter a duration/],
    ["lease", "1s", /at least 3s/],
    ["delay", "0.5ms", /enter a duration/],
    ["delay", "unlimited", /enter a duration/],
    ["priority", "2147483648", /at most 2147483647/],
    ["priority", "1.5", /whole number/],
    ["labels", "a=1\na=2", /appears twice/],
    ["needs", "gpu", /name=value/],
  ] as const)
    assert.throws(() => parseField(field(name), text), message);
});

test("clearing a queue setting resets it", () => {
  const settings = {
    mode: "QUEUE_MODE_FIFO",
    priorityCeiling: 0,
    maxJobs: "5",
    options: { limitedBy: ["a"] },
  };
  assert.deepEqual(
    queuePatch(queueFields, settings, {
      mode: "",
      priority_ceiling: "",
      limited_by: "",
      max_jobs: "5",
      lease: "",
    }),
    {
      mode: "QUEUE_MODE_UNSPECIFIED",
      priorityCeiling: "2147483647",
      options: { limitedBy: [""] },
    },
  );
});

test("clearing a queue's override of a cluster setting unsets it", () => {
  const settings = { retentionMs: "1000", retentionJobs: "5" },
    edits = { retention: "", retention_jobs: "7", lease: "" };
  assert.deepEqual(queuePatch(queueFields, settings, edits), { retentionJobs: "7" });
  assert.deepEqual(queueUnset(queueFields, settings, edits), ["retention"]);
});

test("the payload editor keeps every byte", () => {
  for (const [bytes, format] of [
    ["\xef\xbb\xbf\xc3\xa9\n", "text"],
    ["a\r\n", "base64"],
    ["\xff\0", "base64"],
  ] as const) {
    const texts = payloadTexts({ data: btoa(bytes) });
    assert.equal(texts["format"], format);
    assert.deepEqual(parsePayload(texts), { data: btoa(bytes) });
  }
});

test("indenting JSON changes only whitespace", () => {
  const plain = { a: [1, { b: null }, [], {}], 'c: "{,\\': " [ ] ", d: true };
  for (const text of [JSON.stringify(plain), JSON.stringify(plain, null, 7).replace("{}", "{\n}")])
    assert.equal(indentJson(text), JSON.stringify(plain, null, 2));
  assert.equal(
    indentJson('{"n":12345678901234567891,"n":1.10e2,"1":"\\u0041"}'),
    '{\n  "n": 12345678901234567891,\n  "n": 1.10e2,\n  "1": "\\u0041"\n}',
  );
  const deep = "[".repeat(100_000) + "]".repeat(100_000),
    long = JSON.stringify(Array.from({ length: 100_000 }, () => 0));
  for (const text of ["", "[INFO] a, b", '{"a":1}\n{"a":2}', '"a, b"', deep, long])
    assert(indentJson(text) === text, text.slice(0, 20));
});

test("a timeline shortens a long wait, and keeps the proportions of the work", () => {
  const day = 864e5,
    rows = [
      [0, 1000],
      [day, day + 3000],
    ].map(([from, to]) => ({ waited: from, from, to }) as Row),
    { gaps, place } = axisOf(rows);
  assert.deepEqual(gaps, [{ from: 1000, to: day }]);
  assert.deepEqual([0, 1000, day, day + 3000].map(place), [0, 0.2, 0.4, 1]);
  assert.deepEqual(parse("parent:40").filter, { parent: "40" });
});
