import { useLayoutEffect, useRef } from "preact/hooks";
import { stripAnsi } from "./ansi.js";
import { type Attempt, type GetResponse, type Job, read, reasonOf, type Step } from "./api.js";
import { type AttemptList, Attempts, Preformatted, readAttempts } from "./attempts.js";
import { formatField } from "./fields.js";
import { Page } from "./frame.js";
import { JobButtons } from "./job-forms.js";
import { useOutput } from "./job-stream.js";
import { JobState, shownState } from "./job-table.js";
import { live, type Reading, useReading } from "./live.js";
import { queueFields } from "./options.gen.js";
import { At, JobLink, Lasts, LimitedBy, Panel, Said, stateOf, User } from "./parts.js";
import { indentJson, textOf } from "./payload.js";
import { hasFailed, repairTarget } from "./pipeline-tree.js";
import { JobLinks, PipelinePanel, type PipelineReading, usePipeline } from "./pipeline.js";
import { place, to } from "./route.js";
import { childrenAddress, hasTimeline, Timeline } from "./timeline.js";
import { amount, bytes, count, num, some, term } from "./words.js";
import { readWhy, type Waiting, WhyWaiting } from "./why.js";

// One job: why it waits, what it does, or how it ended.

type Effective = Pick<GetResponse, "effectiveLimits" | "adjustments">;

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

const noAttempts: Attempt[] = [];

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
            broken={(pipeline.data && repairTarget(pipeline.data)) ?? brokenRelative(data.job)}
            done={done}
          />
        )
      }
    >
      {data && <Body data={data} pipeline={pipeline} done={done} />}
    </Page>
  );
}

/** brokenRelative returns a failed parent or child, whose repair also brings back the other. */
const brokenRelative = (job: Job): Job | undefined =>
  (job.parent ?? job.failedChild) && hasFailed(job) && !job.retriedAs ? job : undefined;

/** attemptOf leaves out max_attempts once attempts that do not count toward it have exceeded it. */
const attemptOf = ({ attempt = 0, maxAttempts = 0 }: Job): string =>
  attempt > maxAttempts ? String(attempt) : `${attempt} of ${maxAttempts}`;

function Body({ data, pipeline, done }: { data: Data; pipeline: PipelineReading; done: () => void }) {
  const { job, steps, waiting, attempts, needsRetry } = data,
    state = stateOf(job);
  const failed = state === "failed" || state === "timed_out",
    listed = attempts?.attempts ?? noAttempts,
    panel = (
      <>
        {hasTimeline(job, listed) && <Timeline key={job.id} job={job} attempts={listed} />}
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
        {job.parent && (
          <span class="sub">
            child <b>{job.childName}</b> of job <JobLink id={job.parent} />
          </span>
        )}
      </div>
      {(failed || (waiting && listed.at(-1)?.outcome !== "suspended")) && job.error && (
        <section class="panel needs job-error" aria-label="Error">
          <div class={`pad ${failed ? "bad" : ""}`}>
            <Preformatted text={job.error} />
            <p class="sub">
              {waiting
                ? `Attempt ${job.attempt} ended with this error. The job will be retried (max_attempts is ${job.maxAttempts}).`
                : job.attempt
                  ? `Attempt ${attemptOf(job)}${job.worker ? `, on ${job.worker}` : ""}.`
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
      <div class="cols">
        <div>
          {!waiting && !job.redacted && !job.valuesDropped && <Output key={job.id} job={job} />}
          {attempts && <Attempts {...attempts} />}
          <Steps job={job} steps={steps} />
        </div>
        <Facts job={job} effective={data.effective} />
      </div>
    </>
  );
}

function Output({ job }: { job: Job }) {
  const { text, progress, attempt, cut } = useOutput(job);
  const box = useRef<HTMLPreElement>(null),
    atEnd = useRef(true);
  useLayoutEffect(() => {
    const pre = box.current;
    if (pre && atEnd.current) pre.scrollTop = pre.scrollHeight;
  }, [text]);
  const runs = stateOf(job) === "running",
    part = progress?.fraction ?? 0;
  if (!runs && !text) return null;
  return (
    <Panel
      title="Output"
      note={
        <>
          <span class="dim small">
            attempt {attempt}
            {runs && ", live"}
          </span>
          <span class="grow" />
          <span class="text">{stripAnsi(progress?.message ?? "")}</span>
        </>
      }
    >
      {progress && runs && (
        <div
          class="bar run"
          role="progressbar"
          aria-label="Progress"
          aria-valuemin={0}
          aria-valuemax={100}
          aria-valuenow={Math.round(part * 100)}
        >
          <i style={{ "--w": `${part * 100}%` }} />
        </div>
      )}
      <pre
        class="out"
        ref={box}
        tabIndex={0}
        role="log"
        aria-live="off"
        aria-label="Output"
        onScroll={(event) => {
          const { scrollHeight, scrollTop, clientHeight } = event.currentTarget;
          atEnd.current = scrollHeight - scrollTop - clientHeight < 30;
        }}
      >
        {cut && (
          <span class="dim">
            Earlier output is not shown. For all retained output, run: fairlane job logs {job.id}
            {"\n"}
          </span>
        )}
        {stripAnsi(text) || <span class="dim">No output yet.</span>}
      </pre>
    </Panel>
  );
}

/** duringAttempt are the rules of steps that can occur without ending an attempt. */
const duringAttempt = ["superseded", "repaired", "retry_refused", "callback_renewed"];

/** attempts as bars over the time of the job. */
function bars(job: Job, steps: Step[]): { from: number; to: number; state: string }[] {
  const now = num(job.finishedMs) || live.now(),
    out: { from: number; to: number; state: string }[] = [];
  steps.forEach((step, i) => {
    if (step.rule !== "claimed") return;
    const end = steps.slice(i + 1).find(({ rule }) => !duringAttempt.includes(rule)),
      over = end?.rule ?? "running";
    const state = over.startsWith("succeeded")
      ? "succeeded"
      : over === "running"
        ? "running"
        : over === "suspended"
          ? "suspended"
          : /^(snoozed|rate_limited|released|cancelled|superseded_cancelled|parent_cancelled|let_go)/.test(
                over,
              )
            ? "cancelled"
            : "failed";
    out.push({ from: num(step.atMs), to: end ? num(end.atMs) : now, state });
  });
  return out;
}

/** stepWords: what happened, and what more there is to say. */
function stepWords({ rule, text, worker, lane = 0, attempt, by }: Step): [what: string, more: string] {
  const run = `attempt ${attempt}`,
    at = `${worker}, lane ${lane}`,
    name = by ? `by ${by}` : "";
  switch (rule) {
    case "enqueued":
    case "cancelled":
    case "sealed":
      return [rule, name];
    case "blocked":
      return ["enqueued", text.replace(/^enqueued /, "")];
    case "batch_cancelled":
    case "parent_cancelled":
    case "prerequisite_failed":
    case "superseded_cancelled":
      return ["cancelled", text.replace(/^cancelled,? /, "")];
    case "delayed":
      return ["enqueued", text.replace(/^enqueued( by .*?)?, /, "") + (name && `, ${name}`)];
    case "due":
      return ["became due", ""];
    case "claimed":
      return [`${run} started`, at];
    case "succeeded":
      return [`${run} succeeded`, ""];
    case "failed_retry":
      return [`${run} failed`, text.replace(/^[^;]*; /, "")];
    case "failed":
      return [`${run} failed`, "no attempts left"];
    case "discarded":
      return [`${run} failed`, "marked as permanent by the worker"];
    case "snoozed":
      return ["snoozed", text.replace(/^.* snoozed the job /, "")];
    case "suspended":
      return [`${run} suspended`, text.replace(/^.* suspended the job /, "")];
    case "rate_limited":
      return ["rate limited", text.replace(" was rate limited and ", " ")];
    case "let_go":
      return ["slot released", text];
    case "retried_by_hand":
      return ["manual retry", text];
    case "lease_ended":
    case "lease_ended_retry":
      return ["lease expired", text];
    case "run_limit":
    case "run_limit_retry":
      return ["timed out", text];
    case "worker_gone":
    case "worker_gone_retry":
      return ["worker replaced", text];
  }
  return [rule.replaceAll("_", " "), text];
}

function Steps({ job, steps }: { job: Job; steps: Step[] }) {
  if (!steps.length) return null;
  const begin = num(steps[0]!.atMs),
    all = Math.max(1, (num(job.finishedMs) || live.now()) - begin);
  const place = (ms: number): number => Math.min(100, (100 * (ms - begin)) / all);
  const runs = bars(job, steps);
  return (
    <Panel title="History">
      {runs.length > 0 && (
        <div class="pad">
          <svg class="life" width="100%" height="16" role="img" aria-label="Timeline of waits and attempts">
            <rect y="7" width="100%" height="2" class="wait" />
            {runs.map((run) => (
              <rect
                key={run.from}
                class={run.state}
                fill="currentColor"
                rx="2"
                y="2"
                height="12"
                x={`${Math.min(99.4, place(run.from))}%`}
                width={`${Math.max(0.6, place(run.to) - place(run.from))}%`}
              />
            ))}
          </svg>
        </div>
      )}
      <table class="steps">
        <thead>
          <tr>
            <th>Time</th>
            <th>Event</th>
            <th>Details</th>
            <th class="num">Log index</th>
          </tr>
        </thead>
        <tbody>
          {steps.map((step) => {
            const [what, more] = stepWords(step);
            return (
              <tr key={step.index + step.rule}>
                <td class="dim nw">
                  <At ms={step.atMs} />
                </td>
                <td>{what}</td>
                <td class="sub">
                  <Said text={more} />
                </td>
                <td class="num">
                  <a class="dim" href={to("log", { at: step.index })}>
                    {count(step.index)}
                  </a>
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </Panel>
  );
}

function EffectiveOptions({ effectiveLimits: limits, adjustments }: Effective) {
  if (!limits) return null;
  const values = queueFields
    .filter(({ path }) => path[0] === "limits")
    .map((field) => `${field.name} ${formatField(field, { limits })}`);
  return (
    <>
      <dt>Effective options</dt>
      <dd>{values.join(", ")}</dd>
      {adjustments && (
        <>
          <dt>Adjusted</dt>
          <dd>
            {adjustments.map(({ option, text }) => (
              <div key={option}>{text}</div>
            ))}
          </dd>
        </>
      )}
    </>
  );
}

function Facts({ job, effective }: { job: Job; effective: Effective }) {
  const payload = job.json ?? (job.data ? textOf(job.data) : "");
  const labels = Object.entries(job.labels ?? {}),
    needs = Object.entries(job.options?.needs ?? {});
  return (
    <Panel title="Job">
      <dl class="pad">
        <dt>Queue</dt>
        <dd>
          {job.queue ? <a href={to(["queues", job.queue])}>{job.queue}</a> : <span class="dim">hidden</span>}
        </dd>
        <dt>User</dt>
        <dd>
          <User of={job} />
        </dd>
        {!job.redacted && (
          <>
            <dt>Priority</dt>
            <dd>{job.priority ?? 0}</dd>
            <dt>Attempt</dt>
            <dd>
              {attemptOf(job)}
              {job.charged ? `, ${job.charged} failed` : ""}
            </dd>
          </>
        )}
        <EffectiveOptions {...effective} />
        {!!num(job.memoryBytes) && (
          <>
            <dt>Memory</dt>
            <dd>
              {bytes(job.memoryBytes)}
              {job.reservedBytes && `, reserved as ${bytes(job.reservedBytes)}`}
            </dd>
          </>
        )}
        {needs.length > 0 && (
          <>
            <dt>Needs</dt>
            <dd>{needs.map(([name, value]) => amount(name, value)).join(", ")}</dd>
          </>
        )}
        {job.options?.limitedBy && (
          <>
            <dt>Limits</dt>
            <dd>
              <LimitedBy of={job.options.limitedBy} />
            </dd>
          </>
        )}
        {job.options?.cost && (
          <>
            <dt>Estimated cost</dt>
            <dd>{count(job.options.cost)}</dd>
          </>
        )}
        {job.totalCost && (
          <>
            <dt>Total cost</dt>
            <dd>{count(job.totalCost)}</dd>
          </>
        )}
        {job.children && (
          <>
            <dt>Children</dt>
            <dd>
              <a href={childrenAddress(job.origin ?? job.id)}>
                {some(num(job.children.total), "child", "children")}
              </a>
            </dd>
          </>
        )}
        {job.options?.affinity && (
          <>
            <dt>Affinity</dt>
            <dd>
              {job.options.affinity}
              {job.affinityIgnored && (
                <span class="sub">, ignored because too many job shapes were in use</span>
              )}
            </dd>
          </>
        )}
        {job.options?.batch && (
          <>
            <dt>Member of batch</dt>
            <dd>
              <JobLink id={job.options.batch} />
            </dd>
          </>
        )}
        {job.options?.unique && (
          <>
            <dt>Unique key</dt>
            <dd>
              {job.options.unique}
              <span class="sub">
                , until{" "}
                {job.options.uniqueUntil === "UNIQUE_UNTIL_ENDED" ? "it has finished" : "its first claim"}
              </span>
            </dd>
          </>
        )}
        {!!num(job.startByMs) && (
          <>
            <dt>Start deadline</dt>
            <dd>
              <At ms={job.startByMs} />
            </dd>
          </>
        )}
        {job.worker && (
          <>
            <dt>Worker</dt>
            <dd>
              {job.worker}, lane {job.lane ?? 0}
            </dd>
          </>
        )}
        {job.coordinator && (
          <>
            <dt>Coordinator</dt>
            <dd>{job.coordinator}</dd>
          </>
        )}
        {job.schedule && (
          <>
            <dt>Schedule</dt>
            <dd>
              <a href={to("jobs", { f: term("schedule", job.schedule) })}>{job.schedule}</a>, for{" "}
              <At ms={job.fireMs} />
            </dd>
          </>
        )}
        {job.origin && (
          <>
            <dt>Origin</dt>
            <dd>
              <JobLink id={job.origin} />
              <span class="sub">, whose place this job took</span>
            </dd>
          </>
        )}
        {job.retryOf && (
          <>
            <dt>Retry of</dt>
            <dd>
              <JobLink id={job.retryOf} />
            </dd>
          </>
        )}
        {job.retriedAs && (
          <>
            <dt>Retried as</dt>
            <dd>
              <JobLink id={job.retriedAs} />
            </dd>
          </>
        )}
        {labels.length > 0 && (
          <>
            <dt>Labels</dt>
            <dd>{labels.map(([name, value]) => `${name}=${value}`).join(", ")}</dd>
          </>
        )}
        {(job.by || job.cancelledBy) && (
          <>
            <dt>Enqueued by</dt>
            <dd>
              {job.by}
              {job.cancelledBy && `, cancelled by ${job.cancelledBy}`}
            </dd>
          </>
        )}
        {job.valuesDropped && (
          <>
            <dt>Result</dt>
            <dd>The payload, result and output were dropped because the cluster was nearly full.</dd>
          </>
        )}
        {payload && (
          <>
            <dt>Payload</dt>
            <dd class="whole">
              <Preformatted text={indentJson(payload)} />
            </dd>
          </>
        )}
        {job.result && (
          <>
            <dt>Result</dt>
            <dd class="whole">
              <Preformatted text={indentJson(textOf(job.result))} />
            </dd>
          </>
        )}
      </dl>
    </Panel>
  );
}
