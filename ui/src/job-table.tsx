import { Fragment } from "preact";
import { stripAnsi } from "./ansi.js";
import type { Job } from "./api.js";
import "./jobs.css";
import { At, JobLink, Lasts, may, Name, Said, Since, State, stateOf, User } from "./parts.js";
import { errorLine } from "./words.js";

/** shownState is a job's state, or for a scheduled job "suspended", or "retrying" if it has a failed attempt. */
export const shownState = (job: Job): string =>
  job.suspension ? "suspended" : stateOf(job) === "scheduled" && job.charged ? "retrying" : stateOf(job);

/** JobState is State with a glyph for retrying jobs. */
export const JobState = ({ of }: { of: string }) =>
  of === "retrying" ? (
    <span class="st retrying" title="Scheduled after a failed attempt. Also counted as scheduled.">
      <svg viewBox="0 0 12 12" aria-hidden="true">
        <path d="M10.2 7.2A4.3 4.3 0 1 1 9.8 4M10.4 1.2v3.1H7.3" class="o" />
      </svg>
      <span>retrying</span>
    </span>
  ) : (
    <State of={of} />
  );

/** CurrentStep names the steps that a job is running, or else the one in which it last failed. */
export function CurrentStep({ job }: { job: Job }) {
  if (job.runningSteps)
    return (
      <span>
        {job.runningSteps.map(({ name, startedMs }, i) => (
          <Fragment key={name}>
            {i ? ", " : "in step "}
            <b>{name}</b> for <Since ms={startedMs} />
          </Fragment>
        ))}
      </span>
    );
  if (!job.failedStep || !(job.finishedMs ?? shownState(job) === "retrying")) return null;
  return (
    <span>
      {!job.finishedMs && "failed "}in step <b>{job.failedStep}</b>
    </span>
  );
}

/** RetryOutcome marks a job that was retried with the state of its latest retry. */
export const RetryOutcome = ({ job }: { job: Job }) =>
  job.retriedAs ? (
    <span class="retry-outcome">
      <span class="sub">retried as {job.currentJob ?? job.retriedAs}</span>{" "}
      {job.currentState && <State of={stateOf({ state: job.currentState })} />}
    </span>
  ) : null;

export function Details({ job }: { job: Job }) {
  const step = CurrentStep({ job }),
    rest = <Outcome job={job} />;
  return step ? (
    <>
      {step}
      {job.runningSteps || !job.error ? ", " : ": "}
      {rest}
    </>
  ) : (
    rest
  );
}

function Outcome({ job }: { job: Job }) {
  const state = shownState(job);
  if (state === "running")
    return <>{stripAnsi([job.worker, job.progress?.message].filter(Boolean).join(", "))}</>;
  if (job.waitReason && !(state === "retrying" && job.error)) return <Said text={job.waitReason} />;
  if (job.error || !job.finishedMs) return <>{errorLine(job.error ?? "")}</>;
  return (
    <>
      finished <At ms={job.finishedMs} />
      {job.worker && ` on ${job.worker}`}
    </>
  );
}

/** JobTable lists jobs, with a checkbox for each one that the caller can change. */
export function JobTable(p: {
  jobs: Job[];
  /** gone are the IDs of the rows that have left the list, and whose values may be out of date. */
  gone: string[];
  hold: object;
  selected: Job[];
  select: (jobs: Job[]) => void;
}) {
  const isSelected = (job: Job): boolean => p.selected.some(({ id }) => id === job.id),
    selectable = p.jobs.filter((job) => !may(job) && (isSelected(job) || !p.gone.includes(job.id))),
    hasCheckboxes = p.jobs.some((job) => !may(job)),
    all = selectable.length > 0 && selectable.every(isSelected);
  const toggle = (job: Job): void => p.select(p.jobs.filter((one) => isSelected(one) !== (one === job)));
  return (
    <div class="scroll" tabIndex={0} role="group" aria-label="Table">
      <table class="jobs" {...p.hold}>
        <thead>
          <tr>
            {hasCheckboxes && (
              <th class="pick">
                <label>
                  <input
                    type="checkbox"
                    checked={all}
                    indeterminate={!all && p.selected.length > 0}
                    onChange={() => p.select(all ? [] : selectable)}
                  />
                  <span class="vh">Select all jobs on this page</span>
                </label>
              </th>
            )}
            <th>
              <span class="state-heading">State</span>
            </th>
            <th class="num">Job</th>
            <th>Kind</th>
            <th>User</th>
            <th class="hide">Queue</th>
            <th class="num hide">Priority</th>
            <th class="num hide">Enqueued</th>
            <th class="num">Duration</th>
            <th class="hide">Details</th>
          </tr>
        </thead>
        <tbody>
          {p.jobs.map((job) => {
            const gone = p.gone.includes(job.id);
            return (
              <tr key={job.id} data-row>
                {hasCheckboxes && (
                  <td class="pick">
                    {selectable.includes(job) && (
                      <label>
                        <input
                          type="checkbox"
                          aria-label={`Select job ${job.id}`}
                          checked={isSelected(job)}
                          onChange={() => toggle(job)}
                        />
                      </label>
                    )}
                  </td>
                )}
                <td>{gone ? <span class="dim">changed</span> : <JobState of={shownState(job)} />}</td>
                <td class="num">
                  <JobLink id={job.id} plain />
                </td>
                <td class="wrap">
                  {job.kind ? <Name of={job.kind} /> : <span class="dim">hidden</span>}
                  <RetryOutcome job={job} />
                </td>
                <td class="wrap">
                  <User of={job} />
                </td>
                <td class="hide">{job.queue}</td>
                <td class={`num hide ${job.priority ? "" : "dim"}`}>
                  {!job.redacted && (job.priority ?? 0)}
                </td>
                <td class="num nw hide sub">
                  <At ms={job.enqueuedMs} />
                </td>
                <td class="num nw">{!gone && <Lasts job={job} />}</td>
                <td class="hide cut sub">{!gone && <Details job={job} />}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}
