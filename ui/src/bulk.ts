import { type Job, type JobFilter, type JobState, read, reasonOf, type RetryManyResponse } from "./api.js";
import type { Message } from "./fields.js";
import { type Action, allows, changeJob, movesStart } from "./job-actions.js";
import { stateOf } from "./parts.js";
import { flagsOf, num, stateFlags, without } from "./words.js";

// Counts and changes many jobs in bounded steps.

/** maxLooked is the number of jobs that one request can scan. */
export const maxLooked = 50_000;

interface Step {
  matched: number;
  changed: number;
  refusal?: string;
}

/** Target is a set of jobs and an action on them. To stop the work, stop iterating. */
export interface Target {
  /** line is the filter, or undefined for selected rows. */
  line?: string;
  /** skipped says which jobs the action leaves out. */
  skipped?: string;
  /** selection selects the same jobs in a command, after the subcommand of "fairlane job". */
  selection: string;
  /** filter selects the same jobs. */
  filter: JobFilter;
  count(): AsyncIterable<[state: string, jobs: number]> | Iterable<[state: string, jobs: number]>;
  change(update?: Message): AsyncIterable<Step>;
}

/** selectedJobs returns undefined if the action applies to none of the jobs. */
export function selectedJobs(action: Action, selected: Job[]): Target | undefined {
  const jobs = selected.filter((job) => allows(action, job)),
    others = selected.length - jobs.length;
  if (!jobs.length) return undefined;
  return {
    skipped: others ? `This action does not apply to ${others} of the ${selected.length} selected jobs.` : "",
    selection: jobs.map((job) => job.id).join(" "),
    filter: { ids: jobs.map((job) => job.id) },
    count: () => jobs.map((job): [string, number] => [stateOf(job), 1]),
    // Unlike the bulk methods, a request per job reports why a job was skipped.
    async *change(update) {
      for (const { id } of jobs.toReversed()) {
        try {
          yield { matched: 1, changed: Number(await changeJob(action, id, update)) };
        } catch (error) {
          if (!["WRONG_STATE", "UNKNOWN_JOB", "INVALID_ARGUMENT"].includes(reasonOf(error) ?? ""))
            throw error;
          yield { matched: 1, changed: 0, refusal: (error as Error).message };
        }
      }
    },
  };
}

async function* batches(method: Action["bulkMethod"], request: object): AsyncGenerator<Step> {
  for (let beforeId: string | undefined = "0"; beforeId;) {
    const step: RetryManyResponse = await read(method, { ...request, beforeId, maxLooked });
    yield { matched: num(step.matched), changed: num(step.changed), refusal: step.refused?.message };
    beforeId = step.nextBeforeId;
  }
}

/**
 * matchingJobs covers the matches that were enqueued before nowMs, so that jobs that arrive after the
 * count are not changed. It returns undefined if the action applies to none of the filter's states.
 */
export function matchingJobs(
  action: Action,
  filter: JobFilter,
  line: string,
  nowMs: number,
): Target | undefined {
  const areSuspended = !!(filter.suspended ?? filter.signal),
    named = filter.states?.map((state) => stateOf({ state })) ?? (areSuspended ? ["scheduled"] : undefined);
  const states = named
    ? action.states.filter((state) => named.includes(state))
    : (action.defaultStates ?? action.states);
  if (!states.length || (areSuspended && movesStart(action))) return undefined;
  const others = named ? "" : action.states.filter((state) => !states.includes(state)).join();
  const flag = stateFlags.find((one) => filter[one]);
  const flags = flagsOf(flag ? line : `state:${states.join()} ${without(line, "state")}`, filter.notRetried);
  const inStates = (states: string[]): JobFilter => ({
    ...filter,
    states: states.map((state) => ("JOB_STATE_" + state.toUpperCase()) as JobState),
    enqueuedBeforeMs: String(Math.min(Math.round(nowMs), Number(filter.enqueuedBeforeMs ?? Infinity))),
  });
  return {
    line,
    skipped: others && `Jobs that were ${others} are skipped unless the filter includes state:${others}.`,
    selection: `--all-matching ${flags}`,
    filter: inStates(states),
    async *count() {
      // A dry run needs an update, but its values are not known yet and do not affect the count.
      const update = action.update && { priority: 0 };
      for (const state of states)
        for await (const step of batches(action.bulkMethod, {
          filter: inStates([state]),
          update,
          dryRun: true,
        }))
          yield [flag ?? state, step.matched];
    },
    change: (update) => batches(action.bulkMethod, { filter: inStates(states), update }),
  };
}
