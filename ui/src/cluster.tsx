import { type LeaderChange, type NodeReport, read, set, soon } from "./api.js";
import { Page } from "./frame.js";
import { live, useLive, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Act, ask, Command, may, Panel, Yes } from "./parts.js";
import { go, to, usePlace } from "./route.js";
import { VersionsAndBackups } from "./versions.js";
import { bytes, clock, count, num, seconds, some, span } from "./words.js";

// The nodes, and each change of the leader as an event with its proofs.

interface Data {
  nodes: NodeReport[];
  changes: LeaderChange[];
}

export const readChanges = (signal: AbortSignal): Promise<LeaderChange[]> =>
  read("ClusterService/ListLeaderChanges", { limit: 10 }, signal).then((answer) => answer.changes ?? []);

async function readCluster(signal: AbortSignal): Promise<Data> {
  const [nodes, changes] = await Promise.all([
    read("ClusterService/ListNodes", {}, signal),
    soon<LeaderChange[]>(signal, [], readChanges),
  ]);
  return { nodes: nodes.nodes ?? [], changes };
}

/** nameOf a node: its host, and the port too where several share one. short: in that case the port alone. */
export function nameOf(nodes: NodeReport[], id: string | undefined, short = false): string {
  const address = (one: NodeReport): string => (one.member.apiAddress ?? "").replace(/^\w+:\/\//, ""),
    host = (one: NodeReport): string => address(one).replace(/:\d+$/, "");
  const node = nodes.find((one) => one.member.nodeId === id);
  if (!node?.member.apiAddress) return id ? id.slice(0, 8) : "another node";
  if (nodes.filter((one) => host(one) === host(node)).length === 1) return host(node);
  return short ? address(node).slice(host(node).length) : address(node);
}

export function Cluster() {
  const { query } = usePlace(),
    { oldSince } = useLive();
  const reading = useReading("cluster", readCluster, (event) => event.kind === "node_changed", 2000),
    { data } = reading;
  const change = data?.changes.find((one) => one.term === query.get("term")) ?? data?.changes[0];
  return (
    <Page
      title="Cluster"
      of={reading}
      command="fairlane cluster status"
      acts={data && <HandOver done={reading.again} />}
    >
      {oldSince > 0 && (
        <p class="lead">
          <b>The node that serves this dashboard is unreachable.</b> If it was the leader, a majority of the
          nodes elects a new one, and running jobs continue.{" "}
          <span class="sub">
            This view updates when the node is back. To see the cluster now, switch to another node.
          </span>
        </p>
      )}
      {data && (
        <>
          <Needs
            about={(one) =>
              ["disk_low", "disk_slow", "node_unhealthy", "certificate_ends"].includes(one.kind)
            }
          />
          {!oldSince && <Lead {...data} />}
          {change && (
            <Panel
              title="Leader changes"
              note={
                <div class="moves">
                  {data.changes.slice(0, 6).map((one) => (
                    <a
                      key={one.term}
                      class="btn"
                      href={to("cluster", { term: one.term })}
                      aria-current={one === change}
                      onClick={(event) => {
                        event.preventDefault();
                        go(to("cluster", { term: one.term }), { replace: true });
                      }}
                    >
                      {clock(one.formerMs ?? one.atMs, live.now())} {what(one, data.nodes)}
                    </a>
                  ))}
                </div>
              }
            >
              <Failover change={change} nodes={data.nodes} />
            </Panel>
          )}
          <Nodes nodes={data.nodes} />
          <VersionsAndBackups nodes={data.nodes} name={(node) => nameOf(data.nodes, node.member.nodeId)} />
          {!change && data.nodes.some((node) => node.status?.role === "leader") && (
            <p class="sub">
              The leader has not changed yet. After a failover, this view shows how long writes were paused
              and whether running jobs were affected.
            </p>
          )}
        </>
      )}
    </Page>
  );
}

const what = (one: LeaderChange, nodes: NodeReport[]): string =>
  wasLost(one) ? `${nameOf(nodes, one.formerId)} was lost` : `${nameOf(nodes, one.leaderId)} took over`;

const gapOf = (one: LeaderChange): number => num(one.atMs) - num(one.formerMs);

/** wasLost: the former leader did not hand over, the others no longer heard of it. */
const wasLost = (one: LeaderChange): boolean => one.cause === "LEADER_CHANGE_CAUSE_LOST";

/** isSettled: the leases of workers that were lost with the leader have ended; see aftermathMs. */
const isSettled = (one: LeaderChange): boolean => live.now() - num(one.atMs) > 90_000;

/** Lead says how the cluster is, and what the last change of the leader cost. */
function Lead({ nodes, changes }: Data) {
  const voters = nodes.filter((node) => node.member.voter),
    here = voters.filter((node) => node.status);
  const leader = nodes.find((node) => node.status?.role === "leader"),
    away = nodes.filter((node) => !node.status);
  const need = Math.floor(voters.length / 2) + 1,
    spare = here.length - need;
  const names = away.map((node) => nameOf(nodes, node.member.nodeId)).join(" and ");
  const change = changes[0];
  const recent = change && live.now() - num(change.atMs) < 36e5 && change.formerId && wasLost(change);
  const room =
    spare > 0
      ? `The cluster can tolerate the loss of ${some(spare, "voter")}, with a pause of a second or two.`
      : "If a voter fails now, the cluster loses its quorum and stops dispatching jobs.";
  if (!leader && here.length < need)
    return (
      <p class="lead">
        <b>This node cannot reach {names}.</b> If the other nodes can reach each other, they continue without
        this one; check their dashboards. Otherwise no jobs are dispatched until {need} voters are reachable.{" "}
        <span class="sub">Committed data is safe on disk, and running jobs continue.</span>
      </p>
    );
  if (!leader)
    return (
      <p class="lead">
        <b>There is no leader, although {here.length} voters are reachable.</b> No jobs are dispatched until
        they elect a leader, which takes a second or two.{" "}
        <span class="sub">Committed data is safe on disk, and running jobs continue.</span>
      </p>
    );
  const name = nameOf(nodes, leader.member.nodeId);
  if (recent)
    return (
      <p class="lead">
        <b>
          {nameOf(nodes, change.formerId)} was lost at {clock(change.formerMs, live.now())}
        </b>
        , and {nameOf(nodes, change.leaderId)} took over {seconds(gapOf(change))} later.{" "}
        {change.kept !== undefined &&
          change.kept === change.claims &&
          isSettled(change) &&
          "No running job lost its lease. "}
        <span class="sub">
          {away.length > 0
            ? `${names} ${away.length > 1 ? "are" : "is"} still unreachable. ${room}`
            : "All nodes are back."}
        </span>
      </p>
    );
  if (away.length)
    return (
      <p class="lead">
        <b>
          {names} {away.length > 1 ? "are" : "is"} unreachable.
        </b>{" "}
        The leader is {name}. <span class="sub">{room}</span>
      </p>
    );
  return (
    <p class="lead">
      <b>{nodes.length === 1 ? "The only node" : `All ${nodes.length} nodes are up`}</b>
      {nodes.length === 1 ? " is up." : `, and the leader is ${name}.`} <span class="sub">{room}</span>
    </p>
  );
}

/** Failover draws the gap between two leaders: jobs are lines that go through it. */
function Failover({ change, nodes }: { change: LeaderChange; nodes: NodeReport[] }) {
  const begin = num(change.formerMs),
    gap = gapOf(change);
  if (!begin) return null;
  const from = -Math.max(2400, gap),
    until = gap + Math.max(3200, gap);
  const place = (ms: number): number => Math.min(100, Math.max(0, (100 * (ms - from)) / (until - from)));
  const bar = (kind: string, a: number, b: number, text: string) => (
    <span class={`x ${kind}`} style={{ "--l": `${place(a)}%`, "--w": `${place(b) - place(a)}%` }}>
      {text}
    </span>
  );
  const jobs = num(change.claims),
    late = change.late?.[0];
  const rest = nodes.filter((node) => ![change.leaderId, change.formerId].includes(node.member.nodeId));
  const away = (id: string | undefined): boolean => !nodes.find((node) => node.member.nodeId === id)?.status;
  const step = [1, 2, 5, 10, 30, 60, 300].find((s) => (until - from) / 1000 / s <= 8) ?? 600;
  const marks = Array.from({ length: 17 }, (_, i) => (i - 8) * step * 1000).filter(
    (ms) => ms > from && ms < until,
  );
  return (
    <>
      <div class="tl" role="img" aria-label={`No writes were committed for ${seconds(gap)}`}>
        <div class="gap" style={{ "--a": place(0) / 100, "--b": (place(gap) - place(0)) / 100 }} />
        <div class="h" />
        <div class="t ax">
          <b class="cap" style={{ "--l": `${Math.min(86, Math.max(14, place(gap / 2)))}%` }}>
            no commits for {seconds(gap)}
          </b>
        </div>
        {change.formerId !== change.leaderId && (
          <>
            <div class="h">{nameOf(nodes, change.formerId, true)}</div>
            <div class="t">
              {bar("leads", from, 0, "leader")}
              {away(change.formerId) ? bar("away", 0, until, "unreachable") : bar("follows", 0, until, "")}
            </div>
          </>
        )}
        <div class="h">{nameOf(nodes, change.leaderId, true)}</div>
        <div class="t">
          {bar("follows", from, gap, "")}
          {bar("leads", gap, until, `leader, term ${change.term}`)}
        </div>
        {rest.slice(0, 5).map((node) => (
          <>
            <div class="h">{nameOf(nodes, node.member.nodeId, true)}</div>
            <div class="t">{bar("follows", from, until, "")}</div>
          </>
        ))}
        {jobs > 0 && (
          <>
            <div class="h tall">{some(jobs, "job")}</div>
            <div class="t tall">
              <div class="j">
                {Array.from({ length: Math.min(jobs, 14) }, (_, i) => (
                  <i key={i} />
                ))}
              </div>
            </div>
          </>
        )}
        {!!change.entriesMs?.length && (
          <>
            <div class="h">Log</div>
            <div class="t">
              {change.entriesMs
                .map((ms) => num(ms) - begin)
                .filter((ms) => ms > from && ms < until)
                .map((ms, i) => (
                  <i key={i} class="e" style={{ "--l": `${place(ms)}%` }} />
                ))}
            </div>
          </>
        )}
        {late && (
          <>
            <div class="h">Schedules</div>
            <div class="t">
              <i
                class="late"
                style={{
                  "--l": `${place(num(late.fireMs) - begin)}%`,
                  "--w": `${place(num(late.atMs) - begin) - place(num(late.fireMs) - begin)}%`,
                }}
              />
              <span class="lt" style={{ "--l": `${place(num(late.atMs) - begin)}%` }}>
                <span class="hide">{late.schedule}, </span>
                {seconds(num(late.atMs) - num(late.fireMs))} late
              </span>
            </div>
          </>
        )}
        <div class="h ax" />
        <div class="t ax">
          {marks.map((ms, i) => (
            <span key={ms} class={i % 2 ? "odd" : ""} style={{ "--l": `${place(ms)}%` }}>
              {ms ? `${ms > 0 ? "+" : "−"}${Math.abs(ms / 1000)} s` : clock(begin, live.now())}
            </span>
          ))}
        </div>
      </div>
      <Proofs change={change} />
    </>
  );
}

function Proofs({ change }: { change: LeaderChange }) {
  const jobs = num(change.claims),
    kept = num(change.kept),
    late = change.late ?? [];
  return (
    <div class="proof">
      {change.claims !== undefined && (
        <div>
          <b>
            {kept === jobs && isSettled(change) && <Yes />}
            {jobs === 0
              ? "No jobs were running"
              : kept === jobs && !isSettled(change)
                ? `${some(jobs, "job")} running, none interrupted so far`
                : kept === jobs
                  ? `${some(jobs, "job")} running, none interrupted`
                  : `${kept} of ${some(jobs, "running job")} continued`}
          </b>
          <span class="sub">
            {jobs === 0
              ? "There was nothing to interrupt."
              : kept === jobs && !isSettled(change)
                ? "If a worker failed too, it shows here when its leases expire. Leases are tracked for 90 s."
                : kept === jobs
                  ? "They stayed on the same workers and were not dispatched again."
                  : "The leases of the others expired, for example because their workers failed too."}
          </span>
        </div>
      )}
      <div>
        <b>
          <Yes />
          No gap in the log
        </b>
        <span class="sub">
          Entry {count(change.formerIndex)} was the last write before the election, and {count(change.index)}{" "}
          was the first after it. Any entries between them belong to the election.
        </span>
      </div>
      <div>
        <b>
          <Yes />
          {late.length ? `${some(late.length, "scheduled run")} delayed` : "No scheduled run was delayed"}
        </b>
        <span class="sub">
          {late.length ? "Each was handled once, by the new leader." : "None was due during the election."}
        </span>
      </div>
    </div>
  );
}

function Nodes({ nodes }: { nodes: NodeReport[] }) {
  const last = Math.max(...nodes.map((node) => num(node.status?.commitIndex ?? node.status?.appliedIndex)));
  return (
    <Panel label="Nodes">
      <div class="scroll" tabIndex={0} role="group" aria-label="Table">
        <table>
          <thead>
            <tr>
              <th>Node</th>
              <th>Role</th>
              <th class="hide">Version</th>
              <th class="num">Entries behind</th>
              <th class="num hide">Applied index</th>
              <th class="num hide">Log write p99</th>
              <th class="num hide">Disk free</th>
              <th class="num hide">Clock offset</th>
              <th class="hide">Certificate expires in</th>
            </tr>
          </thead>
          <tbody>
            {nodes
              .toSorted(
                (a, b) =>
                  Number(!!a.status) - Number(!!b.status) ||
                  (a.member.apiAddress ?? "").localeCompare(b.member.apiAddress ?? "", "en", {
                    numeric: true,
                  }),
              )
              .map(({ member, status, unreachable }) => (
                <tr key={member.nodeId}>
                  <td class="nw">
                    <b>{nameOf(nodes, member.nodeId)}</b>{" "}
                    <span class="dim mono hide">{member.nodeId.slice(0, 8)}</span>
                  </td>
                  {status ? (
                    <>
                      <td>{member.voter ? status.role : "non-voter"}</td>
                      <td class="hide wrap">{status.version}</td>
                      <td class="num">{count(Math.max(0, last - num(status.appliedIndex)))}</td>
                      <td class="num hide">{count(status.appliedIndex)}</td>
                      <td class="num hide">
                        {status.disk ? `${(num(status.disk.p99Us) / 1000).toFixed(2)} ms` : "–"}
                      </td>
                      <td class="num nw hide">{status.disk ? bytes(status.disk.freeBytes) : "–"}</td>
                      <td class="num hide">{status.clockKnown ? `${num(status.clockOffsetMs)} ms` : "–"}</td>
                      <td class="hide">
                        {status.certificate
                          ? span(num(status.certificate.notAfterMs) - live.now())
                          : status.disk
                            ? "none"
                            : "–"}
                      </td>
                    </>
                  ) : (
                    <td colSpan={8} class="failed text">
                      <b>unreachable:</b> {unreachable}
                    </td>
                  )}
                </tr>
              ))}
          </tbody>
        </table>
      </div>
    </Panel>
  );
}

const HandOver = ({ done }: { done: () => void }) => (
  <Act
    why={may("operate")}
    command="fairlane cluster transfer"
    act={() =>
      ask({
        title: "Transfer leadership?",
        body: (
          <>
            <p>
              The voter with the most up-to-date log becomes the leader. Requests pause briefly, and running
              jobs continue.
            </p>
            <Command text="fairlane cluster transfer" />
          </>
        ),
        yes: "Transfer",
        act: async () => {
          await set("ClusterService/TransferLeadership", {});
          done();
        },
      })
    }
  >
    Transfer leadership
  </Act>
);
