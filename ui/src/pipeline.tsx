import { Fragment } from "preact";
import { useMemo } from "preact/hooks";
import type { Job, Prerequisites } from "./api.js";
import { Details, JobState, shownState } from "./job-table.js";
import { type Reading, useReading } from "./live.js";
import { At, JobLink, Name, Panel, State } from "./parts.js";
import {
  hasFailed,
  type JobRow,
  memberCount,
  type MoreRow,
  originOf,
  type Pipeline,
  readPipeline,
  View,
} from "./pipeline-tree.js";
import "./pipeline.css";
import { to } from "./route.js";
import { count, errorLine, num, some } from "./words.js";

// A job among the jobs that it waits for, the jobs that wait for it, and its batches.

/** Deeper rows get no more indentation, so that they stay on the screen. */
const maxIndent = 6;
const maxAfterShown = 3;

export type PipelineReading = Reading<Pipeline | null> & { view: View };

export function usePipeline(id: string): PipelineReading {
  const view = useMemo(() => new View(), [id]);
  const reading: Reading<Pipeline | null> = useReading(
    "pipeline " + id,
    (signal) => readPipeline(id, view, signal),
    // An event does not name the batch of its job.
    (event) => event.job === id || !!reading.data,
  );
  return { ...reading, view };
}

export const JobLinks = ({ ids }: { ids: string[] }) => (
  <>
    {ids.map((id, i) => (
      <Fragment key={id}>
        {i > 0 && ", "}
        <JobLink id={id} />
      </Fragment>
    ))}
  </>
);

export const membersAddress = (batch: string, states = ""): string =>
  to("jobs", { f: `batch:${batch}${states && " state:" + states}` });

const countsOf = (of: Prerequisites): [outcome: string, jobs: number][] =>
  Object.entries({
    succeeded: num(of.succeeded),
    failed: num(of.failed),
    timed_out: num(of.timedOut),
    cancelled: num(of.cancelled),
    unfinished: num(of.unfinished),
  }).filter(([, n]) => n);

function progressOf({ total, unfinished }: Prerequisites): string {
  return `${count(num(total) - num(unfinished))} of ${count(total)}`;
}

function summary({ options }: Job, of: Prerequisites): string {
  const progress = num(of.total) ? `${progressOf(of)} finished` : "no members",
    seal = of.open ? (of.blocked ? "open" : "never sealed") : "sealed";
  return options?.open ? `${seal}, ${progress}` : progress;
}

const Bar = ({ of, label }: { of: Prerequisites; label: string }) => (
  <div
    class="bar outcomes"
    role="progressbar"
    aria-label={label}
    aria-valuemin={0}
    aria-valuemax={num(of.total)}
    aria-valuenow={num(of.total) - num(of.unfinished)}
    aria-valuetext={progressOf(of)}
  >
    {countsOf(of).map(([outcome, n]) => (
      <i key={outcome} class={outcome} style={{ "--n": String(n) }} />
    ))}
  </div>
);

/** Outcomes is a bar and its counts. With `address`, each count links to the jobs in those states. */
export function Outcomes(p: { of: Prerequisites; label: string; address?: (states: string) => string }) {
  const { of, address } = p;
  return (
    <>
      <Bar of={of} label={p.label} />
      <ul class="outcome-counts">
        {countsOf(of).map(([outcome, n]) => {
          const unfinished = outcome === "unfinished",
            states = unfinished ? "scheduled,pending,running" : outcome;
          return (
            <li key={outcome}>
              {unfinished ? <span class="sub">unfinished</span> : <State of={outcome} />}{" "}
              {address ? (
                <a href={address(states)} aria-label={`${count(n)} ${outcome.replace("_", " ")}`}>
                  {count(n)}
                </a>
              ) : (
                count(n)
              )}
            </li>
          );
        })}
      </ul>
    </>
  );
}

function Rule({ job, of }: { job: Job; of: Prerequisites }) {
  if (of.source)
    return (
      <p class="sub">
        This manual retry did not take the original's place, and waits for nothing. These are the
        prerequisites of job <JobLink id={of.source} />.
      </p>
    );
  if (!of.blocked) return null;
  return (
    <p class="sub">
      {of.open && (
        <>
          The batch times out unless it is sealed by <At ms={of.sealByMs} />.{" "}
        </>
      )}
      {job.options?.when === "WHEN_ENDED"
        ? "This job runs after all of its prerequisites have finished, whatever their outcome."
        : "This job is cancelled if a prerequisite does not succeed."}
    </p>
  );
}

/** PipelinePanel shows the progress of what a job waits for, and the tree around the job. */
export function PipelinePanel({ id, reading }: { id: string; reading: PipelineReading }) {
  const { data, error, view, again } = reading;
  if (!data && !error) return null;
  const { focus, rows = [] } = data ?? {},
    of = focus?.prerequisites,
    members = focus ? memberCount(focus) : 0,
    current = new Map(
      rows.flatMap((row) => ("job" in row ? [[originOf(row.job), row.job.id] as const] : [])),
    );
  return (
    <Panel
      title="Pipeline"
      class="pipeline"
      note={
        of && (
          <>
            <span class="sub">
              {focus.options?.open ? "Batch" : "Prerequisites"}: {summary(focus, of)}
            </span>
            <span class="grow" />
            {members > 0 && <a href={membersAddress(originOf(focus))}>List {some(members, "member")}</a>}
          </>
        )
      }
    >
      {error && (
        <p class="pad sub" role="status">
          The pipeline could not be {data ? "updated" : "loaded"}: {error.message}
        </p>
      )}
      {of && (
        <div class="pad">
          {/* A list of the members would not match counts that include other jobs. */}
          <Outcomes
            of={of}
            label="Finished prerequisites"
            address={
              members && members === num(of.total)
                ? (states) => membersAddress(originOf(focus), states)
                : undefined
            }
          />
          <Rule job={focus} of={of} />
        </div>
      )}
      <ul class="tree" aria-label="Jobs of the pipeline">
        {rows.map((row, i) => (
          <li
            key={"job" in row ? originOf(row.job) : `${row.list} ${i}`}
            aria-level={row.depth + 1}
            aria-current={"job" in row && row.job === focus ? true : undefined}
            style={{ "--depth": String(Math.min(row.depth, maxIndent)) }}
          >
            {"job" in row ? (
              <TreeJob
                row={row}
                pageId={id}
                current={current}
                isFocus={row.job === focus}
                toggle={() => {
                  view.open.set(originOf(row.job), !row.open);
                  again();
                }}
              />
            ) : (
              <More
                row={row}
                extend={() => {
                  view.extend(row);
                  again();
                }}
              />
            )}
          </li>
        ))}
      </ul>
    </Panel>
  );
}

/** TreeJob is the row of a job. `current` has the ID that is shown for each origin. */
function TreeJob(p: {
  row: JobRow;
  pageId: string;
  current: Map<string, string>;
  isFocus: boolean;
  toggle: () => void;
}) {
  const { job, open } = p.row,
    { id, options, prerequisites: of } = job,
    // A callback that no longer waits belongs to the outcome before a retry.
    after = [...new Set(options?.after)].map((one) =>
      options?.callback && !of?.blocked ? one : (p.current.get(one) ?? one),
    ),
    failures = num(of?.failed) + num(of?.timedOut);
  return (
    <>
      <div class="tree-job">
        {open !== undefined && (
          <button
            type="button"
            class="quiet tree-toggle"
            aria-label={`Members of batch ${id}`}
            aria-expanded={open}
            onClick={p.toggle}
          >
            <svg viewBox="0 0 12 12" aria-hidden="true">
              <path d="m4 2 4 4-4 4" class="o" />
            </svg>
          </button>
        )}
        <JobState of={shownState(job)} />
        {id === p.pageId ? <b>{id}</b> : <JobLink id={id} />}
        <span class="text">{job.kind ? <Name of={job.kind} /> : <span class="dim">hidden</span>}</span>
        {id === p.pageId && <span class="tag next">this job</span>}
        {options?.open && <span class="tag">batch</span>}
        {options?.callback && <span class="tag">callback</span>}
        {after.length > 0 && (
          <span class="dim">
            after <JobLinks ids={after.slice(0, maxAfterShown)} />
            {after.length > maxAfterShown && ` and ${after.length - maxAfterShown} more`}
          </span>
        )}
        {job.origin && job.retryOf && (
          <span class="dim">
            retry of <JobLink id={job.retryOf} />
          </span>
        )}
      </div>
      <div class="tree-details sub">
        {/* The panel's own bar is that of the page's job. */}
        {options?.open && of && !p.isFocus && (
          <div class="tree-progress">
            <Bar of={of} label={`Finished members of batch ${id}`} />
            <span>
              {summary(job, of)}
              {failures > 0 && (
                <>
                  ,{" "}
                  <a class="failed" href={membersAddress(originOf(job), "failed,timed_out")}>
                    {count(failures)} failed
                  </a>
                </>
              )}
            </span>
          </div>
        )}
        {hasFailed(job) ? (
          <code class="failed">{errorLine(job.error ?? "")}</code>
        ) : (
          <span>
            <Details job={job} />
          </span>
        )}
      </div>
    </>
  );
}

function More({ row: { list, of, left, canGrow }, extend }: { row: MoreRow; extend: () => void }) {
  const what = list === "members" ? "more members" : `${list} jobs`;
  return (
    <div class="tree-job sub">
      {canGrow && (
        <button type="button" class="small" onClick={extend}>
          Show {what}
        </button>
      )}
      {left ? (
        <span>
          {count(left)} not shown. <a href={membersAddress(originOf(of))}>List all</a>
        </span>
      ) : (
        !canGrow && (
          <span>
            For {what}, open job <JobLink id={of.id} />.
          </span>
        )
      )}
    </div>
  );
}
