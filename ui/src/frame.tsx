import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { base, isStalled, lastProxyProblem, signIn, signOut } from "./api.js";
import { live, useLive, type Reading } from "./live.js";
import { Act, ask, At, Boundary, Command, Commands, Panel, Problem } from "./parts.js";
import { to, usePlace } from "./route.js";
import { PrefixFilter } from "./search.js";
import { store } from "./storage.js";
import { count, num, some } from "./words.js";

// What stands around every view: the pages, the title with its buttons, and how live it is.

export const pages = [
  ["", "Overview", "o"],
  ["jobs", "Jobs", "j"],
  ["queues", "Queues", "q"],
  ["limits", "Limits", "i"],
  ["workers", "Workers", "w"],
  ["schedules", "Schedules", "s"],
  ["cluster", "Cluster", "c"],
  ["usage", "Usage", "u"],
  ["log", "Log", "l"],
  ["keys", "Keys", "k"],
] as const;

export function Frame({ page, children }: { page: string; children: ComponentChildren }) {
  const { alerts } = useLive(),
    needs = alerts ? alerts.list.length + alerts.more : 0;
  const nav = useRef<HTMLElement>(null);
  useEffect(() => {
    // On a small screen the pages are a line that scrolls.
    const show = (): void => {
      const here = nav.current?.querySelector<HTMLElement>("[aria-current]");
      if (here) nav.current!.scrollLeft = here.offsetLeft - 60;
    };
    show();
    addEventListener("resize", show);
    return () => removeEventListener("resize", show);
  }, [page]);
  return (
    <div class="frame">
      <aside class="side">
        <a class="brand" href={to("")}>
          <i aria-hidden="true">
            <b />
            <b />
            <b />
          </i>
          Fairlane
        </a>
        <Boundary>
          <PrefixFilter />
        </Boundary>
        <nav aria-label="Views" ref={nav}>
          {pages.map(([path, name]) => (
            <a key={path} href={to(path)} aria-current={path === page ? "page" : undefined}>
              {name}
              {path === "" && needs > 0 && (
                <span class="bad" title={some(needs, "alert")}>
                  {needs}
                </span>
              )}
            </a>
          ))}
        </nav>
        <Boundary>
          <Me />
        </Boundary>
      </aside>
      <div>{children}</div>
    </div>
  );
}

function Me() {
  const { me } = useLive();
  if (!me?.name) return null;
  const leave = async (): Promise<void> => {
    await signOut();
    location.reload(); // nothing of what this key saw stays
  };
  return (
    <div class="me small">
      <span>
        Signed in as <b>{me.name}</b>
      </span>
      <Act act={leave}>Sign out</Act>
    </div>
  );
}

/** Page is one view: title, buttons, and what it read. */
export function Page(p: {
  title: string;
  parent?: [name: string, path: string];
  acts?: ComponentChildren;
  /** command that shows the same in a terminal. */
  command?: string;
  of?: Reading<unknown>;
  children: ComponentChildren;
}) {
  const { refused, oldSince } = useLive();
  document.title = `${p.title} · Fairlane`;
  return (
    <>
      <header class="top">
        {p.parent && (
          <a class="plain parent" href={to(p.parent[1])}>
            {p.parent[0]}
          </a>
        )}
        <h1>{p.title}</h1>
        {!refused && (
          <span class="row">
            <Boundary what="The actions">{p.acts}</Boundary>
          </span>
        )}
        <span class="grow" />
        <Liveness />
        {!refused && <Commands view={p.command} />}
        <button type="button" class="quiet theme" onClick={turnTheme}>
          Theme
        </button>
        <button type="button" class="quiet" aria-label="Keyboard shortcuts" onClick={tellKeys}>
          ?
        </button>
      </header>
      {refused ? (
        <SignIn why={refused} />
      ) : (
        <>
          <Boundary what="The node's status">
            <Old />
          </Boundary>
          <Problem of={p.of?.error} old={!!p.of?.data} />
          <main id="main" tabIndex={-1}>
            <Boundary what="This view">{p.children}</Boundary>
            {p.of && !p.of.data && !p.of.error && (
              <p class="lead dim">{oldSince || isStalled() ? "Waiting for the node…" : "Loading…"}</p>
            )}
          </main>
        </>
      )}
    </>
  );
}

export function hold(): void {
  live.held = !live.held;
  live.changed();
}

/** Liveness says at which entry of the log the page is. */
function Liveness() {
  const { oldSince, held, index, refused } = useLive();
  if (refused) return null;
  const word = oldSince ? "reconnecting" : `${held ? "paused" : "live"} at index ${count(index)}`;
  return (
    <button
      type="button"
      class={`live ${oldSince ? "off" : held ? "held" : ""}`}
      aria-pressed={held}
      title={held ? "Resume live updates (p)" : "Pause live updates (p)"}
      onClick={hold}
    >
      {word}
    </button>
  );
}

/** Old says since when the page shows the past. */
function Old() {
  const { oldSince, status, leaderless } = useLive();
  if (oldSince)
    return (
      <div class="banner" role="status">
        <b>
          Disconnected since <At ms={oldSince} />.
        </b>
        <span>
          This node is unreachable, so the data below may be out of date. The dashboard reconnects
          automatically. {lastProxyProblem()}
        </span>
        <Others />
      </div>
    );
  if (leaderless)
    return (
      <div class="banner" role="status">
        <b>{leaderless}</b>
        {!!num(status?.stateMs) && (
          <span>
            Showing this node's data as of <At ms={status?.stateMs} />.
          </span>
        )}
        <Others />
      </div>
    );
  if (status?.notReady)
    return (
      <div class="banner" role="status">
        <b>This node is not ready:</b> <span>{status.notReady}</span>
        <Others />
      </div>
    );
  return null;
}

/**
 * Others are buttons that go on with this view at another node. A page can't go there by itself: it
 * may not ask whether that node answers, and there the browser has no key.
 */
function Others() {
  const { status } = live;
  usePlace();
  const others = (status?.members ?? []).filter(
    (member) => member.nodeId !== status?.nodeId && member.apiAddress,
  );
  if (!others.length) return null;
  const view = location.href.slice(base.length);
  return (
    <span class="row">
      Switch to another node{live.me?.name && " (you will need to sign in again)"}:
      {others.map((member) => {
        const host = member.apiAddress!.replace(/^\w+:\/\//, "");
        return (
          <a key={member.nodeId} class="btn" href={`${location.protocol}//${host}/${view}`}>
            {host}
          </a>
        );
      })}
    </span>
  );
}

function SignIn({ why }: { why: string }) {
  const [key, setKey] = useState("");
  const enter = async (): Promise<void> => {
    await signIn(key);
    location.reload();
  };
  return (
    <main id="main">
      <Panel title="Sign in">
        <form
          class="pad form"
          onSubmit={(event) => {
            event.preventDefault();
            event.currentTarget.querySelector("button")?.click(); // Enter in the field
          }}
        >
          <p>Enter an API key to sign in. Your session lasts 12 hours.</p>
          <label>
            <span>API key</span>
            <input
              type="password"
              autocomplete="off"
              placeholder="flk_…"
              value={key}
              onInput={(event) => setKey(event.currentTarget.value)}
            />
          </label>
          <div>
            <Act go act={enter}>
              Sign in
            </Act>
          </div>
          {live.badKey && <p class="failed">Your session is no longer valid: {why}</p>}
          <p class="small sub">An admin can create a read-only key that sees the jobs of all users:</p>
          <Command text="fairlane key create me --role viewer --user '*'" />
        </form>
      </Panel>
    </main>
  );
}

export function turnTheme(): void {
  const root = document.documentElement,
    dark = matchMedia("(prefers-color-scheme: dark)").matches;
  const now = root.dataset["theme"] ?? (dark ? "dark" : "light");
  root.dataset["theme"] = now === "dark" ? "light" : "dark";
  store("fairlane-theme", root.dataset["theme"]);
}

export const tellKeys = (): void =>
  ask({
    title: "Keyboard shortcuts",
    body: (
      <dl>
        <dt>
          <kbd>/</kbd>
        </dt>
        <dd>Filter jobs</dd>
        <dt>
          <kbd>g</kbd> then <kbd>o j q w s c l k</kbd>
        </dt>
        <dd>Go to a view by its first letter</dd>
        <dt>
          <kbd>j</kbd> <kbd>k</kbd> <kbd>Enter</kbd>
        </dt>
        <dd>Next row, previous row, open the row. Arrow keys also work once a row is selected</dd>
        <dt>
          <kbd>n</kbd>
        </dt>
        <dd>Go to the next alert</dd>
        <dt>
          <kbd>p</kbd>
        </dt>
        <dd>Pause or resume live updates</dd>
        <dt>
          <kbd>c</kbd>
        </dt>
        <dd>Show the CLI commands for this view</dd>
        <dt>
          <kbd>t</kbd>
        </dt>
        <dd>Switch between the light and dark themes</dd>
      </dl>
    ),
  });

/** empty: what is missing, what the command does, and the command. */
const empty = {
  jobs: [
    "No jobs yet.",
    "Enqueue a job from your application or with the command below. Its state, output and result appear here automatically.",
    `fairlane enqueue hello '{"name":"world"}' --user ana`,
  ],
  queues: [
    "No queues yet.",
    "A queue is created when its first job is enqueued. Its users take turns, no matter how many jobs each one has.",
    `fairlane enqueue report '{"month":"2026-11"}' --queue reports --user ana`,
  ],
  workers: [
    "No worker is connected, so nothing can run.",
    "This command starts a worker with one slot for the fast_lane queue and four for manual. Those four also serve other queues when manual is empty. It prints each job's payload; replace the part after -- with your own command.",
    `fairlane work --lanes "fast_lane:1 manual>*:4" -- sh -c 'cat; sleep 1'`,
  ],
  schedules: [
    "No schedules yet.",
    "This schedule enqueues a job every night at 02:00 Berlin time, following daylight saving time. After an outage, the latest overdue run is caught up.",
    `fairlane schedule put nightly --spec "0 2 * * *" --zone Europe/Berlin --kind report`,
  ],
} as const;

/** Empty teaches how to end the emptiness. */
export function Empty({ of }: { of: keyof typeof empty }) {
  const prefix = useLive().me?.key?.prefix;
  return (
    <Panel label="Getting started">
      <div class="empty">
        <b>{empty[of][0]}</b>
        {prefix ? (
          // The example's names lack the prefix, so its command would be refused.
          <span class="sub">
            Your API key sees only the {of} of the team with the prefix {prefix}.
          </span>
        ) : (
          <>
            <span class="sub">{empty[of][1]}</span>
            <Command text={empty[of][2]} />
          </>
        )}
      </div>
    </Panel>
  );
}
