import { useState } from "preact/hooks";
import { isTaken, type Key, type KeyQuota, type NodeReport, read, set } from "./api.js";
import { Page } from "./frame.js";
import { live, timerOnly, useLive, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Act, ask, At, Command, may, Meter, Panel } from "./parts.js";
import { prefixFilter } from "./route.js";
import { NoMatches, Search, useSearch } from "./search.js";
import { newSecret, sha256 } from "./secret.js";
import { bytes, count, num, shell, some, span } from "./words.js";

// Who may do what, and until when.

const roles = ["viewer", "client", "worker", "operator", "admin"];
const day = 864e5,
  soon = 30 * day;

/** allKeys, page by page: those that end soon may be anywhere. */
async function allKeys(signal: AbortSignal): Promise<Key[]> {
  const all: Key[] = [];
  for (let afterName: string | undefined; ;) {
    const page = await read("KeyService/ListKeys", { limit: 1000, afterName }, signal);
    all.push(...(page.keys ?? []));
    if (!page.nextAfterName) return all;
    afterName = page.nextAfterName;
  }
}

async function readKeys(signal: AbortSignal) {
  const [keys, me, nodes] = await Promise.all([
    may("manage keys") ? undefined : allKeys(signal),
    read("KeyService/WhoAmI", {}, signal), // live.me has the usage at the time of the sign-in
    read("ClusterService/ListNodes", {}, signal),
  ]);
  return { keys: keys ?? [], own: me.key, nodes: nodes.nodes ?? [] };
}

const ending = (key: Key): number => num(key.expiresMs) || Infinity;

/** isShown applies the prefix filter, to a key's prefix or name, and the search. */
const isShown = ({ name, prefix = "" }: Key, search: string): boolean =>
  [prefix, name].some((text) => text.startsWith(prefixFilter())) && name.includes(search.toLowerCase());

export function Keys() {
  useLive();
  const reading = useReading(`keys ${live.me?.name ?? ""}`, readKeys, timerOnly, 30_000),
    { data } = reading,
    why = may("manage keys"),
    search = useSearch(),
    keys = data?.keys.filter((key) => isShown(key, search)) ?? [];
  return (
    <Page
      title="Keys"
      of={reading}
      command="fairlane key list"
      acts={
        <Act why={why} act={() => ask({ title: "New key", body: <NewKey done={reading.again} /> })}>
          New key
        </Act>
      }
    >
      <Needs about={(one) => !!one.key || one.kind === "certificate_ends"} />
      {live.me && live.me.auth !== "on" && (
        <>
          <p class="lead">
            <b>This cluster does not require an API key.</b>{" "}
            <span class="sub">
              Anyone who can reach a node can read, enqueue and cancel jobs. Without TLS, they can also save
              backups and change settings. That is fine for local development.
            </span>
          </p>
          <Panel title="Require API keys">
            <div class="empty">
              <span>1. On a node's machine, create an admin key. DIR is the node's data directory:</span>
              <Command text="fairlane key create root --role admin --data DIR" />
              <span>2. Set FAIRLANE_API_KEY to that key, and create a key for each application:</span>
              <Command text="fairlane key create web --role client --user ana" />
              <span>3. Reject requests without a key. The dashboard then asks you to sign in:</span>
              <Command text="fairlane auth on" />
            </div>
          </Panel>
        </>
      )}
      {why && live.me?.auth === "on" && <p class="lead">{why}.</p>}
      {why && data?.own && (
        <Panel title="Your API key">
          <dl class="pad text">
            <dt>Name</dt>
            <dd>{data.own.name}</dd>
            <dt>Roles</dt>
            <dd>{rolesText(data.own)}</dd>
            <dt>Prefix</dt>
            <dd>{data.own.prefix ? <code>{data.own.prefix}</code> : "none"}</dd>
            <dt>Use and quotas</dt>
            <dd>
              <Quotas of={data.own} />
            </dd>
          </dl>
        </Panel>
      )}
      {!why && <Search of="keys" />}
      {!!data?.keys.length && !keys.length && <NoMatches of="keys" />}
      {data && !why && (keys.length > 0 || !data.keys.length) && (
        <Panel title="API keys" note="a secret is shown only once, when its key is created">
          {data.keys.length ? (
            <div class="scroll" tabIndex={0} role="group" aria-label="Table">
              <table>
                <thead>
                  <tr>
                    <th>Name</th>
                    <th>Roles</th>
                    <th class="hide">Users</th>
                    <th class="hide">Queues</th>
                    <th class="hide">Prefix</th>
                    <th class="hide">Use and quotas</th>
                    <th class="hide">Last used</th>
                    <th>Expires</th>
                    <th>
                      <span class="vh">Actions</span>
                    </th>
                  </tr>
                </thead>
                <tbody>
                  {keys
                    .toSorted((a, b) => ending(a) - ending(b))
                    .map((key) => (
                      <One key={key.name} of={key} done={reading.again} />
                    ))}
                </tbody>
              </table>
            </div>
          ) : (
            <div class="empty">
              <b>No keys yet.</b>
              <Command text="fairlane key create web --role client --user ana" />
            </div>
          )}
        </Panel>
      )}
      {/* Users' keys are not told. */}
      {data?.nodes.some((node) => node.status?.disk) && <Certificates nodes={data.nodes} />}
    </Page>
  );
}

const rolesText = ({ roles = [], allowPause, allowChildren }: Key): string =>
  roles.map((role) => role.replace("ROLE_", "").toLowerCase()).join(", ") +
  (allowPause ? ", can pause" : "") +
  (allowChildren ? ", can enqueue children" : "");

/** Quotas shows how much of each of its quotas a key uses. Quotas do not apply to a key without usage. */
function Quotas({ of: { name, quota, usage } }: { of: Key }) {
  if (!usage) return <span class="dim">no quotas apply</span>;
  if (!quota) return <span class="sub">{some(num(usage.maxJobs), "unfinished job")}, no quota</span>;
  return (
    <>
      {(Object.keys(quota) as (keyof KeyQuota)[]).map((field) => {
        const label = field.replace(/[A-Z]/g, "_$&").toLowerCase(),
          format = field === "maxBytes" ? bytes : count;
        return (
          <div key={field} class="quota">
            <span class="sub">{label}</span>{" "}
            <span class="nw">
              {format(usage[field])} of {format(quota[field])}
            </span>
            <Meter label={`${label} of ${name}`} value={num(usage[field])} most={num(quota[field])} />
          </div>
        );
      })}
    </>
  );
}

function One({ of: key, done }: { of: Key; done: () => void }) {
  const left = num(key.expiresMs) - live.now();
  const revoke = (): void =>
    ask({
      title: `Revoke ${key.name}?`,
      body: (
        <p>
          Requests with this key are rejected immediately. Jobs running on its workers are released, which
          does not count toward max_attempts.
        </p>
      ),
      yes: "Revoke",
      act: async () => {
        const { schedules = [], scheduleCount } = await set("KeyService/RevokeKey", { name: key.name });
        done();
        const more = num(scheduleCount) - schedules.length;
        if (schedules.length)
          ask({
            title: `Revoked ${key.name}`,
            body: (
              <p>
                Its schedules keep firing, and its quotas still apply to them: {schedules.join(", ")}
                {more > 0 && ` and ${more} more`}.
              </p>
            ),
          });
      },
    });
  return (
    <tr>
      <td class="wrap">
        <b>{key.name}</b>
        {key.description && <div class="small sub">{key.description}</div>}
      </td>
      <td>{rolesText(key)}</td>
      <td class="hide wrap">{key.users?.join(", ")}</td>
      <td class="hide wrap">{key.queues?.join(", ") || (key.prefix ? "all with the prefix" : "all")}</td>
      <td class="hide">{key.prefix && <code>{key.prefix}</code>}</td>
      <td class="hide small">
        <Quotas of={key} />
      </td>
      <td class="hide">{num(key.lastUsedMs) ? <At ms={key.lastUsedMs} /> : "never"}</td>
      <td>
        {!num(key.expiresMs) ? (
          "never"
        ) : left < soon ? (
          <span class="tag bad">in {span(left)}</span>
        ) : (
          new Date(num(key.expiresMs)).toLocaleDateString()
        )}
      </td>
      <td class="num">
        <Act act={revoke} label={`Revoke… ${key.name}`} command={`fairlane key revoke ${shell(key.name)}`}>
          Revoke…
        </Act>
      </td>
    </tr>
  );
}

function NewKey({ done }: { done: () => void }) {
  const [name, setName] = useState(""),
    [role, setRole] = useState("viewer"),
    [users, setUsers] = useState(""),
    [prefixText, setPrefix] = useState(prefixFilter),
    [wantsPause, setPause] = useState(false),
    [wantsChildren, setChildren] = useState(false),
    [warnings, setWarnings] = useState<string[]>([]),
    [secret, setSecret] = useState("");
  const canHavePrefix = role !== "operator" && role !== "admin",
    prefix = canHavePrefix ? prefixText.trim() : "",
    canPause = role === "client" && !!prefix,
    allowPause = canPause && wantsPause,
    allowChildren = role === "worker" && wantsChildren;
  const named = users.split(/[\s,]+/).filter(Boolean);
  const make = async (): Promise<void> => {
    // The secret is made here: if the answer is lost, it is still known, and tells whether the key was made.
    const key = {
        name,
        roles: ["ROLE_" + role.toUpperCase()],
        users: named,
        prefix,
        allowPause,
        ...(allowChildren && { allowChildren }),
      },
      fresh = newSecret();
    try {
      const made = await set("KeyService/PutKey", { key, createOnly: true, secretSha256: sha256(fresh) });
      setWarnings(made.warnings ?? []);
    } catch (error) {
      if (!(await isTaken(fresh, name).catch(timerOnly))) throw error;
    }
    setSecret(fresh);
    done();
  };
  if (secret)
    return (
      <div class="form">
        <p>
          Copy the secret of <b>{name}</b> now. It is not stored and cannot be shown again.
        </p>
        <Command text={secret} />
        {warnings.map((text) => (
          <p key={text} class="failed" role="alert">
            Warning: {text}
          </p>
        ))}
      </div>
    );
  return (
    <div class="form">
      <label>
        <span>Name</span>
        <input value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </label>
      <label>
        <span>Role</span>
        <select value={role} onChange={(event) => setRole(event.currentTarget.value)}>
          {roles.map((one) => (
            <option key={one}>{one}</option>
          ))}
        </select>
      </label>
      <label>
        <span>Users, separated by spaces (* for all users)</span>
        <input value={users} onInput={(event) => setUsers(event.currentTarget.value)} />
      </label>
      {canHavePrefix && (
        <label>
          <span>Prefix, such as shop_ (empty for all names)</span>
          <input value={prefixText} onInput={(event) => setPrefix(event.currentTarget.value)} />
        </label>
      )}
      {role === "worker" && (
        <label class="check">
          <input type="checkbox" checked={wantsChildren} onChange={() => setChildren(!wantsChildren)} />
          <span>Allow it to enqueue children of the jobs that it runs</span>
        </label>
      )}
      {canPause && (
        <label class="check">
          <input type="checkbox" checked={wantsPause} onChange={() => setPause(!wantsPause)} />
          <span>Allow it to pause and resume its queues</span>
        </label>
      )}
      <Command
        text={[
          `fairlane key create ${shell(name || "NAME")} --role ${role}`,
          ...named.map((user) => `--user ${shell(user)}`),
          ...(prefix ? [`--prefix ${shell(prefix)}`] : []),
          ...(allowPause ? ["--allow-pause"] : []),
          ...(allowChildren ? ["--allow-children"] : []),
        ].join(" ")}
      />
      <div>
        <Act go act={make} why={name ? "" : "Enter a name first"}>
          Create key
        </Act>
      </div>
    </div>
  );
}

function Certificates({ nodes }: { nodes: NodeReport[] }) {
  const ends = nodes.flatMap(({ status }) =>
    status?.certificate ? [num(status.certificate.notAfterMs)] : [],
  );
  const gossip = new Set(nodes.flatMap(({ status }) => status?.gossipKeys?.slice(0, 1) ?? []));
  return (
    <Panel title="Encryption between nodes">
      <dl class="pad">
        <dt>Certificates</dt>
        <dd>
          {ends.length
            ? `${ends.length} of ${nodes.length} nodes have one; the first expires in ${span(Math.min(...ends) - live.now())}`
            : "none: traffic between nodes is not encrypted"}
        </dd>
        <dt>Gossip key</dt>
        <dd>{gossip.size ? <code>{[...gossip].join(", ")}</code> : "none"}</dd>
      </dl>
    </Panel>
  );
}
