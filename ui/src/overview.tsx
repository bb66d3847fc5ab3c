import {
  type AuditEntry,
  dev,
  type LeaderChange,
  type ListFailuresResponse,
  type NodeReport,
  read,
  soon,
} from "./api.js";
import { nameOf, readChanges } from "./cluster.js";
import { Page } from "./frame.js";
import { History } from "./history.js";
import { live, timerOnly, useReading } from "./live.js";
import { Needs, readAlerts, retryingJobs } from "./needs.js";
import "./overview.css";
import { Act, At, Command, may, Panel, Said } from "./parts.js";
import { Board, listQueues, type QueueList, QueueRows, readTurns, type Turns } from "./queues.js";
import { go, prefixFilter, to } from "./route.js";
import { count, deedsOf, hour, num, seconds, some, span } from "./words.js";
import { hasShared, readSlots, type Slots, SmallSlots } from "./workers.js";

// Is something wrong, and where do I go?

interface Data {
  queues: QueueList;
  slots: Slots;
  nodes: NodeReport[];
  turns?: Turns;
  changes: LeaderChange[];
  failures: ListFailuresResponse;
  audit: AuditEntry[];
}

async function readOverview(signal: AbortSignal): Promise<Data> {
  const [queues, slots, { nodes = [] }, changes, failures, audit] = await Promise.all([
    listQueues(signal),
    readSlots(signal, mostWorkers),
    read("ClusterService/ListNodes", {}, signal),
    soon<LeaderChange[]>(signal, [], readChanges),
    read("JobService/ListFailures", { limit: 1, queuePrefix: prefixFilter() }, signal),
    live.me && may("operate")
      ? []
      : soon<AuditEntry[]>(signal, [], (own) =>
          read("KeyService/ListAudit", { limit: 40 }, own).then((answer) => answer.entries ?? []),
        ),
    readAlerts(signal),
  ]);
  // The queue in which most users take turns shows best whose turn it is.
  const busy = queues.queues
    .filter(
      (queue) =>
        num(queue.counts?.pending) &&
        num(queue.users) > 1 &&
        !queue.stuck &&
        queue.settings?.mode !== "QUEUE_MODE_FIFO",
    )
    .sort((a, b) => num(b.users) - num(a.users))[0];
  return {
    queues,
    slots,
    nodes,
    changes,
    failures,
    audit,
    turns: busy && (await soon<Turns | undefined>(signal, undefined, (own) => readTurns(busy.name, own))),
  };
}

/** mostWorkers whose slots are shown. */
const mostWorkers = 20;

/** Dev is for the first minutes: jobs to look at, and a leader to lose. */
function Dev() {
  const { data, again } = useReading(
    "dev",
    async (signal) => ({ found: await dev("", signal) }),
    timerOnly,
    600_000,
  );
  if (!data?.found) return null;
  return (
    <Panel title="Try it out">
      <div class="pad dev">
        <span class="sub">
          This is a development cluster, and each node is a local process. Kill the leader to see a failover:
          another node takes over, jobs keep running, and the killed node restarts automatically.
        </span>
        <span class="row">
          {!data.found.example && <Act act={() => dev("/example").then(again)}>Load example data</Act>}
          <Act act={() => dev("/kill").then(() => go(to("cluster")))}>Kill the leader</Act>
        </span>
      </div>
    </Panel>
  );
}

export function Overview() {
  const reading = useReading("overview", readOverview),
    { data } = reading;
  const fresh =
    data &&
    !prefixFilter() &&
    !live.me?.key?.prefix &&
    !data.slots.workers.length &&
    !data.queues.queues.some((queue) => Object.keys(queue.counts ?? {}).length);
  return (
    <Page title="Overview" of={reading} command="fairlane top">
      {fresh && <Needs />}
      {fresh && !may("operate") && <Dev />}
      {fresh && <First />}
      {data && !fresh && <Body data={data} />}
    </Page>
  );
}

const First = () => (
  <Panel label="First steps">
    <div class="empty">
      <b>This cluster is empty. Run your first job in three steps.</b>
      <span>1. Enqueue a job:</span>
      <Command text={`fairlane enqueue hello '{"name":"world"}' --user ana`} />
      <span>
        2. Start a worker. The command receives the job's payload on stdin, and its stdout becomes the result:
      </span>
      <Command text="fairlane work -- sh -c 'cat; sleep 1'" />
      <span>3. Watch the job appear here. The dashboard updates automatically.</span>
    </div>
  </Panel>
);

const isWithinPrefix = ({ about = {} }: AuditEntry): boolean =>
  !prefixFilter() || Object.values(about).some((name) => name.startsWith(prefixFilter()));

function Body({ data }: { data: Data }) {
  const { queues, slots, nodes, turns } = data,
    n = slots.totals;
  const jobs = (state: "pending" | "retrying" | "running"): number => num(queues.counts[state]);
  const retrying = jobs("retrying");
  const here = nodes.filter((node) => node.status).length,
    leader = nodes.find((node) => node.status?.role === "leader");
  const longest = num(queues.queues[0]?.oldestWaitMs ?? -1);
  const news = [
    ...deedsOf(data.audit.filter(isWithinPrefix)).map((one) => ({ at: one.atMs, text: one.text, go: "" })),
    ...data.changes.slice(0, 2).map((one) => ({
      at: one.atMs,
      text: `${nameOf(nodes, one.leaderId)} became the leader${one.formerMs ? ` after ${seconds(num(one.atMs) - num(one.formerMs))}` : ""}`,
      go: to("cluster", { term: one.term }),
    })),
  ].sort((a, b) => num(b.at) - num(a.at));
  return (
    <>
      <Needs
        notice={
          retrying > 0 && (
            <>
              <b>{some(retrying, "job is", "jobs are")} waiting to retry after a failed attempt.</b>{" "}
              <a href={retryingJobs()}>View retrying jobs</a>
            </>
          )
        }
      >
        <b>No alerts{prefixFilter() && ` for the prefix ${prefixFilter()}`}.</b>{" "}
        <span class="sub">
          {nodes.length === 1 ? "The node is up" : `${here} of ${nodes.length} nodes are up`}
          {longest >= 0 && `, and no pending job has waited longer than ${span(longest)}`}.
        </span>
      </Needs>
      <section class="panel vital totals" aria-label="Summary">
        <a href={to("jobs", { f: "state:pending" })}>
          <span>Pending</span>
          <b>{count(jobs("pending"))}</b>
          <span>{longest >= 0 ? `longest wait ${span(longest)}` : "no pending jobs"}</span>
        </a>
        <a href={retryingJobs()}>
          <span>Retrying</span>
          <b>{count(retrying)}</b>
          <span>waiting to retry</span>
        </a>
        <a href={to("workers")}>
          <span>Running</span>
          <b>{count(jobs("running"))}</b>
          <span>
            of {some(n.slots, "slot")}
            {hasShared(slots) && ", including shared"}
            {n.closed > 0 && `, ${count(n.closed)} draining`}
          </span>
        </a>
        <a href={to("jobs", { f: "state:failed,timed_out" })}>
          <span>Failed since {hour(Math.floor(live.now() / 36e5 - 1) * 36e5)}</span>
          <b>{count(data.failures.failed)}</b>
          <span>of {count(data.failures.ended)} finished</span>
        </a>
        <a href={to("cluster")}>
          <span>Nodes</span>
          <b>
            {here} of {nodes.length}
          </b>
          <span>
            {leader
              ? `leader: ${nameOf(nodes, leader.member.nodeId)}`
              : 2 * here > nodes.length
                ? "no leader"
                : "no quorum"}
          </span>
        </a>
      </section>
      <History />
      <div class="cols">
        <div>
          <Panel title="Queues" note="longest wait first">
            <QueueRows queues={queues.queues.slice(0, 8)} />
            {queues.total > 8 && (
              <p class="pad">
                <a href={to("queues")}>All {count(queues.total)} queues</a>
              </p>
            )}
          </Panel>
          {turns && (
            <Panel
              title={`Turns in ${turns.queue.name}`}
              note={
                <a class="small" href={to(["queues", turns.queue.name])}>
                  View queue
                </a>
              }
            >
              <Board turns={turns} small />
            </Panel>
          )}
        </div>
        <div>
          <Panel
            title="Slots"
            note={
              <a class="small" href={to("workers")}>
                Workers
              </a>
            }
          >
            {slots.workers.length ? (
              <>
                <SmallSlots slots={slots} />
                {n.workers > slots.workers.length && (
                  <p class="pad">
                    <a href={to("workers")}>All {count(n.workers)} workers</a>
                  </p>
                )}
              </>
            ) : (
              <p class="pad sub">
                {prefixFilter() || live.me?.key?.prefix
                  ? "No worker serves this team's queues, so its jobs cannot run."
                  : "No worker is connected, so nothing can run."}
              </p>
            )}
          </Panel>
          {news.length > 0 && (
            <Panel title="Recent activity">
              <table>
                <thead>
                  <tr>
                    <th>Time</th>
                    <th>Event</th>
                  </tr>
                </thead>
                <tbody>
                  {news.slice(0, 6).map((one) => (
                    <tr key={one.at + one.text}>
                      <td class="dim nw">
                        <At ms={one.at} />
                      </td>
                      <td class="text">
                        {one.go ? <a href={one.go}>{one.text}</a> : <Said text={one.text} />}
                      </td>
                    </tr>
                  ))}
                </tbody>
              </table>
            </Panel>
          )}
          {!may("operate") && <Dev />}
        </div>
      </div>
    </>
  );
}
