import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Job } from "./api.js";
import type { Texts } from "./fields.js";
import { Form, Notice, openForm, PayloadInput } from "./form.js";
import { useOnce } from "./live.js";
import { Command } from "./parts.js";
import { payloadTexts } from "./payload.js";
import type { Choice, Report } from "./retry-choices.js";
import { Plan, Problems } from "./retry-plan.js";
import { go, to } from "./route.js";
import { readCheckpoints } from "./timeline-parts.js";
import { canRetryFrom, rowsOf } from "./timeline-rows.js";
import { count, num, some } from "./words.js";

/** maxStepsOffered is how many of a job's latest steps can be selected. The timeline offers all. */
const maxStepsOffered = 200;
/** storeReference is how a reference to a large value begins, in base64. */
const storeReference = "AGZsc";

/**
 * RetryForm shows the dry run of the selected choice, and retries if the reader confirms it. Closing it
 * stops after the current request.
 */
export function RetryForm(p: {
  title: string;
  choices: Choice[];
  /** job is the page's job, if that is the one to retry. Its retry is opened afterwards. */
  job?: Job;
  /** step preselects a retry from this step. */
  step?: string;
  skipped?: string;
  done?: (outcome: string) => void;
}) {
  const [picked, pick] = useState<string | undefined>(p.step && "from"),
    [step, setStep] = useState(p.step ?? p.job?.failedStep ?? ""),
    [progress, setProgress] = useState<number>(),
    closed = useRef(false);
  useLayoutEffect(() => () => void (closed.current = true), []);

  const safest = p.choices[0]!,
    first = useOnce("", (signal) => safest.plan("", signal)),
    choices = first?.data && safest.addsNothing?.(first.data) ? p.choices.slice(1) : p.choices,
    choice = choices.find(({ name }) => name === picked) ?? choices[0]!,
    lacksStep = choice.name === "from" && !step;
  const other = useOnce(`${choice.name} ${step}`, async (signal) =>
      choice === safest || lacksStep ? undefined : choice.plan(step, signal),
    ),
    plan = choice === safest ? first : other,
    planned = num(plan?.data?.repair?.retried);

  const submit = async (edits: Texts): Promise<void> => {
    let report: Report = {};
    setProgress(0);
    try {
      for await (report of choice.run(step, edits)) {
        setProgress(num(report.repair?.retried));
        if (closed.current) break;
      }
    } finally {
      setProgress(undefined);
      p.done?.(`Retried ${some(num(report.repair?.retried), "job")}.`);
    }
    if (closed.current) return;
    const { id, deduplicated, repair, warnings = [] } = report,
      unseen = warnings.filter((warning) => !plan?.data?.warnings?.includes(warning));
    if (p.job && id) go(to(["jobs", id], { deduplicated: deduplicated ? "retry" : "" }));
    if (repair?.refused || repair?.inProgress || unseen.length)
      openForm(<Result title={p.title} report={{ repair, warnings: unseen }} />);
  };
  return (
    <Form
      wide
      title={p.title}
      confirm={planned ? (planned > 1 ? `Retry ${count(planned)}` : "Retry") : undefined}
      dismiss={progress === undefined ? undefined : "Stop"}
      initialEdits={payloadTexts(p.job ?? {})}
      submit={submit}
    >
      {first && (
        <fieldset class="choices" aria-label="What to retry" disabled={progress !== undefined}>
          {choices.map(({ name, label }) => (
            <label key={name}>
              <input type="radio" name="choice" checked={name === choice.name} onChange={() => pick(name)} />
              {label}
            </label>
          ))}
        </fieldset>
      )}
      {first && (
        <p class="sub">
          {choice.help} {p.skipped}
        </p>
      )}
      {p.job && choice.name === "from" && <StepSelect job={p.job} step={step} select={setStep} />}
      {choice.name === "payload" && <PayloadInput rows={10} />}
      {!plan && <p role="status">Finding what would run…</p>}
      {plan?.error && (
        <p class="failed" role="alert">
          This retry is not possible: {plan.error}
        </p>
      )}
      {plan?.data && <Plan plan={plan.data} />}
      {choice.name !== "payload" && p.job?.data?.startsWith(storeReference) && (
        <p class="sub">
          The payload is in a store, and this retry does not renew it. The job fails if it is pruned first.
        </p>
      )}
      {planned > 0 && <Command text={choice.command(step)} />}
      {!!progress && <p role="status">Retried {some(progress, "job")} so far. Keep this dialog open.</p>}
    </Form>
  );
}

function StepSelect({ job, step, select }: { job: Job; step: string; select: (step: string) => void }) {
  const found = useOnce(job.id, async (signal) => {
    const checkpoints = await readCheckpoints(job, signal);
    return rowsOf(job, { checkpoints, children: [], attempts: [], history: [] }, 0)
      .filter((row) => canRetryFrom(job, row))
      .map(({ name }) => name);
  });
  const all = found?.data ?? [],
    names = new Set([...all.slice(-maxStepsOffered), job.failedStep ?? "", step]);
  names.delete("");
  return (
    <div class="field">
      <label for="from-step">Step or signal</label>
      <select id="from-step" value={step} onInput={(event) => select(event.currentTarget.value)}>
        {!step && <option value="">Select one</option>}
        {[...names].map((name) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </select>
      {found?.error && <p class="failed small">The steps could not be loaded: {found.error}</p>}
      {all.length > maxStepsOffered && (
        <p class="small dim">For an earlier step, open its row in the timeline.</p>
      )}
    </div>
  );
}

function Result({ title, report }: { title: string; report: Report }) {
  const { retried, refused, inProgress } = report.repair ?? { retried: "1" };
  return (
    <Notice title={`${title}: ${refused ? "incomplete" : inProgress ? "in progress" : "done"}`}>
      <p role="status">
        Retried {some(num(retried), "job")}
        {inProgress ? " so far. The cluster continues the repair, even if you close this page." : "."}
      </p>
      <Problems report={report} words="was not retried" />
      {refused && <p class="sub">Once that is resolved, retry again to continue.</p>}
    </Notice>
  );
}
