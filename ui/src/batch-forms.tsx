import { change, type Job } from "./api.js";
import { Form, openForm } from "./form.js";
import { Act, may } from "./parts.js";
import { num, some } from "./words.js";

/** SealButton appears only for an open batch that the caller can change. */
export function SealButton({ job, done }: { job: Job; done: () => void }) {
  const { id, prerequisites } = job;
  if (may(job) || !prerequisites?.open || !prerequisites.blocked) return null;
  const form = (
    <Form
      title={`Seal batch ${id}?`}
      confirm="Seal"
      submit={() => change("DependencyService/SealBatch", { id }).then(done)}
    >
      <p>
        Seal a batch only after its producer has added all members. It can run as soon as it has no unfinished
        prerequisite, and then accepts no more members. This cannot be undone.
      </p>
    </Form>
  );
  return (
    <Act act={() => openForm(form)} command={`fairlane job seal ${id}`}>
      Seal…
    </Act>
  );
}

export function CancelBatch({ job, submit }: { job: Job; submit: () => Promise<void> }) {
  const members = num(job.prerequisites?.total) - new Set(job.options?.after).size;
  return (
    <Form title={`Cancel batch ${job.id} and its members?`} confirm="Cancel batch" submit={submit}>
      <p>
        The batch has {some(members, "member")}. All unfinished members are cancelled too, including those of
        nested batches, and workers are told to stop the ones that are running.
      </p>
    </Form>
  );
}
