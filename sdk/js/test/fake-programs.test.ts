// Runs the programs of sdk/fakes/programs.txt against a real node and worker, and against FakeCluster.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../src/index.js";
import { FakeCluster } from "../src/testing.js";
import { Worker } from "../src/worker/index.js";
import { Execution, readPrograms, remedy, scripted, type Program } from "./fake-programs.js";
import { quiet, useCluster } from "./setup.js";

const connect = useCluster();

async function outcome(key: string, client: Client, program: Program): Promise<string> {
  try {
    return (await new Execution(key, client).run(program)) || "agrees";
  } catch (error) {
    return remedy.test(String(error)) ? "raises" : String(error);
  }
}

async function onFake(key: string, program: Program): Promise<string> {
  let warned = false;
  const logger = { ...quiet, warn: (text: string) => (warned ||= remedy.test(text)) };
  const result = await outcome(key, new FakeCluster({ program: scripted }, { logger }).client, program);
  return warned && result !== "raises" ? "warns" : result;
}

test("the fake agrees with a node", async (t) => {
  const client = connect(t),
    programs = readPrograms().filter(({ differences }) => differences["typescript"] !== "skips"),
    stop = new AbortController();
  const worker = new Worker(client, { lanes: "*:16", resources: { gpu: 2 } }).handle("program", scripted);
  const running = worker.run({ signal: stop.signal });
  const rows: { node: string; FakeCluster: string }[] = [],
    todo = programs.entries();
  const work = async () => {
    for (const [i, program] of todo)
      rows[i] = {
        node: await outcome(`node_${i}`, client, program),
        FakeCluster: await onFake(`fake_${i}`, program),
      };
  };
  await Promise.all(Array.from({ length: 12 }, work));
  stop.abort();
  await running;

  const wrong: string[] = [],
    counts = { node: {} as Record<string, number>, FakeCluster: {} as Record<string, number> };
  t.diagnostic("node    FakeCluster");
  for (const [i, { title, differences }] of programs.entries()) {
    const cells = (["node", "FakeCluster"] as const).map((column) => {
      const actual = rows[i]![column],
        expected = (column === "FakeCluster" && differences["typescript"]) || "agrees",
        cell = actual === expected ? actual : "WRONG";
      if (actual !== expected) wrong.push(`${title}: ${column}: expected that it ${expected}: ${actual}`);
      counts[column][cell] = (counts[column][cell] ?? 0) + 1;
      return cell.padEnd(8);
    });
    t.diagnostic(`${cells.join("")}    ${title}`);
  }
  t.diagnostic(`${programs.length} programs: ${JSON.stringify(counts)}`);
  assert(programs.length > 60);
  assert.deepEqual(wrong, []);
});
