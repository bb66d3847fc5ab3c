import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { change, type Job, type JobFilter, read, type RepairReport, type RetryManyResponse } from "./api.js";
import { maxLooked } from "./bulk.js";
import { Form, openForm } from "./form.js";
import { hasRepairs, repair } from "./job-actions.js";
import { JobState, shownState } from "./job-table.js";
import { Act, Command, JobLink, may, Name, Said } from "./parts.js";
import { count, errorLine, num, some } from "./words.js";

// The dialogs of a repair: first its dry run, and then its result.

const maxJobsShown = 100;

/** Repair yields one report for each request. */
export interface Repair {
  title: string;
  command: string;
  skipped?: string;
  run(dryRun: boolean): AsyncIterable<RepairReport | undefined>;
}

/** RepairButton repairs one job. It is absent unless the caller's key and the cluster allow that. */
export function RepairButton({ job, label, done }: { job: Job; label: string; done: () => void }) {
  if (may(job) || !hasRepairs()) return null;
  const { id } = job,
    request = { id, repair: true };
  const one: Repair = {
    title: `Repair job ${id}`,
    command: `fairlane job repair ${id}`,
    async *run(dryRun) {
      const response = dryRun
        ? read("JobService/Retry", { ...request, dryRun })
        : change("JobService/Retry", request);
      yield (await response).repair;
    },
  };
  return (
    <Act go command={one.command} act={() => openForm(<RepairForm of={one} done={done} />)}>
      {label}
    </Act>
  );
}

/** repairsOf yields the reports for the jobs that match a filter. */
export async function* repairsOf(
  filter: JobFilter,
  dryRun: boolean,
): AsyncGenerator<RepairReport | undefined> {
  for (let beforeId: string | undefined = "0"; beforeId;) {
    // A dry run in several requests would count a job twice if matches on different pages need it.
    const request = { filter, beforeId, maxLooked: dryRun ? 0 : maxLooked, repair: true, dryRun },
      page: RetryManyResponse = await read("JobService/RetryMany", request);
    yield page.repair;
    // A full cluster or quota refuses the rest too.
    if (!dryRun && page.refused && page.refused.reason !== "WRONG_STATE") return;
    beforeId = page.nextBeforeId;
  }
}

function sum(all: RepairReport, one: RepairReport = {}): RepairReport {
  const jobs = new Map([...(all.jobs ?? []), ...(one.jobs ?? [])].map((job) => [job.id, job]));
  return {
    retried: String(num(all.retried) + num(one.retried)),
    inProgress: all.inProgress ?? one.inProgress,
    refused: all.refused ?? one.refused,
    jobs: [...jobs.values()].slice(0, maxJobsShown),
  };
}

/** RepairForm shows the dry run, and repairs if the reader confirms it. Closing it stops after the current request. */
export function RepairForm({ of, done }: { of: Repair; done: (outcome: string) => void }) {
  const [plan, setPlan] = useState<RepairReport>(),
    [error, setError] = useState(""),
    [progress, setProgress] = useState<number>(),
    closed = useRef(false);
  useLayoutEffect(() => {
    const dryRun = async (): Promise<void> => {
      let all: RepairReport = {};
      for await (const one of of.run(true)) {
        if (closed.current) return;
        all = sum(all, one);
      }
      setPlan(all);
    };
    dryRun().catch((cause: Error) => setError(cause.message));
    return () => void (closed.current = true);
  }, [of]);
  const submit = async (): Promise<void> => {
    let all: RepairReport = {};
    setProgress(0);
    try {
      for await (const one of of.run(false)) {
        all = sum(all, one);
        setProgress(num(all.retried));
        if (closed.current) break;
      }
    } finally {
      setProgress(undefined);
      done(`The repair retried ${some(num(all.retried), "job")}.`);
    }
    if (!closed.current) openForm(<Result of={of} report={all} />);
  };
  const retried = num(plan?.retried);
  return (
    <Form
      wide={retried > 0}
      title={retried ? `${of.title}?` : plan ? `${of.title}: nothing to retry` : of.title}
      confirm={retried ? "Repair" : undefined}
      dismiss={progress === undefined ? undefined : "Stop"}
      submit={submit}
    >
      {error ? (
        <p class="failed" role="alert">
          The repair could not be planned: {error}
        </p>
      ) : plan ? (
        <Plan of={of} plan={plan} />
      ) : (
        <p role="status">Finding the jobs that would run…</p>
      )}
      {progress !== undefined && (
        <p role="status">Retried {some(progress, "job")} so far. Keep this dialog open.</p>
      )}
    </Form>
  );
}

function Plan({ of, plan }: { of: Repair; plan: RepairReport }) {
  const retried = num(plan.retried),
    jobs = (plan.jobs ?? []).toSorted((a, b) => num(a.origin ?? a.id) - num(b.origin ?? b.id));
  return (
    <>
      {retried ? (
        <p>
          <b>
            {plan.inProgress && "At least "}
            {some(retried, "job")} will run again.
          </b>{" "}
          {repair.explanation}
        </p>
      ) : (
        <p role="status">A repair would retry no job.</p>
      )}
      {of.skipped && <p class="sub">{of.skipped}</p>}
      <Refusal report={plan} words="cannot be retried" />
      {plan.refused && retried > 0 && (
        <p class="sub">Jobs that require its success will be cancelled again.</p>
      )}
      {jobs.length > 0 && (
        <div class="scroll repair-jobs" tabIndex={0} role="group" aria-label="Jobs that will run">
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
              {jobs.map((job) => (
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
      )}
      {retried > jobs.length && jobs.length > 0 && <p class="sub">and {count(retried - jobs.length)} more</p>}
      {retried > 0 && <Command text={of.command} />}
    </>
  );
}

function Refusal({ report: { refused }, words }: { report: RepairReport; words: string }) {
  if (!refused) return null;
  const id = refused.metadata!["job"]!;
  return (
    <p class="failed text" role="alert">
      <b>
        Job <JobLink id={id} /> {words}:
      </b>{" "}
      <Said text={refused.message?.replace(/^the repair cannot retry job \d+: /, "")} />
    </p>
  );
}

const Result = ({ of, report }: { of: Repair; report: RepairReport }) => (
  <Form
    title={`${of.title}: ${report.refused ? "incomplete" : report.inProgress ? "in progress" : "done"}`}
    submit={() => Promise.resolve()}
  >
    <p role="status">
      The repair {report.inProgress ? "has so far retried" : "retried"} {some(num(report.retried), "job")}.
      {report.inProgress && " The cluster continues it, even if you close this page."}
    </p>
    <Refusal report={report} words="was not retried" />
    {report.refused && <p class="sub">Once that is resolved, repair again to continue.</p>}
  </Form>
);
