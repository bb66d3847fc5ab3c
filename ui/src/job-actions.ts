import { type CancelResponse, change, type Job, type UpdateJobResponse } from "./api.js";
import { applyEdits, type Field, FieldError, type Message, type Texts } from "./fields.js";
import { live } from "./live.js";
import { jobFields } from "./options.gen.js";
import { may, stateOf } from "./parts.js";
import { num } from "./words.js";

// The changes that can be made to one job, to selected jobs, or to all that match a filter.

export interface Action {
  label: string;
  /** phrase names the action for some jobs, as in "Run 3 jobs now". */
  phrase: (jobs: string) => string;
  /** verb labels the button that confirms the action, and past reports it afterwards. */
  verb: string;
  past: string;
  explanation: string;
  method: `JobService/${"Cancel" | "Retry"}` | `JobControlService/${"Update" | "Delete"}Job`;
  bulkMethod: `JobService/${"Cancel" | "Retry"}Many` | `JobControlService/${"Update" | "Delete"}Many`;
  /** command is the subcommand of "fairlane job". */
  command: string;
  /** states allow the action. defaultStates, if set, apply to a filter that names none. */
  states: string[];
  defaultStates?: string[];
  fields?: Field[];
  /** update returns the JobUpdate for the input, and throws FieldError if that is invalid. */
  update?: (edits: Texts) => Message;
}

const updating = {
  verb: "Update",
  past: "Updated",
  method: "JobControlService/UpdateJob" as const,
  bulkMethod: "JobControlService/UpdateMany" as const,
  states: ["scheduled", "pending"],
};

export const runNow: Action = {
  ...updating,
  label: "Run now",
  phrase: (jobs) => `Run ${jobs} now`,
  verb: "Run",
  past: "Ended the delay of",
  explanation:
    "The delay or backoff ends now. Prerequisites, limits, coordinators and paused queues still apply.",
  command: "run-now",
  states: ["scheduled"],
  update: () => ({ runNow: true }),
};

const priorityFields = jobFields
  .filter(({ name }) => name === "priority")
  .map((field) => ({ ...field, default: undefined }));

export const changePriority: Action = {
  ...updating,
  label: "Change priority",
  phrase: (jobs) => `Change priority of ${jobs}`,
  explanation: "A priority above the queue's ceiling is lowered to the ceiling.",
  command: "update --priority N",
  fields: priorityFields,
  update(edits) {
    const update = applyEdits(priorityFields, {}, edits);
    if (!update["priority"]) throw new FieldError("priority", "enter a whole number.");
    return update;
  },
};

const startFields = jobFields.filter(({ name }) => name === "delay" || name === "run_at");

export const changeStart: Action = {
  ...updating,
  label: "Change start time",
  phrase: (jobs) => `Change start time of ${jobs}`,
  explanation:
    "Enter a delay from now, such as 30m, or a time. A pending job that is postponed loses its place in line.",
  command: "update --delay DURATION",
  fields: startFields,
  update(edits) {
    const update = applyEdits(startFields, {}, edits);
    if (!update["delayMs"] === !update["runAtMs"])
      throw new FieldError("delay", "enter either a delay or a time to run at.");
    return update;
  },
};

export const cancel: Action = {
  label: "Cancel",
  phrase: (jobs) => `Cancel ${jobs}`,
  verb: "Cancel",
  past: "Cancelled",
  explanation:
    "Workers are told to stop the jobs that are running. Cancelling a batch or a parent also cancels its members or children.",
  method: "JobService/Cancel",
  bulkMethod: "JobService/CancelMany",
  command: "cancel",
  states: ["scheduled", "pending", "running"],
};

export const retry: Action = {
  label: "Retry",
  phrase: (jobs) => `Retry ${jobs}`,
  verb: "Retry",
  past: "Retried",
  explanation:
    "Each is retried as a new job, with its saved steps and its unsuccessful children. Other jobs of its chain or batch are not retried, and jobs that were already retried are skipped.",
  method: "JobService/Retry",
  bulkMethod: "JobService/RetryMany",
  command: "retry",
  states: ["failed", "timed_out", "cancelled"],
  defaultStates: ["failed", "timed_out"],
};

export const remove: Action = {
  label: "Delete",
  phrase: (jobs) => `Delete ${jobs}`,
  verb: "Delete",
  past: "Deleted",
  explanation:
    "Deleting a job removes its payload, result and output, and cannot be undone. It keeps the idempotency key until that expires, and does not erase the job from the Raft log or from backups.",
  method: "JobControlService/DeleteJob",
  bulkMethod: "JobControlService/DeleteMany",
  command: "delete",
  states: ["succeeded", "failed", "timed_out", "cancelled"],
};

export const actions = [runNow, changePriority, changeStart, cancel, retry, remove];

/** canWrite reports whether the caller can create and change jobs of a user, or of any user. */
export const canWrite = (user = live.me?.key?.users?.[0] ?? live.me?.name): boolean => !may({ user });

/** isOnlyBlocked reports whether a job waits for prerequisites and has no delay that could be ended. */
const isOnlyBlocked = (job: Job): boolean => !!job.prerequisites?.blocked && num(job.dueMs) <= live.now();

/** movesStart reports whether an action changes the start time, which a suspended job does not have. */
export const movesStart = (action: Action): boolean => action === runNow || action === changeStart;

/** allows reports whether both the job's state and the caller's key allow an action. */
export const allows = (action: Action, job: Job): boolean =>
  !may(job) &&
  action.states.includes(stateOf(job)) &&
  !(action === retry && (job.retriedAs ?? job.supersededBy)) &&
  !(job.suspension && movesStart(action)) &&
  !(action === runNow && isOnlyBlocked(job));

/** changeJob applies an action to one job, and returns whether that changed it. */
export async function changeJob(action: Action, id: string, update?: Message): Promise<boolean> {
  const response: CancelResponse & UpdateJobResponse = await change(action.method, { id, update });
  if (action === cancel) return !!response.cancelled;
  return !update || !!response.changed;
}
