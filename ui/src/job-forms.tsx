import type { VNode } from "preact";
import { change, type Job } from "./api.js";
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
  remove,
  runNow,
} from "./job-actions.js";
import { RetryButton } from "./job-retry.js";
import { useLive } from "./live.js";
import { jobFields } from "./options.gen.js";
import { Act } from "./parts.js";
import { parsePayload, payloadTexts } from "./payload.js";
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
  const submit = async (edits: Texts): Promise<void> => {
    const job = { ...applyEdits(fields, original, edits), ...parsePayload(edits) },
      { id, deduplicated } = await change("JobService/Enqueue", { job });
    go(to(["jobs", id], { deduplicated: deduplicated ? "true" : "" }));
  };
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
  const blocked = job.prerequisites?.blocked;
  return (
    <span class="job-actions">
      <RetryButton job={job} broken={broken} done={done} />
      <SignalButton job={job} done={done} />
      <SealButton job={job} done={done} />
      {button(runNow, undefined, blocked ? "End delay" : runNow.label)}
      {withDialog(changePriority, { priority: String(job.priority ?? 0) })}
      {withDialog(changeStart)}
      {blocked && job.options?.open
        ? confirmed(cancel, <CancelBatch job={job} submit={() => apply(cancel)} />)
        : button(cancel)}
      {job.retriedAs && (
        <a class="btn" href={to(["jobs", job.currentJob ?? job.retriedAs])}>
          Retried as {job.currentJob ?? job.retriedAs}
        </a>
      )}
      {withDialog(remove)}
    </span>
  );
}
