import type { ComponentChildren } from "preact";
import { read, see, type Status } from "./api.js";
import { live, useLive, useReading } from "./live.js";
import { Glyph, Said } from "./parts.js";
import { to } from "./route.js";
import { count } from "./words.js";

// What needs somebody. The server judges it; the overview tells all of it, other pages what concerns them.

/** Alert is one thing that needs somebody. */
export interface Alert {
  level: string;
  kind: string;
  title: string;
  detail?: string;
  queue?: string;
  job?: string;
  schedule?: string;
  nodeId?: string;
  key?: string;
}

export interface Alerts {
  list: Alert[];
  /** more that the server left out. */
  more: number;
}

/** way from an alert to the view that says more, and the word for it. */
export function way(one: Alert): [path: string, word: string] {
  if (one.kind === "failing")
    return [
      to("jobs", { f: `state:failed,timed_out${one.queue ? ` queue:${one.queue}` : ""}` }),
      "View failed jobs",
    ];
  if (one.kind === "worker_backoff") return [to("workers"), "View workers"];
  if (one.kind === "state_full") return [to("usage"), "View usage"];
  if (one.kind === "schedule_missed" && !one.schedule) return [to("schedules"), "View schedules"];
  if (one.schedule) return [to("schedules", { after: one.schedule.slice(0, -1) }), "View schedule"];
  if (one.job) return [to(["jobs", one.job]), "See why"];
  if (one.key) return [to("keys"), "View keys"];
  if (one.queue) return [to(["queues", one.queue]), "View queue"];
  return [to("cluster"), "View cluster"];
}

export async function readAlerts(signal: AbortSignal): Promise<void> {
  const [{ alerts = [], more = 0 }, status] = await Promise.all([
    read<{ alerts?: Alert[]; more?: number }>("ClusterService/ListAlerts", {}, signal),
    read<Status>("ClusterService/Status", {}, signal),
  ]);
  // What every page says of the node.
  live.status = status;
  live.leaderless = alerts.find((one) => one.kind === "no_leader")?.title ?? "";
  live.alerts = { list: alerts.filter((one) => one.kind !== "no_leader"), more }; // it stands above every page
  see(status.appliedIndex);
}

/** useAlerts keeps live.alerts new. */
export const useAlerts = (): void =>
  void useReading(
    "alerts",
    readAlerts,
    (event) => event.kind === "node_changed",
    live.leaderless ? 1000 : 5000,
  );

/** Needs are the alerts that concern a page, and what it says when there are none. */
export function Needs(p: { about?: (one: Alert) => boolean; children?: ComponentChildren }) {
  const { alerts, leaderless } = useLive();
  if (!alerts) return null;
  const list = p.about ? alerts.list.filter(p.about) : alerts.list;
  if (!list.length)
    return p.children && !leaderless ? <section class="panel calm">{p.children}</section> : null;
  return (
    <section class="panel needs" aria-label="Alerts">
      <ul>
        {list.map((one) => {
          const bad = one.level === "ALERT_LEVEL_BAD",
            [path, word] = way(one);
          return (
            <li key={one.title} class={bad ? "bad" : "look"}>
              <Glyph of={bad ? "failed" : "look"} />
              <div class="text">
                <b>
                  <Said text={one.title} />
                </b>{" "}
                <span class="sub">
                  <Said text={one.detail} />
                </span>
              </div>
              {!isHere(path) && (
                <a class="btn" href={path}>
                  {word}
                </a>
              )}
            </li>
          );
        })}
        {!p.about && alerts.more > 0 && (
          <li class="more sub">and {count(alerts.more)} more with lower priority</li>
        )}
      </ul>
    </section>
  );
}

/** isHere: the way leads to the page that shows the alert. */
function isHere(path: string): boolean {
  const there = new URL(path, document.baseURI);
  return (
    there.pathname === location.pathname &&
    (there.search === location.search || !there.pathname.endsWith("/jobs"))
  );
}
