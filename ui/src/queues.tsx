import {
  type PreviewedJob,
  type Queue,
  type QueueCounts,
  type QueueSettings,
  type QueueUser,
  read,
  reasonOf,
  set,
} from "./api.js";
import { formatField } from "./fields.js";
import { hasFormat10 } from "./format-version.js";
import { Empty, Page } from "./frame.js";
import { History } from "./history.js";
import { NewJob } from "./job-forms.js";
import { JobState } from "./job-table.js";
import { useLive, useReading } from "./live.js";
import { Needs, retryingJobs } from "./needs.js";
import { queueFields } from "./options.gen.js";
import {
  Act,
  Command,
  JobLink,
  LimitedBy,
  may,
  mayPause,
  Name,
  Panel,
  Said,
  Since,
  useSteady,
  User,
  userName,
} from "./parts.js";
import { editQueue } from "./queue-form.js";
import { prefixFilter, to, usePlace } from "./route.js";
import { NoMatches, Search, useSearch } from "./search.js";
import { Shares } from "./shares.js";
import { bytes, count, num, shell, shownStates, some, span, stateCount } from "./words.js";

// The queues, and the turns of their users: one row a user, one column a turn, and the line is now.

export interface QueueList {
  queues: Queue[];
  /** total of all queues. */
  total: number;
  /** counts is the sum over all queues. */
  counts: QueueCounts;
  /** next is where the next page of a list by name begins. */
  next: string;
}

/** listQueues with the longest wait first, or by name from one on. */
export async function listQueues(
  signal: AbortSignal,
  limit = 100,
  after?: string,
  search = "",
): Promise<QueueList> {
  const order = after === undefined ? { byWait: true } : { afterName: after };
  const answer = await read(
    "QueueService/ListQueues",
    { limit, reasons: true, prefix: prefixFilter(), search, ...order },
    signal,
  );
  return {
    queues: answer.queues ?? [],
    total: num(answer.total),
    counts: answer.counts ?? {},
    next: answer.nextAfterName ?? "",
  };
}

export function Queues() {
  const { query } = usePlace(),
    after = query.get("after") ?? undefined,
    q = useSearch(),
    narrowed = !!(q || prefixFilter()),
    byWait = to("queues", { q });
  const reading = useReading(`queues ${after ?? "by wait"} ${q}`, (signal) =>
      listQueues(signal, 100, after, q),
    ),
    { data } = reading,
    byName = after !== undefined,
    retrying = num(data?.counts.retrying);
  return (
    <Page title="Queues" of={reading} command="fairlane queue list">
      <Search of="queues" />
      {data?.total === 0 && (narrowed ? <NoMatches of="queues" /> : <Empty of="queues" />)}
      {!!data?.total && (
        <Needs
          about={(one) => !!one.queue?.toLowerCase().includes(q.toLowerCase()) && !one.schedule}
          notice={retrying > 0 && <Retrying jobs={retrying} />}
        >
          <Moves queues={data.queues} byName={byName} total={data.total} />
        </Needs>
      )}
      {!!data?.total && (
        <Panel label="Queues">
          {(data.total > data.queues.length || byName) && (
            <header>
              <span>
                {byName
                  ? `By name${after && `, after ${after}`}`
                  : `The ${data.queues.length} with the longest wait`}{" "}
                of <b>{some(data.total, "queue")}</b>
              </span>
              <a href={byName ? byWait : `${byWait}${narrowed ? "&" : "?"}after=`}>
                {byName ? "Longest wait first" : "All, by name"}
              </a>
            </header>
          )}
          <QueueRows key={String(byName)} queues={data.queues} view={`${after} ${q}`} />
          {data.next && (
            <p class="pad">
              <a class="btn" href={to("queues", { after: data.next, q })}>
                More
              </a>
            </p>
          )}
        </Panel>
      )}
      {!narrowed && <Shares line="*" />}
    </Page>
  );
}

const Retrying = ({ jobs, queue }: { jobs: number; queue?: string }) => (
  <>
    <b>{some(jobs, "job is", "jobs are")} waiting to retry after a failed attempt.</b>{" "}
    <a href={retryingJobs(queue)}>View retrying jobs</a>
  </>
);

/** Moves says that nothing is stuck, and how long jobs wait at most. */
function Moves({ queues, byName, total }: { queues: Queue[]; byName: boolean; total: number }) {
  const longest = byName ? undefined : queues.find((queue) => num(queue.oldestWaitMs) >= 0);
  return (
    <>
      <b>{total === 1 ? "The queue has no alerts." : `None of the ${count(total)} queues has an alert.`}</b>{" "}
      {longest && (
        <span class="sub">
          The longest wait is {span(num(longest.oldestWaitMs))}, in {longest.name}.
        </span>
      )}
    </>
  );
}

/** holds is what keeps the jobs of a queue waiting, as far as its own numbers tell. */
function holds(queue: Queue): string {
  const running = num(queue.liveClaims),
    most = num(queue.settings?.maxRunning);
  if (!num(queue.counts?.pending))
    return num(queue.counts?.retrying) ? "backoff after failed attempts" : "no pending jobs";
  if (queue.waitReason) return queue.waitReason;
  if (most && running >= most) return `queue at its limit, ${most} running`;
  if (!running) return "no running jobs";
  return num(queue.users) > 1 ? `${some(num(queue.users), "user")} take turns` : "waiting for a free slot";
}

const demandHelp = "Running jobs, plus those that would start on added workers";

export function QueueRows({ queues, view }: { queues: Queue[]; view?: string }) {
  const steady = useSteady(queues, (queue) => queue.name, `${prefixFilter()} ${view}`),
    now = new Map(queues.map((queue) => [queue.name, queue])),
    { alerts } = useLive();
  /** isBad: an alert is about it too. One of a job that has just come would say more than the first line of the page. */
  const isBad = ({ name, stuck }: Queue): boolean =>
    !!stuck && !!alerts && (alerts.more > 0 || alerts.list.some((one) => one.queue === name));
  return (
    <div class="scroll" tabIndex={0} role="group" aria-label="Table">
      {steady.waiting > 0 && (
        <button type="button" class="new" onClick={steady.show}>
          {steady.waiting} new
        </button>
      )}
      <table class="queue-list" {...steady.hold}>
        <thead>
          <tr>
            <th>Queue</th>
            <th class="num">Pending</th>
            <th class="num">Retrying</th>
            <th class="num">Running</th>
            <th class="num hide" title={demandHelp}>
              Demand
            </th>
            <th class="num hide">Failed</th>
            <th class="num">Longest wait</th>
            <th class="hide">Blocked by</th>
          </tr>
        </thead>
        <tbody>
          {steady.rows.map((row) => {
            const queue = now.get(row.name) ?? row;
            const most = num(queue.settings?.maxRunning);
            return (
              <tr key={queue.name} data-row>
                <td>
                  <a class="plain" href={to(["queues", queue.name])}>
                    <b>
                      <Name of={queue.name} />
                    </b>
                  </a>
                </td>
                <td class="num">{count(queue.counts?.pending)}</td>
                <td class="num">
                  {num(queue.counts?.retrying) ? (
                    <b class="st retrying">{count(queue.counts?.retrying)}</b>
                  ) : (
                    0
                  )}
                </td>
                <td class="num nw">
                  {count(queue.counts?.running)}
                  {most ? ` of ${count(most)}` : ""}
                </td>
                <td class="num hide">{queue.demand === undefined ? "–" : count(queue.demand)}</td>
                <td class="num hide">{openCount(queue, "failed")}</td>
                <td class="num nw">{num(queue.oldestWaitMs) < 0 ? "–" : span(num(queue.oldestWaitMs))}</td>
                <td class="hide sub cut" title={queue.waitReason}>
                  {queue.paused ? (
                    <span class="tag">paused</span>
                  ) : isBad(queue) ? (
                    <b class="failed">{queue.waitReason}</b>
                  ) : (
                    <Said text={holds(queue)} />
                  )}
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

/** Turns is what the board shows. */
export interface Turns {
  queue: Queue;
  users: QueueUser[];
  next: PreviewedJob[];
  past: { user?: string; redacted?: boolean }[];
}

const ahead = 18,
  back = 14,
  mostRows = 12;

export async function readTurns(name: string, signal: AbortSignal): Promise<Turns> {
  const [queue, whole, users, order] = await Promise.all([
    read("QueueService/GetQueue", { name }, signal),
    read("ClusterService/GetSettings", {}, signal),
    read("QueueService/ListQueueUsers", { name, limit: mostRows, byTurn: true }, signal),
    read("QueueService/PreviewOrder", { queue: name, limit: ahead, past: back }, signal),
  ]);
  // A queue without a mode of its own has the cluster's; with a single user all are fifo.
  const own = queue.queue.settings?.mode ?? "QUEUE_MODE_UNSPECIFIED",
    usual = own === "QUEUE_MODE_UNSPECIFIED" ? whole.settings?.defaultMode : own;
  const mode = whole.settings?.multiUser === false ? "QUEUE_MODE_FIFO" : usual;
  const { holdAfterMs = "30000", workerBackoffMs = "10000", affinityWaitMs = "30000" } = whole.settings ?? {};
  return {
    queue: {
      ...queue.queue,
      settings: { holdAfterMs, workerBackoffMs, affinityWaitMs, ...queue.queue.settings, mode },
    },
    users: users.users ?? [],
    next: order.jobs ?? [],
    past: order.past ?? [],
  };
}

/** key of a row: all whom the server does not name share one. */
const rowOf = (one: { user?: string; redacted?: boolean }): string =>
  one.redacted ? "\0" : (one.user ?? "");

interface Row extends QueueUser {
  /** turns to come, by their place from 0. */
  turns: number[];
  had: number;
}

function rows({ users, next, past }: Turns): Row[] {
  const all = new Map<string, Row>();
  const row = (one: { user?: string; redacted?: boolean }): Row => {
    const key = rowOf(one),
      found = all.get(key) ?? { user: one.user, redacted: one.redacted, turns: [], had: 0 };
    all.set(key, found);
    return found;
  };
  for (const user of users) {
    if (!num(user.pending)) continue;
    const one = row(user);
    one.pending = String(num(one.pending) + num(user.pending));
    one.running = String(num(one.running) + num(user.running));
    one.atLimit = user.atLimit;
    one.lastTurn = user.lastTurn;
  }
  next.forEach((turn, i) => row(turn).turns.push(i));
  past.forEach((turn) => row(turn).had++);
  return [...all.values()].sort(
    (a, b) =>
      (a.turns[0] ?? 99) - (b.turns[0] ?? 99) ||
      num(b.pending) - num(a.pending) ||
      num(a.lastTurn) - num(b.lastTurn),
  );
}

const times = (n: number): number[] => Array.from({ length: n }, (_, i) => i);

/** misfit says why a job may not start in its turn; empty: nothing is known against that. */
const misfit = (turn: PreviewedJob): string =>
  turn.held ? "capacity held" : turn.passed ? "does not fit" : "";

/** Board draws the turns. small: for the overview. */
export function Board({ turns, small }: { turns: Turns; small?: boolean }) {
  const behind = small ? 8 : back,
    before = small ? 12 : ahead;
  const past = turns.past.slice(-behind),
    all = rows({ ...turns, past }),
    shown = all.slice(0, mostRows);
  // Whom the server does not name stand in one row.
  const hidden = all.some((row) => row.redacted) ? 0 : num(turns.queue.users) - shown.length;
  const perUser = num(turns.queue.settings?.maxRunningPerUser);
  return (
    <table class={`turns ${small ? "less" : ""}`}>
      <caption class="vh">Past and upcoming turns, one column per turn</caption>
      <thead>
        <tr>
          <th class="who">User</th>
          <th class="n">pending</th>
          {!small && <th class="n l">running</th>}
          <th class="n l">turns</th>
          <th colSpan={behind - 4} class="far" />
          <th colSpan={4} class="num pr">
            last
          </th>
          <th colSpan={8} class="now pl">
            next
          </th>
          <th colSpan={before - 8} class="far" />
        </tr>
      </thead>
      <tbody>
        {shown.map((row) => {
          const key = rowOf(row),
            over = row.turns.length >= num(row.pending) ? (row.turns.at(-1) ?? -1) : Infinity;
          return (
            <tr key={key}>
              <th scope="row" class="who" title={userName(row)}>
                {row.redacted ? "others" : <User of={row} />}
              </th>
              <td class="n">{count(row.pending)}</td>
              {!small && (
                <td class="n l sub">
                  {count(row.running)}
                  {row.atLimit && !row.redacted && perUser ? ` of ${perUser}` : ""}
                </td>
              )}
              <td class="n l sub">{row.had}</td>
              {times(behind).map((i) => {
                const turn = past[i - behind + past.length];
                return (
                  <td key={`p${i}`} class={`c ${behind - 1 - i >= 4 ? "far" : ""}`}>
                    {turn && rowOf(turn) === key && <span class="was" title="past turn" />}
                  </td>
                );
              })}
              {row.atLimit && row.turns.length === 0 ? (
                <>
                  <td class="held now" colSpan={8}>
                    <span>at the limit{perUser ? `, ${count(row.running)} of ${perUser} running` : ""}</span>
                  </td>
                  <td class="held far" colSpan={before - 8} />
                </>
              ) : (
                times(before).map((i) => {
                  const turn = row.turns.includes(i) ? turns.next[i] : undefined;
                  const line = i > over || !row.turns.length ? "off" : i === over ? "end" : "";
                  return (
                    <td key={`n${i}`} class={`c ${i ? (i >= 8 ? "far" : "") : "now"} ${line}`}>
                      {turn && (
                        <a
                          class={`will ${i || misfit(turn) ? "" : "first"} ${turn.estimated ? "estimated" : ""}`}
                          title={misfit(turn) || (turn.estimated ? "estimated position" : undefined)}
                          href={to(["jobs", turn.id])}
                          aria-label={`turn ${i + 1}: job ${turn.id} of ${userName(turn)}`}
                        >
                          {i + 1}
                        </a>
                      )}
                    </td>
                  );
                })
              )}
            </tr>
          );
        })}
        {hidden > 0 && (
          <tr>
            <th scope="row" class="more" colSpan={behind + before + (small ? 3 : 4)}>
              and {some(hidden, "more user")}
            </th>
          </tr>
        )}
      </tbody>
    </table>
  );
}

/** Who says whose turn it is, and why, in a sentence. */
function Who({ turns }: { turns: Turns }) {
  const { queue, next, users } = turns,
    waiting = num(queue.counts?.pending);
  if (queue.paused)
    return (
      <p class="lead">
        <b>{queue.name} is paused.</b>{" "}
        {queue.pausedByTeam ? "Its team paused it. " : "An operator paused it. "}
        {waiting ? `${some(waiting, "job")} will stay pending until it is resumed.` : ""}
      </p>
    );
  const first = next[0];
  if (!waiting && num(queue.counts?.retrying))
    return (
      <p class="lead">
        <Retrying jobs={num(queue.counts?.retrying)} queue={queue.name} />
      </p>
    );
  if (!waiting) return <p class="lead">{queue.name} has no pending jobs.</p>;
  if (!first)
    return (
      <p class="lead">
        <b>{some(waiting, "pending job")} cannot start now:</b> the queue, its users or a limit that the jobs
        name admits no job.
      </p>
    );
  if (first.redacted || next.some((turn) => turn.redacted)) {
    const mine = next.findIndex((turn) => !turn.redacted);
    return (
      <p class="lead">
        {mine < 0 ? (
          `The next ${next.length} turns belong to other users.`
        ) : (
          <>
            <b>
              Your next job is <JobLink id={next[mine]!.id} />
            </b>
            {mine > 0 && `, after ${some(mine, "job")} from other users`}.
          </>
        )}
      </p>
    );
  }
  if (misfit(first))
    return (
      <p class="lead">
        <b>
          Job <JobLink id={first.id} /> from {userName(first)} is first in line, but it{" "}
          {first.held ? "cannot start" : "does not fit a worker"} now.
        </b>{" "}
        {first.held
          ? "A worker holds capacity for it, and starts it as soon as it can."
          : "Later jobs that fit are starting before it."}
      </p>
    );
  if (queue.settings?.mode === "QUEUE_MODE_FIFO")
    return (
      <p class="lead">
        Job <JobLink id={first.id} /> from <mark>{userName(first)}</mark> is next: this queue runs jobs by
        priority, oldest first.
      </p>
    );
  if (queue.settings?.mode === "QUEUE_MODE_SHARE")
    return (
      <p class="lead">
        <mark>{userName(first)}</mark> is next. Users share this queue's slot time by their weights.
      </p>
    );
  const then = [...new Set(next.slice(1).map(userName))]
    .filter((name) => name !== userName(first))
    .slice(0, 3);
  const served = num(users.find((user) => rowOf(user) === rowOf(first))?.lastTurn);
  const inTurn = users
    .filter((user) => next.some((turn) => rowOf(turn) === rowOf(user)))
    .sort((a, b) => num(b.pending) - num(a.pending));
  const most = inTurn[0],
    least = inTurn.findLast((user) => num(user.pending) > 1);
  return (
    <p class="lead">
      <mark>{userName(first)}</mark> is next
      {then.length ? (served ? ", having waited longest for a turn." : ", having had no turn yet.") : "."}
      {then.length > 0 && ` Then ${then.join(", ")}.`}
      {most && least && num(most.pending) >= 4 * num(least.pending) && (
        <span class="sub">
          {" "}
          {userName(most)} has {some(num(most.pending), "pending job")} but gets no more turns than{" "}
          {userName(least)}, who has {count(least.pending)}.
        </span>
      )}
    </p>
  );
}

export function QueueView({ name }: { name: string }) {
  const reading = useReading(
    "queue " + name,
    (signal) => readTurns(name, signal),
    (event) => event.queue === name || event.kind.endsWith("_changed"),
  );
  const { data, error } = reading;
  if (!data && reasonOf(error) === "UNKNOWN_QUEUE")
    return (
      <Page title={name} parent={["Queues", "queues"]}>
        <Panel label="Not found">
          <div class="empty">
            <b>Queue {name} does not exist.</b>
            <span class="sub">Enqueue a job to create it:</span>
            <Command text={`fairlane enqueue hello '{"name":"world"}' --queue ${shell(name)}`} />
          </div>
        </Panel>
      </Page>
    );
  return (
    <Page
      title={name}
      parent={["Queues", "queues"]}
      of={reading}
      command={`fairlane queue users ${shell(name)}`}
      acts={data && <QueueActs queue={data.queue} done={reading.again} />}
    >
      {data && (
        <>
          <Needs about={(one) => one.queue === name && !one.schedule} />
          <Who turns={data} />
          <JobCounts queue={data.queue} />
          <Depth queue={data.queue} />
          {data.queue.settings?.mode === "QUEUE_MODE_SHARE" && <Shares line={name} />}
          {num(data.queue.counts?.pending) > 0 && (
            <Panel label="Turns">
              <Board turns={data} />
              <p class="pad small sub">
                {data.queue.settings?.mode === "QUEUE_MODE_FIFO"
                  ? "Each column is one turn. Jobs run by priority, oldest first, regardless of user."
                  : data.queue.settings?.mode === "QUEUE_MODE_SHARE"
                    ? "Each column is one turn. The user who has had the least slot time for their weight goes next."
                    : "Each column is one turn. The user who has waited longest for a turn goes next, so no user overtakes a waiting user twice."}
                {data.next.some(misfit) &&
                  " A job that does not fit is an exception: smaller jobs pass it until a worker holds capacity for it."}
                {data.next.some((turn) => turn.estimated) &&
                  " Dashed turns are estimates: they depend on run times, limits or affinities."}
              </p>
            </Panel>
          )}
          <History queue={name} />
          <div class="cols">
            {data.next.length > 0 && <Next turns={data.next} />}
            <Rules queue={data.queue} />
          </div>
        </>
      )}
    </Page>
  );
}

/** openCount omits retried failures, as the list that it links to does. */
const openCount = ({ counts }: Queue, state: string): string =>
  count(stateCount(counts, state, hasFormat10()));

const JobCounts = ({ queue }: { queue: Queue }) => (
  <div class="chips" role="group" aria-label="Jobs by state">
    {shownStates.map((state) => (
      <a key={state} class="chip" href={to("jobs", { f: `state:${state} queue:${queue.name}` })}>
        <JobState of={state} />
        <span>{openCount(queue, state)}</span>
      </a>
    ))}
  </div>
);

/** Depth says how far back the queue's finished jobs are complete, once something was removed. */
function Depth({ queue: { history } }: { queue: Queue }) {
  const back = (ms: string | undefined) => (num(ms) ? <Since ms={ms} /> : "all");
  return history ? (
    <p class="small sub">
      History kept in full. Results: {back(history.valuesSinceMs)}. Job records: {back(history.jobsSinceMs)}.
      Failures: {back(history.failuresSinceMs)}.
    </p>
  ) : null;
}

const Next = ({ turns }: { turns: PreviewedJob[] }) => (
  <Panel title="Next jobs" note="in dispatch order, if nothing else changes">
    <table class="fit">
      <thead>
        <tr>
          <th class="num">Turn</th>
          <th class="num">Job</th>
          <th>User</th>
          <th>Kind</th>
          <th class="num hide">Waiting for</th>
        </tr>
      </thead>
      <tbody>
        {turns.slice(0, 8).map((turn, i) => (
          <tr key={turn.id} data-row>
            <td class="num">{i || misfit(turn) ? i + 1 : <span class="tag next">next</span>}</td>
            <td class="num">
              <JobLink id={turn.id} plain />
            </td>
            <td class="wrap">
              <User of={turn} />
            </td>
            <td class="wrap">
              {turn.kind && <Name of={turn.kind} />} {misfit(turn) && <span class="tag">{misfit(turn)}</span>}{" "}
              {turn.estimated && <span class="small dim">estimated position</span>}
            </td>
            <td class="num nw hide">{span(num(turn.waitMs))}</td>
          </tr>
        ))}
      </tbody>
    </table>
  </Panel>
);

/** quotas of a queue, on its unfinished jobs. */
function quotas({ settings, counts }: Queue): string[] {
  const unfinished = num(counts?.scheduled) + num(counts?.pending) + num(counts?.running);
  return [
    num(settings?.maxJobs) ? `${count(unfinished)} of ${some(num(settings?.maxJobs), "unfinished job")}` : "",
    num(settings?.maxBytes) ? `at most ${bytes(settings?.maxBytes)} of unfinished jobs` : "",
  ].filter(Boolean);
}

const noPriorityCeiling = 2 ** 31 - 1;

function ceilings(settings: QueueSettings = {}): string[] {
  const {
    maxRunCeilingMs,
    leaseCeilingMs,
    maxAttemptsCeiling,
    priorityCeiling = noPriorityCeiling,
  } = settings;
  return [
    num(maxRunCeilingMs) ? `timeout ${span(num(maxRunCeilingMs))}` : "",
    num(leaseCeilingMs) ? `lease ${span(num(leaseCeilingMs))}` : "",
    maxAttemptsCeiling ? some(maxAttemptsCeiling, "attempt") : "",
    priorityCeiling < noPriorityCeiling ? `priority ${priorityCeiling}` : "",
  ].filter(Boolean);
}

/** overrides lists the retention settings and job defaults that a queue does not inherit. */
const overrides = (settings: QueueSettings = {}): string[] =>
  queueFields
    .filter(
      (field) =>
        (field.path[0] === "limits" || field.name.startsWith("retention")) && formatField(field, settings),
    )
    .map((field) => `${field.name} ${formatField(field, settings)}`);

function Rules({ queue }: { queue: Queue }) {
  const { settings } = queue,
    most = num(settings?.maxRunning),
    perUser = num(settings?.maxRunningPerUser),
    holdAfter = num(settings?.holdAfterMs),
    backoff = num(settings?.workerBackoffMs),
    affinityWait = num(settings?.affinityWaitMs),
    startWithin = num(settings?.options?.startWithinMs);
  return (
    <Panel title="Settings">
      <dl class="pad">
        <dt>Order</dt>
        <dd>
          {settings?.mode === "QUEUE_MODE_FIFO"
            ? "in order of arrival (fifo)"
            : settings?.mode === "QUEUE_MODE_SHARE"
              ? "users share slot time by weight (share)"
              : "users take turns (round robin)"}
        </dd>
        {settings?.options?.limitedBy && (
          <>
            <dt>Limited by</dt>
            <dd>
              <LimitedBy of={settings.options.limitedBy} />
            </dd>
          </>
        )}
        <dt>Per user</dt>
        <dd>{perUser ? `at most ${perUser} running` : "no limit"}</dd>
        <dt>Running</dt>
        <dd>
          {count(queue.counts?.running)}
          {most ? ` of ${count(most)}` : ", no limit for the queue"}
        </dd>
        {queue.demand !== undefined && (
          <>
            <dt>Demand</dt>
            <dd title={demandHelp}>{some(num(queue.demand), "slot")}</dd>
          </>
        )}
        {num(settings?.coldStartMs) > 0 && (
          <>
            <dt>Cold start</dt>
            <dd>a missing worker raises an alert after {span(num(settings?.coldStartMs))}</dd>
          </>
        )}
        <dt>Quotas</dt>
        <dd>{quotas(queue).join(", ") || "none"}</dd>
        <dt>Ceilings</dt>
        <dd>{ceilings(settings).join(", ") || "none"}</dd>
        {startWithin > 0 && (
          <>
            <dt>Start within</dt>
            <dd>{span(startWithin)}, unless the job sets its own</dd>
          </>
        )}
        <dt>Holds</dt>
        <dd>{holdAfter ? `after smaller jobs have passed a job for ${span(holdAfter)}` : "off"}</dd>
        <dt>Worker back-off</dt>
        <dd>{backoff ? `starts at ${span(backoff)}` : "off"}</dd>
        <dt>Affinity</dt>
        <dd>{affinityWait ? `warm jobs can go first for ${span(affinityWait)}` : "off"}</dd>
        <dt>Overrides</dt>
        <dd>{overrides(settings).join(", ") || "none"}</dd>
        <dt>Jobs</dt>
        <dd>
          <a href={to("jobs", { f: `queue:${queue.name}` })}>all</a>,{" "}
          <a href={to("jobs", { f: `queue:${queue.name} state:failed` })}>
            {openCount(queue, "failed")} failed
          </a>
        </dd>
      </dl>
    </Panel>
  );
}

/** QueueActs are the buttons beside the title of a queue. */
function QueueActs({ queue, done }: { queue: Queue; done: () => void }) {
  useLive();
  const { name, paused } = queue,
    why = may("operate");
  const turn = async (): Promise<void> => {
    await set(`QueueService/${paused ? "Resume" : "Pause"}Queue`, { name });
    done();
  };
  return (
    <span class="job-actions">
      <Act
        why={mayPause(queue)}
        act={turn}
        command={`fairlane queue ${paused ? "resume" : "pause"} ${shell(name)}`}
      >
        {paused ? "Resume" : "Pause"}
      </Act>
      {!why && (
        <Act
          act={() => editQueue(name, done)}
          command={`fairlane queue set ${shell(name)} --max-running ${num(queue.settings?.maxRunning)}`}
        >
          Edit settings…
        </Act>
      )}
      <NewJob queue={name} />
    </span>
  );
}
