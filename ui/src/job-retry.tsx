import type { ComponentChildren } from "preact";
import type { Job } from "./api.js";
import { hasFormat10, hasRepairs } from "./format-version.js";
import { openForm } from "./form.js";
import { allows, retry } from "./job-actions.js";
import { Act, may } from "./parts.js";
import { jobChoices, repairChoice } from "./retry-choices.js";
import { RetryForm } from "./retry-form.js";

// The buttons that open the retry dialog for one job.

/** RetryButton retries the job, or else repairs `broken`, which is a job of its pipeline. */
export function RetryButton({ job, broken, done }: { job: Job; broken?: Job; done: () => void }) {
  const isOwn = allows(retry, job),
    target = isOwn ? job : hasRepairs() && broken && !may(broken) ? broken : undefined;
  if (!target) return null;
  const title = `Retry job ${target.id}`,
    choices = isOwn ? jobChoices(job) : [repairChoice(target)];
  return (
    <Act
      go
      command={choices[0]!.command("")}
      act={() =>
        openForm(<RetryForm title={title} job={isOwn ? job : undefined} choices={choices} done={done} />)
      }
    >
      {target.id === job.id ? "Retry" : title}…
    </Act>
  );
}

/** RetryFromButton opens the same dialog with a step or signal selected. */
export function RetryFromButton({
  job,
  step,
  children,
}: {
  job: Job;
  step: string;
  children: ComponentChildren;
}) {
  if (!allows(retry, job) || !hasFormat10()) return null;
  const open = (): void =>
    openForm(<RetryForm title={`Retry job ${job.id}`} job={job} choices={jobChoices(job)} step={step} />);
  return <Act act={open}>{children}</Act>;
}
