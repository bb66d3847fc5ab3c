import { Fragment } from "preact";
import { type Job, type JobFilter, type Prerequisites, read } from "./api.js";
import { maxLooked } from "./bulk.js";
import { Details, JobState, shownState } from "./job-table.js";
import { At, JobLink, Name, Panel, State } from "./parts.js";
import "./prerequisites.css";
import { to } from "./route.js";
import { count, num, some } from "./words.js";

// What a job waits for: the jobs in its option "after" and, for a batch, its members.

const maxMembersShown = 10;

export interface Related {
  /** after has those of the jobs in options.after that still exist. */
  after: Job[];
  /** members are the newest ones. */
  members: Job[];
}

export async function readRelated(job: Job, signal: AbortSignal): Promise<Related> {
  const list = async (filter: JobFilter, limit: number): Promise<Job[]> => {
    const request = { filter, limit, reasons: true, maxLooked };
    return (await read("JobService/List", request, signal)).jobs ?? [];
  };
  const ids = job.options?.after;
  const [after, members] = await Promise.all([
    ids ? list({ ids }, ids.length) : [],
    job.options?.open ? list({ batch: job.id }, maxMembersShown) : [],
  ]);
  return { after, members };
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

/** Outcomes is a bar and its counts. With `batch`, each count links to those members. */
function Outcomes({ of, batch }: { of: Prerequisites; batch?: string }) {
  const total = num(of.total),
    finished = total - num(of.unfinished);
  const counts = Object.entries({
    succeeded: num(of.succeeded),
    failed: num(of.failed),
    timed_out: num(of.timedOut),
    cancelled: num(of.cancelled),
    unfinished: num(of.unfinished),
  }).filter(([, n]) => n);
  return (
    <>
      <div
        class="bar outcomes"
        role="progressbar"
        aria-label="Finished prerequisites"
        aria-valuemin={0}
        aria-valuemax={total}
        aria-valuenow={finished}
        aria-valuetext={`${count(finished)} of ${count(total)}`}
      >
        {counts.map(([outcome, n]) => (
          <i key={outcome} class={outcome} style={{ "--n": String(n) }} />
        ))}
      </div>
      <ul class="outcome-counts">
        {counts.map(([outcome, n]) => {
          const unfinished = outcome === "unfinished",
            states = unfinished ? "scheduled,pending,running" : outcome;
          return (
            <li key={outcome}>
              {unfinished ? <span class="sub">unfinished</span> : <State of={outcome} />}{" "}
              {batch ? (
                <a
                  href={membersAddress(batch, states)}
                  aria-label={`${count(n)} ${outcome.replace("_", " ")}`}
                >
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

function Rows({ heading, ids, jobs }: { heading: string; ids: string[]; jobs: Job[] }) {
  if (!ids.length) return null;
  return (
    <div class="scroll" tabIndex={0} role="group" aria-label={heading}>
      <table>
        <thead>
          <tr>
            <th>{heading}</th>
            <th>State</th>
            <th>Kind</th>
            <th class="hide">Details</th>
          </tr>
        </thead>
        <tbody>
          {ids.map((id) => {
            const job = jobs.find((one) => one.id === id);
            return (
              <tr key={id}>
                <td class="nw">{job ? <JobLink id={id} /> : id}</td>
                <td>
                  {job ? <JobState of={shownState(job)} /> : <span class="dim">deleted or hidden</span>}
                </td>
                <td class="wrap">{job?.kind && <Name of={job.kind} />}</td>
                <td class="hide cut sub">{job && <Details job={job} />}</td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

function Rule({ job, of }: { job: Job; of: Prerequisites }) {
  if (of.source)
    return (
      <p class="sub">
        This job is a manual retry and waits for nothing. These are the prerequisites of job{" "}
        <JobLink id={of.source} />.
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

/** PrerequisitesPanel shows the progress of a batch, or of the jobs that a job waits for. */
export function PrerequisitesPanel({ job, related }: { job: Job; related: Related }) {
  const of = job.prerequisites;
  if (!of) return null;
  const isBatch = !!job.options?.open,
    after = [...new Set(job.options?.after)],
    total = num(of.total),
    members = total - after.length;
  const progress = total ? `${count(total - num(of.unfinished))} of ${count(total)} finished` : "no members",
    seal = of.open ? (of.blocked ? "open" : "never sealed") : "sealed";
  return (
    <Panel
      title={isBatch ? "Batch" : "Prerequisites"}
      class="prerequisites"
      note={
        <>
          <span class="sub">{isBatch ? `${seal}, ${progress}` : progress}</span>
          <span class="grow" />
          {isBatch && members > 0 && <a href={membersAddress(job.id)}>List {some(members, "member")}</a>}
        </>
      }
    >
      <div class="pad">
        {/* A list of the members would not match counts that include other jobs. */}
        <Outcomes of={of} batch={isBatch && !after.length ? job.id : undefined} />
        <Rule job={job} of={of} />
      </div>
      <Rows heading="After job" ids={after} jobs={related.after} />
      <Rows
        heading={members > related.members.length ? "Newest members" : "Member"}
        ids={related.members.map(({ id }) => id)}
        jobs={related.members}
      />
    </Panel>
  );
}
