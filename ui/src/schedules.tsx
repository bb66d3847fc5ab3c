import { change, read, type ScheduleStatus, type Tick } from "./api.js";
import { Empty, Page } from "./frame.js";
import { useLive, useNow, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Act, JobLink, may, Name, Panel, Said } from "./parts.js";
import { prefixFilter, to } from "./route.js";
import { editSchedule } from "./schedule-form.js";
import { NoMatches } from "./search.js";
import { minute, minuteIn, num, shell, span, some, term } from "./words.js";

// Schedules: did it run, and when next?

async function readSchedules(
  after: string,
  signal: AbortSignal,
): Promise<{ rows: ScheduleStatus[]; next: string }> {
  const list = await read(
    "ScheduleService/ListSchedules",
    { limit: 50, prefix: prefixFilter(), afterName: after, ticks: 10 },
    signal,
  );
  return { rows: list.schedules ?? [], next: list.nextAfterName ?? "" };
}

/** fires are the newest ten fire times, the oldest first. A tick may stand for several. */
const fires = (row: ScheduleStatus): Tick[] =>
  (row.ticks ?? [])
    .flatMap((tick) => Array.from({ length: Math.min(10, num(tick.count) || 1) }, () => tick))
    .slice(0, 10)
    .reverse();

/**
 * outcomes returns the result of each fire time, or "failed" if its job failed or timed out. For a
 * job that has been deleted, only the schedule's count of consecutive failures tells.
 */
function outcomes(row: ScheduleStatus, ticks: Tick[]): string[] {
  let streak = num(row.failedInARow);
  return ticks
    .toReversed()
    .map(({ result = "", jobState }) => {
      if (result !== "fired") return result;
      const failed = jobState ? ["JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT"].includes(jobState) : streak > 0;
      if (failed) streak--;
      return failed ? "failed" : result;
    })
    .reverse();
}

export function Schedules({ after }: { after: string }) {
  const reading = useReading(
    "schedules " + after,
    (signal) => readSchedules(after, signal),
    (event) => event.kind.startsWith("schedule_") || !!event.schedule,
  );
  const { data } = reading,
    next = data?.rows
      .filter((row) => num(row.nextMs) && !row.paused)
      .sort((a, b) => num(a.nextMs) - num(b.nextMs))[0];
  const failing = data?.rows.filter((row) => num(row.failedInARow)).length ?? 0;
  return (
    <Page title="Schedules" of={reading} command="fairlane schedule list">
      {data?.rows.length === 0 &&
        !after &&
        (prefixFilter() ? <NoMatches of="schedules" /> : <Empty of="schedules" />)}
      {!!data?.rows.length && (
        <>
          <Needs
            about={(one) => one.kind.startsWith("schedule_") || !!one.schedule}
            notice={failing > 0 && <b>The last run of {some(failing, "schedule")} failed.</b>}
          >
            <b>No schedule has missed a run in the last day.</b>{" "}
            {next && !after && !data.next && (
              <span class="sub">
                Next is {next.schedule.name}, <In ms={next.nextMs} />.
              </span>
            )}
          </Needs>
          <div class="key">
            {[
              ["fired", "fired"],
              ["failed", "failed or timed out"],
              ["skipped", "skipped"],
              ["coalesced", "coalesced into a later run"],
              ["missed", "missed"],
            ].map(([result, word]) => (
              <span key={result}>
                <span class="fires">
                  <i class={result} />
                </span>
                {word}
              </span>
            ))}
          </div>
          <Panel label="Schedules">
            <div class="scroll" tabIndex={0} role="group" aria-label="Table">
              <table class="stack">
                <thead>
                  <tr>
                    <th>Schedule</th>
                    <th>When</th>
                    <th>Next</th>
                    <th>Last 10 runs</th>
                    <th>Notes</th>
                    <th>
                      <span class="vh">Actions</span>
                    </th>
                  </tr>
                </thead>
                <tbody>
                  {data.rows.map((row) => (
                    <One key={row.schedule.name} row={row} done={reading.again} />
                  ))}
                </tbody>
              </table>
            </div>
            {data.next && (
              <p class="pad">
                <a class="btn" href={to("schedules", { after: data.next })}>
                  More
                </a>
              </p>
            )}
          </Panel>
        </>
      )}
    </Page>
  );
}

function In({ ms }: { ms: string | undefined }) {
  const now = useNow();
  return <>in {span(Math.max(0, num(ms) - now))}</>;
}

function One({ row, done }: { row: ScheduleStatus; done: () => void }) {
  useLive();
  const now = useNow(),
    { schedule } = row,
    { name } = schedule,
    canChange = !may({ user: schedule.job?.user }),
    failing = num(row.failedInARow) > 0,
    ticks = fires(row),
    results = outcomes(row, ticks);
  const act = (method: "Trigger" | "Pause" | "Resume", word: string) => (
    <Act
      label={`${word}: ${name}`}
      command={`fairlane schedule ${method.toLowerCase()} ${shell(name)}`}
      act={async () => {
        await change(`ScheduleService/${method}Schedule`, { name });
        done();
      }}
    >
      {word}
    </Act>
  );
  return (
    <tr class={failing ? "failing" : undefined}>
      <td>
        <a class="plain" href={to("jobs", { f: term("schedule", name) })}>
          <b>
            <Name of={name} />
          </b>
        </a>{" "}
        {failing && <span class="tag bad">failing</span>}
        {schedule.job?.coordinator && <div class="small sub">coordinator: {schedule.job.coordinator}</div>}
      </td>
      <td>
        <Said text={inShort(row) || schedule.spec} />
        <div class="small dim">
          <code>{schedule.spec}</code> {!isInterval(row) && <span class="nw">{schedule.zone ?? "UTC"}</span>}
        </div>
      </td>
      <td class="nw">
        {row.paused ? (
          <span class="tag">paused</span>
        ) : num(row.nextMs) ? (
          <>
            <In ms={row.nextMs} />
            <div class="small dim" title={row.next}>
              {isInterval(row) ? minute(row.nextMs, now) : minuteIn(schedule.zone ?? "UTC", row.nextMs, now)}
            </div>
          </>
        ) : (
          "no more runs"
        )}
      </td>
      <td class="nw">
        <span class="fires" role="img" aria-label={results.join(", ") || "none yet"}>
          {ticks.map((tick, i) => (
            <i
              key={i}
              class={results[i]}
              title={`${tick.text ?? tick.result}${results[i] === "failed" ? " (the job failed)" : ""}`}
            />
          ))}
        </span>
      </td>
      <td class="sub">
        <Note row={row} />
      </td>
      <td class="num">
        {canChange && (
          <span class="acts">
            {act("Trigger", "Run now")}
            {row.paused ? act("Resume", "Resume") : act("Pause", "Pause")}
            <Act label={`Edit: ${name}`} act={() => editSchedule(name, done)}>
              Edit…
            </Act>
          </span>
        )}
      </td>
    </tr>
  );
}

/** inShort says when a schedule fires, without its zone and where it is counted from: the zone stands below. */
const inShort = ({ words = "", schedule }: ScheduleStatus): string =>
  words.replace(/, counted from [^,]+/, "").replace(`, ${schedule.zone ?? "UTC"}`, "");

/** isInterval: it counts from a time of its own, so its zone says nothing. */
const isInterval = ({ schedule }: ScheduleStatus): boolean => schedule.spec.startsWith("@every");

/** skipped: why a time was, by the reason that the server gives. */
const skipped: Record<string, string> = {
  max_instances: "the previous job had not finished",
  line_full: "too many runs were already queued",
  catch_up_skip: "several runs were overdue",
  min_interval: "too soon after the previous run",
  refused: "its job was rejected",
  paused: "the schedule was paused",
  edited: "the schedule was changed",
};

/** Note is the one thing that is odd about a schedule; most have none. */
function Note({ row }: { row: ScheduleStatus }) {
  const ticks = fires(row),
    missed = ticks.filter((tick) => tick.result === "missed"),
    now = useNow();
  const last = ticks.at(-1),
    state = (row.lastState ?? "").replace("JOB_STATE_", "").toLowerCase();
  const failed = num(row.failedInARow);
  if (failed)
    return (
      <>
        <a
          class="failed"
          href={to("jobs", { f: `state:failed,timed_out ${term("schedule", row.schedule.name)}` })}
        >
          <b>{failed === 1 ? "the last run failed" : `${some(failed, "run")} failed in a row`}</b>
        </a>
        {missed.length > 0 && `, ${missed.length} missed`}
      </>
    );
  if (missed.length) {
    const at = missed.at(-1)!;
    return (
      <span title={at.text}>
        <b class="failed">
          missed {missed.length} of its last {some(ticks.length, "run")}
        </b>
        , most recently at {minute(at.lastFireMs ?? at.firstFireMs, now)}
      </span>
    );
  }
  if (state === "failed" || state === "timed_out")
    return (
      <>
        its last job {row.lastJob && <JobLink id={row.lastJob} />} {state.replace("_", " ")}
      </>
    );
  if (last?.result === "skipped" && !row.paused) {
    const why = skipped[last.reason ?? ""],
      inRow = ticks.length - 1 - ticks.findLastIndex((tick) => tick.result !== "skipped");
    return (
      <a href={to("jobs", { f: term("schedule", row.schedule.name) })} title={last.text}>
        {inRow > 1 ? `${inRow} skipped in a row` : "the last run was skipped"}
        {why && `: ${why}`}
      </a>
    );
  }
  if (row.waiting) return <>{some(row.waiting, "run")} queued until the current job finishes</>;
  return null;
}
