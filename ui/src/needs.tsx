import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { type Alert, read, see } from "./api.js";
import { live, useLive, useReading } from "./live.js";
import { Glyph, Said } from "./parts.js";
import { prefixFilter, to } from "./route.js";
import { store, stored } from "./storage.js";
import { count, some, term } from "./words.js";

// What needs somebody. The server judges it; the overview tells all of it, other pages what concerns them.

export interface Alerts {
  list: Alert[];
  /** more that the server left out. */
  more: number;
  /** error is why the latest request failed. The list is then from an earlier one, or empty. */
  error?: string;
}

/** maxAlertsWaitMs is how long the dashboard waits for alerts before it calls them unknown. */
const maxAlertsWaitMs = 10_000;

/** retryingJobs is the address of the list of retrying jobs, in one queue or in all. */
export const retryingJobs = (queue?: string): string =>
  to("jobs", { f: `state:retrying${queue ? " " + term("queue", queue) : ""}` });

/** way from an alert to the view that says more, and the word for it. */
export function way(one: Alert): [path: string, word: string] {
  if (one.kind === "failing")
    return [
      to("jobs", { f: `state:failed,timed_out${one.queue ? ` queue:${one.queue}` : ""}` }),
      "View failed jobs",
    ];
  if (one.kind === "attempts_failing" && one.count) return [retryingJobs(one.queue), "View retrying jobs"];
  if (one.kind === "attempts_failing" && one.job) return [to(["jobs", one.job]), "View a failed attempt"];
  if (one.kind === "quota_full" && !one.queue)
    return [
      to("jobs", { f: `state:scheduled,pending,running${one.user ? " " + term("user", one.user) : ""}` }),
      "View jobs",
    ];
  if (one.kind === "schedule_failing" && one.schedule)
    return [
      to("jobs", { f: `state:failed,timed_out ${term("schedule", one.schedule)}` }),
      "View failed runs",
    ];
  if (one.kind === "worker_backoff") return [to("workers"), "View workers"];
  if (one.kind === "state_full" && !one.queue) return [to("usage"), "View usage"];
  if (one.kind.startsWith("schedule_") && !one.schedule) return [to("schedules"), "View schedules"];
  if (one.schedule) return [to("schedules", { after: one.schedule.slice(0, -1) }), "View schedule"];
  if (one.job) return [to(["jobs", one.job]), "See why"];
  if (one.key) return [to("keys"), "View keys"];
  if (one.queue) return [to(["queues", one.queue]), "View queue"];
  return [to("cluster"), "View cluster"];
}

async function listAlerts(signal: AbortSignal): Promise<Alerts> {
  const timeout = AbortSignal.timeout(maxAlertsWaitMs);
  try {
    const { alerts = [], more = 0 } = await read(
      "ClusterService/ListAlerts",
      { prefix: prefixFilter() },
      AbortSignal.any([signal, timeout]),
    );
    return { list: alerts, more };
  } catch (cause) {
    if (signal.aborted) throw cause;
    const error = timeout.aborted ? "the node did not respond in time." : (cause as Error).message;
    return { list: [], more: 0, ...live.alerts, error };
  }
}

/** readAlerts updates live.status and live.alerts. A failure to list alerts is kept in the latter. */
export async function readAlerts(signal: AbortSignal): Promise<void> {
  const [alerts, status] = await Promise.all([listAlerts(signal), read("ClusterService/Status", {}, signal)]);
  // What every page says of the node.
  live.status = status;
  if (!alerts.error) live.leaderless = alerts.list.find((one) => one.kind === "no_leader")?.title ?? "";
  live.alerts = { ...alerts, list: alerts.list.filter((one) => one.kind !== "no_leader") }; // it stands above every page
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

/** maxUncollapsed is the longest list of alerts that cannot be collapsed: that would save no space. */
const maxUncollapsed = 2;

/** useCollapsed remembers whether alerts are collapsed. By default they are, except on the overview. */
function useCollapsed(overview: boolean): [collapsed: boolean, toggle: () => void] {
  const name = overview ? "fairlane-alerts-overview" : "fairlane-alerts",
    [collapsed, set] = useState(() => (stored(name) ?? String(!overview)) === "true");
  const toggle = (): void => {
    store(name, String(!collapsed));
    set(!collapsed);
  };
  return [collapsed, toggle];
}

/**
 * Needs lists the alerts that concern a page. Without alerts it shows notice, if something is still
 * worth a look. It shows its reassuring children only when it knows that all is well.
 */
export function Needs(p: {
  about?: (one: Alert) => boolean;
  notice?: ComponentChildren;
  children?: ComponentChildren;
}) {
  const { alerts, leaderless, oldSince } = useLive();
  const [wantsCollapsed, toggle] = useCollapsed(!p.about);
  if (!alerts) return null;
  const list = p.about ? alerts.list.filter(p.about) : alerts.list;
  if (!list.length && !alerts.error) {
    if (p.notice) return <section class="panel calm notice">{p.notice}</section>;
    return p.children && !leaderless && !oldSince && !alerts.more ? (
      <section class="panel calm">{p.children}</section>
    ) : null;
  }
  const collapsible = list.length > maxUncollapsed,
    collapsed = collapsible && wantsCollapsed,
    more = p.about ? 0 : alerts.more,
    critical = list.slice(1).filter((one) => one.level === "ALERT_LEVEL_BAD").length;
  return (
    <section class="panel needs" aria-label="Alerts">
      <ul>
        {alerts.error && (
          <li class="look">
            <Glyph of="look" />
            <div class="text">
              <b>Alerts could not be {list.length ? "updated" : "loaded"}:</b>{" "}
              <span class="sub">{alerts.error}</span>
            </div>
          </li>
        )}
        {(collapsed ? list.slice(0, 1) : list).map((one) => {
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
        {!collapsed && more > 0 && <li class="more sub">and {count(more)} more with lower priority</li>}
        {collapsible && (
          <li key="toggle" class="toggle">
            <button type="button" class="quiet" aria-expanded={!collapsed} onClick={toggle}>
              {collapsed ? `Show ${some(list.length - 1 + more, "more alert")}` : "Collapse alerts"}
              {collapsed && critical > 0 && <span class="failed"> ({critical} critical)</span>}
            </button>
          </li>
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
