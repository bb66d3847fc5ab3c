import { useMemo, useState } from "preact/hooks";
import type { Job, Step } from "./api.js";
import { live } from "./live.js";
import { At, Glyph, JobLink, Panel, Said, Since } from "./parts.js";
import { Outcomes } from "./pipeline.js";
import { to } from "./route.js";
import { RowDetails } from "./timeline-details.js";
import { type AttemptList, useParts } from "./timeline-parts.js";
import { type Axis, axisOf, type Row, rowsOf } from "./timeline-rows.js";
import "./timeline.css";
import { clock, count, duration, num, some, span } from "./words.js";

// Everything that happened to a job, over time.

/** pageRows is the number of rows in the document. Above searchRows, the rows can be searched. */
const pageRows = 40,
  searchRows = 16;

export const childrenAddress = (parent: string, states = ""): string =>
  to("jobs", { f: `parent:${parent}${states && " state:" + states}` });

export function Timeline({ job, attempts, history }: { job: Job; attempts?: AttemptList; history: Step[] }) {
  const { data, error } = useParts(job),
    [search, setSearch] = useState("");
  const all = useMemo(
      () =>
        data || error
          ? rowsOf(
              job,
              { checkpoints: [], children: [], ...data, attempts: attempts?.attempts ?? [], history },
              live.now(),
            )
          : [],
      [job, attempts, history, data, error],
    ),
    axis = useMemo(() => axisOf(all), [all]);
  const rows = useMemo(() => {
    const words = search.toLowerCase().split(/\s+/);
    return all.filter(({ type, name, note = "", status }) => {
      const text = `${type} ${name} ${note} ${status}`.toLowerCase();
      return words.every((word) => text.includes(word));
    });
  }, [all, search]);
  if (job.redacted && !all.length) return null;
  const { children } = job,
    parent = job.origin ?? job.id,
    problem = error?.message ?? attempts?.error,
    steps = all.filter(({ type, state }) => type === "step" && state === "succeeded").length;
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
      {problem && (
        <p class="pad sub" role="status">
          The timeline may be incomplete: {problem}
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
      {(all.length > searchRows || search) && (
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
      {!data && !error && <p class="pad sub">Loading…</p>}
      {rows.length > 0 && <Chart key={search} job={job} rows={rows} axis={axis} />}
      <p class="timeline-note small dim">
        {axis.gaps.length > 0 && (
          <span class="hide">Hatched periods, in which nothing ran, are shortened. </span>
        )}
        {!!attempts?.omitted &&
          `${some(attempts.omitted, "earlier attempt is", "earlier attempts are")} no longer kept. `}
        {job.currentJob && (steps > 0 || job.failedStep) && (
          <>
            Steps and signals that its retry, job <JobLink id={job.currentJob} />, has forgotten are not
            shown.
          </>
        )}
      </p>
    </Panel>
  );
}

const percent = (part: number): string => `${(100 * part).toFixed(2)}%`;
const between = ({ place }: Axis, from: number, to: number) => ({
  "--x": percent(place(from)),
  "--w": percent(place(to) - place(from)),
});

function Chart({ job, rows, axis }: { job: Job; rows: Row[]; axis: Axis }) {
  // The newest rows are shown until the reader opens one or turns the page.
  const [chosen, choose] = useState(Infinity),
    last = Math.max(0, rows.length - pageRows),
    first = Math.max(0, Math.min(chosen, last));
  // The oldest time is the widest, because it is the first to have a date.
  const timeWidth = 8.5 * clock(rows[first]!.waited, live.now()).length;
  const turn = (label: string, target: number, possible: boolean) => (
    <button type="button" aria-disabled={!possible || undefined} onClick={() => choose(target)}>
      {label}
    </button>
  );
  return (
    <div class="timeline-chart" style={{ "--time-width": `${timeWidth}px` }}>
      {last > 0 && (
        <div class="timeline-pages row">
          {turn("Oldest", 0, first > 0)}
          {turn("Earlier", first - pageRows, first > 0)}
          {turn("Later", first + pageRows, first < last)}
          {turn("Newest", Infinity, first < last)}
          <span class="sub" role="status">
            Rows {count(first + 1)} to {count(first + pageRows)}
          </span>
        </div>
      )}
      <div class="timeline-axis small dim">
        <span class="timeline-time">Time</span>
        <span>Name</span>
        <span class="timeline-status">State</span>
        <span class="timeline-track num">{axis.begin > 0 && `+${duration(axis.end - axis.begin)}`}</span>
        <span class="num">Duration</span>
        <span class="num timeline-cost">Cost</span>
      </div>
      <ul aria-label="Rows of the timeline">
        {rows.slice(first, first + pageRows).map((row) => (
          <Item key={row.key} job={job} row={row} axis={axis} opened={() => choose(first)} />
        ))}
      </ul>
    </div>
  );
}

function Item({ job, row, axis, opened }: { job: Job; row: Row; axis: Axis; opened: () => void }) {
  const [open, setOpen] = useState(false);
  return (
    <li class={`timeline-${row.type}`}>
      <details
        onToggle={({ currentTarget }) => {
          setOpen(currentTarget.open);
          if (currentTarget.open) opened();
        }}
      >
        <summary class="timeline-line">
          <span class="timeline-time dim">
            <At ms={row.waited} />
          </span>
          {row.type === "event" ? (
            <span class="timeline-name sub">
              <span>
                <Said text={row.name} />
              </span>
            </span>
          ) : (
            <Line row={row} axis={axis} />
          )}
        </summary>
        {open && <RowDetails job={job} row={row} />}
      </details>
    </li>
  );
}

function Line({ row, axis }: { row: Row; axis: Axis }) {
  const { type, name, note, state, status, waited, from } = row,
    works = type === "attempt" || type === "step" || row.to > from,
    isPoint = !works && (!!row.checkpoint || state === "timed_out"),
    began = works ? from : waited;
  return (
    <>
      <span class="timeline-name">
        {type !== "attempt" && <span class="timeline-type dim small">{type}</span>}
        <span class="timeline-title" title={name}>
          {name}
        </span>
        {note && <span class="timeline-remark sub small">{note}</span>}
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
        {row.ongoing ? <Since ms={began} /> : (works || from > waited) && duration(row.to - began)}
      </span>
      <span class="num nw sub timeline-cost">{row.cost && count(row.cost)}</span>
    </>
  );
}
