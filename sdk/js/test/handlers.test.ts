import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, type EnqueueOptions, type Job } from "../src/index.js";
import { startCluster } from "../src/testing.js";
import { owned } from "./cluster.js";
import { tasks } from "./handlers.js";

// One set of behaviors, which must be the same for handle, and for handleIn in threads and in processes.

let cluster: Awaited<ReturnType<typeof startCluster>>, client: Client;
const workers: ReturnType<typeof spawn>[] = [],
  log: { message: string; job?: string; error?: unknown; stack?: string }[] = [],
  ways = ["handle", "handleIn", "processes"];

before(async () => {
  cluster = await startCluster();
  client = new Client({ endpoints: cluster.endpoint });
  for (const way of ways) {
    const child = spawn(process.execPath, [new URL("./handlers-worker.js", import.meta.url).pathname, way], {
      env: { ...process.env, FAIRLANE_ENDPOINTS: cluster.endpoint },
      stdio: ["ignore", "pipe", "inherit"],
    });
    createInterface({ input: child.stdout }).on("line", (line) => log.push(JSON.parse(line) as never));
    workers.push(owned(child));
  }
});
after(async () => {
  for (const worker of workers) worker.kill("SIGKILL");
  await client?.close();
  await cluster?.[Symbol.asyncDispose]();
});

/** logged waits for a line about a job, or about any job, and returns all lines about it. */
async function logged(job: Job | undefined, pattern: RegExp): Promise<string> {
  for (const until = Date.now() + 60_000; ; await sleep(10)) {
    const lines = JSON.stringify(log.filter((line) => !job || line.job === job.id));
    if (pattern.test(lines)) return lines;
    assert(Date.now() < until, `${pattern} is not in ${lines}`);
  }
}

async function output(job: Job): Promise<string> {
  let text = "";
  for await (const chunk of job.stream({ allowGaps: true })) text += chunk.text;
  return text;
}

for (const way of ways) {
  const add = (kind: string, args?: unknown, o: EnqueueOptions = {}) =>
    client.enqueue(kind, args, { queue: way, maxAttempts: 1, ...o });
  const result = async (...job: Parameters<typeof add>) => await (await add(...job)).wait();
  const discarded = async (pattern: RegExp, kind: string, args?: unknown) => {
    const { state, error, attempt } = await (await add(kind, args, { maxAttempts: 3 })).ended();
    assert.deepEqual([state, attempt], ["failed", 1]);
    assert.match(error, pattern);
  };

  test(`${way}: arguments and results arrive unchanged`, async () => {
    for (const value of [
      { id: 1305412393043492864n, big: 1e20 },
      "ä😀",
      null,
      undefined,
      new Uint8Array([255, 0]),
    ])
      assert.deepEqual(await result("echo", value), value);
    assert.deepEqual(await result("context", null, { user: "ana", labels: { a: "b" } }), [
      ...[true, "ana", { a: "b" }, "bigint", `${way}:1`],
    ]);
  });

  test(`${way}: the handler gets the schema's output, and invalid arguments fail permanently`, async () => {
    assert.deepEqual(await result("schema", { at: "2030-01-01T00:00:00Z" }), [640, 2030]);
    await discarded(/arguments of schema: width: .*; at: /, "schema", { width: "wide" });
  });

  test(`${way}: bytes that look like JSON stay bytes if the task says so, or there is a warning`, async () => {
    for (const bytes of [[49, 50], []]) {
      const job = client.job((await add("raw", bytes)).id, tasks[1]);
      assert.deepEqual(await job.wait(), new Uint8Array(bytes));
    }
    log.length = 0;
    await result("ambiguous");
    assert.doesNotMatch(await logged(undefined, /handler of ambiguous returned bytes/), /handler of raw/);
  });

  test(`${way}: a result that cannot be stored fails the job permanently`, async () => {
    await discarded(/result\.seen is a Set/, "lossy");
    await discarded(/result rejected: it is 1048578 bytes.*store/, "huge");
    await discarded(/never again/, "discard");
  });

  test(`${way}: a result that JSON changes is stored, with one warning for each kind`, async () => {
    const rejected = { status: "rejected", reason: {} };
    log.length = 0;
    for (let round = 0; round < 2; round++) {
      assert.deepEqual(await result("voids"), [null, null]);
      assert.deepEqual(await result("settled"), [{ status: "fulfilled" }, rejected, rejected]);
      assert.deepEqual(await result("response"), {});
      assert.deepEqual(await result("error"), { code: 7 });
      assert.deepEqual(await result("instance"), {});
    }
    const { copy } = (await result("attach", { file: Buffer.from([0, 255]) })) as { copy: Buffer };
    assert.deepEqual(Buffer.from(copy), Buffer.from([0, 255]));
    await logged(undefined, /value of attach/);
    assert.deepEqual(
      log.flatMap(({ message }) => /value of (\w+) .*: (.*);/.exec(message)?.slice(1).join(": ") ?? []),
      [
        "settled: result[1].reason is an Error",
        "response: result is a Response",
        "error: result is an Error",
        "instance: result is a Receipt",
        "attach: result.copy is a Buffer",
      ],
    );
  });

  test(`${way}: progress beyond 0 to 1 is clamped, with one warning`, async () => {
    log.length = 0;
    await result("percent", [-0.005, 1.005]);
    const job = await add("percent", [42, 43]);
    await job.wait();
    await result("percent", [-3]);
    await logged(await add("discard"), /never again/); // the last line of the log
    const lines = log.filter(({ message }) => message.includes("progress"));
    assert.equal(lines.length, 1);
    assert.match(lines[0]!.message, new RegExp(`job ${job.id} .*progress 42,.*done / total; 42% is 0.42`));
  });

  test(`${way}: a snooze does not count as an attempt`, async () => {
    const job = await add("attempts", null, { maxAttempts: 2 });
    assert.deepEqual(await job.wait(), [3, 1, false, true]);
    await logged(job, /attempt 1 of 2 of attempts \d+ failed.*will retry: true/);
  });

  test(`${way}: middleware, the log and the job get the whole error`, async () => {
    const job = await add("aggregate");
    const whole =
      /all[^]*handlers\.js[^]*1 of 2: RangeError: first[^]*2 of 2: Error: second[^]*by: the cause/;
    assert.match((await job.ended()).error, whole);
    assert.match(await logged(job, whole), /inner saw UpstreamError 502 2.*outer saw UpstreamError 502 2/);
  });

  test(`${way}: output is stored as it was written, or there is an error`, async () => {
    const job = await add("write");
    assert.match((await job.wait()) as string, /output is of type Number; expected a string/);
    assert.equal(await output(job), "a😀");
    const large = await add("unawaited");
    await large.wait();
    let end = 0;
    for await (const { offset, data } of large.stream({ allowGaps: true })) end = offset + data.length;
    assert.equal(end, (3 << 20) + 3);
    assert.match(await output(large), /^x+end$/);
    const half = await add("half");
    assert.equal(await output(half), "a\ufffdb\ufffdc\ufffd");
    await logged(half, /output of half has an unpaired surrogate/);
  });

  test(`${way}: a cancel aborts the signal, and an error in its listener is contained`, async () => {
    const job = await add("cancelled");
    for await (const _ of job.stream()) break;
    await job.cancel();
    await logged(job, /unhandled error.*from a listener/);
    assert.equal(await result("echo", 1), 1);
  });

  test(`${way}: a job that is cancelled while its writes wait frees its slot`, async () => {
    const job = await add("flood");
    for await (const _ of job.stream({ allowGaps: true })) break;
    await job.cancel();
    assert.equal(await result("echo", 1), 1);
  });

  test(`${way}: a stray error or message is logged with its own job, and fails none`, async () => {
    const stray = await add("stray");
    assert.equal(await stray.wait(), "stray");
    await logged(stray, /unhandled error.*own rejection/);
    const late = {
      error: /late error/,
      write: /output is closed/,
      exit: /process\.exit\(\) was called after/,
    };
    for (const [what, pattern] of Object.entries(late)) {
      if (what === "exit" && way === "handle") continue; // on the main thread, that is the program's decision
      const [first, next] = [await add("leave", what), await add("next")];
      assert.deepEqual([await first.wait(), await next.wait(), await output(next)], [undefined, "next", ""]);
      await logged(first, pattern);
    }
  });

  if (way === "handle") continue;
  test(`${way}: a handler that exits, or is stuck after an error, fails only its own job`, async () => {
    await assert.rejects(
      result("exit"),
      way === "handleIn" ? /thread exited with status 3/ : /process exited with status 3/,
    );
    for (const busy of [false, true]) await assert.rejects(result("stuck", busy), /before resolve/);
    assert.equal(await result("echo", 1), 1);
  });
}
