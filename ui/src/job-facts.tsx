import type { GetResponse, Job } from "./api.js";
import { formatField } from "./fields.js";
import { queueFields } from "./options.gen.js";
import { At, JobLink, LimitedBy, Panel, Preformatted, User } from "./parts.js";
import { indentJson, textOf } from "./payload.js";
import { to } from "./route.js";
import { childrenAddress } from "./timeline.js";
import { amount, bytes, count, num, some, term } from "./words.js";

// A job's options, links, payload and result.

export type Effective = Pick<GetResponse, "effectiveLimits" | "adjustments">;

function EffectiveOptions({ effectiveLimits: limits, adjustments }: Effective) {
  if (!limits) return null;
  const values = queueFields
    .filter(({ path }) => path[0] === "limits")
    .map((field) => `${field.name} ${formatField(field, { limits })}`);
  return (
    <>
      <dt>Effective options</dt>
      <dd>{values.join(", ")}</dd>
      {adjustments && (
        <>
          <dt>Adjusted</dt>
          <dd>
            {adjustments.map(({ option, text }) => (
              <div key={option}>{text}</div>
            ))}
          </dd>
        </>
      )}
    </>
  );
}

export function Facts({ job, effective }: { job: Job; effective: Effective }) {
  const payload = job.json ?? (job.data ? textOf(job.data) : "");
  const labels = Object.entries(job.labels ?? {}),
    needs = Object.entries(job.options?.needs ?? {});
  return (
    <Panel title="Job">
      <dl class="pad">
        <dt>Queue</dt>
        <dd>
          {job.queue ? <a href={to(["queues", job.queue])}>{job.queue}</a> : <span class="dim">hidden</span>}
        </dd>
        <dt>User</dt>
        <dd>
          <User of={job} />
        </dd>
        {!job.redacted && (
          <>
            <dt>Priority</dt>
            <dd>{job.priority ?? 0}</dd>
            <dt>Attempts</dt>
            <dd>
              {job.attempt ?? 0}
              {job.charged ? `, of which ${job.charged} failed` : ""}
            </dd>
          </>
        )}
        <EffectiveOptions {...effective} />
        {!!num(job.memoryBytes) && (
          <>
            <dt>Memory</dt>
            <dd>
              {bytes(job.memoryBytes)}
              {job.reservedBytes && `, reserved as ${bytes(job.reservedBytes)}`}
            </dd>
          </>
        )}
        {needs.length > 0 && (
          <>
            <dt>Needs</dt>
            <dd>{needs.map(([name, value]) => amount(name, value)).join(", ")}</dd>
          </>
        )}
        {job.options?.limitedBy && (
          <>
            <dt>Limits</dt>
            <dd>
              <LimitedBy of={job.options.limitedBy} />
            </dd>
          </>
        )}
        {job.options?.cost && (
          <>
            <dt>Estimated cost</dt>
            <dd>{count(job.options.cost)}</dd>
          </>
        )}
        {job.totalCost && (
          <>
            <dt>Total cost</dt>
            <dd>{count(job.totalCost)}</dd>
          </>
        )}
        {job.children && (
          <>
            <dt>Children</dt>
            <dd>
              <a href={childrenAddress(job.origin ?? job.id)}>
                {some(num(job.children.total), "child", "children")}
              </a>
            </dd>
          </>
        )}
        {job.options?.affinity && (
          <>
            <dt>Affinity</dt>
            <dd>
              {job.options.affinity}
              {job.affinityIgnored && (
                <span class="sub">, ignored because too many job shapes were in use</span>
              )}
            </dd>
          </>
        )}
        {job.options?.batch && (
          <>
            <dt>Member of batch</dt>
            <dd>
              <JobLink id={job.options.batch} />
            </dd>
          </>
        )}
        {job.options?.unique && (
          <>
            <dt>Unique key</dt>
            <dd>
              {job.options.unique}
              <span class="sub">
                , until{" "}
                {job.options.uniqueUntil === "UNIQUE_UNTIL_ENDED" ? "it has finished" : "its first claim"}
              </span>
            </dd>
          </>
        )}
        {!!num(job.startByMs) && (
          <>
            <dt>Start deadline</dt>
            <dd>
              <At ms={job.startByMs} />
            </dd>
          </>
        )}
        {job.worker && (
          <>
            <dt>Worker</dt>
            <dd>
              {job.worker}, lane {job.lane ?? 0}
            </dd>
          </>
        )}
        {job.coordinator && (
          <>
            <dt>Coordinator</dt>
            <dd>{job.coordinator}</dd>
          </>
        )}
        {job.schedule && (
          <>
            <dt>Schedule</dt>
            <dd>
              <a href={to("jobs", { f: term("schedule", job.schedule) })}>{job.schedule}</a>, for{" "}
              <At ms={job.fireMs} />
            </dd>
          </>
        )}
        {job.origin && (
          <>
            <dt>Origin</dt>
            <dd>
              <JobLink id={job.origin} />
              <span class="sub">, whose place this job took</span>
            </dd>
          </>
        )}
        {job.retryOf && (
          <>
            <dt>Retry of</dt>
            <dd>
              <JobLink id={job.retryOf} />
            </dd>
          </>
        )}
        {job.retriedAs && (
          <>
            <dt>Retried as</dt>
            <dd>
              <JobLink id={job.retriedAs} />
            </dd>
          </>
        )}
        {labels.length > 0 && (
          <>
            <dt>Labels</dt>
            <dd>{labels.map(([name, value]) => `${name}=${value}`).join(", ")}</dd>
          </>
        )}
        {(job.by || job.cancelledBy) && (
          <>
            <dt>Enqueued by</dt>
            <dd>
              {job.by}
              {job.cancelledBy && `, cancelled by ${job.cancelledBy}`}
            </dd>
          </>
        )}
        {job.valuesDropped && (
          <>
            <dt>Result</dt>
            <dd>The payload, result and output were dropped because the cluster was nearly full.</dd>
          </>
        )}
        {payload && (
          <>
            <dt>Payload</dt>
            <dd class="whole">
              <Preformatted text={indentJson(payload)} />
            </dd>
          </>
        )}
        {job.result && (
          <>
            <dt>Result</dt>
            <dd class="whole">
              <Preformatted text={indentJson(textOf(job.result))} />
            </dd>
          </>
        )}
      </dl>
    </Panel>
  );
}
