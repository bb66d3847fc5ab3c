import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Target } from "./bulk.js";
import type { Texts } from "./fields.js";
import { Form, Inputs, openForm } from "./form.js";
import { type Action, actions, retry, runNow } from "./job-actions.js";
import { Act, Command } from "./parts.js";
import { bulkChoices } from "./retry-choices.js";
import { RetryForm } from "./retry-form.js";
import { count, some } from "./words.js";

/** BulkButtons has a button for each action that has a target. done receives a summary of the outcome. */
export const BulkButtons = (p: {
  jobs: string;
  target: (action: Action) => Target | undefined;
  done: (outcome: string) => void;
}) => (
  <>
    {actions
      .filter((action) => p.target(action))
      .map((action) => (
        <Act
          key={action.label}
          label={action === runNow ? `${action.label}: ${p.jobs}` : action.phrase(p.jobs)}
          command={commandOf(action, p.target(action)!)}
          act={() =>
            openForm(
              action === retry ? (
                <RetryForm
                  title={retry.phrase(p.jobs)}
                  choices={bulkChoices(p.target(action)!)}
                  skipped={p.target(action)!.skipped}
                  done={p.done}
                />
              ) : (
                <BulkForm action={action} target={p.target(action)!} done={p.done} />
              ),
            )
          }
        >
          {action.label}…
        </Act>
      ))}
  </>
);

const commandOf = (action: Action, target: Target): string =>
  `fairlane job ${action.command} ${target.selection}`;

/** useCount counts a target's jobs by state. closed.current becomes true when the dialog closes. */
function useCount(target: Target) {
  const [counts, setCounts] = useState<Record<string, number>>({}),
    [counted, setCounted] = useState(false),
    [error, setError] = useState(""),
    closed = useRef(false);
  useLayoutEffect(() => {
    const run = async (): Promise<void> => {
      for await (const [state, n] of target.count()) {
        if (closed.current) return;
        if (n) setCounts((old) => ({ ...old, [state]: (old[state] ?? 0) + n }));
      }
      setCounted(true);
    };
    run().catch((cause: Error) => setError(cause.message));
    return () => void (closed.current = true);
  }, [target]);
  return { counts, total: Object.values(counts).reduce((sum, n) => sum + n, 0), counted, error, closed };
}

/** BulkForm counts the jobs, asks once, and shows the progress. Closing it stops after the current step. */
function BulkForm({
  action,
  target,
  done,
}: {
  action: Action;
  target: Target;
  done: (outcome: string) => void;
}) {
  const { counts, total, counted, error, closed } = useCount(target),
    [processed, setProcessed] = useState(0),
    [phase, setPhase] = useState<"asking" | "running" | "ended">("asking");
  const submit = async (edits: Texts): Promise<void> => {
    const update = action.update?.(edits);
    let changed = 0,
      problem: string | undefined;
    setProcessed(0);
    setPhase("running");
    try {
      for await (const step of target.change(update)) {
        changed += step.changed;
        problem ??= step.refusal;
        setProcessed((n) => n + step.matched);
        if (closed.current) break;
      }
    } catch (cause) {
      problem = (cause as Error).message;
    }
    let outcome = `${action.past} ${changed < total ? `${count(changed)} of ${some(total, "job")}` : some(changed, "job")}.`;
    if (problem) outcome += ` The first error was: ${problem}`;
    else if (changed < total)
      outcome += closed.current
        ? " You stopped the rest."
        : " The others needed no change or no longer matched.";
    setPhase(changed ? "ended" : "asking");
    done(outcome);
    if (problem) throw new Error(outcome);
  };
  if (!counted || !total)
    return (
      <Form title={counted ? `${action.label}: nothing to do` : action.label} submit={submit}>
        {error ? (
          <p class="failed" role="alert">
            The jobs could not be counted: {error}
          </p>
        ) : (
          <p role="status">
            {counted
              ? "None of the matching jobs that you can change is in a state that allows this."
              : `Counting the jobs: ${count(total)} so far…`}
          </p>
        )}
        {counted && target.skipped && <p class="sub">{target.skipped}</p>}
      </Form>
    );
  const byState = Object.entries(counts).map(([state, n]) => `${count(n)} ${state.replace("_", " ")}`);
  return (
    <Form
      title={`${action.phrase(some(total, "job"))}?`}
      confirm={phase === "ended" ? undefined : `${action.verb} ${count(total)}`}
      dismiss={phase === "running" ? "Stop" : undefined}
      submit={submit}
    >
      <p>
        {new Intl.ListFormat("en-GB").format(byState)}{" "}
        {target.line ? (
          <>
            {total === 1 ? "job matches" : "jobs match"} <code>{target.line}</code>
          </>
        ) : (
          `${total === 1 ? "job is" : "jobs are"} selected`
        )}
        . {action.explanation}
      </p>
      {target.skipped && <p class="sub">{target.skipped}</p>}
      {action.fields && <Inputs fields={action.fields} />}
      <Command text={commandOf(action, target)} />
      {phase === "running" && (
        <div role="status">
          <progress aria-label="Progress" value={processed} max={total} />
          Processed {count(processed)} of {some(Math.max(total, processed), "job")}. Keep this dialog open.
        </div>
      )}
    </Form>
  );
}
