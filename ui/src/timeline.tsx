import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Attempt, type Job, type JobCheckpoint, read } from "./api.js";
import { Preformatted } from "./attempts.js";
import { live, timerOnly, useReading } from "./live.js";
import { ask, At, Glyph, JobLink, Panel } from "./parts.js";
import { indentJson, textOf } from "./payload.js";
import { Outcomes } from "./pipeline.js";
import { to } from "./route.js";
import { type Axis, axisOf, type Parts, type Row, rowsOf } from "./timeline-rows.js";
import "./timeline.css";
import { bytes, count, duration, num, some, span } from "./words.js";

// A job's attempts, steps, children and signals over time.

const pageSize = 1000;
/** Only the rows in sight, and spareRows on each side, are in the document. rowPx is also in timeline.css. */
const rowPx = 28,
  rowsInSight = 16,
  spareRows = 10;

export const childrenAddress = (parent: string, states = ""): string =>
  to("jobs", { f: `parent:${parent}${states && " state:" + states}` });

export const hasTimeline = (job: Job, attempts: Attempt[]): boolean =>
  !job.redacted &&
  !!(
    job.checkpoints ??
    job.children ??
    job.suspension ??
    attempts.some(({ outcome }) => outcome === "suspended")
  );

/** readParts reads no values. */
async function readParts({ id, ...job }: Job, signal: AbortSignal): Promise<Parts> {
  const parts: Parts = { checkpoints: [], children: [] };
  for (let after = job.checkpoints ? "" : undefined; after !== undefined;) {
    const page = await read("ResumeService/ListCheckpoints", { id, after, limit: pageSize }, signal);
    parts.checkpoints.push(...(page.checkpoints ?? []));
    after = page.nextAfter;
  }
  for (let afterId = job.children && "0"; afterId;) {
    const request: object = { id, children: true, afterId, limit: pageSize },
      page = await read("DependencyService/ListPrerequisites", request, signal);
    parts.children.push(...(page.jobs ?? []));
    afterId = page.nextAfterId;
  }
  return parts;
}

function useParts(job: Job) {
  const isLarge = num(job.checkpoints) + num(job.children?.total) > pageSize,
    changes = !job.finishedMs || num(job.children?.unfinished) > 0;
  // A save has no event, and an event does not name the parent of its job.
  const reading = useReading(
    "timeline " + job.id,
    (signal) => readParts(job, signal),
    changes && !isLarge ? () => true : timerOnly,
    !changes ? 60_000 : isLarge ? 15_000 : 2000,
  );
  const seen = useRef(job.state);
  useEffect(() => {
    if (seen.current !== job.state) reading.again();
    seen.current = job.state;
  }, [job.state]);
  return reading;
}

export function Timeline({ job, attempts }: { job: Job; attempts: Attempt[] }) {
  const { data, error } = useParts(job),
    [search, setSearch] = useState("");
  const all = useMemo(() => (data ? rowsOf(job, attempts, data, live.now()) : []), [job, attempts, data]),
    axis = useMemo(() => axisOf(all), [all]);
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(/\s+/);
    return all.filter(({ type, name, status }) => {
      const text = `${type} ${name} ${status}`.toLowerCase();
      return words.every((word) => text.includes(word));
    });
  }, [all, search]);
  const { children } = job,
    parent = job.origin ?? job.id,
    steps = all.filter(({ type }) => type === "step").length;
  return (
    <Panel
      title="Timeline"
      class="timeline"
      note={
        <>
          <span class="sub">
            {[steps && some(steps, "saved step"), job.totalCost && `total cost ${count(job.totalCost)}`]
              .filter(Boolean)
              .join(", ")}
          </span>
          <span class="grow" />
          {children && (
            <a href={childrenAddress(parent)}>List {some(num(children.total), "child", "children")}</a>
          )}
        </>
      }
    >
      {error && (
        <p class="pad sub" role="status">
          The timeline could not be {data ? "updated" : "loaded"}: {error.message}
        </p>
      )}
      {children && (
        <div class="pad">
          <Outcomes
            of={children}
            label="Finished children"
            address={(states) => childrenAddress(parent, states)}
          />
        </div>
      )}
      {(all.length > rowsInSight || search) && (
        <div class="timeline-search row">
          <input
            type="search"
            aria-label="Search the timeline"
            placeholder="Search by name, type or state"
            value={search}
            autocomplete="off"
            spellcheck={false}
            onInput={(event) => setSearch(event.currentTarget.value)}
          />
          <span class="sub" role="status">
            {search && `${count(rows.length)} of `}
            {some(all.length, "row")}
          </span>
        </div>
      )}
      {rows.length > 0 && <Chart key={search} id={job.id} rows={rows} axis={axis} />}
      {data && (axis.gaps.length > 0 || job.state === "JOB_STATE_SUCCEEDED") && (
        <p class="timeline-note small dim">
          {axis.gaps.length > 0 && "Hatched periods, in which nothing ran, are shortened. "}
          {job.state === "JOB_STATE_SUCCEEDED" && "Steps and signals were deleted when the job succeeded."}
        </p>
      )}
    </Panel>
  );
}

const percent = (part: number): string => `${(100 * part).toFixed(2)}%`;
const between = ({ place }: Axis, from: number, to: number) => ({
  "--x": percent(place(from)),
  "--w": percent(place(to) - place(from)),
});

function Chart({ id, rows, axis }: { id: string; rows: Row[]; axis: Axis }) {
  const [top, setTop] = useState(0),
    first = Math.max(0, Math.min(top, rows.length - rowsInSight) - spareRows);
  return (
    <div
      class="timeline-chart"
      tabIndex={0}
      role="group"
      aria-label="Chart"
      onScroll={(event) => setTop(Math.floor(event.currentTarget.scrollTop / rowPx))}
    >
      <div class="timeline-axis small dim">
        <span>Name</span>
        <span class="timeline-status">State</span>
        <span class="timeline-times">
          <At ms={axis.begin} />
          <span>+{duration(axis.end - axis.begin)}</span>
        </span>
        <span class="num">Duration</span>
        <span class="num timeline-cost">Cost</span>
      </div>
      <ul aria-label="Attempts, steps, children and signals" style={{ "--rows": String(rows.length) }}>
        {rows.slice(first, first + rowsInSight + 2 * spareRows).map((row, i) => (
          <li
            key={row.key}
            class={`timeline-${row.type}`}
            aria-setsize={rows.length}
            aria-posinset={first + i + 1}
            style={{ "--row": String(first + i) }}
          >
            <Line id={id} row={row} axis={axis} />
          </li>
        ))}
      </ul>
    </div>
  );
}

function Line({ id, row, axis }: { id: string; row: Row; axis: Axis }) {
  const { type, name, state, status, waited, from, checkpoint } = row,
    works = type === "attempt" || type === "step" || row.to > from,
    isPoint = !works && (type === "cursor" || !!checkpoint || state === "timed_out");
  return (
    <>
      <span class="timeline-name">
        {type !== "attempt" && <span class="dim small">{type}</span>}
        {row.job ? (
          <a href={to(["jobs", row.job])} title={name}>
            {name}
          </a>
        ) : checkpoint ? (
          <button type="button" title={name} onClick={() => showValue(id, row, checkpoint)}>
            {name}
          </button>
        ) : (
          <span title={name}>{name}</span>
        )}
      </span>
      <span class={`st ${state}`} title={status}>
        <Glyph of={state} />
        <span class="timeline-status">{status}</span>
      </span>
      <span class={`timeline-track ${state}`} aria-hidden="true">
        {axis.gaps.map((gap) => (
          <i
            key={gap.from}
            class="timeline-gap"
            title={`nothing ran for ${span(gap.to - gap.from)}`}
            style={between(axis, gap.from, gap.to)}
          />
        ))}
        {from > waited && (
          <i
            class="timeline-wait"
            title={`waited ${duration(from - waited)}`}
            style={between(axis, waited, from)}
          />
        )}
        {(works || isPoint) && (
          <i class={works ? "timeline-work" : "timeline-point"} style={between(axis, from, row.to)} />
        )}
      </span>
      <span class="num nw sub">
        {works ? duration(row.to - from) : from > waited && duration(from - waited)}
      </span>
      <span class="num nw sub timeline-cost">{row.cost && count(row.cost)}</span>
    </>
  );
}

function showValue(id: string, { type, name }: Row, checkpoint: JobCheckpoint): void {
  ask({
    title: `Value of the ${type}`,
    body: <Value key={`${type} ${name}`} id={id} checkpoint={checkpoint} />,
  });
}

function Value({ id, checkpoint }: { id: string; checkpoint: JobCheckpoint }) {
  const [found, setFound] = useState<{ checkpoints?: JobCheckpoint[]; error?: string }>();
  useEffect(() => {
    read("ResumeService/ListCheckpoints", {
      id,
      type: checkpoint.type,
      name: checkpoint.name,
      values: true,
    }).then(setFound, (error: Error) => setFound({ error: error.message }));
  }, []);
  const current = found?.checkpoints?.[0],
    { name, savedMs, job, attempt, by, sizeBytes } = current ?? checkpoint,
    isSignal = checkpoint.type === "CHECKPOINT_TYPE_SIGNAL";
  return (
    <>
      <p class="text">
        <b>{name}</b>
      </p>
      <p class="sub text">
        {bytes(sizeBytes)}, {isSignal ? "received" : "saved"} <At ms={savedMs} />
        {isSignal ? by && ` from ${by}` : ` by attempt ${num(attempt)}`}
        {job && job !== id && (
          <>
            , inherited from job <JobLink id={job} />
          </>
        )}
      </p>
      {current?.value ? (
        <Preformatted text={indentJson(textOf(current.value))} />
      ) : (
        <p role="status">
          {!found
            ? "Loading…"
            : found.error
              ? `The value could not be loaded: ${found.error}`
              : current
                ? "The value is empty."
                : "The value has been deleted."}
        </p>
      )}
    </>
  );
}
