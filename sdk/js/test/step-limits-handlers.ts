// The handler of step-limits.test.ts. The test pauses the limit during its first step.
import { setTimeout } from "node:timers/promises";
import type { DurableRun } from "../src/worker/index.js";
import { isSet, pay, type Args } from "./resume-handlers.js";

async function agent(args: Args, run: DurableRun): Promise<void> {
  const step = (name: string) =>
    run.step(name, async () => {
      pay(args, name, null);
      while (!isSet(args, "go")) await setTimeout(5);
      run.addCost(5);
    });
  const work = run.step("outer", async () => {
    await step("first");
    if (args.mode === "line") for (const name of "abc") await step(name);
    else await Promise.all([..."abc"].map(step));
  });
  if (args.mode === "race") await Promise.race([work, run.waitForSignal("stop", { timeoutMs: 3_600_000 })]);
  else await work;
}

export default { agent };
