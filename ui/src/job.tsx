import { type Job, read, reasonOf, type Step } from "./api.js";
import { Page } from "./frame.js";
import { type Effective, Facts } from "./job-facts.js";
import { JobButtons } from "./job-forms.js";
import { hasOutput, Output } from "./job-output.js";
import { CurrentStep, JobState, RetryOutcome, shownState } from "./job-table.js";
import { type Reading, useReading } from "./live.js";
import { JobLink, Lasts, Panel, Preformatted, stateOf } from "./parts.js";
import { repairTarget } from "./pipeline-tree.js";
import { JobLinks, PipelinePanel, type PipelineReading, usePipeline } from "./pipeline.js";
import { place, to } from "./route.js";
import { type AttemptList, readAttempts } from "./timeline-parts.js";
import { Timeline } from "./timeline.js";
import { readWhy, type Waiting, WhyWaiting } from "./why.js";

// One job: why it waits, what it does, or how it ended.

interface Data {
  effective: Effective;
  job: Job;
  steps: Step[];
  waiting?: Waiting;
  attempts?: AttemptList;
  needsRetry?: string[];
  /** stepWait says which limit the next step of a running job waits for. */
  stepWait?: string;
}

async function readJob(id: string, signal: AbortSignal): Promise<Data> {
  const { job, ...effective } = await read("JobService/Get", { id, allowDropped: true }, signal);
  const attempts = job.attempt && !job.redacted ? await readAttempts(id, signal) : undefined;
  if (["pending", "scheduled"].includes(stateOf(job))) {
    const waiting = await readWhy(job, signal);
    return { job, steps: waiting.why.steps ?? [], waiting, attempts, effective };
  }
  const why = await read("JobService/Why", { id }, signal);
  const stepWait = why.state === "JOB_STATE_RUNNING" ? why.constraints?.[0]?.text : undefined;
  return { job, steps: why.steps ?? [], attempts, needsRetry: why.needsRetry, stepWait, effective };
}

export function JobView({ id }: { id: string }) {
  const reading: Reading<Data> = useReading(
    "job " + id,
    (signal) => readJob(id, signal),
    // A job that waits depends on all others; another one on its own events alone.
    (event) => event.job === id || reading.data?.waiting !== undefined || !!reading.data?.needsRetry,
  );
  const { data, error } = reading,
    pipeline = usePipeline(id);
  const done = (): void => {
    reading.again();
    pipeline.again();
  };
  if (error && ["UNKNOWN_JOB", "INVALID_ARGUMENT", "MALFORMED"].includes(reasonOf(error) ?? ""))
    return (
      <Page title={id} parent={["Jobs", "jobs"]}>
        <Panel label="Not found">
          <div class="empty">
            <b>Job {id} was not found.</b>
            <span class="sub">
              The ID is wrong, or the job finished and was deleted, either manually or after its queue's
              retention period.
            </span>
            <div>
              <a class="btn" href={to("jobs")}>
                All jobs
              </a>
            </div>
          </div>
        </Panel>
      </Page>
    );
  return (
    <Page
      title={id}
      parent={["Jobs", "jobs"]}
      of={reading}
      command={`fairlane job why ${id}`}
      acts={
        data && (
          <JobButtons
            job={data.job}
            broken={pipeline.data ? repairTarget(pipeline.data) : undefined}
            done={done}
          />
        )
      }
    >
      {data && <Body data={data} pipeline={pipeline} done={done} />}
    </Page>
  );
}

function Body({ data, pipeline, done }: { data: Data; pipeline: PipelineReading; done: () => void }) {
  const { job, steps, waiting, attempts, needsRetry } = data,
    state = stateOf(job);
  const failed = state === "failed" || state === "timed_out",
    panel = (
      <>
        {hasOutput(job) && <Output key={job.id} job={job} />}
        <PipelinePanel id={job.id} reading={pipeline} />
      </>
    ),
    deduplicated = place().query.get("deduplicated");
  return (
    <>
      {deduplicated === "retry" && (
        <p role="status">No new job was created, because this job is already the retry.</p>
      )}
      {deduplicated && deduplicated !== "retry" && (
        <p role="status">
          No new job was created, because this job already has that idempotency key
          {job.options?.unique && " or unique key"}.
        </p>
      )}
      <div class="row base text">
        <b>{job.kind ?? "another user's job"}</b>
        <JobState of={shownState(job)} />
        <span>
          <Lasts job={job} />
        </span>
        {job.user && <span class="sub">for {job.user}</span>}
        <CurrentStep job={job} />
        <RetryOutcome job={job} />
        {job.parent && (
          <span class="sub">
            child <b>{job.childName}</b> of job <JobLink id={job.parent} />
          </span>
        )}
      </div>
      {(failed || (waiting && attempts?.attempts?.at(-1)?.outcome !== "suspended")) && job.error && (
        <section class="panel needs job-error" aria-label="Error">
          <div class={`pad ${failed ? "bad" : ""}`}>
            <Preformatted text={job.error} />
            <p class="sub">
              {waiting
                ? `Attempt ${job.attempt} ended with this error. The job will be retried (max_attempts is ${job.maxAttempts}).`
                : job.attempt
                  ? `Attempt ${job.attempt}${job.worker ? `, on ${job.worker}` : ""}.`
                  : "No attempt was started."}{" "}
              <a
                href={to("jobs", {
                  f: `state:${waiting ? "retrying" : "failed,timed_out"} queue:${job.queue}`,
                })}
              >
                Other {waiting ? "retrying" : "failed"} jobs in this queue
              </a>
            </p>
          </div>
        </section>
      )}
      {data.stepWait && (
        <p class="lead">
          <b>The next step is waiting:</b> {data.stepWait}.
        </p>
      )}
      {job.prerequisites?.cause && (
        <p class="lead">
          <b>
            This job was cancelled because its prerequisite, job <JobLink id={job.prerequisites.cause} />, did
            not succeed.
          </b>{" "}
          {needsRetry && (
            <>
              Before it can run, {needsRetry.length > 1 ? "jobs" : "job"} <JobLinks ids={needsRetry} /> must
              be retried.
            </>
          )}
        </p>
      )}
      {failed && job.failedChild && (
        <p class="lead">
          <b>
            This job failed because its child, job <JobLink id={job.failedChild} />, did not succeed.
          </b>{" "}
          A retry keeps its steps and successful children, and retries the others.
        </p>
      )}
      {job.supersededBy && (
        <p class="lead">
          <b>
            This job was superseded by job <JobLink id={job.supersededBy} />, a newer change with the same
            unique key.
          </b>{" "}
          It starts no further attempt, and cannot be retried.
        </p>
      )}
      {waiting ? (
        <WhyWaiting job={job} waiting={waiting} done={done}>
          {panel}
        </WhyWaiting>
      ) : (
        panel
      )}
      <Timeline key={job.id} job={job} attempts={attempts} history={steps} />
      <Facts job={job} effective={data.effective} />
    </>
  );
}
