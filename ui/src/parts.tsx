import { type ComponentChildren, Fragment, type VNode } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { stripAnsi } from "./ansi.js";
import type { FairlaneError, Job, Queue } from "./api.js";
import { Boundary } from "./boundary.js";
import { live, useNow } from "./live.js";
import { to } from "./route.js";
import { clock, exact, minute, num, pieces, span } from "./words.js";

// What several views draw.

export { Boundary };

const shapes: Record<string, VNode> = {
  scheduled: (
    <>
      <circle cx="6" cy="6" r="4.6" class="o" />
      <path d="M6 3.4V6l1.8 1.3" class="o" />
    </>
  ),
  suspended: <path d="M4 2.2v7.6M8 2.2v7.6" class="o b" />,
  pending: <circle cx="6" cy="6" r="4.2" class="o" stroke-dasharray="2.2 2.2" />,
  running: <path d="M3 1.6 10.6 6 3 10.4z" class="f" />,
  succeeded: <path d="m1.8 6.4 2.9 2.8 5.5-6.4" class="o b" />,
  failed: <path d="m2.2 2.2 7.6 7.6M9.8 2.2 2.2 9.8" class="o b" />,
  timed_out: <path d="M2.5 1.2h7L6 6zM2.5 10.8h7L6 6z" class="f" />,
  cancelled: <path d="M2 6h8" class="o b" />,
  look: <path d="M6 1.2 11.2 10.6H.8zM6 4.6v2.6M6 9v.1" class="o" />,
};

export const Glyph = ({ of }: { of: string }) => (
  <svg viewBox="0 0 12 12" aria-hidden="true">
    {shapes[of]}
  </svg>
);
export const Yes = () => <Glyph of="succeeded" />;
export const No = () => <Glyph of="failed" />;

export const stateOf = (job: { state?: string }): string =>
  (job.state ?? "").replace("JOB_STATE_", "").toLowerCase();

export const State = ({ of }: { of: string }) => (
  <span class={`st ${of}`}>
    <Glyph of={of} />
    <span>{of.replace("_", " ")}</span>
  </span>
);

/** Since is a time that runs, with the exact one behind it. */
export function Since({ ms }: { ms: string | number | undefined }) {
  const now = useNow();
  return <time title={"since " + exact(ms)}>{span(now - num(ms))}</time>;
}

export const At = ({ ms }: { ms: string | number | undefined }) =>
  num(ms) ? <time title={exact(ms)}>{clock(ms, live.now())}</time> : <>–</>;

const unbroken = /((?<![^\s(])(?:[^\s-]{1,20}(?:-[^\s-]{1,20})+|\d[\d.,]* (?:ms|s|min|h|d|[KMGT]iB)\b))/;

/**
 * Said is a sentence of the server. Its instants are short, with the exact ones behind them. A short name
 * such as run-1 stays on one line, and so does a number with its unit.
 */
export function Said({ text = "" }: { text?: string }) {
  const now = live.now();
  return (
    <>
      {pieces(stripAnsi(text), now).map((piece) =>
        typeof piece === "string" ? (
          piece
            .split(unbroken)
            .map((part, i) => (i % 2 && part.length <= 24 ? <span class="nw">{part}</span> : part))
        ) : (
          <time title={piece.text}>{minute(piece.ms, now)}</time>
        ),
      )}
    </>
  );
}

/** Name of a user, a kind or a queue: where it is too long, it breaks behind a dot or a dash, not within a word. */
export const Name = ({ of }: { of: string }) => (
  <>
    {of.split(/(?<=[\w)][^\w\s]|_)(?=\w)/).map((part, i) => (
      <Fragment key={i}>
        {i > 0 && <wbr />}
        {part}
      </Fragment>
    ))}
  </>
);

/** own tells whether a name is one that the caller's key acts as. */
export function own(user: string | undefined): boolean {
  const me = live.me;
  const users = me?.key?.users ?? (me?.name ? [me.name] : []);
  return user !== undefined && users.includes(user);
}

/** User names somebody; the server leaves out the names of others where they are none of our business. */
export const userName = (one: { user?: string; redacted?: boolean }): string =>
  one.redacted ? "another user" : (one.user ?? "") || "default user";

export const User = ({ of }: { of: { user?: string; redacted?: boolean } }) =>
  of.redacted || !of.user ? <span class="dim">{userName(of)}</span> : <Name of={of.user} />;

export const JobLink = ({ id, plain }: { id: string; plain?: boolean }) => (
  <a href={to(["jobs", id])} class={plain ? "plain" : undefined}>
    {id}
  </a>
);

/** LimitedBy links the limits of a job or queue, each "name" or "name:key". */
export const LimitedBy = ({ of }: { of: string[] }) => (
  <>
    {of.map((entry, i) => {
      const name = entry.split(":", 1)[0]!;
      return (
        <Fragment key={entry}>
          {i > 0 && ", "}
          <a href={to(["limits", name])}>{name}</a>
          {entry.slice(name.length)}
        </Fragment>
      );
    })}
  </>
);

/** Meter is a bar that changes color when it is full. */
export const Meter = ({ label, value, most }: { label: string; value: number; most: number }) => (
  <div
    class={`bar meter ${value >= most ? "hot" : "run"}`}
    role="meter"
    aria-label={label}
    aria-valuemin={0}
    aria-valuemax={most}
    aria-valuenow={Math.min(value, most)}
  >
    <i style={{ "--w": `${Math.min(100, (100 * value) / most)}%` }} />
  </div>
);

export function Panel(p: {
  title?: string;
  note?: ComponentChildren;
  class?: string;
  label?: string;
  children: ComponentChildren;
}) {
  return (
    <section class={`panel ${p.class ?? ""}`} aria-label={p.label ?? p.title}>
      {p.title && (
        <header>
          <h2>{p.title}</h2>
          {typeof p.note === "string" ? <span class="dim small">{p.note}</span> : p.note}
        </header>
      )}
      <Boundary what="This panel">{p.children}</Boundary>
    </section>
  );
}

/** Preformatted shows an error, a payload or a result with its line breaks and indentation. */
export function Preformatted({ text, atEnd }: { text: string; atEnd?: boolean }) {
  const box = useRef<HTMLPreElement>(null);
  useEffect(() => {
    if (atEnd) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [text]);
  return (
    <pre class="job-text" tabIndex={0} ref={box}>
      {stripAnsi(text)}
    </pre>
  );
}

/** Labeled is Preformatted with a caption. It is absent if there is no text. */
export const Labeled = ({ label, text, atEnd }: { label: string; text?: string; atEnd?: boolean }) =>
  text ? (
    <figure class="labeled" aria-label={label}>
      <figcaption class="small dim">{label}</figcaption>
      <Preformatted text={text} atEnd={atEnd} />
    </figure>
  ) : null;

/** Command is one that can be copied. */
export const Command = ({ text }: { text: string }) => (
  <div class="cmd">
    <code>
      {text.split(" ").map((word, i) => (
        <Fragment key={i}>
          {i > 0 && " "}
          <span class="word">{word}</span>
        </Fragment>
      ))}
    </code>
    <Copy text={text}>Copy</Copy>
  </div>
);

export function Copy(p: { text: string; class?: string; children: ComponentChildren }) {
  const [done, set] = useState("");
  const copy = (): void => {
    // Browsers have a clipboard for scripts only over TLS and on this machine.
    const copied = navigator.clipboard?.writeText(p.text) ?? Promise.reject(new Error());
    copied.then(
      () => set("Copied"),
      () => set(p.text),
    );
    setTimeout(() => set(""), 5000);
  };
  return (
    <button type="button" class={p.class} title={p.text} onClick={copy}>
      {done || p.children}
    </button>
  );
}

/** may tells why the caller may not do something to jobs of a user, or to the cluster; empty: it may. */
export function may(what: "operate" | "manage keys" | { user?: string; redacted?: boolean }): string {
  const { me } = live,
    roles = me?.roles ?? [];
  if (!me) return "Your permissions are still loading";
  if (roles.length === 0 && me.auth !== "on")
    return what === "manage keys"
      ? "Managing keys requires an admin key. Create the first one on a node: fairlane key create root --role admin --data DIR"
      : "";
  if (roles.includes("ROLE_ADMIN")) return "";
  if (what === "manage keys")
    return `Managing keys requires the admin role, which your key "${me.name ?? ""}" does not have`;
  if (roles.includes("ROLE_OPERATOR")) return "";
  if (typeof what === "object" && roles.includes("ROLE_CLIENT") && !what.redacted) {
    if (me.key?.users?.includes("*") || own(what.user ?? "")) return "";
  }
  return `Your key "${me.name ?? ""}" is not allowed to do this. It requires the operator role`;
}

/** mayPause tells why the caller may not pause a queue, or resume it if it is paused; empty: it may. */
export function mayPause(queue: Pick<Queue, "name" | "paused" | "pausedByTeam">): string {
  const why = may("operate"),
    key = live.me?.key;
  if (!why || !key?.prefix || !key.roles?.includes("ROLE_CLIENT")) return why;
  if (!key.allowPause)
    return `Your key "${key.name}" is not allowed to pause or resume queues. An admin can allow it: fairlane key set ${key.name} --allow-pause`;
  if (key.queues && !key.queues.includes(queue.name))
    return `Your key "${key.name}" is limited to other queues`;
  return queue.paused && !queue.pausedByTeam
    ? "An operator paused this queue, so only an operator can resume it"
    : "";
}

/**
 * Act is a button that changes something. why says what forbids it, command does the same in a
 * terminal. Its error stands beside it.
 */
export function Act(p: {
  why?: string;
  command?: string;
  go?: boolean;
  label?: string;
  act: () => Promise<unknown> | void;
  children: ComponentChildren;
}) {
  const [error, setError] = useState(""),
    [busy, setBusy] = useState(false);
  const why = p.why || (live.oldSince ? "The node is unreachable" : "");
  const run = async (): Promise<void> => {
    setBusy(true);
    setError("");
    try {
      await p.act();
    } catch (problem) {
      setError((problem as Error).message);
    } finally {
      setBusy(false);
    }
  };
  return (
    <span class="act">
      <button
        type="button"
        class={p.go ? "btn go" : "btn"}
        aria-label={p.label}
        data-command={p.command}
        aria-disabled={why ? true : undefined}
        title={why || undefined}
        disabled={busy}
        onClick={() => (why ? setError(why + ".") : void run())}
      >
        {p.children}
      </button>
      {error && (
        <span class="failed small" role="alert">
          {error}
        </span>
      )}
    </span>
  );
}

/** Problem says what went wrong with a reading. What was read before stays in sight. */
export function Problem({ of, old }: { of: FairlaneError | undefined; old?: boolean }) {
  if (!of || live.refused || live.oldSince) return null;
  const code = of.metadata?.["code"] ?? of.reason;
  return (
    <div class="banner" role="alert">
      <b>{of.message.replace(/^./, (first) => first.toUpperCase())}</b>
      <span class="sub">
        {code}
        {old ? ". The data below may be out of date." : ""}
      </span>
    </div>
  );
}

/** Commands are those of the buttons in sight: each button can be copied as one. */
export function Commands({ view }: { view?: string }) {
  const tell = (): void => {
    const all = new Map(view ? [[view, "Show this view"]] : []);
    for (const button of document.querySelectorAll<HTMLElement>("[data-command]"))
      all.set(button.dataset["command"]!, button.ariaLabel ?? button.innerText);
    ask({
      title: "Equivalent CLI commands",
      body: [...all].map(([command, what]) => (
        <div key={command} class="same">
          <span>{what}</span>
          <Command text={command} />
        </div>
      )),
    });
  };
  return (
    <button type="button" id="commands" class="quiet" onClick={tell}>
      Commands
    </button>
  );
}

export interface Question {
  title: string;
  body: ComponentChildren;
  /** yes is the word on the button; undefined: there is nothing to decide. */
  yes?: string;
  /** act ends early when signal aborts: the dialog was closed. */
  act?: (signal: AbortSignal) => Promise<unknown>;
}

let asked: (question: Question | undefined) => void = () => {};
/** ask opens the one dialog of the page. */
export const ask = (question: Question): void => asked(question);

export function Dialog() {
  const [question, set] = useState<Question>(),
    dialog = useRef<HTMLDialogElement>(null),
    open = useRef(new AbortController());
  asked = (next) => {
    open.current.abort(); // so that an act that asks again does not close the new dialog
    set(next);
  };
  useEffect(() => {
    if (!question) return;
    open.current = new AbortController();
    dialog.current?.showModal();
  }, [question]);
  const close = (): void => dialog.current?.close();
  const act = async (): Promise<void> => {
    const { signal } = open.current;
    await question?.act?.(signal);
    if (!signal.aborted) close(); // else another question may be open
  };
  return (
    <dialog
      ref={dialog}
      aria-labelledby="asked"
      onClose={() => {
        open.current.abort();
        set(undefined);
      }}
    >
      {question && (
        <>
          <h2 id="asked">{question.title}</h2>
          <div class="said">
            <Boundary what="This dialog">{question.body}</Boundary>
          </div>
          <div class="row end">
            <button type="button" autofocus onClick={close}>
              {question.yes ? "Go back" : "Close"}
            </button>
            {question.yes && (
              <Act go act={act}>
                {question.yes}
              </Act>
            )}
          </div>
        </>
      )}
    </dialog>
  );
}

/**
 * useSteady keeps rows in place while somebody points at them or has scrolled: values change, new
 * rows wait, and those that are gone stay until then. view: another one has other rows.
 */
export function useSteady<T>(rows: T[], key: (row: T) => string, view = "") {
  const [pointed, point] = useState(false);
  const shown = useRef<T[]>([]),
    of = useRef(view);
  if (of.current !== view) {
    of.current = view;
    shown.current = [];
  }
  const keep = shown.current.length > 0 && (pointed || scrollY > 80);
  let waiting = 0,
    gone: string[] = [];
  if (keep) {
    const now = new Map(rows.map((row) => [key(row), row]));
    const before = new Set(shown.current.map(key));
    waiting = rows.filter((row) => !before.has(key(row))).length;
    shown.current = shown.current.map((row) => now.get(key(row)) ?? row);
    gone = shown.current.map(key).filter((one) => !now.has(one));
  } else shown.current = rows;
  return {
    rows: shown.current,
    /** gone rows are no longer in the list: what they say was true when they left it. */
    gone,
    waiting,
    show: () => {
      shown.current = rows;
      point(false);
      scrollTo(0, 0);
    },
    hold: { onPointerEnter: () => point(true), onPointerLeave: () => point(false) },
  };
}

/** Lasts is how long a job has been in its state, or how long a finished one took. */
export function Lasts({ job }: { job: Job }) {
  const state = stateOf(job);
  if (state === "running") return <Since ms={job.startedMs} />;
  if (state === "pending") return <Since ms={job.placedMs ?? job.enqueuedMs} />;
  if (job.suspension) return <Since ms={job.suspension.sinceMs} />;
  if (job.prerequisites?.blocked) return <>blocked</>;
  if (state === "scheduled") return num(job.dueMs) ? <>in {span(num(job.dueMs) - live.now())}</> : <>–</>;
  if (!job.startedMs) return <>–</>;
  // A job has only the start of its latest attempt.
  const several = num(job.attempt) > 1,
    took = num(job.finishedMs) - num(several ? job.enqueuedMs : job.startedMs);
  return (
    <span title={several ? "From enqueue to finish, including all attempts and waits" : "Run time"}>
      {took < 1000 ? "< 1s" : span(took)}
    </span>
  );
}
