import { type ListSharesResponse, read, soon } from "./api.js";
import { useReading } from "./live.js";
import { Panel, User, userName } from "./parts.js";
import { count, num, some, span } from "./words.js";

// Each user's actual share of slot time beside the one that their weight entitles them to.

const maxRows = 20;

const percent = (fraction = 0): string => `${(100 * fraction).toFixed(fraction && fraction < 0.1 ? 1 : 0)}%`;

/** Shares charts the users of a queue, or of "*". It draws nothing unless that line has users in the mode share. */
export function Shares({ line }: { line: string }) {
  const { data } = useReading(
    "shares " + line,
    (signal) =>
      soon<ListSharesResponse>(signal, {}, (own) =>
        read("UserService/ListShares", { line, limit: maxRows }, own),
      ),
    (event) => line === "*" || event.queue === line,
  );
  const shares = data?.shares ?? [],
    more = num(data?.users) - shares.length;
  if (!shares.length) return null;
  const scale = Math.max(...shares.flatMap((one) => [one.actual ?? 0, one.entitled ?? 0]));
  const bar = (kind: string, of: string, fraction = 0) => (
    <div class={`share ${kind}`} role="img" aria-label={`${kind} share of ${of}: ${percent(fraction)}`}>
      <i style={{ "--w": `${(100 * fraction) / scale}%` }} />
    </div>
  );
  return (
    <Panel
      title={line === "*" ? "Shares of slot time in lanes that serve *" : "Shares of slot time"}
      note={`last ${span(num(data?.windowMs))}`}
    >
      <table class="shares">
        <thead>
          <tr>
            <th>User</th>
            <th class="num">Weight</th>
            <th class="chart">
              <span class="share actual swatch" /> actual <span class="share entitled swatch" /> entitled
            </th>
            <th class="num">Actual</th>
            <th class="num">Entitled</th>
            <th class="num hide">Slot time</th>
            <th class="num hide">Running</th>
            <th class="num hide">Pending</th>
          </tr>
        </thead>
        <tbody>
          {shares.map((one, i) => (
            <tr key={i}>
              <td class="wrap">
                <User of={one} />
              </td>
              <td class="num">{one.weight}</td>
              <td class="chart">
                {bar("actual", userName(one), one.actual)}
                {bar("entitled", userName(one), one.entitled)}
              </td>
              <td class="num">{percent(one.actual)}</td>
              <td class="num">{percent(one.entitled)}</td>
              <td class="num nw hide">{span(num(one.runMs))}</td>
              <td class="num hide">{count(one.running)}</td>
              <td class="num hide">{count(one.pending)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      <p class="pad small sub">
        {more > 0 && `Not shown: ${some(more, "user")} with less slot time. `}
        Users who always have pending jobs get slot time in proportion to their weights. Time that one user
        leaves unused goes to the others. {data?.note}
      </p>
    </Panel>
  );
}
