import type { VNode } from "preact";
import { change, type EnqueueResponse, type Job, type Method } from "./api.js";
import { CancelBatch, SealButton } from "./batch-forms.js";
import { applyEdits, type Field, isNested, type Texts } from "./fields.js";
import { Form, Inputs, openForm, PayloadInput, Section } from "./form.js";
import {
  type Action,
  allows,
  cancel,
  canWrite,
  changeJob,
  changePriority,
  changeStart,
  hasRepairs,
  remove,
  retry,
  runNow,
} from "./job-actions.js";
import { useLive } from "./live.js";
import { jobFields } from "./options.gen.js";
import { Act } from "./parts.js";
import { parsePayload, payloadTexts } from "./payload.js";
import { RepairButton } from "./repair-form.js";
import { go, to } from "./route.js";
import { SignalButton } from "./signal-form.js";

// The buttons and dialogs that create or change one job.

export const kindField: Field = {
  name: "kind",
  path: ["kind"],
  unit: "text",
  required: true,
  help: "Name of the handler that runs the job. Required.",
};

const isBasic = ({ name }: Field): boolean => ["kind", "queue", "user", "priority"].includes(name);

const isLink = ({ name }: Field): boolean =>
  ["unique", "unique_until", "debounce", "max_debounce", "after", "when", "batch", "open"].includes(name);

/** JobInputs edits a new job, or the job of a schedule. */
export const JobInputs = ({ fields }: { fields: Field[] }) => (
  <>
    <Inputs fields={fields.filter(isBasic)} />
    <PayloadInput />
    <Section title="Job options">
      <Inputs fields={fields.filter((field) => !isBasic(field) && !isNested(field))} />
    </Section>
    <Section title="Retries, timeouts and resources">
      <Inputs fields={fields.filter((field) => isNested(field) && !isLink(field))} />
    </Section>
    {fields.some(isLink) && (
      <Section title="Unique jobs, dependencies and batches">
        <Inputs fields={fields.filter(isLink)} />
      </Section>
    )}
  </>
);

/** createJob calls a method that returns a job's ID, and opens that job. */
async function createJob(method: Method, request: object): Promise<void> {
  const { id, deduplicated } = (await change(method, request)) as EnqueueResponse;
  go(to(["jobs", id], { deduplicated: deduplicated ? (method === retry.method ? "retry" : "true") : "" }));
}

/** NewJob is the button that creates a job. */
export function NewJob({ queue }: { queue?: string }) {
  const key: { users?: string[]; queues?: string[]; kinds?: string[] } = useLive().me?.key ?? {};
  if (!canWrite() || (queue && key.queues && !key.queues.includes(queue))) return null;
  const fields = [kindField, ...jobFields],
    original = {
      queue: queue ?? key.queues?.[0],
      kind: key.kinds?.[0],
      user: key.users?.find((user) => user !== "*"),
    };
  const submit = (edits: Texts) =>
    createJob("JobService/Enqueue", {
      job: { ...applyEdits(fields, original, edits), ...parsePayload(edits) },
    });
  const open = (): void =>
    openForm(
      <Form
        wide
        title="New job"
        confirm="Create job"
        original={original}
        initialEdits={payloadTexts({})}
        submit={submit}
      >
        <JobInputs fields={fields} />
      </Form>,
    );
  return <Act act={open}>New job…</Act>;
}

/** isLinked reports whether a job has options whose effect on a retry needs an explanation. */
const isLinked = ({ options: o }: Job): boolean => !!(o?.unique ?? o?.after ?? o?.batch ?? o?.open);

function RetryNote({ job: { options: o } }: { job: Job }) {
  return (
    <p>
      {(o?.after ?? o?.batch ?? o?.open) &&
        (hasRepairs()
          ? "The new job takes this job's place in its chain or batch, and waits for the prerequisites and members that are unfinished. It does not retry the unsuccessful ones, or the jobs that this failure cancelled; Repair does. "
          : "The new job does not wait for the original's prerequisites, and does not join its batch. ")}
      {o?.unique && "The new job does not hold the unique key."}
    </p>
  );
}

const hasProgress = (job: Job): boolean => !!(job.checkpoints ?? job.children);

const freshNote =
  "The new job starts without this job's steps, children and signals, so all of its work runs again. Unfinished children are cancelled.";

const RetryFresh = ({ job }: { job: Job }) => (
  <Form
    title={`Retry job ${job.id} from the start?`}
    confirm="Retry fresh"
    submit={() => createJob(retry.method, { id: job.id, fresh: true })}
  >
    <p>{freshNote} To keep what has succeeded, use Retry instead.</p>
    {isLinked(job) && <RetryNote job={job} />}
  </Form>
);

const EditAndRetry = ({ job }: { job: Job }) => (
  <Form
    wide
    title={`Edit and retry job ${job.id}`}
    confirm="Retry"
    initialEdits={payloadTexts(job)}
    submit={(edits) =>
      createJob("JobControlService/RetryWithPayload", { id: job.id, ...parsePayload(edits) })
    }
  >
    <p>
      This creates a new job with the same options and the payload below.{" "}
      {job.valuesDropped ? "The original payload was dropped." : `Job ${job.id} keeps its payload.`}
    </p>
    {hasProgress(job) && <p>{freshNote}</p>}
    {isLinked(job) && <RetryNote job={job} />}
    <PayloadInput rows={12} />
  </Form>
);

/** JobButtons shows the actions that the job's state and the caller's key allow. `broken` is the job of its pipeline to repair. */
export function JobButtons({ job, broken, done }: { job: Job; broken?: Job; done: () => void }) {
  useLive();
  const { id } = job;
  const apply = (action: Action, edits: Texts = {}) =>
    changeJob(action, id, action.update?.(edits)).then(
      action === remove ? () => go(to("jobs"), { replace: true }) : done,
    );
  const button = (
    action: Action,
    act: () => Promise<void> | void = () => apply(action),
    label = action.label,
  ) =>
    allows(action, job) && (
      <Act key={label} act={act} command={`fairlane job ${action.command} ${id}`}>
        {label}
      </Act>
    );
  const confirmed = (action: Action, form: VNode) => button(action, () => openForm(form), `${action.label}…`);
  const withDialog = (action: Action, initialEdits?: Texts) => {
    const form = (
      <Form
        title={`${action.phrase(`job ${id}`)}?`}
        confirm={action.verb}
        initialEdits={initialEdits}
        submit={(edits) => apply(action, edits)}
      >
        <p>{action.explanation}</p>
        {action.fields && <Inputs fields={action.fields} />}
      </Form>
    );
    return confirmed(action, form);
  };
  const blocked = job.prerequisites?.blocked,
    retryJob = () => createJob(retry.method, { id });
  return (
    <span class="job-actions">
      {broken && (
        <RepairButton
          job={broken}
          label={broken.id === id ? "Repair…" : `Repair job ${broken.id}…`}
          done={done}
        />
      )}
      <SignalButton job={job} done={done} />
      <SealButton job={job} done={done} />
      {button(runNow, undefined, blocked ? "End delay" : runNow.label)}
      {withDialog(changePriority, { priority: String(job.priority ?? 0) })}
      {withDialog(changeStart)}
      {blocked && job.options?.open
        ? confirmed(cancel, <CancelBatch job={job} submit={() => apply(cancel)} />)
        : button(cancel)}
      {isLinked(job)
        ? confirmed(
            retry,
            <Form title={`Retry job ${id}?`} confirm="Retry" submit={retryJob}>
              <RetryNote job={job} />
            </Form>,
          )
        : button(retry, retryJob)}
      {allows(retry, job) && hasProgress(job) && (
        <Act act={() => openForm(<RetryFresh job={job} />)} command={`fairlane job retry --fresh ${id}`}>
          Retry fresh…
        </Act>
      )}
      {allows(retry, job) && <Act act={() => openForm(<EditAndRetry job={job} />)}>Edit and retry…</Act>}
      {job.retriedAs && (
        <a class="btn" href={to(["jobs", job.retriedAs])}>
          Retried as {job.retriedAs}
        </a>
      )}
      {withDialog(remove)}
    </span>
  );
}
