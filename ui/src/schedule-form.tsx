import { useEffect, useState } from "preact/hooks";
import { change, type PreviewScheduleResponse, read, reasonOf } from "./api.js";
import { applyEdits, type Field, type Texts } from "./fields.js";
import { Form, Inputs, openForm, Section, useForm } from "./form.js";
import { JobInputs, kindField } from "./job-forms.js";
import { scheduleFields } from "./options.gen.js";
import { parsePayload, payloadTexts } from "./payload.js";

const specField: Field = {
  name: "spec",
  path: ["spec"],
  unit: "text",
  required: true,
  help: "A cron expression such as 0 2 * * mon-fri, a macro such as @daily, @every 90s, or @at and a time.",
};

const fields = [specField, { ...kindField, path: ["job", "kind"] }, ...scheduleFields],
  ofJob = fields.filter(({ path }) => path[0] === "job"),
  basic = fields.filter(({ name }) => name === "spec" || name === "zone"),
  advanced = fields.filter((field) => !ofJob.includes(field) && !basic.includes(field)),
  timing = fields.filter(({ name }) => ["spec", "zone", "start", "end"].includes(name));

/** editSchedule opens a form with a schedule's definition. */
export async function editSchedule(name: string, done: () => void): Promise<void> {
  // PutSchedule replaces the whole definition, and the list omits large payloads.
  const { status } = await read("ScheduleService/GetSchedule", { name });
  const submit = async (edits: Texts): Promise<void> => {
    const edited = applyEdits(fields, status.schedule, edits),
      { json, data } = parsePayload(edits),
      schedule = { ...edited, job: { ...(edited["job"] as object), json, data } };
    try {
      await change("ScheduleService/PutSchedule", { schedule, expectedRevision: status.revision });
    } catch (cause) {
      if (reasonOf(cause) !== "STALE_REVISION") throw cause;
      throw new Error(
        "The schedule was changed after you opened this form. Nothing was saved. Close the form and edit the schedule again.",
        { cause },
      );
    }
    done();
  };
  openForm(
    <Form
      wide
      title={`Edit schedule ${name}`}
      confirm="Save"
      original={status.schedule}
      initialEdits={payloadTexts(status.schedule.job)}
      submit={submit}
    >
      <Inputs fields={basic} />
      <Preview name={name} />
      <JobInputs fields={ofJob} />
      <Section title="Schedule options">
        <Inputs fields={advanced} />
      </Section>
    </Form>,
  );
}

type Previewed = PreviewScheduleResponse & { error?: string };

/** Preview describes the spec and lists its next fire times while it is being edited. */
function Preview({ name }: { name: string }) {
  const { original, edits } = useForm(),
    [preview, setPreview] = useState<Previewed>({});
  useEffect(
    () => {
      let current = true;
      const load = async (): Promise<Previewed> => {
        const schedule = applyEdits(timing, original, edits);
        // Only the stored schedule knows the time that its interval is counted from.
        const request = schedule === original ? { name } : { schedule: { ...schedule, job: undefined } };
        return read("ScheduleService/PreviewSchedule", { ...request, limit: 3 });
      };
      const show = (result: Previewed): void => void (current && setPreview(result));
      const timer = setTimeout(
        () => void load().then(show, (error: Error) => show({ error: error.message })),
        250,
      );
      return () => {
        current = false;
        clearTimeout(timer);
      };
    },
    timing.map((field) => edits[field.name]),
  );
  const times = preview.ticks?.map(({ local }) => local.slice(0, 19).replace("T", " "));
  return (
    <div class="schedule-preview" role="status">
      <p class={preview.error && "failed"}>{preview.error ?? preview.words}</p>
      {preview.words && (
        <p class="small sub">
          {times ? `Next, in the schedule's zone: ${times.join(", ")}` : "No more runs."}
        </p>
      )}
    </div>
  );
}
