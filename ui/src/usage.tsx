import { type Holder, type LimitUsage, read } from "./api.js";
import { Page } from "./frame.js";
import { useLive, timerOnly, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { may, Panel } from "./parts.js";
import { bytes, count, num } from "./words.js";

// How much of each cluster-wide limit is in use, and who holds most of it.

async function readUsage(signal: AbortSignal): Promise<LimitUsage[]> {
  return (await read("UsageService/GetUsage", {}, signal)).limits ?? [];
}

export function Usage() {
  const { me } = useLive(),
    why = may("operate");
  // A reading scans the node's whole state, so events do not trigger one.
  const reading = useReading(
    `usage ${why}`,
    async (signal) => (why ? [] : await readUsage(signal)),
    timerOnly,
    15_000,
  );
  return (
    <Page title="Usage" of={reading} command="fairlane cluster usage">
      <Needs about={(one) => one.kind === "state_full"} />
      {why && me && <p class="lead">{why}.</p>}
      {!why && reading.data && (
        <Panel title="Cluster-wide limits">
          <div class="scroll" tabIndex={0} role="group" aria-label="Table">
            <table>
              <thead>
                <tr>
                  <th>Limit</th>
                  <th>Usage</th>
                  <th class="num">Used</th>
                  <th class="num">Reserve</th>
                  <th>Top users</th>
                  <th>Top API keys</th>
                </tr>
              </thead>
              <tbody>
                {reading.data.map((one) => (
                  <Limit key={one.limit} of={one} />
                ))}
              </tbody>
            </table>
          </div>
          <p class="pad small sub">
            The hatched end of a bar is the reserve, which is kept for users and API keys that hold little of
            that limit. The cluster setting reserve_percent sets its size.
          </p>
        </Panel>
      )}
    </Page>
  );
}

function Limit({ of }: { of: LimitUsage }) {
  const used = num(of.used),
    most = num(of.most),
    reserve = num(of.reserve);
  const amount = of.limit.endsWith("_bytes") ? bytes : count,
    percent = (part: number): string => `${most && Math.min(100, (100 * part) / most)}%`;
  const holders = (all: Holder[] = []) =>
    all.map(({ name, held }) => (
      <div key={name} class="holder">
        <span title={name}>{name || "default user"}</span> <span class="sub">{amount(held)}</span>
      </div>
    ));
  return (
    <tr>
      <td>
        <code>{of.limit}</code>
      </td>
      <td>
        <div
          class={`bar usage ${used >= most - reserve ? "hot" : "run"}`}
          role="meter"
          aria-label={of.limit}
          aria-valuemin={0}
          aria-valuemax={most}
          aria-valuenow={Math.min(used, most)}
        >
          <i style={{ "--w": percent(used) }} />
          {reserve > 0 && <b style={{ "--w": percent(reserve) }} />}
        </div>
      </td>
      <td class="num nw" data-label="Used">
        {amount(used)} of {amount(most)}
      </td>
      <td class="num nw" data-label="Reserve">
        {reserve ? amount(reserve) : "none"}
      </td>
      <td data-label="Top users">{holders(of.users)}</td>
      <td data-label="Top API keys">{holders(of.keys)}</td>
    </tr>
  );
}
