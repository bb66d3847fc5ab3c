import type { VNode } from "preact";
import { useMemo, useState } from "preact/hooks";
import { read, reasonOf } from "./api.js";
import { Chart } from "./chart.js";
import { type Figure, figures } from "./figures.js";
import "./history.css";
import { live, timerOnly, useReading } from "./live.js";
import { Boundary } from "./parts.js";
import { go, prefixFilter, usePlace } from "./route.js";
import { gaps, type Step, type Timeline, timeline } from "./series.js";
import { minute, some } from "./words.js";

// The panel of charts for the cluster or for one queue.

const ranges = { hour: "Last hour", day: "Last day" } as const;
type Range = keyof typeof ranges;

/** readHistory returns null if the node's version has no history. */
async function readHistory(queue: string, range: Range, signal: AbortSignal): Promise<Timeline | null> {
  const request = {
    queue,
    prefix: queue ? "" : prefixFilter(),
    range: `HISTORY_RANGE_${range.toUpperCase()}`,
  };
  try {
    return timeline(await read("HistoryService/GetHistory", request, signal));
  } catch (error) {
    if (reasonOf(error) === "UNKNOWN_METHOD") return null;
    throw error;
  }
}

function selectRange(range: Range): void {
  const url = new URL(location.href);
  if (range === "hour") url.searchParams.delete("range");
  else url.searchParams.set("range", range);
  go(url.href, { replace: true });
}

/** History charts one queue, or without a queue all that the caller can see. It polls every 5 s. */
export function History({ queue = "" }: { queue?: string }): VNode {
  const range: Range = usePlace().query.get("range") === "day" ? "day" : "hour";
  const { data, error } = useReading(
    `history ${range} ${queue}`,
    (signal) => readHistory(queue, range, signal),
    timerOnly,
  );
  // The cursor is kept as a time, so that it stays on its step when the charts advance.
  const [cursorMs, setCursorMs] = useState(0);
  const cursor = data?.steps.findIndex((step) => step.startMs === cursorMs) ?? -1;
  return (
    <section class="panel history" aria-label="History">
      <header>
        <h2>History</h2>
        <span class="history-time small sub grow">{data && cursorText(data, cursor)}</span>
        {data !== null && (
          <span class="history-ranges" role="group" aria-label="Time range">
            {(Object.keys(ranges) as Range[]).map((one) => (
              <button key={one} type="button" aria-pressed={one === range} onClick={() => selectRange(one)}>
                {ranges[one]}
              </button>
            ))}
          </span>
        )}
      </header>
      {error && (
        <p class="pad sub" role="status">
          History could not be {data ? "updated" : "loaded"}: {error.message}
        </p>
      )}
      {data === null && (
        <p class="pad sub">This node runs a version that keeps no history. Upgrade it to see charts.</p>
      )}
      {data === undefined && !error && <p class="history-loading pad dim">Loading history…</p>}
      {data && (
        <Boundary what="The charts">
          <Charts time={data} cursor={cursor} onCursor={(i) => setCursorMs(data.steps[i]?.startMs ?? 0)} />
        </Boundary>
      )}
    </section>
  );
}

const period = (startMs: number, endMs: number): string =>
  `${minute(startMs, live.now())} to ${minute(endMs, startMs)}`;

function stepNote(time: Timeline, { startMs, endMs, point }: Step): string {
  const changed = time.leaderChangesMs.some((ms) => ms >= startMs && ms < endMs);
  return (point ? "" : ", no data") + (changed ? ", leader changed" : "");
}

function cursorText(time: Timeline, cursor: number): string {
  const step = time.steps[cursor];
  return step ? period(step.startMs, step.endMs) + stepNote(time, step) : "Latest values";
}

function Charts(p: { time: Timeline; cursor: number; onCursor: (index: number) => void }): VNode {
  const { time, cursor, onCursor } = p;
  const all = useMemo(() => figures(time), [time]);
  const [tableOpen, setTableOpen] = useState(false);
  const press = (event: KeyboardEvent): void => {
    const last = time.steps.length - 1;
    const next: Record<string, number> = {
      ArrowLeft: cursor < 0 ? last : Math.max(0, cursor - 1),
      ArrowRight: cursor < 0 ? last : Math.min(last, cursor + 1),
      Home: 0,
      End: last,
      Escape: -1,
    };
    const index = next[event.key];
    if (index === undefined || event.altKey || event.metaKey || event.ctrlKey) return;
    event.preventDefault();
    onCursor(index);
  };
  return (
    <>
      <div
        class="history-charts"
        role="group"
        aria-label="Charts. The left and right arrow keys move the cursor."
        tabIndex={0}
        onKeyDown={press}
        onBlur={() => onCursor(-1)}
      >
        {all.map((figure) => (
          <Chart key={figure.title} figure={figure} time={time} cursor={cursor} onCursor={onCursor} />
        ))}
      </div>
      <footer class="small sub">
        <Notes time={time} />
        <span class="grow" />
        <button
          type="button"
          class="quiet"
          aria-expanded={tableOpen}
          onClick={() => setTableOpen(!tableOpen)}
        >
          {tableOpen ? "Hide table" : "Show as table"}
        </button>
      </footer>
      {tableOpen && <Table time={time} all={all} />}
    </>
  );
}

/** Notes explains the marks on the charts, and says in text when the latest of each occurred. */
function Notes({ time }: { time: Timeline }): VNode {
  const changes = time.leaderChangesMs,
    missing = gaps(time).filter(([startMs]) => startMs > time.beginsMs),
    now = live.now();
  return (
    <>
      {changes.length > 0 && (
        <span>
          <i class="history-leader" aria-hidden="true" />
          {changes.length > 1
            ? `${some(changes.length, "leader change")}, the last`
            : "Leader change"} at {minute(changes.at(-1), now)}
        </span>
      )}
      {missing.length > 0 && (
        <span>
          <i class="history-gap" aria-hidden="true" />
          No data from {period(...missing.at(-1)!)}
          {missing.length > 1 && ` and in ${some(missing.length - 1, "earlier period")}`}
        </span>
      )}
      {time.beginsMs > 0 && <span>This node has no data from before {minute(time.beginsMs, now)}</span>}
    </>
  );
}

function Table({ time, all }: { time: Timeline; all: Figure[] }): VNode {
  const rows = useMemo(
    () =>
      time.steps.map((step, i) => (
        <tr key={step.startMs}>
          <th scope="row">{minute(step.startMs, live.now()) + stepNote(time, step)}</th>
          {all.flatMap(({ lines, format }) =>
            lines.map(({ values }) => (
              <td class="num nw">{values[i] === null ? "–" : format(values[i]!)}</td>
            )),
          )}
        </tr>
      )),
    [time, all],
  );
  return (
    <div class="history-table small" tabIndex={0} role="group" aria-label="History as a table">
      <table>
        <thead>
          <tr>
            <th rowSpan={2}>Time</th>
            {all.map(({ title, unit, lines }) => (
              <th key={title} colSpan={lines.length} class="num">
                {title}, {unit}
              </th>
            ))}
          </tr>
          <tr>{all.flatMap(({ lines }) => lines.map(({ label }) => <th class="num">{label}</th>))}</tr>
        </thead>
        <tbody>{rows.toReversed()}</tbody>
      </table>
    </div>
  );
}
