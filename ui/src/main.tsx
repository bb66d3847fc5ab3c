import { render } from "preact";
import { useEffect } from "preact/hooks";
import "./style.css";
import { Cluster } from "./cluster.js";
import { Frame, hold, Page, pages, tellKeys, turnTheme } from "./frame.js";
import { JobView } from "./job.js";
import { Jobs } from "./jobs.js";
import { Keys } from "./keys.js";
import { Limits, LimitView } from "./limits.js";
import { live } from "./live.js";
import { Log } from "./log.js";
import { useAlerts, way } from "./needs.js";
import { Overview } from "./overview.js";
import { Boundary, Dialog, Panel } from "./parts.js";
import { Queues, QueueView } from "./queues.js";
import { begin, go, place, to, usePlace } from "./route.js";
import { Schedules } from "./schedules.js";
import { stored } from "./storage.js";
import { Usage } from "./usage.js";
import { Workers } from "./workers.js";

function View() {
  const { path, query } = usePlace(),
    [page = "", one] = path;
  switch (page) {
    case "":
      return <Overview />;
    case "jobs":
      return one ? <JobView key={one} id={one} /> : <Jobs />;
    case "queues":
      return one ? <QueueView key={one} name={one} /> : <Queues />;
    case "limits":
      return one ? <LimitView key={one} name={one} /> : <Limits />;
    case "workers":
      return <Workers />;
    case "schedules":
      return <Schedules after={query.get("after") ?? ""} />;
    case "cluster":
      return <Cluster />;
    case "usage":
      return <Usage />;
    case "log":
      return <Log />;
    case "keys":
      return <Keys />;
    default:
      return (
        <Page title="Not found">
          <Panel label="Not found">
            <div class="empty">
              <b>Page {path.join("/")} was not found.</b>
              <div>
                <a class="btn" href={to("")}>
                  Overview
                </a>
              </div>
            </div>
          </Panel>
        </Page>
      );
  }
}

function App() {
  const { path } = usePlace();
  useAlerts();
  useEffect(() => {
    addEventListener("keydown", press);
    return () => removeEventListener("keydown", press);
  }, []);
  return (
    <>
      <a
        class="skip"
        href="#main"
        onClick={(event) => {
          event.preventDefault();
          document.getElementById("main")?.focus();
        }}
      >
        Skip to content
      </a>
      <Frame page={path[0] ?? ""}>
        <Boundary
          key={path.join("/")}
          what="This view"
          around={(message) => <Page title="Error">{message}</Page>}
        >
          <View />
        </Boundary>
      </Frame>
      <Dialog />
    </>
  );
}

const rowLinks = "tr[data-row] a.plain";

/** step to the next row, or the one before; false: there is none. */
function step(by: number): boolean {
  const links = [...document.querySelectorAll<HTMLElement>(rowLinks)],
    next = links[links.indexOf(document.activeElement as HTMLElement) + by];
  next?.focus();
  return next !== undefined;
}

let going = false,
  alert = -1;

function press(event: KeyboardEvent): void {
  const on = event.target as HTMLElement;
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (on.matches("input, select, textarea")) {
    if (event.key === "Escape") on.blur();
    return;
  }
  if (going) {
    going = false;
    const page = pages.find(([, , key]) => key === event.key);
    if (page) go(to(page[0]));
    return;
  }
  switch (event.key) {
    case "g":
      going = true;
      setTimeout(() => (going = false), 1500);
      break;
    case "?":
      tellKeys();
      break;
    case "t":
      turnTheme();
      break;
    case "p":
      hold();
      break;
    case "/":
      event.preventDefault();
      if (place().path.join() !== "jobs") go(to("jobs"));
      requestAnimationFrame(() => document.getElementById("filter")?.focus());
      break;
    case "n":
      if (!live.alerts?.list.length) break;
      alert = (alert + 1) % live.alerts.list.length;
      go(way(live.alerts.list[alert]!)[0]);
      break;
    case "c":
      document.getElementById("commands")?.click();
      break;
    case "j":
    case "k":
      event.preventDefault();
      step(event.key === "j" ? 1 : -1);
      break;
    case "ArrowDown":
    case "ArrowUp": // they scroll the page, until somebody is in a row
      if (on.matches(rowLinks) && step(event.key === "ArrowDown" ? 1 : -1)) event.preventDefault();
  }
}

begin();
const theme = stored("fairlane-theme");
if (theme) document.documentElement.dataset["theme"] = theme;
live.begin();
render(
  <Boundary what="The dashboard">
    <App />
  </Boundary>,
  document.body,
);
