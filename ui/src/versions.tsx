import { type NodeReport, read } from "./api.js";
import { timerOnly, useNow, useReading } from "./live.js";
import { At, may, Panel } from "./parts.js";
import { num, span } from "./words.js";

// The cluster's versions and its latest backups.

/** auditSearched is how many of the newest audit entries are searched for a downloaded backup. */
const auditSearched = 1000;

const Ago = ({ ms }: { ms: string | undefined }) => (
  <>
    <At ms={ms} />, {span(useNow() - num(ms))} ago
  </>
);

function Downloaded() {
  const { data, error } = useReading(
    "downloaded backup",
    (signal) => read("KeyService/ListAudit", { limit: auditSearched }, signal),
    timerOnly,
    60_000,
  );
  const last = data?.entries?.find((entry) => entry.action === "save_snapshot");
  if (!data) return <>{error ? `unknown: ${error.message}` : "Loading…"}</>;
  if (!last) return <>none in the {data.more && "latest entries of the "}audit trail</>;
  return (
    <>
      <Ago ms={last.atMs} />
      {last.by && `, by ${last.by}`}
    </>
  );
}

function Automatic({ nodes, name }: { nodes: NodeReport[]; name: (node: NodeReport) => string }) {
  const now = useNow(),
    [node] = nodes
      .filter((one) => one.status?.backups)
      .sort((a, b) => num(b.status!.backups!.lastMs) - num(a.status!.backups!.lastMs));
  if (!node) return <>none: no reachable node has --backup-dir</>;
  const { lastMs, intervalMs } = node.status!.backups!;
  if (!num(lastMs)) return <b class="failed">none has succeeded yet</b>;
  return (
    <>
      <Ago ms={lastMs} />, on {name(node)}, every {span(num(intervalMs))}{" "}
      {now - num(lastMs) > 2 * num(intervalMs) && <span class="tag bad">overdue</span>}
    </>
  );
}

export function VersionsAndBackups(p: { nodes: NodeReport[]; name: (node: NodeReport) => string }) {
  const reports = p.nodes.flatMap(({ status }) => status ?? []),
    versions = [...new Set(reports.map(({ version }) => version || "unknown"))],
    format = Math.max(0, ...reports.map(({ clusterRules }) => num(clusterRules))),
    supported = Math.max(0, ...reports.map(({ rules }) => num(rules))),
    seesBackups = reports.some(({ logStore }) => logStore); // both are hidden from the same keys
  return (
    <Panel title={seesBackups ? "Versions and backups" : "Versions"}>
      <dl class="pad text">
        <dt>Release</dt>
        <dd>
          {versions.join(", ")} {versions.length > 1 && <span class="tag">mixed versions</span>}
        </dd>
        <dt>Format version</dt>
        <dd>
          {format}
          {supported > format && `; ${supported} once every node supports it`}
        </dd>
        {seesBackups && (
          <>
            <dt>Last automatic backup</dt>
            <dd>
              <Automatic {...p} />
            </dd>
          </>
        )}
        {!may("operate") && (
          <>
            <dt>Last downloaded backup</dt>
            <dd>
              <Downloaded />
            </dd>
          </>
        )}
      </dl>
    </Panel>
  );
}
