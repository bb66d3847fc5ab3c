import assert from "node:assert/strict";
import { test } from "node:test";
import { heartbeatPatienceMs, Reachability } from "../src/worker/reachability.js";

// e2e/scenarios tests the warnings against a real node.
test("only a lasting outage is logged", (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const logged: string[] = [];
  const reachability = new Reachability((message) => logged.push(message));
  for (const seconds of [4, 4, 40, 6]) {
    for (let i = 0; i < seconds; i++, now += 1000)
      reachability.failed("down", heartbeatPatienceMs, new Error("refused"));
    reachability.reached();
  }
  assert.deepEqual(logged, [
    "down; retrying (failing for 5 s): refused",
    "down; retrying (failing for 35 s): refused",
    "connected to the cluster after 40 s",
    "down; retrying (failing for 5 s): refused",
    "connected to the cluster after 6 s",
  ]);
});
