import assert from "node:assert/strict";
import { test } from "node:test";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { APICallError, generateText, Output, RetryError, stepCountIs, tool } from "ai";
import { z } from "zod";
import { FairlaneError } from "../src/index.js";
import { FakeRun } from "../src/testing.js";
import {
  ChildFailed,
  Discard,
  RateLimited,
  Snooze,
  Suspended,
  type DurableRun,
  type ResumableRun,
} from "../src/worker/index.js";
import { encodeThrown } from "../src/worker/resume/thrown.js";
import { outcomeOf } from "../src/worker/steer.js";

// The values and errors of steps, before and after a wait.

async function twice<T>(f: (run: ResumableRun) => Promise<T>): Promise<[T, T]> {
  const seen: T[] = [],
    first = new FakeRun();
  const handler = async (_: null, run: DurableRun) => {
    seen.push(await f(run));
    await run.sleep("pause", 1);
  };
  await assert.rejects(first.call(handler, null), Suspended);
  await first.next().call(handler, null);
  return seen as [T, T];
}

async function replayed(thrown: unknown): Promise<unknown> {
  const [first, second] = await twice((run) =>
    run
      .step("a", () => (run.attempt === 1 ? Promise.reject(thrown) : "run again"))
      .catch((error: unknown) => error),
  );
  assert.equal(first, thrown);
  return second;
}

function modelOf(...responses: Response[]) {
  const fetch = () => Promise.resolve(responses.shift() ?? assert.fail("one call too many"));
  return createOpenAICompatible({
    name: "mock",
    baseURL: "http://127.0.0.1",
    apiKey: "hush",
    supportsStructuredOutputs: true,
    fetch,
  })("model");
}

const reply = (message: object, finish_reason: string) =>
  Response.json({ choices: [{ message, finish_reason }], usage: { prompt_tokens: 3, completion_tokens: 4 } });

test("the result of generateText keeps its getters, also through an enclosing step", async () => {
  const model = modelOf(
    reply(
      {
        content: "Let me look that up.",
        tool_calls: [{ id: "1", function: { name: "price", arguments: "{}" } }],
      },
      "tool_calls",
    ),
    reply({ content: '{"refund":20}' }, "stop"),
  );
  const generate = () =>
    generateText({
      model,
      prompt: "Refund me",
      tools: { price: tool({ inputSchema: z.object({}), execute: () => 20 }) },
      stopWhen: stepCountIs(2),
      output: Output.object({ schema: z.object({ refund: z.number() }) }),
    });
  for (const result of await twice((run) => run.step("outer", () => run.step("g", generate)))) {
    const { text, toolCalls, usage, response, steps, output } = result;
    assert.deepEqual(
      [text satisfies string, toolCalls, usage.outputTokens, output.refund],
      ['{"refund":20}', [], 4, 20],
    );
    assert.equal(response.messages.map(({ role }) => role).join(), "assistant,tool,assistant");
    assert.deepEqual([steps[0]!.text, steps[0]!.toolCalls[0]!.toolName], ["Let me look that up.", "price"]);
    assert.deepEqual(Object.keys(result), ["steps", "_output", "totalUsage"]);
  }
});

test("getters do not make a step fail, or change its value", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  class Odd {
    count = 0;
    readonly #hidden = "private";
    constructor(readonly body: string) {}
    get same() {
      return this.body;
    }
    get hidden() {
      return this.#hidden;
    }
    get self() {
      return this;
    }
    get endless() {
      return new Odd("");
    }
    get next() {
      return ++this.count;
    }
    get bytes() {
      return Uint8Array.of(1);
    }
    get broken() {
      return assert.fail();
    }
    get promise() {
      return Promise.reject(new Error("not awaited"));
    }
    method() {}
  }
  const odd = new Odd("x".repeat(200_000));
  for (const got of await twice((run) => run.step("a", () => odd))) {
    assert.deepEqual(got, { count: 0, body: odd.body });
    assert.deepEqual(
      [got.same, got.self.hidden, got.endless.next, got.bytes, odd.count],
      [odd.body, "private", 1, odd.bytes, 0],
    );
    // @ts-expect-error Methods are not saved.
    got.method satisfies () => void;
  }
  class Large extends Odd {
    get upper() {
      return this.body.toUpperCase();
    }
  }
  assert.equal((await new FakeRun().run.step("a", () => new Large(odd.body))).body, odd.body);
  assert.match(
    JSON.stringify(warn.mock.calls.map((call) => call.arguments)),
    /getter promise.*without its getters/,
  );
});

test("the errors of the ai package are replayed without the request", async () => {
  const headers = { "retry-after-ms": "1", "set-cookie": "hush" },
    busy = () => Response.json({ error: { message: "busy" } }, { status: 429, headers }),
    thrown = await generateText({ model: modelOf(busy(), busy()), prompt: "hush", maxRetries: 1 }).catch(
      (error: unknown) => error,
    ),
    error = await replayed(thrown);
  assert(RetryError.isInstance(error) && APICallError.isInstance(error.lastError));
  const { statusCode, isRetryable, responseHeaders, message } = error.lastError;
  assert.deepEqual(
    [statusCode, isRetryable, responseHeaders?.["retry-after-ms"], message],
    [429, true, "1", "busy"],
  );
  assert(error.errors[0] instanceof APICallError);
  assert.doesNotMatch(Buffer.from(encodeThrown(thrown)).toString(), /hush/);
});

test("a replayed error is an instance of its own classes only", async () => {
  class Base extends TypeError {
    readonly headers = new Headers({ "retry-after": "7", authorization: "hush" });
  }
  class Busy extends Base {
    readonly #status = 429;
    get status() {
      return this.#status;
    }
    describe() {
      return `${this.message} ${this.status}`;
    }
  }
  const others = [class Busy extends Error {}, class Sub extends Busy {}, RangeError, FairlaneError],
    error = await replayed(
      await replayed(new Busy("busy", { cause: new DOMException("late", "TimeoutError") })),
    );
  assert(!others.some((other) => error instanceof other));
  assert(error instanceof Base && error instanceof Busy && error.cause instanceof DOMException);
  assert.deepEqual(
    [
      error.describe(),
      ["retry-after", "authorization"].map((name) => error.headers.get(name)),
      error.cause.name,
      error.cause.message,
    ],
    ["busy 429", ["7", null], "TimeoutError", "late"],
  );
  assert(!(new Base() instanceof Busy));
  const invalid = await replayed(z.string().safeParse(1).error);
  assert(invalid instanceof z.ZodError && invalid.issues[0]!.code === "invalid_type");
});

test("the SDK's errors keep their meaning", async () => {
  for (const thrown of [
    new Snooze(5),
    new Discard("no"),
    new RateLimited("llm", 9),
    new ChildFailed("a", "2", "failed", "no"),
  ]) {
    const error = await replayed(thrown);
    assert.deepEqual(outcomeOf(error), outcomeOf(thrown));
    assert(error instanceof thrown.constructor);
    assert.equal(error instanceof FairlaneError, thrown instanceof FairlaneError);
  }
});

test("anything that is thrown can be replayed", async () => {
  for (const thrown of [undefined, null, "text", NaN, 1n, { code: 7, at: [new Date(0)] }])
    assert.deepEqual(await replayed(thrown), thrown);
  const large = Object.assign(new RangeError("x".repeat(1e6)), { code: "E" }),
    group = new AggregateError(Array(30).fill(large));
  large.cause = group;
  const error = await replayed(group);
  assert(error instanceof AggregateError && error.errors[0] instanceof RangeError);
  assert.deepEqual([{ ...error.errors[0] }, error.errors.length], [{ code: "E" }, 30]);
});
