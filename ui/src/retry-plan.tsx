import type { Job, RepairReport } from "./api.js";
import { JobState, shownState } from "./job-table.js";
import { JobLink, Name, Said } from "./parts.js";
import type { Report } from "./retry-choices.js";
import { count, errorLine, num, some } from "./words.js";

// What a retry will do, according to its dry run.

export function Plan({ plan }: { plan: Report }) {
  const { repair = {}, forgotten = [], forgottenCount = 0 } = plan,
    retried = num(repair.retried),
    children = num(repair.childCount);
  return (
    <>
      <Problems report={plan} words="cannot be retried" />
      {repair.refused && retried > 0 && (
        <p class="sub">Jobs that require its success will be cancelled again.</p>
      )}
      <p role="status">
        <b>
          {repair.inProgress && "At least "}
          {retried ? some(retried, "job") : "No job"} will run again.
        </b>
        {plan.deduplicated && " This job already has a retry that is unfinished or has succeeded."}
      </p>
      <Jobs label="Jobs that will run" jobs={repair.jobs} total={retried} />
      {children > 0 && (
        <p>
          <b>{some(children, "unsuccessful child", "unsuccessful children")} will also run again</b>, if the
          parent's handler enqueues {children > 1 ? "them" : "it"} again.
        </p>
      )}
      <Jobs label="Children that will run" jobs={repair.children} total={children} />
      {forgottenCount > 0 && (
        <>
          <p>
            <b>{some(forgottenCount, "checkpoint")} will be forgotten:</b>
          </p>
          <ul class="retry-list scroll forgotten" tabIndex={0} aria-label="Forgotten checkpoints">
            {forgotten.map(({ type, name }) => (
              <li key={`${type} ${name}`}>
                <span class="dim small">{type}</span> {name}
              </li>
            ))}
          </ul>
          <More total={forgottenCount} shown={forgotten.length} />
        </>
      )}
    </>
  );
}

const More = ({ total, shown }: { total: number; shown: number }) =>
  total > shown ? <p class="sub">and {count(total - shown)} more</p> : null;

function Jobs({ label, jobs, total }: { label: string; jobs?: Job[]; total: number }) {
  if (!jobs) return null;
  return (
    <>
      <div class="scroll retry-list" tabIndex={0} role="group" aria-label={label}>
        <table>
          <thead>
            <tr>
              <th>Job</th>
              <th>State</th>
              <th>Kind</th>
              <th class="hide">Error</th>
            </tr>
          </thead>
          <tbody>
            {jobs
              .toSorted((a, b) => num(a.origin ?? a.id) - num(b.origin ?? b.id))
              .map((job) => (
                <tr key={job.id}>
                  <td class="nw">{job.id}</td>
                  <td>
                    <JobState of={shownState(job)} />
                  </td>
                  <td class="wrap">
                    <Name of={job.kind ?? ""} /> {job.options?.callback && <span class="tag">callback</span>}
                  </td>
                  <td class="hide cut sub">{errorLine(job.error ?? "")}</td>
                </tr>
              ))}
          </tbody>
        </table>
      </div>
      <More total={total} shown={jobs.length} />
    </>
  );
}

/** Problems shows a report's warnings, and the first job that was rejected. */
export const Problems = ({ report, words }: { report: Report; words: string }) => (
  <>
    {report.warnings?.map((warning) => (
      <p key={warning} class="failed text" role="alert">
        {warning}
      </p>
    ))}
    <Refusal report={report.repair ?? {}} words={words} />
  </>
);

function Refusal({ report: { refused }, words }: { report: RepairReport; words: string }) {
  if (!refused) return null;
  const id = refused.metadata?.["job"];
  return (
    <p class="failed text" role="alert">
      <b>
        {id ? (
          <>
            Job <JobLink id={id} />
          </>
        ) : (
          "A job"
        )}{" "}
        {words}:
      </b>{" "}
      <Said text={refused.message?.replace(/^the repair cannot retry job \d+: /, "")} />
    </p>
  );
}
