import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { owned, signal } from "../../sdk/js/test/cluster.js";
import {
  button,
  call,
  confirm,
  dialog,
  enqueue,
  fill,
  getJob,
  inspect,
  markup,
  openRow,
  row,
  sees,
  signed,
  signInAs,
} from "./driver.js";

// A team debugs and approves sdk/python/examples/refund_agent.py, which runs with its real libraries.

const turns = [
  { text: "I will look up the order. ", name: "look_up", arguments: '{"order":"7"}' },
  { text: `The lamp ${markup} costs 20. `, name: "refund", arguments: '{"order":"7","amount":20}' },
  { text: "The refund is on its way." },
];

function answer(response: ServerResponse, turn: number): void {
  const { text, ...tool } = turns[turn]!,
    calls = tool.name && [{ index: 0, id: `call_${turn}`, type: "function", function: tool }];
  const chunk = (delta: object, reason?: string, usage?: object): string => {
    const choices = [{ index: 0, delta, finish_reason: reason }];
    return `data: ${JSON.stringify({ id: "1", object: "chat.completion.chunk", created: 1, model: "m", choices, usage })}\n\n`;
  };
  response.writeHead(200, { "content-type": "text/event-stream" });
  response.write(chunk({ role: "assistant", content: text }));
  const usage = { prompt_tokens: 0, completion_tokens: 0, total_tokens: 400 * (turn + 1) };
  response.end(chunk({ tool_calls: calls }, calls ? "tool_calls" : "stop", usage) + "data: [DONE]\n\n");
}

function fail(response: ServerResponse, status: number, message: string): void {
  response
    .writeHead(status, { "content-type": "application/json" })
    .end(JSON.stringify({ error: { message } }));
}

/** Provider is a chat completions API. In the second turn, the primary model hangs and then fails. */
class Provider {
  readonly calls: string[] = [];
  readonly hang = signal();
  fallbackWorks = false;
  readonly server = createServer((request, response) => {
    void json(request).then(async (body) => {
      const { model, messages } = body as { model: string; messages: object[] },
        turn = Math.floor(messages.length / 2);
      this.calls.push(`${model} ${turn}`);
      if (turn !== 1) return answer(response, turn);
      await this.hang.wait;
      if (model === "gpt-5") fail(response, 503, "overloaded");
      else if (this.fallbackWorks) answer(response, turn);
      else fail(response, 400, `context too long ${markup}`);
    });
  });
}

test("a team finds a hung step, reads its error, retries from a step, approves, and sees who approved", async (t) => {
  const python = process.env["AGENTS_PYTHON"];
  assert(python, "set AGENTS_PYTHON to the path that e2e/agents/python prints");
  const provider = new Provider();
  await once(provider.server.listen(0, "127.0.0.1"), "listening");
  const createKey = async (name: string, role: string) =>
    (await call<{ secret: string }>("KeyService/PutKey", { key: { name, roles: [role], prefix: "shop_" } }))
      .secret;
  const worker = owned(
    spawn(
      python,
      ["-m", "fairlane", "worker", "refund_agent", "--lanes", "shop_agents:1", "--worker-name", "shop_vm"],
      {
        cwd: fileURLToPath(new URL("../../../sdk/python/examples", import.meta.url)),
        stdio: ["ignore", "ignore", "pipe"],
        env: {
          ...process.env,
          PYTHONPATH: "..",
          FAIRLANE_ENDPOINTS: signed.cluster.endpoints.join(),
          FAIRLANE_API_KEY: await createKey("shop-workers", "ROLE_WORKER"),
          OPENAI_BASE_URL: `http://127.0.0.1:${(provider.server.address() as AddressInfo).port}`,
          OPENAI_API_KEY: "unused",
          no_proxy: "127.0.0.1",
        },
      },
    ),
  );
  let log = "";
  worker.stderr.on("data", (data: Buffer) => (log += data.toString()));
  t.after(() => {
    if (worker.exitCode !== null) console.error(log);
    worker.kill("SIGKILL");
    provider.server.close().closeAllConnections();
  });
  await signed.signIn(await createKey("shop", "ROLE_CLIENT"));
  const { page } = signed,
    request = JSON.stringify("The lamp of order 7 arrived broken"),
    id = await enqueue("shop_agents", {
      kind: "support",
      user: "shop_ana",
      json: request,
      limits: { maxAttempts: 1 },
    });

  await signed.shows("jobs?f=state:running", /in step model:3 for \d+s/);
  await inspect("agent-1-hung-list");
  await signed.shows(
    `jobs/${id}`,
    /running .* in step model:3 for \d+s/,
    /model:1 saved .* 400/,
    /model:3 running/,
  );
  await inspect("agent-2-hung");

  provider.hang.tell();
  await signed.shows(`jobs/${id}`, /failed .* in step fallback:3/, /fallback:3 openai.BadRequestError/);
  await openRow("fallback:3", /context too long <img/);
  await inspect("agent-3-failed");

  provider.fallbackWorks = true;
  await openRow("call_0", /a sofa for 880/);
  await row("call_0").getByRole("button", { name: "Retry from this step…" }).click();
  const forgotten = dialog().getByRole("list", { name: "Forgotten checkpoints" });
  assert.equal(await forgotten.innerText(), "step call_0");
  await inspect("agent-4-retry");
  await confirm("Retry");
  const retry = (await getJob(id)).retriedAs!;
  await page.waitForURL(`**/jobs/${retry}`);

  await signed.shows("jobs?f=signal:approve:call_1", /1 matching job/);
  await button("Cancel all matching jobs").waitFor();
  assert.equal(await button(/Run now|start time|Retry|Delete/).count(), 0);
  await inspect("agent-5-inbox");
  await page.getByRole("link", { name: retry, exact: true }).click();
  await page.getByRole("log", { name: "Output" }).getByText("[Approve a refund of 20?]").waitFor();
  await row("model:1").getByText("inherited").waitFor();
  await openRow("model:3", /overloaded/); // the handler has caught this error
  await inspect("agent-6-waiting");
  await button("Send signal…").last().click();
  await dialog().getByText("[Approve a refund of 20?]").waitFor();
  await confirm("Send", /enter what the handler expects/);
  await fill({ Value: "true" });
  await inspect("agent-7-approve");
  await confirm("Send");

  await signed.shows(
    `jobs/${retry}`,
    /support succeeded/,
    /approve:call_1 from shop received/,
    /model:5 saved .* 1,200/,
  );
  await openRow("approve:call_1", /deleted when the job succeeded/);
  await inspect("agent-8-succeeded");
  assert.deepEqual(provider.calls, [
    "gpt-5 0",
    "gpt-5 1",
    "gpt-5-mini 1",
    "gpt-5 1",
    "gpt-5-mini 1",
    "gpt-5 2",
  ]);

  await signed.shows("jobs?f=state:failed", /failed 0/, /No jobs match/);
  await page.getByRole("link", { name: "Show 1 retried job" }).click();
  await sees(`retried as ${retry}`);
  await page.locator(".retry-outcome").getByText("succeeded").waitFor();
  await inspect("agent-9-retried-list");
  assert.doesNotMatch(
    await signed.shows(`jobs/${id}`, /model:1 saved/, /fallback:3/),
    /approve:call_1|model:5/,
  );
  await inspect("agent-10-retried");

  await signInAs("client", { prefix: "mail_" });
  for (const job of [id, retry])
    assert.doesNotMatch(
      await signed.shows(`jobs/${job}`, /another user|was not found/),
      /model:|fallback|approve|lamp|shop/,
    );
});
