import { change, read, set, type UncoveredJobs } from "./api.js";
import { type Field, formatField, isNested, queuePatch, queueUnset, type Texts } from "./fields.js";
import { Form, Inputs, openForm, Section } from "./form.js";
import { queueFields } from "./options.gen.js";
import { ask, Command } from "./parts.js";
import { count, num, some } from "./words.js";

function showUncovered(list: UncoveredJobs[]): void {
  ask({
    title: "Existing jobs are not covered",
    body: list.map(({ limit, waiting, running, command = "" }) => (
      <div key={limit}>
        <p>
          The limit {limit} applies only to new jobs. Not covered: {some(num(waiting), "job")} waiting, and{" "}
          {count(running)} running that can return for a retry. To add it to them, run:
        </p>
        <Command text={command} />
      </div>
    )),
  });
}

/** editQueue opens a form with every setting of a queue. */
export async function editQueue(name: string, done: () => void): Promise<void> {
  const [{ queue }, cluster] = await Promise.all([
    read("QueueService/GetQueue", { name }),
    read("ClusterService/GetSettings"),
  ]);
  const original = queue.settings ?? {};
  const fallback = (field: Field): string | undefined => {
    if (field.name === "mode") return "the cluster's mode";
    const value = field.inherited && formatField(field, cluster.settings ?? {});
    return value ? `${value}, from the cluster` : undefined;
  };
  const submit = async (edits: Texts): Promise<void> => {
    const settings = queuePatch(queueFields, original, edits);
    const unset = queueUnset(queueFields, original, edits);
    if (Object.keys(settings).length || unset.length) {
      // Only a request without a repeat number gets the uncovered jobs.
      const send = "limited_by" in edits ? set : change;
      const { uncovered } = await send("QueueService/SetQueue", {
        name,
        settings,
        ...(unset.length > 0 && { unset }),
      });
      if (uncovered) showUncovered(uncovered);
    }
    done();
  };
  openForm(
    <Form wide title={`Settings of queue ${name}`} confirm="Save" original={original} submit={submit}>
      <p class="sub">
        Only the settings that you change are saved. Write durations as 90s or 1h30m, and sizes as 512MiB.
        Lowering a limit does not stop running jobs.
      </p>
      <Inputs fields={queueFields.filter((field) => !isNested(field))} fallback={fallback} />
      <Section open title="Defaults for jobs">
        <Inputs fields={queueFields.filter(isNested)} fallback={fallback} />
      </Section>
    </Form>,
  );
}
