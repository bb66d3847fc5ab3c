// A support agent that calls tools, falls back to a second model, waits for an approval and streams its answer.
// It needs OPENAI_API_KEY; see docs/agents.md.
//
//   npx tsx agent.ts [WORKER_NAME]
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { Client, task } from "@fairlane/client";
import { RateLimited, Worker, type DurableRun } from "@fairlane/client/worker";
import {
  APICallError,
  generateText,
  hasToolCall,
  stepCountIs,
  streamText,
  tool,
  wrapLanguageModel,
  type LanguageModel,
  type ModelMessage,
  type ToolSet,
} from "ai";
import { z } from "zod";

const provider = createOpenAICompatible({
  name: "openai",
  baseURL: process.env["OPENAI_BASE_URL"] ?? "https://api.openai.com/v1",
  apiKey: process.env["OPENAI_API_KEY"],
  includeUsage: true,
});
const primary = provider("gpt-5");
const fallback = provider("gpt-5-mini");

/** Runs a model call as a step, and as a second step if the first model is down. */
async function ask<T>(
  run: DurableRun,
  name: string,
  call: (model: typeof primary) => Promise<T>,
): Promise<T> {
  const step = async (prefix: string, model: typeof primary) => {
    try {
      return (await run.step(`${prefix}:${name}`, () => call(model))) as T;
    } catch (error) {
      if (!APICallError.isInstance(error) || error.statusCode !== 429) throw error;
      const seconds = Number(error.responseHeaders?.["retry-after"]) || 1;
      throw Object.assign(new RateLimited("llm", seconds * 1000), { cause: error });
    }
  };
  try {
    return await step("model", primary);
  } catch (error) {
    if (!APICallError.isInstance(error) || (error.statusCode ?? 0) < 500) throw error;
    return await step("fallback", fallback);
  }
}

/** Returns a model each of whose calls is a step. */
function durable(run: DurableRun): LanguageModel {
  return wrapLanguageModel({
    model: primary,
    middleware: {
      specificationVersion: "v3",
      wrapGenerate: ({ params }) =>
        ask(run, String(params.prompt.length), async (model) => {
          const { content, finishReason, usage, warnings } = await model.doGenerate(params);
          run.addCost((usage.inputTokens.total ?? 0) + (usage.outputTokens.total ?? 0));
          for (const part of content) if (part.type === "text") await run.write(part.text);
          return { content, finishReason, usage, warnings };
        }),
    },
  });
}

function tools(run: DurableRun): ToolSet {
  return {
    look_up: tool({
      description: "Look up an order.",
      inputSchema: z.object({ order: z.string() }),
      execute: ({ order }, { toolCallId }) =>
        run.step(toolCallId, () => `Order ${order} has a sofa for 880 and a lamp for 20.`), // stands for your database
    }),
    refund: tool({
      description: "Refund an amount of an order.",
      inputSchema: z.object({ order: z.string(), amount: z.number() }),
      execute: async (refund, { toolCallId }) => {
        await run.write(`[Approve a refund of ${refund.amount}?] `);
        const approved = await run.waitForSignal(`approve:${toolCallId}`, { timeoutMs: 48 * 3_600_000 });
        if (approved !== true) return "rejected";
        return run.step(toolCallId, () => {
          console.log(JSON.stringify({ ...refund, key: run.stepKey(toolCallId) })); // stands for your payment API
          return "refunded";
        });
      },
    }),
  };
}

const name = process.argv[2];
const worker = new Worker(new Client(), { lanes: "default:4", name, formerGone: name !== undefined });
worker.handle(task<string, string>("support"), async (request, run) => {
  const messages: ModelMessage[] = [{ role: "user", content: request }];
  const options = { messages, maxRetries: 0, abortSignal: run.signal };
  const stopWhen = [hasToolCall("refund"), stepCountIs(10)];
  const work = await generateText({ ...options, model: durable(run), tools: tools(run), stopWhen });
  if (work.finishReason !== "tool-calls") return work.text;

  messages.push(...work.response.messages);
  return ask(run, "answer", async (model) => {
    const answer = streamText({ ...options, model });
    for await (const part of answer.fullStream) {
      if (part.type === "error") throw part.error;
      if (part.type === "finish") run.addCost(part.totalUsage.totalTokens ?? 0);
      if (part.type === "text-delta") await run.write(part.text);
    }
    run.signal.throwIfAborted(); // an aborted stream ends without an error
    return answer.text;
  });
});
await worker.run();
