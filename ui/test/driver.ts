import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before } from "node:test";
import type { Job } from "../src/api.js";
import { Signed } from "./signed.js";
import { type Call, Hands } from "./town.js";

// Shared steps of actions.test.ts and forms.test.ts. Importing this starts a cluster that requires API
// keys. With SCREENSHOTS=DIR, each inspected view is saved there at two widths and in both themes.

export const markup = '<img src="x" onerror=alert(1)>';
export let signed: Signed;
before(async () => void (signed = await Signed.start()));
after(() => signed?.stop());

/** call uses an admin key, whichever key the browser has. */
export const call: Call = (method, request) => signed.client.read(method, request);

let keys = 0;
export async function signInAs(role: string, restrictions: object = {}): Promise<void> {
  const key = { name: `${role}-${++keys}`, roles: [`ROLE_${role.toUpperCase()}`], ...restrictions };
  await signed.signIn((await call<{ secret: string }>("KeyService/PutKey", { key })).secret);
}

export const enqueue = async (queue: string, job: object = {}): Promise<string> =>
  (await call<{ id: string }>("JobService/Enqueue", { job: { kind: markup, user: "ana", queue, ...job } }))
    .id;
export const getJob = async (id: string): Promise<Job> =>
  (await call<{ job: Job }>("JobService/Get", { id })).job;

export const startWorker = (queue: string, name = queue): Promise<Hands> =>
  Hands.register(call, name, `${queue}:1`);
export const failNext = async (worker: Hands, error: string, permanently = false): Promise<void> =>
  worker.finish((await worker.claim(0))!, error, permanently);

export const dialog = () => signed.page.getByRole("dialog");
export const input = (label: string) => dialog().getByLabel(label, { exact: true });
export const button = (name: string | RegExp) => signed.page.getByRole("button", { name, exact: true });
export const sees = (text: string | RegExp) => signed.page.getByText(text).first().waitFor();

/** rows are those of a job's timeline. */
export const rows = () =>
  signed.page.getByRole("list", { name: "Rows of the timeline" }).getByRole("listitem");
export const row = (name: string) => rows().filter({ has: signed.page.getByTitle(name, { exact: true }) });

/** openRow opens a row of the timeline, and waits until it has the text. */
export async function openRow(name: string, text: string | RegExp): Promise<void> {
  await row(name).last().locator("summary").first().click();
  await row(name).last().locator(".timeline-details").getByText(text).first().waitFor();
}

/** choose selects a choice of the retry dialog. */
export const choose = (label: string) => dialog().getByRole("radio", { name: label }).check();

export async function fill(values: Record<string, string>): Promise<void> {
  for (const [label, value] of Object.entries(values)) await input(label).fill(value);
}

/** confirm presses a button of the dialog, and expects it to close, or to show the given error. */
export async function confirm(name: string, error?: RegExp): Promise<void> {
  await dialog().getByRole("button", { name, exact: true }).click();
  if (error) await dialog().getByRole("alert").getByText(error).waitFor();
  else await signed.page.locator("dialog.editor").waitFor({ state: "detached" });
}

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** inspect checks that the view is accessible, fits the window, and shows users' text as plain text. */
export async function inspect(name: string): Promise<void> {
  const { page } = signed,
    dir = process.env["SCREENSHOTS"];
  assert.equal(await page.locator("body img").count(), 0);
  assert.doesNotMatch((await page.locator("body").textContent())!, /\[\d+m/);
  await page.evaluate(`${axe}; undefined`);
  for (const [width, colorScheme] of [
    [360, "dark"],
    [1440, "light"],
  ] as const) {
    await page.setViewportSize({ width, height: 900 });
    for (const theme of dir ? (["dark", "light"] as const) : []) {
      await page.emulateMedia({ colorScheme: theme });
      await page.screenshot({
        path: `${dir}/${name}-${width}-${theme}.png`,
        fullPage: !(await dialog().count()),
      });
    }
    await page.emulateMedia({ colorScheme });
    const { violations } = await page.evaluate<{
      violations: { id: string; impact: string; nodes: { html: string }[] }[];
    }>(`axe.run({ resultTypes: ["violations"] })`);
    const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
    assert.deepEqual(
      serious.map(({ id, nodes }) => `${name} at ${width} px, ${id}: ${nodes[0]?.html}`),
      [],
    );
    const overflowing = await page
      .locator("html, .panel, .start, .editor-body")
      .evaluateAll((all) =>
        all.filter((one) => one.scrollWidth > one.clientWidth + 1).map((one) => one.outerHTML.slice(0, 80)),
      );
    assert.deepEqual(overflowing, [], `${name} overflows at ${width} px: ${overflowing.join()}`);
  }
}
