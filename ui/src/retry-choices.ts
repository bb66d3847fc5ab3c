import { change, type Job, type JobFilter, read, type RetryManyResponse, type RetryResponse } from "./api.js";
import { maxLooked, type Target } from "./bulk.js";
import type { Texts } from "./fields.js";
import { hasFormat10, hasRepairs } from "./format-version.js";
import { retry } from "./job-actions.js";
import { parsePayload } from "./payload.js";
import { num, shellName } from "./words.js";

// The ways to retry one job or many, each with its dry run.

/** Report is a response, or the sum of several. Its repair counts the jobs of any kind of retry. */
export type Report = RetryResponse;

export interface Choice {
  name: "repair" | "plain" | "from" | "fresh" | "payload";
  label: string;
  help: string;
  /** In the following, step is the name that the choice "from" uses. */
  command(step: string): string;
  plan(step: string, signal: AbortSignal): Promise<Report>;
  /** run yields the sum so far after each request. To stop the work, stop iterating. */
  run(step: string, edits: Texts): AsyncIterable<Report>;
  /** addsNothing reports whether a plan is no better than that of the next choice. */
  addsNothing?(plan: Report): boolean;
}

const repairWords = {
  name: "repair",
  label: "With related jobs (repair)",
  help: "Also retries unsuccessful prerequisites, and the jobs that the failure cancelled or failed. Each waits for its prerequisites. Saved steps and succeeded jobs do not run again, except for callbacks.",
} as const;

/** ofOneJob returns the methods of a choice that makes one Retry request. */
function ofOneJob(job: Job, request: (step: string) => object, canPlan = hasFormat10()) {
  const { id } = job;
  return {
    plan: (step: string, signal: AbortSignal): Promise<Report> =>
      canPlan
        ? read("JobService/Retry", { id, ...request(step), dryRun: true }, signal)
        : Promise.resolve({ repair: { retried: "1", jobs: [job] } }),
    async *run(step: string) {
      yield await change("JobService/Retry", { id, ...request(step) });
    },
  };
}

export const repairChoice = (job: Job): Choice => ({
  ...repairWords,
  command: () => `fairlane job repair ${job.id}`,
  ...ofOneJob(job, () => ({ repair: true }), true),
});

/** linkNote explains what a retry does with the job's dependencies, batch and unique key. */
function linkNote({ options: o }: Job): string {
  const place = hasRepairs()
    ? " The new job takes this job's place in its chain or batch, and waits only for the prerequisites and members that are unfinished."
    : " The new job does not wait for the original's prerequisites, and does not join its batch.";
  return (
    ((o?.after ?? o?.batch ?? o?.open) ? place : "") +
    (o?.unique ? " The new job does not hold the unique key." : "")
  );
}

/** jobChoices returns the choices for an unsuccessful job, the safest first. */
export function jobChoices(job: Job): Choice[] {
  const { id } = job,
    command = `fairlane job retry ${id}`,
    hasSteps = !!(job.checkpoints ?? job.replayRecords ?? job.failedStep),
    hasProgress = hasSteps || !!job.children,
    forgets =
      "Forgets all steps, children and signals, so all of the work runs again. Unfinished children are cancelled.";
  const choices: (Choice | false)[] = [
    hasRepairs() && {
      ...repairChoice(job),
      addsNothing: ({ repair }) =>
        num(repair?.retried) === 1 && repair?.jobs?.[0]?.id === id && !repair.refused,
    },
    {
      name: "plain",
      label: "Only this job",
      help:
        (hasProgress
          ? "Continues with its saved steps, signals and successful children."
          : "Creates a new job with the same payload and options.") + linkNote(job),
      command: () => command,
      ...ofOneJob(job, () => ({})),
    },
    hasSteps &&
      hasFormat10() && {
        name: "from",
        label: "From a step",
        help: "Forgets a step or signal and everything that was saved after it. The steps that run again get new keys.",
        command: (step) => `${command} --from ${shellName(step)}`,
        ...ofOneJob(job, (fromStep) => ({ fromStep })),
      },
    hasProgress && {
      name: "fresh",
      label: "From the start (fresh)",
      help: forgets,
      command: () => `${command} --fresh`,
      ...ofOneJob(job, () => ({ fresh: true })),
    },
    {
      name: "payload",
      label: "With another payload",
      help: `${job.valuesDropped ? "The original payload was dropped." : `Job ${id} keeps its payload.`} ${hasProgress ? forgets : ""}`,
      command: () => `${command} --payload JSON`,
      // This method has no dry run, and differs from a fresh retry only in the payload.
      plan: ofOneJob(job, () => ({ fresh: true }), hasFormat10() && !job.valuesDropped).plan,
      async *run(_, edits) {
        yield await change("JobControlService/RetryWithPayload", { id, ...parsePayload(edits) });
      },
    },
  ];
  return choices.filter((choice) => !!choice);
}

const maxWarnings = 10;

async function* retryMany(
  filter: JobFilter,
  repair: boolean,
  dryRun: boolean,
  signal?: AbortSignal,
): AsyncGenerator<Report> {
  let all: Report = {};
  for (let beforeId: string | undefined = "0"; beforeId;) {
    // A repair's dry run in several requests would count a job twice if matches on different pages need it.
    const request = {
        filter,
        beforeId,
        maxLooked: repair && dryRun ? 0 : maxLooked,
        dryRun,
        ...(repair && { repair }),
      },
      page: RetryManyResponse = await read("JobService/RetryMany", request, signal),
      one = page.repair ?? { retried: dryRun ? page.matched : page.changed, refused: page.refused };
    yield (all = {
      repair: {
        ...one,
        ...all.repair,
        retried: String(num(all.repair?.retried) + num(one.retried)),
        refused: all.repair?.refused ?? one.refused,
      },
      warnings: [...(all.warnings ?? []), ...(page.warnings ?? [])].slice(0, maxWarnings),
    });
    // A full cluster or quota refuses the rest too.
    if (!dryRun && page.refused && page.refused.reason !== "WRONG_STATE") return;
    beforeId = page.nextBeforeId;
  }
}

/** bulkChoices returns the choices for selected or matching jobs, the safest first. */
export function bulkChoices({ filter, selection }: Target): Choice[] {
  const methods = (repair: boolean) => ({
    command: () => `fairlane job ${repair ? "repair" : "retry"} ${selection}`,
    async plan(_: string, signal: AbortSignal) {
      let sum: Report = {};
      for await (const report of retryMany(filter, repair, true, signal)) sum = report;
      return sum;
    },
    run: () => retryMany(filter, repair, false),
  });
  const plain: Choice = {
    name: "plain",
    label: "Only these jobs",
    help: retry.explanation,
    ...methods(false),
  };
  if (!hasRepairs()) return [plain];
  // A repair by filter skips the jobs that were cancelled on purpose.
  const addsNothing = ({ repair }: Report): boolean => !num(repair?.retried) && !repair?.refused;
  return [{ ...repairWords, ...methods(true), addsNothing }, plain];
}
