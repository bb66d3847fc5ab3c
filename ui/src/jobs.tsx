import { useEffect, useState } from "preact/hooks";
import { type Alert, type Job, type JobFilter, type QueueCounts, read } from "./api.js";
import { BulkButtons } from "./bulk-form.js";
import { matchingJobs, maxLooked, selectedJobs } from "./bulk.js";
import { hasFormat10, knownStatus } from "./format-version.js";
import { Empty, Page } from "./frame.js";
import { canWrite } from "./job-actions.js";
import { NewJob } from "./job-forms.js";
import { JobState, JobTable } from "./job-table.js";
import { live, useLive, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Panel, stateOf, useSteady } from "./parts.js";
import { go, prefixFilter, to, usePlace } from "./route.js";
import { NoMatches } from "./search.js";
import {
  count,
  errorLine,
  filterNames,
  flagsOf,
  listsFailures,
  parse,
  retriedCount,
  shownStates,
  showsRetried,
  some,
  stateCount,
  stateFlags,
  withRetried,
  without,
} from "./words.js";

// Jobs by a filter line, and what can be done to all that match.

const pageSize = 50;
/** maxSearchSteps is the number of requests after which a search is reported as partial. */
const maxSearchSteps = 4;

interface Found {
  jobs: Job[];
  older: string;
  /** partial is true if the search stopped at its scan limit before the page was full. */
  partial: boolean;
  /** counts by state, where the filter is one for which the cluster keeps them. */
  counts?: QueueCounts;
}

/** list fills a page in short steps, so that no request keeps the node busy for long. */
async function list(filter: JobFilter, before: string, signal: AbortSignal): Promise<Found> {
  const found: Found = { jobs: [], older: before, partial: true };
  for (let step = 0; step < maxSearchSteps && found.partial; step++) {
    const request = {
      filter,
      limit: pageSize - found.jobs.length,
      beforeId: found.older || undefined,
      reasons: true,
      maxLooked,
      queuePrefix: prefixFilter(),
    };
    const page = await read("JobService/List", request, signal);
    found.jobs.push(...(page.jobs ?? []));
    found.older = page.nextBeforeId ?? "";
    found.partial = !!page.partial;
  }
  return found;
}

const statesOf = (filter: JobFilter): string[] =>
  stateFlags.some((flag) => filter[flag])
    ? stateFlags.filter((flag) => filter[flag])
    : (filter.states ?? []).map((state) => stateOf({ state }));

/** parseLine assumes an upgraded cluster until the status is known. No request is made before that. */
const parseLine = (line: string, status = live.status) =>
  parse(line, live.now(), !status || hasFormat10(status));

async function readTotals(signal: AbortSignal): Promise<QueueCounts> {
  const prefix = prefixFilter();
  if (!prefix) return (await read("ClusterService/Status", {}, signal)).totals?.jobs ?? {};
  return (await read("QueueService/ListQueues", { prefix, limit: 1 }, signal)).counts ?? {};
}

async function find(line: string, before: string, signal: AbortSignal): Promise<Found> {
  const { filter } = parseLine(line, await knownStatus(signal));
  const rest = Object.keys(filter).filter((name) => !["states", "notRetried", ...stateFlags].includes(name));
  const byQueue = rest.length === 1 && filter.queue;
  const [page, counts] = await Promise.all([
    list(filter, before, signal),
    byQueue && byQueue.startsWith(prefixFilter())
      ? read("QueueService/GetQueue", { name: filter.queue }, signal).then(
          (answer) => answer.queue.counts ?? {},
          () => undefined, // there is no such queue
        )
      : rest.length
        ? undefined
        : readTotals(signal),
  ]);
  return { ...page, counts };
}

/** mayShow tells whether the filter lets through the jobs that an alert is about. */
function mayShow({ states, queue, retrying }: JobFilter, one: Alert): boolean {
  if (queue && queue !== one.queue) return false;
  if (one.kind === "attempts_failing") return !states || !!retrying;
  const state = one.kind === "failing" ? "JOB_STATE_FAILED" : "JOB_STATE_PENDING";
  return !!one.job && (!states || states.includes(state));
}

export function Jobs() {
  const { query } = usePlace(),
    line = query.get("f") ?? "",
    before = query.get("before") ?? "";
  const { filter, wrong } = parseLine(line, useLive().status);
  const reading = useReading(`jobs ${line} ${before}`, (signal) => find(line, before, signal)),
    { data } = reading;
  const view = `${prefixFilter()} ${line} ${before}`,
    [outcome, setOutcome] = useState("");
  useEffect(() => setOutcome(""), [view]);
  const done = (text: string): void => {
    setOutcome(text);
    reading.again();
  };
  const nothing = data && !data.jobs.length && !before && !data.older;
  return (
    <Page
      title="Jobs"
      of={reading}
      command={`fairlane job list ${flagsOf(line, filter.notRetried)}`.trim()}
      acts={<NewJob queue={filter.queue} />}
    >
      {!before && <Needs about={(one) => mayShow(filter, one)} />}
      <Filter line={line} />
      <States line={line} filter={filter} found={data} isWhole={!before && !data?.older} />
      {hasFormat10() && listsFailures(filter) && (
        <Retried line={line} filter={filter} counts={data?.counts} />
      )}
      {wrong.length > 0 && (
        <p class="row failed text" role="alert">
          {wrong.join(" ")}
        </p>
      )}
      <p class="job-outcome text" role="status">
        {outcome || undefined}
      </p>
      {nothing && !line && (prefixFilter() ? <NoMatches of="jobs" /> : <Empty of="jobs" />)}
      {nothing && line && (
        <Panel label="No results">
          <div class="empty">
            <b>No jobs match the filter{prefixFilter() && ` and the prefix ${prefixFilter()}`}.</b>
            <span class="sub">
              You can enter a job ID, or filter by {filterNames}. Payloads are not searched.
            </span>
            <div>
              <a class="btn" href={to("jobs")}>
                Clear the filter
              </a>
            </div>
          </div>
        </Panel>
      )}
      {data && !nothing && <Results key={view} found={data} line={line} before={before} done={done} />}
    </Page>
  );
}

function States(p: { line: string; filter: JobFilter; found?: Found; isWhole: boolean }) {
  const { line, found } = p,
    chosen = statesOf(p.filter),
    rest = without(line, "state");
  const countOf = (state: string): number | undefined => {
    if (!found?.counts) return undefined;
    // The two responses are some milliseconds apart: where the list is whole, its own number is shown.
    if (p.isWhole && chosen.join() === state) return found.jobs.length;
    if (state === "suspended") return undefined; // the cluster does not count them
    return stateCount(found.counts, state, hasFormat10() && !showsRetried(line));
  };
  return (
    <div class="chips" role="group" aria-label="State">
      {(hasFormat10() ? shownStates.toSpliced(1, 0, "suspended") : shownStates).map((state) => {
        const on = chosen.includes(state),
          jobs = countOf(state);
        return (
          <a
            key={state}
            class="chip"
            href={to("jobs", { f: on ? rest : `state:${state} ${rest}`.trim() })}
            aria-current={on}
          >
            <JobState of={state} />
            {jobs !== undefined && <span>{count(jobs)}</span>}
          </a>
        );
      })}
    </div>
  );
}

/** Retried switches a list of failures between the open ones and all. */
function Retried({ line, filter, counts }: { line: string; filter: JobFilter; counts?: QueueCounts }) {
  const hidden = statesOf(filter).reduce((sum, state) => sum + retriedCount(counts, state), 0),
    rest = without(line, "retried");
  if (!filter.notRetried)
    return (
      <p class="sub">
        Jobs that were already retried are included. <a href={to("jobs", { f: rest })}>Hide retried jobs</a>
      </p>
    );
  if (counts && !hidden) return null;
  return (
    <p class="sub">
      Jobs that were already retried are hidden.{" "}
      <a href={to("jobs", { f: `${rest} ${withRetried}` })}>
        Show {counts ? some(hidden, "retried job") : "retried jobs"}
      </a>
    </p>
  );
}

function heading({ jobs, older, partial }: Found, before: string): string {
  if (!jobs.length) return partial ? "No matches so far" : "No more matches";
  if (before) return `${some(jobs.length, "job")} before ${before}`;
  return older ? `The newest ${some(jobs.length, "job")}` : some(jobs.length, "matching job");
}

/** useRows keeps the rows in place while some are selected, so that new jobs cannot push them off the page. */
function useRows(jobs: Job[]) {
  const steady = useSteady(jobs, (job) => job.id),
    [selection, setSelection] = useState<{ rows: Job[]; selected: Job[] }>();
  const current = (row: Job): Job => jobs.find(({ id }) => id === row.id) ?? row,
    rows = selection?.rows.map(current) ?? steady.rows;
  return {
    ...steady,
    rows,
    gone: rows.filter((row) => !jobs.includes(row)).map(({ id }) => id),
    selected: selection?.selected.map(current) ?? [],
    select: (selected: Job[]) => setSelection(selected.length ? { rows, selected } : undefined),
  };
}

function Results(p: { found: Found; line: string; before: string; done: (outcome: string) => void }) {
  const { found, line, before } = p,
    { filter, wrong } = parseLine(line, useLive().status),
    { rows, gone, hold, waiting, show, selected, select } = useRows(found.jobs);
  const older = to("jobs", { f: line, before: found.older }),
    hasNextPage = found.older && !found.partial,
    // A bulk change knows no prefix, so it would also reach other teams' jobs unless it names a queue.
    withinPrefix = (filter.queue ?? "").startsWith(prefixFilter()),
    canChangeAll = withinPrefix && Object.keys(filter).length > 0 && !wrong.length && canWrite(filter.user);
  const done = (outcome: string): void => {
    select([]);
    show();
    p.done(outcome);
  };
  return (
    <Panel label="Jobs">
      {selected.length > 0 ? (
        <header class="job-toolbar has-selection">
          <b>{selected.length} selected</b>
          <button type="button" class="quiet" onClick={() => select([])}>
            Clear selection
          </button>
          <span class="grow" />
          <span class="job-actions">
            <BulkButtons
              jobs="selected jobs"
              target={(action) => selectedJobs(action, selected)}
              done={done}
            />
          </span>
        </header>
      ) : (
        <header class="job-toolbar">
          <span>{heading(found, before)}</span>
          {waiting > 0 && (
            <button type="button" class="new" onClick={show}>
              {waiting} new
            </button>
          )}
          <span class="grow" />
          {canChangeAll && (
            <span class="job-actions">
              <span class="sub">All matches:</span>
              <BulkButtons
                jobs="all matching jobs"
                target={(action) => matchingJobs(action, filter, line, live.now())}
                done={done}
              />
            </span>
          )}
        </header>
      )}
      {found.partial && (
        <p class="partial-search row" role="status">
          <span>
            <b>This search is partial.</b> Jobs with an ID below {found.older} have not been searched.
          </span>
          <a class="btn" href={older}>
            Continue search
          </a>
        </p>
      )}
      <Errors jobs={found.jobs} line={line} />
      {rows.length > 0 && (
        <JobTable jobs={rows} gone={gone} hold={hold} selected={selected} select={select} />
      )}
      {(hasNextPage || before) && (
        <div class="pad row">
          {before && (
            <a class="btn" href={to("jobs", { f: line })}>
              Newest
            </a>
          )}
          {hasNextPage && (
            <a class="btn" href={older}>
              Older
            </a>
          )}
        </div>
      )}
    </Panel>
  );
}

function Filter({ line }: { line: string }) {
  const [text, setText] = useState(line);
  useEffect(() => setText(line), [line]);
  return (
    <form
      class="filter"
      role="search"
      onSubmit={(event) => {
        event.preventDefault();
        go(to("jobs", { f: text.trim() }));
      }}
    >
      <input
        id="filter"
        aria-label="Filter"
        value={text}
        placeholder={
          'A job ID, or state:failed queue:image user:ana worker:gpu-1 key:order-7 error:"timed out" since:2h'
        }
        autocomplete="off"
        spellcheck={false}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <button>Filter</button>
    </form>
  );
}

/** Errors folds equal ones into a line: what broke, how often, and where if that is always the same. */
function Errors({ jobs, line }: { jobs: Job[]; line: string }) {
  const groups = new Map<string, Job[]>();
  for (const job of jobs) {
    const error = errorLine(job.error ?? "");
    if (error && stateOf(job) !== "running" && !job.retriedAs)
      groups.set(error, [...(groups.get(error) ?? []), job]);
  }
  if (groups.size < 2 || !/state:(failed|timed_out|retrying)/.test(line)) return null;
  return (
    <ul class="errs">
      {[...groups]
        .sort((a, b) => b[1].length - a[1].length)
        .slice(0, 8)
        .map(([error, all]) => (
          <li key={error}>
            <b>{all.length}</b>
            <span class="error-group" title={error}>
              <code>{error}</code>
              {all[0]!.worker && all.every((job) => job.worker === all[0]!.worker) && (
                <span class="sub"> all on {all[0]!.worker}</span>
              )}
            </span>
          </li>
        ))}
    </ul>
  );
}
