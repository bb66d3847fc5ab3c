import { type Attempt, type Job, type JobCheckpoint, read } from "./api.js";
import { hasOutput, OutputExcerpt } from "./job-output.js";
import { At, JobLink, Labeled, Preformatted, Said } from "./parts.js";
import { indentJson, textOf } from "./payload.js";
import { RetryFromButton } from "./job-retry.js";
import { to } from "./route.js";
import { readValue } from "./timeline-parts.js";
import { canRetryFrom, type Row } from "./timeline-rows.js";
import { useOnce } from "./live.js";
import { bytes, count, term } from "./words.js";

// What a row of the timeline opens to. Values are read only here.

export function RowDetails({ job, row }: { job: Job; row: Row }) {
  const { type, name, attempt, checkpoint, child, cost, events } = row,
    worker = attempt?.worker;
  return (
    <div class="timeline-details">
      {type !== "event" && (
        <p class="sub">
          <b>{name}</b>: {row.status}
          {!row.ongoing && (
            <>
              {" "}
              at <At ms={row.to} />
            </>
          )}
          {checkpoint && <Origin job={job} checkpoint={checkpoint} />}
          {child && (
            <>
              , job <JobLink id={child.id} />
            </>
          )}
          {worker && (
            <>
              , on <a href={to("jobs", { f: term("worker", worker) })}>{worker}</a>
            </>
          )}
          {cost && `, cost ${count(cost)}`}
        </p>
      )}
      {events?.map(({ index, rule, atMs, text }) => (
        <p key={index + rule} class="sub">
          <At ms={atMs} /> <Said text={text} /> (log index{" "}
          <a href={to("log", { at: index })}>{count(index)}</a>)
        </p>
      ))}
      {attempt && <AttemptError attempt={attempt} />}
      {checkpoint && <Value id={job.id} checkpoint={checkpoint} hasError={!!attempt?.error} />}
      {child && !child.redacted && <ChildOutcome child={child} />}
      {type === "attempt" && attempt?.number !== job.attempt && (
        <p class="small dim">Only the latest attempt's output is kept.</p>
      )}
      {type === "attempt" && attempt?.number === job.attempt && hasOutput(job) && <OutputExcerpt job={job} />}
      {canRetryFrom(job, row) && (
        <RetryFromButton job={job} step={name}>
          Retry from this {type}…
        </RetryFromButton>
      )}
    </div>
  );
}

function Origin({ job, checkpoint }: { job: Job; checkpoint: JobCheckpoint }) {
  const { type, by, attempt, sizeBytes } = checkpoint;
  return (
    <>
      {type === "CHECKPOINT_TYPE_SIGNAL" ? by && ` from ${by}` : attempt && ` in attempt ${attempt}`}
      {checkpoint.job && checkpoint.job !== job.id && (
        <>
          , of job <JobLink id={checkpoint.job} />
        </>
      )}
      {sizeBytes && type !== "CHECKPOINT_TYPE_ERROR" && `, ${bytes(sizeBytes)}`}
    </>
  );
}

const AttemptError = ({ attempt: { error, errorTruncated } }: { attempt: Attempt }) => (
  <>
    <Labeled label="Error" text={error} />
    {errorTruncated && (
      <p class="small dim">
        {error ? "Only the start of this error is kept." : "The error is no longer kept."}
      </p>
    )}
  </>
);

interface ErrorRecord {
  message?: unknown;
  hidden?: ErrorRecord;
  fields?: ErrorRecord;
}

/** messageOf returns the message of an error that an SDK has recorded, unless a codec has sealed it. */
function messageOf(record: string): string | undefined {
  try {
    // The TypeScript SDK sorts an error's properties into fields and hidden ones.
    const error = JSON.parse(record) as ErrorRecord,
      message = error.message ?? error.hidden?.message ?? error.fields?.message;
    return typeof message === "string" && message ? message : undefined;
  } catch {
    return undefined;
  }
}

function Value({ id, checkpoint, hasError }: { id: string; checkpoint: JobCheckpoint; hasError: boolean }) {
  const { savedMs, valueDropped } = checkpoint,
    found = useOnce(`${savedMs} ${valueDropped}`, (signal) =>
      valueDropped ? Promise.resolve(checkpoint) : readValue(id, checkpoint, signal),
    );
  const { value, output } = found?.data ?? {},
    isError = checkpoint.type === "CHECKPOINT_TYPE_ERROR",
    what = isError ? "error" : "value",
    text = value ? textOf(value) : "",
    message = isError && !hasError ? messageOf(text) : undefined;
  const absence = (): string | undefined => {
    if (!found) return "Loading…";
    if (found.error) return `The ${what} could not be loaded: ${found.error}`;
    if (value || hasError) return undefined;
    if (found.data?.valueDropped)
      return `The ${what} and output were deleted when the job succeeded. The queue setting keep_step_values keeps them.`;
    return found.data && !isError ? "The value is empty." : `The ${what} is no longer kept.`;
  };
  return (
    <>
      <Labeled label="Error" text={message} />
      {text && (message || hasError) ? (
        <details class="labeled">
          <summary class="small dim">Recorded error</summary>
          <Preformatted text={indentJson(text)} />
        </details>
      ) : (
        <Labeled label={isError ? "Error" : "Value"} text={indentJson(text)} />
      )}
      <Labeled label="Output" text={output && textOf(output)} />
      {absence() && <p role="status">{absence()}</p>}
    </>
  );
}

function ChildOutcome({ child: { id, state } }: { child: Job }) {
  const found = useOnce(state, (signal) => read("JobService/Get", { id, allowDropped: true }, signal)),
    child = found?.data?.job;
  if (!child)
    return <p role="status">{found ? `The job could not be loaded: ${found.error}` : "Loading…"}</p>;
  return (
    <>
      <Labeled label="Result" text={child.result && indentJson(textOf(child.result))} />
      {child.state !== "JOB_STATE_SUCCEEDED" && <Labeled label="Error" text={child.error} />}
      {hasOutput(child) && <OutputExcerpt job={child} />}
    </>
  );
}
