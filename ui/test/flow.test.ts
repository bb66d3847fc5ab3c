import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before, test } from "node:test";
import { Signed } from "./signed.js";
import { type Call, Hands } from "./town.js";

// Limits, shares and affinities in a real browser, on a cluster that requires API keys. With
// SCREENSHOTS=DIR, each checked view is saved there.

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const year = 365 * 864e5, // no bucket refills during the test
  markup = "<img src=x onerror=alert(1)>";
let signed: Signed;
const call: Call = (method, request) => signed.client.read(method, request);

before(async () => void (signed = await Signed.start()));
after(() => signed?.stop());

async function enqueue(queue: string, user: string, options: object = {}): Promise<string> {
  const job = { kind: "ask", queue, user, options };
  return (await call<{ id: string }>("JobService/Enqueue", { job })).id;
}

let saved = 0;

/** shows also checks that users' text stayed text. */
async function shows(path: string, ...all: RegExp[]): Promise<string> {
  const text = await signed.shows(path, ...all),
    { page } = signed,
    dir = process.env["SCREENSHOTS"];
  assert.equal(await page.locator("main img").count(), 0);
  if (dir)
    await page.screenshot({ path: `${dir}/${++saved}-${path.replace(/\W/g, "-")}.png`, fullPage: true });
  return text;
}

async function isAccessible(): Promise<void> {
  const found = await signed.page.evaluate<{ violations: { id: string; impact: string }[] }>(
    `${axe}; axe.run({ resultTypes: ["violations"] })`,
  );
  const serious = found.violations.filter((one) => ["serious", "critical"].includes(one.impact));
  assert.deepEqual(
    serious.map((one) => one.id),
    [],
  );
}

const press = (name: string) => signed.page.getByRole("button", { name, exact: true }).click();
const meter = (name: string) =>
  signed.page.getByRole("meter", { name, exact: true }).getAttribute("aria-valuenow");

test("a limit shows its use and who waits, and an operator can reopen it", async () => {
  await shows("limits", /No limits to show/);
  const numbers = {
    maxRunning: 5,
    rate: { amount: 60, periodMs: year },
    costRate: { amount: 6, periodMs: year },
    costBurst: 1000,
  };
  await call("LimitService/SetLimit", { name: "api/llm", settings: { numbers } });
  const ask = (user: string) => enqueue("chat", user, { limitedBy: ["api/llm"], cost: 4000 });
  await ask("ana");
  const worker = await Hands.register(call, "chat-1", "chat:4");
  assert(await worker.claim(0));
  const waiting = await ask("ben");
  await ask("ben");
  await ask(markup);

  await shows(
    "limits",
    /api\/llm per cluster in debt opens at .* 3 1 of 5 .*1 of 10 used .*debt of 3,000 ben 2 <img src=x/,
  );
  assert.equal(await meter("running jobs of api/llm"), "1");
  assert.equal(await meter("cost of api/llm"), "1000");
  await isAccessible();
  await shows(
    `jobs/${waiting}`,
    /Limit api\/llm has a cost debt of 3,000/,
    /Limits api\/llm Estimated cost 4,000/,
  );

  await shows("limits/api%2Fllm", /Who is waiting User Pending Running ben 2 0/, /1 start, cost 4,000/);
  await press("Forgive debt of api/llm");
  await signed.page.getByText("1,000 of 1,000 used").waitFor();
  await press("Pause api/llm");
  await signed.page.getByText("until resumed").waitFor();
  await shows(`jobs/${waiting}`, /Limit api\/llm is paused/, /Resume limit api\/llm/);
  await press("Resume");
  await signed.page.getByText("Limit api/llm is at its cost rate").waitFor();
});

test("a running job shows the limit that its next step waits for", async () => {
  await call("LimitService/SetLimit", { name: "tokens", settings: { steps: true } });
  const id = await enqueue("agents", "ana", { limitedBy: ["tokens"] }),
    worker = await Hands.register(call, "agent-1", "agents:1"),
    claim = await worker.claim(0);
  assert(claim);
  await call("LimitService/PauseLimit", { name: "tokens" });
  await call("StepLimitService/AwaitSteps", {
    session: worker.session,
    fence: claim.fence,
    steps: { waiting: 1 },
    waitMs: 1,
  });
  await shows("limits/tokens", /Applies to starts and steps/);
  await shows("", /Limit tokens is paused, and jobs in queue agents wait for it/);
  await shows(`jobs/${id}`, /The next step is waiting: limit tokens is paused until it is resumed\./);
  await call("LimitService/ResumeLimit", { name: "tokens" });
  await signed.page.getByText("The next step is waiting").waitFor({ state: "detached" });
  await worker.finish(claim);
});

test("a limit per key lists its keys, and a job's page raises only its own", async () => {
  await call("LimitService/SetLimit", {
    name: "site",
    settings: { per: "LIMIT_PER_KEY", numbers: { maxRunning: 1 } },
  });
  const crawl = (user: string, key: string) => enqueue("crawl", user, { limitedBy: [`site:${key}`] });
  const worker = await Hands.register(call, "crawler", "crawl:4");
  await crawl("ana", markup);
  await crawl("ben", "ben.example");
  assert((await worker.claim(0)) && (await worker.claim(0)));
  const waiting = await crawl("ana", markup);
  await shows("limits/site", /at most 1 for each key/, /ana <img src=x onerror=alert\(1\)> full 1 1 of 1/);
  await isAccessible();
  await shows(`jobs/${waiting}`, /Raise max_running of limit site for ana, key <img.* to 2/);
  await press("Raise to 2: limit site");
  await signed.page.getByText("This job is next").waitFor();
  await shows("limits/site", /ben ben\.example full 0 1 of 1/, /Overrides ana, key <img.*: 2 running/);
});

test("a queue in the mode share charts actual and entitled shares", async () => {
  await call("QueueService/SetQueue", { name: "images", settings: { mode: "QUEUE_MODE_SHARE" } });
  await call("UserService/SetUser", { name: "ana", settings: { weight: 3 } });
  const worker = await Hands.register(call, "gpu-1", "images:1", { warm: 2 });
  const draw = (user: string) => enqueue("images", user, { affinity: markup });
  await draw("ana");
  const claim = (await worker.claim(0))!;
  const ids = [await draw("ana"), await draw("ben"), await draw("ana"), await draw("ben")];
  await worker.finish(claim);

  await shows(
    "queues/images",
    /ana 3 100% 75% .* ben 1 0% 25%/,
    /estimated position/,
    /share slot time by weight/,
  );
  const width = async (name: string) =>
    (await signed.page.getByRole("img", { name }).locator("i").boundingBox())!.width;
  assert.equal(
    Math.round((await width("entitled share of ana")) / (await width("entitled share of ben"))),
    3,
  );
  assert.equal(await signed.page.locator(".will.first.estimated").count(), 0);
  await isAccessible();
  await shows("workers", /Warm for <img src=x onerror=alert\(1\)> \(keeps 2\)/);
  await shows(`jobs/${ids[3]}`, /Affinity <img src=x/, /The order is an estimate/);
});

test("a user's key sees no other user's name or key, and cannot pause", async () => {
  const key = { name: "ana", roles: ["ROLE_CLIENT"], users: ["ana"] };
  await signed.signIn((await call<{ secret: string }>("KeyService/PutKey", { key })).secret);
  for (const path of ["limits", "limits/site"])
    assert.doesNotMatch(await shows(path, /another user/, /ana/), /\bben\b/);
  assert.equal(
    await signed.page.getByRole("button", { name: "Pause site" }).getAttribute("aria-disabled"),
    "true",
  );
  assert.doesNotMatch(await shows("queues/images", /another user 1 0% 25%/), /\bben\b/);
});
