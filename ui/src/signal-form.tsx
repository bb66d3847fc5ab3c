import { change, type Job } from "./api.js";
import { type Field, FieldError, type Texts } from "./fields.js";
import { Form, Input, Notice, openForm } from "./form.js";
import { hasOutput, OutputExcerpt } from "./job-output.js";
import { Act, may } from "./parts.js";
import { shellName } from "./words.js";

const nameField: Field = {
  name: "name",
  path: ["name"],
  unit: "text",
  required: true,
  help: "The name that the handler waits for.",
};

const valueField: Field = {
  name: "value",
  path: ["json"],
  unit: "text",
  help: 'JSON, such as true or "approved", which is sent exactly as written. To send no value, enter null.',
};

function jsonOf(text = ""): string {
  if (!text.trim())
    throw new FieldError("value", "enter what the handler expects, such as true, or null for no value.");
  try {
    JSON.parse(text);
    return text;
  } catch (error) {
    throw new FieldError(
      "value",
      `this is not valid JSON (${(error as Error).message}). Put text in double quotes.`,
    );
  }
}

/** SignalButton is shown for an unfinished job that uses checkpoints, if the caller may change it. */
export function SignalButton({ job, go, done }: { job: Job; go?: boolean; done: () => void }) {
  const { id, suspension } = job,
    awaited = suspension?.signal;
  if (may(job) || job.finishedMs || !(suspension ?? job.checkpoints)) return null;
  const submit = async ({ name, value }: Texts): Promise<void> => {
    const { stored, warning } = await change("ResumeService/SignalJob", { id, name, json: jsonOf(value) });
    done();
    if (!stored) throw new FieldError("name", "this signal was already sent, and keeps its first value.");
    if (warning)
      openForm(
        <Notice title="The job is not waiting for this signal">
          <p role="alert">{warning}</p>
        </Notice>,
      );
  };
  const open = (): void =>
    openForm(
      <Form
        title={`Send a signal to job ${id}`}
        confirm="Send"
        initialEdits={{ name: awaited ?? "" }}
        submit={submit}
      >
        <p>A signal can be sent only once. If the job does not wait for it yet, it is kept until then.</p>
        {hasOutput(job) && <OutputExcerpt job={job} />}
        <Input field={nameField} />
        <Input field={valueField} rows={4} />
      </Form>,
    );
  return (
    <Act go={go} act={open} command={`fairlane job signal ${id} ${shellName(awaited)} VALUE`}>
      Send signal…
    </Act>
  );
}
