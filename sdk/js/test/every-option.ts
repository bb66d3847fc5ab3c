// Sets the options that TestEveryOption (cmd/fairlane) writes to standard input, and reads them back.
import assert from "node:assert/strict";
import { json } from "node:stream/consumers";
import { Client } from "../src/index.js";

interface Option {
  json: string;
  parent: string;
  unit: string;
  value: unknown;
}

const input = (await json(process.stdin)) as {
  endpoint: string;
  keys: Record<string, string>;
  name: string;
  jobs: Option[][];
  schedule: Option[];
  queue: Option[];
};

function values(options: Option[], keep: (parent: string) => boolean = () => true) {
  return Object.fromEntries(
    options
      .filter((one) => keep(one.parent))
      .map(({ json, unit, value }) =>
        unit === "time" ? [json.replace(/Ms$/, ""), new Date(value as number)] : [json, value],
      ),
  ) as Record<string, unknown>;
}

const web = new Client({ endpoints: input.endpoint, key: input.keys["web"] });
for (const options of input.jobs) {
  const info = await (await web.enqueue("kind", undefined, values(options))).get();
  assert.deepEqual(info.options, values(options, Boolean));
  assert.equal(info.memoryBytes, values(options)["memoryBytes"]);
}

const ops = new Client({ endpoints: input.endpoint, key: input.keys["ops"] });
const schedule = { name: input.name, spec: "@daily", ...values(input.schedule, (parent) => !parent) };
await ops.schedules.put(schedule, "kind", undefined, values(input.schedule, Boolean));

const limits = values(input.queue, (parent) => parent === "limits"),
  settings = values(input.queue, (parent) => parent !== "limits");
await ops.queues.set(input.name, { ...settings, limits });
const stored = (await ops.queues.get(input.name)).settings!;
assert.deepEqual(stored, { ...settings, limits: { ...limits, onTimeout: "ON_TIMEOUT_FAIL" } });
assert.deepEqual((await ops.queues.set(input.name, stored)).settings, stored);
