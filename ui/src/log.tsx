import { type FairlaneError, type LogEntry, read, reasonOf } from "./api.js";
import { Page } from "./frame.js";
import { live, timerOnly, useReading } from "./live.js";
import { At, JobLink, may, Panel, Said } from "./parts.js";
import { to, usePlace } from "./route.js";
import { bytes, count, num, some } from "./words.js";

// What was agreed, in words, with output and heartbeats folded.

const page = 300;

interface Log {
  entries: LogEntry[];
  first: number;
  last: number;
}

async function readLog(at: number, signal: AbortSignal): Promise<Log> {
  const part = (from: number) => read("ClusterService/ReadLog", { from: String(from), limit: page }, signal);
  const log = await part(at ? Math.max(1, at - page / 2) : 0).catch((error: FairlaneError) => {
    // The node no longer has that much before it: then from its first entry on.
    const first = num(error.metadata?.["first"]);
    if (reasonOf(error) !== "LOG_COMPACTED" || at < first) throw error;
    return part(first);
  });
  return { entries: (log.entries ?? []).reverse(), first: num(log.firstIndex), last: num(log.lastIndex) };
}

/** isQuiet: a line that says only that something lives. */
const isQuiet = (line: string): boolean => /^(heartbeat|output|append|clock)/.test(line);

/** sized: the log has memory in bytes, of jobs and of lanes. */
const sized = (line: string): string =>
  line.replace(/(\bmemory=|:\d+@)(\d+)/g, (_, what: string, n: string) => what + bytes(n).replace(" ", ""));

interface Group {
  entry: LogEntry;
  lines: string[];
  /** folded entries. */
  quiet: number;
  /** same: entries before this one that say the same. */
  same: number;
  term?: boolean;
}

/** told is a line without the number of the call: "cancel job 5 (call 7 of session 3)". */
const told = (line: string): string => line.replace(/ \(call \d+ of session \d+\)$/, "");

/** Line links the jobs of a command. Quoted text is a name that a user chose, and is never a link. */
const Line = ({ text }: { text: string }) => (
  <>
    {text
      .split(/("(?:\\.|[^"\\])*"|(?<=\bjobs? (?:\d+, )*)\d+\b)/)
      .map((part, i) =>
        i % 2 === 0 ? <Said text={part} /> : part.startsWith('"') ? part : <JobLink id={part} />,
      )}
  </>
);

function fold(entries: LogEntry[], at: number): Group[] {
  const out: Group[] = [];
  entries.forEach((entry, i) => {
    const lines = (entry.lines ?? []).filter((line) => !isQuiet(line));
    const older = entries[i + 1],
      term = older !== undefined && older.term !== entry.term;
    const before = out.at(-1);
    const again =
      lines.length === 1 && before?.lines.length === 1 && told(lines[0]!) === told(before.lines[0]!);
    if (!term && !lines.length && entry.type !== "configuration") {
      if (before?.quiet) before.quiet++;
      else out.push({ entry, lines: [], quiet: 1, same: 0 });
    } else if (again && !term && !before.term && num(entry.index) !== at && num(before.entry.index) !== at)
      before.same++;
    else out.push({ entry, lines, quiet: 0, same: 0, term });
  });
  return out;
}

export function Log() {
  const { query } = usePlace(),
    at = num(query.get("at") ?? 0);
  const why = may("operate");
  const reading = useReading(`log ${at}`, (signal) => readLog(at, signal), at ? timerOnly : undefined),
    { data } = reading;
  const oldest = num(data?.entries.at(-1)?.index);
  return (
    <Page
      title="Log"
      of={why ? undefined : reading}
      command={at ? `fairlane log show ${at}` : "fairlane log tail"}
    >
      {why && live.me && (
        <p class="lead">
          Reading the log requires the operator role, which your key "{live.me?.name}" does not have.
        </p>
      )}
      {data && (
        <Panel label="Log">
          <header>
            <span class="sub">The Raft log, newest first. Output and heartbeats are collapsed.</span>
            <span class="grow" />
            {at > 0 && <a href={to("log")}>Newest</a>}
          </header>
          <div class="scroll" tabIndex={0} role="group" aria-label="Table">
            <table class="log">
              <thead>
                <tr>
                  <th class="num">Index</th>
                  <th>Time</th>
                  <th>Commands</th>
                </tr>
              </thead>
              <tbody>
                {fold(data.entries, at).map(({ entry, lines, quiet, same, term }) => (
                  <tr
                    key={entry.index}
                    class={term ? "term" : quiet ? "quiet" : num(entry.index) === at ? "best" : ""}
                  >
                    <td class="num">{count(entry.index)}</td>
                    <td class="nw dim">
                      <At ms={entry.atMs} />
                    </td>
                    <td class="text">
                      {term && <b>Term {entry.term} started: a leader was elected</b>}
                      {quiet > 0 &&
                        `${some(quiet, "entry", "entries")} with output, heartbeats or clock updates`}
                      {entry.type === "configuration" && "cluster membership"}
                      {lines.slice(0, 20).map((line, i) => (
                        <div key={i}>
                          <Line text={sized(told(line))} />
                          {same > 0 && <span class="dim">, {same + 1} times</span>}
                        </div>
                      ))}
                      {lines.length > 20 && (
                        <div class="dim">and {some(lines.length - 20, "more command")}</div>
                      )}
                    </td>
                  </tr>
                ))}
              </tbody>
            </table>
          </div>
          {oldest > data.first && (
            <p class="pad">
              <a class="btn" href={to("log", { at: String(Math.max(data.first, oldest - page / 2)) })}>
                Older
              </a>
            </p>
          )}
        </Panel>
      )}
    </Page>
  );
}
