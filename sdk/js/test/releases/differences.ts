// Every way in which a test of an earlier release must change to pass against today's package.

/** Difference replaces a text in a test of an earlier release. */
export interface Difference {
  file: string;
  why: string;
  was: string;
  now: string;
}

const wording = (file: string, ...pairs: [was: string, now: string][]): Difference[] =>
  pairs.map(([was, now]) => ({ file, why: "the wording of a message", was, now }));

const hyphens = (...files: string[]): Difference[] =>
  files.map((file) => ({ file, why: "a queue name can now contain a hyphen", was: '"a-b"', now: '"a/b"' }));

const fc34218: Difference[] = [
  ...hyphens("client.test.ts"),
  ...wording(
    "client.test.ts",
    ["number of a job/", "expected a job ID/"],
    ["waits: /", "is pending: /"],
    ["speaks no TLS", "does not use TLS"],
  ),
  ...wording("codec.test.ts", ["can't read the payload", "cannot decode the payload"]),
  ...wording("failover.test.ts", ["no answer within", "no response within"]),
  ...wording("testing.test.ts", ["/start a cluster/", "/use startCluster|use a test cluster/"]),
  ...wording(
    "tls.test.ts",
    ["authority that is not trusted here: ", "untrusted certificate authority "],
    ["speaks TLS, and was called without", "requires TLS, but the client does not use it"],
    ["tls\\.key is missing", 'tls\\.cert is "a"; the file cannot be read'],
  ),
  ...wording(
    "unit.test.ts",
    ["/write 127", "/use 127"],
    ["part of itself", "circular reference"],
    ["want one of", "expected one of"],
    ["here it is maxAttempts", "use maxAttempts instead"],
    ["is no node", "is not a Fairlane node"],
  ),
  ...wording("worker.test.ts", ["result refused", "result rejected"]),
  {
    file: "unit.test.ts",
    why: "corrected: an integer beyond 2^53 was a number if a double held it, and printed with other digits",
    was: "assert.equal(decode(String(2n ** 64n)), 2 ** 64);",
    now: "assert.equal(decode(String(2n ** 64n)), 2n ** 64n);",
  },
  {
    file: "unit.test.ts",
    why: "corrected: such a number stays a number because the SDK writes it with an exponent",
    was: "decode(JSON.stringify(exact))",
    now: 'decode(encode(exact, "args"))',
  },
  {
    file: "unit.test.ts",
    why: "the test builds an internal type, which has a new field",
    was: '    state: "held",\n',
    now: '    state: "held",\n    timed: false,\n',
  },
];

/** These tests expect an error for something that is now accepted. Most of it worked in fc34218, and now warns. */
const r246fb86: Difference[] = [
  {
    file: "flow.test.ts",
    why: "a job option that is null counts as not given",
    was: "[null, 7, [7],",
    now: "[7, [7],",
  },
  {
    file: "dependencies.test.ts",
    why: "a job option that is null counts as not given",
    was: "[null, /expected a job or its ID/]",
    now: "[[null], /expected a job or its ID/]",
  },
  {
    file: "enqueue.test.ts",
    why: "a priority of NaN is ignored",
    was: '    () => client.enqueue("a", 1, { queue, priority: NaN }),\n',
    now: "",
  },
  {
    file: "enqueue.test.ts",
    why: "a maxRunning of NaN is ignored",
    was: "    () => client.queues.set(queue, { maxRunning: NaN }),\n",
    now: "",
  },
  {
    file: "enqueue.test.ts",
    why: "arguments are enqueued if the schema accepts them, although it rejects their JSON form",
    was: 'await assert.rejects(client.enqueue(task("date", { queue, args: z.date() }), new Date()), /expected date/);',
    now: 'await client.enqueue(task("date", { args: z.date() }), new Date());',
  },
  {
    file: "handlers.test.ts",
    why: "half of a surrogate pair in the output becomes U+FFFD",
    was: 'await assert.rejects(result("half"), /end of the output is a string with an unpaired surrogate/);',
    now: 'await result("half");',
  },
  {
    file: "threads.test.ts",
    why: "a handleIn handler gets the schema's input if its output cannot be passed to a thread",
    was: 'await assert.rejects(\n    (await client.enqueue(link, "http://a/")).wait(),\n    /returned a URL.*create it in the handler/,\n  );',
    now: 'await (await client.enqueue(link, "http://a/")).wait();',
  },
];

/** These tests of 246fb86 expect a retry that does not take the original's place. */
const retriesInPlace: Difference[] = [
  {
    file: "dependencies.test.ts",
    why: "corrected: on a cluster, a retry takes the original's place and has its own prerequisites",
    was: "assert.equal((await retried.get()).prerequisites?.source, next.id);",
    now: "assert.equal((await retried.get()).prerequisites?.source ?? (await retried.get()).origin, next.id);",
  },
  {
    file: "protobuf.test.ts",
    why: "a run has the new field origin, which differs between jobs as id does",
    was: '["id", ',
    now: '["id", "origin", ',
  },
];

const stepKeys = (...pairs: [was: string, now: string][]): Difference[] =>
  pairs.map(([was, now]) => ({
    file: "resume-programs.ts",
    why: "corrected: a step's key was the same in every cluster",
    was,
    now,
  }));

const requestCounts = (...pairs: [was: string, now: string][]): Difference[] =>
  pairs.map(([was, now]) => ({
    file: "resume.test.ts",
    why: "the test counts the SDK's requests, and a wait is now saved",
    was,
    now,
  }));

const r825fa3e3: Difference[] = [
  ...stepKeys(
    [
      "await (await job.retry()).wait(), [`${job.id}:key`, ",
      "((await (await job.retry()).wait()) as string[]).slice(1), [",
    ],
    ["await fresh.wait(), [`${fresh.id}:key`, ", "((await fresh.wait()) as string[]).slice(1), ["],
    [
      "w.calls(), [`${job.id}:pay`, `${job.id}:pay`]",
      "w.calls().map((key, _, all) => key === all[0]), [true, true]",
    ],
  ),
  ...requestCounts(
    ["lost.size, 3", "lost.size, 4"],
    ["SaveCheckpoints: 11", "SaveCheckpoints: 14"],
    ["ListCheckpoints: 3", "ListCheckpoints: 2"],
    ["ListPrerequisites: 2", "ListPrerequisites: 1"],
  ),
  {
    file: "resume-handlers.ts",
    why: "a wait throws Suspended only after concurrent steps have ended, so a step cannot wait for that",
    was: "caught.then(() => setTimeout(50))",
    now: "Promise.race([caught, setTimeout(50)])",
  },
];

const keptClaims: Difference[] = [
  {
    file: "unit.test.ts",
    why: "the test builds an internal class, which no longer reports a stop for an outage as a lost claim",
    was: "    lost: (_, why) => lost.push(why),\n",
    now: '    lost: (_, why) => lost.push(why),\n    outage: () => lost.push("outage"),\n',
  },
  {
    file: "unit.test.ts",
    why: "a handler that is stopped for an outage keeps its claim",
    was: '["cut", "LOST_CLAIM"]',
    now: '["held", undefined]',
  },
];

const transport: Difference[] = [
  {
    file: "protobuf.test.ts",
    why: "the test imports an internal module, which has moved",
    was: "src/worker/protobuf",
    now: "src/protobuf",
  },
  {
    file: "transport.test.ts",
    why: "a wait uses another method",
    was: "|StreamOutput)",
    now: "|WaitResults|StreamOutput)",
  },
];

export const differences: Record<string, Difference[]> = {
  fc34218,
  "246fb86": [
    ...r246fb86,
    ...retriesInPlace,
    ...keptClaims,
    ...transport,
    ...hyphens("client.test.ts", "enqueue.test.ts", "fake.test.ts"),
  ],
  "825fa3e3": [...r825fa3e3, ...keptClaims, ...transport],
};
