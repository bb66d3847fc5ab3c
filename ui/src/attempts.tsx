import { stripAnsi } from "./ansi.js";
import { type Attempt, read } from "./api.js";
import { At, Glyph, Panel, Since } from "./parts.js";
import { to } from "./route.js";
import { looksLike } from "./timeline-rows.js";
import { count, duration, errorLine, num, some, term } from "./words.js";

export interface AttemptList {
  attempts?: Attempt[];
  omitted?: number;
  /** error is why the attempts could not be read. */
  error?: string;
}

/** readAttempts returns a failure as part of the list, because the rest of the page works without it. */
export const readAttempts = (id: string, signal: AbortSignal): Promise<AttemptList> =>
  read("JobControlService/ListAttempts", { id }, signal).catch((error: Error) => {
    if (signal.aborted) throw error;
    return { error: error.message };
  });

/** Preformatted shows an error, a payload or a result with its line breaks and indentation. */
export const Preformatted = ({ text }: { text: string }) => (
  <pre class="job-text" tabIndex={0}>
    {stripAnsi(text)}
  </pre>
);

function Duration({ startedMs, endedMs }: Attempt) {
  if (!endedMs) return <Since ms={startedMs} />;
  return <>{duration(num(endedMs) - num(startedMs))}</>;
}

function AttemptRow({ attempt }: { attempt: Attempt }) {
  const { number, worker, outcome, startedMs, error = "" } = attempt,
    state = looksLike[outcome] ?? outcome;
  return (
    <li>
      <div class="row base">
        <b>Attempt {number}</b>
        <span class={`st ${state}`}>
          <Glyph of={state} />
          {outcome.replace("_", " ")}
        </span>
        {startedMs && (
          <span>
            <Duration {...attempt} />
            <span class="dim">
              , started <At ms={startedMs} />
            </span>
          </span>
        )}
        {attempt.cost && <span>cost {count(attempt.cost)}</span>}
        {worker && (
          <span class="sub one-line" title={worker}>
            on <a href={to("jobs", { f: term("worker", worker) })}>{worker}</a>
          </span>
        )}
      </div>
      {error.trim().includes("\n") ? (
        <details>
          <summary>{errorLine(error)}</summary>
          <Preformatted text={error} />
        </details>
      ) : (
        error && <Preformatted text={error} />
      )}
      {attempt.errorTruncated && (
        <p class="small dim">
          {error ? "Only the start of this error is kept." : "The error is no longer kept."}
        </p>
      )}
    </li>
  );
}

/** Attempts lists a job's attempts, newest first. */
export const Attempts = ({ attempts = [], omitted, error }: AttemptList) => (
  <Panel
    title="Attempts"
    note={
      omitted ? `${some(omitted, "earlier attempt is", "earlier attempts are")} no longer kept` : undefined
    }
  >
    {error && <p class="pad sub">The attempts could not be loaded: {error}</p>}
    <ul class="attempts">
      {attempts.toReversed().map((attempt) => (
        <AttemptRow key={attempt.number} attempt={attempt} />
      ))}
    </ul>
  </Panel>
);
