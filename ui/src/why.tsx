import type { ComponentChildren } from "preact";
import {
  change,
  type Change,
  type Constraint,
  type Job,
  type JobFilter,
  type LaneRef,
  type PreviewedJob,
  read,
  set,
  type WhyResponse,
} from "./api.js";
import { limitCommand } from "./flow.js";
import { live } from "./live.js";
import { Act, At, Command, JobLink, may, mayPause, No, Panel, Said, userName, Yes } from "./parts.js";
import { JobLinks, membersAddress } from "./pipeline.js";
import { to } from "./route.js";
import { SignalButton } from "./signal-form.js";
import { childrenAddress } from "./timeline.js";
import { amount, bytes, count, laneMemory, laneSize, num, shell, some, span } from "./words.js";

// Why a job waits, and the smallest change that starts it.

export interface Waiting {
  why: WhyResponse;
  /** running jobs: of many, those that matter here. */
  running: Job[];
  /** first are the jobs that the lane takes before this one. */
  first: PreviewedJob[];
}

/** readRunning jobs, the oldest claim first. */
async function readRunning(filter: JobFilter, signal: AbortSignal): Promise<{ jobs: Job[]; more: boolean }> {
  const { jobs = [], nextBeforeId } = await read(
    "JobService/List",
    { filter: { states: ["JOB_STATE_RUNNING"], ...filter }, limit: 1000 },
    signal,
  );
  return { jobs: jobs.sort((a, b) => num(a.startedMs) - num(b.startedMs)), more: !!num(nextBeforeId) };
}

/** holders of a lane's slots. */
const holders = (running: Job[], at: LaneRef | undefined): Job[] =>
  at ? running.filter((job) => job.worker === at.worker && (job.lane ?? 0) === (at.lane ?? 0)) : [];

/** readWhy a job waits, which the caller has just read. */
export async function readWhy({ id, queue, user }: Job, signal: AbortSignal): Promise<Waiting> {
  const [why, some] = await Promise.all([read("JobService/Why", { id }, signal), readRunning({}, signal)]);
  let running = some.jobs;
  if (some.more) {
    const parts = await Promise.all([
      why.lane && readRunning({ worker: why.lane.worker }, signal),
      readRunning({ queue, user }, signal),
    ]);
    running = [...new Map(parts.flatMap((part) => part?.jobs ?? []).map((job) => [job.id, job])).values()];
  }
  const ahead = why.start?.some((one) => one.kind === "CHANGE_KIND_CLAIMS_AHEAD");
  if (!ahead || !why.lane) return { why, running, first: [] };
  const { worker, lane } = why.lane;
  const order = await read("QueueService/PreviewOrder", { worker, lane, limit: 3 }, signal).catch(() => ({
    jobs: [] as PreviewedJob[],
  })); // a user's key is told nothing of others' workers
  return { why, running, first: (order.jobs ?? []).filter((turn) => turn.id !== id) };
}

const kindOf = (one: Constraint | Change): string => one.kind.replace(/^(CONSTRAINT|CHANGE)_KIND_/, "");

/** tooSmall: the lane has less memory in all than the job needs. */
const tooSmall = (one: Constraint): boolean =>
  kindOf(one) === "LANE_MEMORY" && num(one.value) > (laneMemory(one.lane?.text ?? "") || Infinity);

/** short is a lane without its slots and memory. */
const short = (lane: LaneRef | undefined): string => (lane?.text ?? "").replace(/:.*/, "");

const sameLane = (a: LaneRef | undefined, b: LaneRef | undefined): boolean =>
  a?.worker === b?.worker && (a?.lane ?? 0) === (b?.lane ?? 0);

interface LaneState {
  lane: LaneRef;
  constraints: Constraint[];
}

function lanesOf(why: WhyResponse): LaneState[] {
  const out: LaneState[] = [];
  const find = (lane: LaneRef): LaneState => {
    let found = out.find((one) => sameLane(one.lane, lane));
    if (!found) out.push((found = { lane, constraints: [] }));
    return found;
  };
  if (why.lane) find(why.lane); // the one that takes it first stands first
  for (const one of why.constraints ?? []) if (one.lane) find(one.lane).constraints.push(one);
  return out;
}

const limits = ["USER_QUEUE_LIMIT", "USER_LIMIT", "QUEUE_LIMIT"];

/** reason gives the answer in one sentence: what somebody must know first. */
function reason(why: WhyResponse, job: Job, lanes: LaneState[]): string {
  const all = why.constraints ?? [],
    find = (...kinds: string[]) => all.find((one) => kinds.includes(kindOf(one)));
  const nobody = why.start?.some((one) => kindOf(one) === "ADD_LANE");
  const small = all.filter(tooSmall);
  const dependency = find("DEPENDENCY");
  if (dependency) return `The job is waiting for ${awaited(dependency)}.`;
  const children = find("CHILDREN"),
    signal = find("SIGNAL");
  if (children)
    return `The job is suspended until its children have finished, and holds no slot. ${count(children.value)} of ${count(children.most)} ${num(children.value) === 1 ? "is" : "are"} unfinished.`;
  if (signal) return `The job is suspended until it gets the signal "${signal.signal}", and holds no slot.`;
  if (find("NO_RESUMING_WORKER"))
    return `The job uses checkpoints, but no worker that serves queue ${job.queue} can resume jobs.`;
  if (find("NO_LANE"))
    return `No worker has a lane for queue ${job.queue}${job.user ? ` and user ${job.user}` : ""}.`;
  if (find("NO_HANDLER")) return `No worker that serves queue ${job.queue} handles jobs of kind ${job.kind}.`;
  const lacks = find("WORKER_RESOURCE");
  if (nobody && lacks)
    return `No worker that serves queue ${job.queue} has enough capacity. The job needs ${needsOf(job).join(" and ")}.`;
  if (nobody && small.length) {
    const most = Math.max(...small.map((one) => laneMemory(one.lane?.text ?? "")));
    return `No lane is large enough. The job needs ${bytes(small[0]!.value)}, and the largest lane that serves it has ${bytes(most)}.`;
  }
  if (find("QUEUE_PAUSED")) return `Queue ${job.queue} is paused.`;
  const waits = find("SCHEDULED");
  if (waits) return `The job is due in ${span(num(waits.untilMs) - live.now())}.`;
  const turn = find("COORDINATOR");
  if (turn)
    return `Coordinator ${turn.coordinator} runs one job at a time, and another job is ahead of this one.`;
  const limit = find("USER_QUEUE_LIMIT", "USER_LIMIT");
  if (limit)
    return `${limit.user ? `User ${limit.user}` : "The default user"} is at the limit of ${atMost(limit)} in ${limit.queue ? `queue ${limit.queue}` : "all queues"}.`;
  const queue = find("QUEUE_LIMIT");
  if (queue) return `Queue ${job.queue} is at its limit of ${atMost(queue)}.`;
  const named = find("LIMIT_PAUSED") ?? find("LIMIT_RUNNING", "LIMIT_RATE");
  if (named) return `Limit ${named.limit} ${limitState(named)}.`;
  const held = find("LIMIT_HELD");
  if (held)
    return `Job ${held.headJob} is ahead of this one, and holds ${held.limit ? `limit ${held.limit}` : "the user's last slot"} while it waits for another limit.`;
  const hold = find("HOLD");
  if (hold)
    return `${hold.lane?.worker ?? "A worker"} holds capacity for this job, which starts as soon as it can.`;
  const ahead = num(find("BEHIND")?.value);
  const closed = lanes.filter(({ constraints }) => constraints.some((one) => kindOf(one) !== "BEHIND"));
  if (lanes.length && closed.length === lanes.length) {
    const all = ["The only lane", "Both lanes"][lanes.length - 1] ?? `All ${lanes.length} lanes`;
    return `${all} that could run this job ${lanes.length === 1 ? "is" : "are"} ${shutWord(closed)}.`;
  }
  if (ahead)
    return `A slot is free, but ${some(ahead, "job")} ${ahead === 1 ? "is" : "are"} ahead of this one.`;
  return "This job is next and will start in the first free slot.";
}

/** awaited names what a blocked job waits for. */
function awaited({ value, most, untilMs }: Constraint): string {
  const jobs = num(value) && `${count(value)} of its ${some(num(most), "prerequisite")} to finish`;
  const awaited = [jobs, num(untilMs) && "the batch to be sealed"].filter(Boolean).join(", and for ");
  return awaited || "the cluster to prepare this retry";
}

/** limitState says after a limit's name why it admits no job. */
function limitState(one: Constraint): string {
  if (kindOf(one) === "LIMIT_PAUSED") return "is paused";
  if (kindOf(one) === "LIMIT_HELD") return `is held for job ${one.headJob}`;
  if (kindOf(one) === "LIMIT_RUNNING") return `is running ${count(one.value)} of ${count(one.most)}`;
  if (num(one.value) < 0) return `has a cost debt of ${count(-num(one.value))}`;
  return one.resource === "cost" ? "is at its cost rate" : "is at its rate";
}

/** needsOf lists the memory and the resources that a claim of the job reserves. */
function needsOf(job: Job): string[] {
  const memory = num(job.reservedBytes ?? job.memoryBytes);
  return Object.entries({ memory, ...job.options?.needs })
    .filter(([, value]) => value)
    .map(([name, value]) => amount(name, value));
}

const atMost = ({ most }: Constraint): string => some(num(most), "running job");

/** shutWord is why no lane takes the job now. */
function shutWord(lanes: LaneState[]): string {
  const full = lanes.filter(({ constraints }) =>
    constraints.some((one) => /FULL|MEMORY|RESOURCE/.test(kindOf(one))),
  );
  return full.length === lanes.length ? "full" : full.length ? "full or unavailable" : "unavailable";
}

/** then says what must still come once what binds it first has ended. */
function then(start: Change[]): string {
  const kinds = start.map(kindOf),
    full = kinds.findIndex((kind) => /^FREE_/.test(kind));
  const ahead = num(start.find((_, i) => i > 0 && kinds[i] === "CLAIMS_AHEAD")?.value);
  const others = `${some(ahead, "other job")} will run first`;
  const what = kinds[full] === "FREE_RESOURCE" ? "capacity" : "a slot";
  if (full === 0) return ahead ? `When ${what} becomes free, ${others}.` : "";
  const words = [full > 0 && `${what} must become free`, ahead > 0 && others].filter(Boolean);
  return words.length ? `Then ${words.join(", and ")}.` : "";
}

/** WhyWaiting shows its children between the explanation and the conditions. */
export function WhyWaiting(p: {
  job: Job;
  waiting: Waiting;
  done: () => void;
  children?: ComponentChildren;
}) {
  const { job, done } = p,
    { why, running, first } = p.waiting;
  if (why.redacted)
    return <p class="lead">This job belongs to another user, so you can see only its state.</p>;
  const lanes = lanesOf(why),
    start = why.start ?? [];
  // Where one end frees both, it is one line.
  const changes = start.filter(
    (one, i) => !(kindOf(one) === "FREE_MEMORY" && start[i - 1] && kindOf(start[i - 1]!) === "FREE_SLOT"),
  );
  const never = start.some((one) => ["ADD_LANE", "ADD_HANDLER", "ADD_RESUMING_WORKER"].includes(kindOf(one)));
  return (
    <>
      <p class="lead">
        <b>{reason(why, job, lanes)}</b> {!never && then(start)}{" "}
        {why.blockedBy && why.blockedBy !== job.id && (
          <>
            It is held up by job <JobLink id={why.blockedBy} />.{" "}
          </>
        )}
        {why.estimated && !job.prerequisites?.blocked && !job.suspension && (
          <span class="sub">
            The order is an estimate, because run times, limits, affinities, holds, exclusions or back-offs
            can change it.
          </span>
        )}
      </p>
      {changes.length > 0 && (
        <section class="start" aria-label="How to start this job">
          <header>
            <span>
              {changes.length > 1
                ? "The smallest changes that would start this job, in order"
                : "The smallest change that would start this job"}
            </span>
            {why.lane && (
              <span class="one-line" title={why.lane.worker}>
                on {why.lane.worker}, lane {why.lane.text}
              </span>
            )}
          </header>
          <ol>
            {changes.map((one) => (
              <Needed
                key={[one.kind, one.resource, one.limit].join()}
                one={one}
                job={job}
                why={why}
                running={running}
                first={first}
                done={done}
              />
            ))}
          </ol>
        </section>
      )}
      {p.children}
      <Gates why={why} job={job} lanes={lanes} never={never} running={running} />
    </>
  );
}

/** left is how long a job will still run, if it goes on as it did; undefined: it does not say how far it is. */
function left(job: Job): number | undefined {
  const done = job.progress?.fraction ?? 0;
  return done > 0 ? (live.now() - num(job.startedMs)) * (1 / done - 1) : undefined;
}

const soonest = (jobs: Job[]): Job | undefined =>
  jobs.toSorted((a, b) => (left(a) ?? Infinity) - (left(b) ?? Infinity))[0];

const Ends = ({ job }: { job: Job }) => (
  <>
    Job <JobLink id={job.id} /> ({userName(job)})
    {left(job) === undefined
      ? " is running and has not reported progress"
      : ` is at ${Math.round((job.progress?.fraction ?? 0) * 100)}%, about ${span(Math.max(1000, left(job)!))} left`}
  </>
);

/** Needed is one change: what it is, what stands behind it, and who acts. */
function Needed(p: {
  one: Change;
  job: Job;
  why: WhyResponse;
  running: Job[];
  first: PreviewedJob[];
  done: () => void;
}) {
  const { one, job, why, running, first } = p,
    value = num(one.value),
    { queue = "" } = one;
  const comes = <span class="by dim">no action needed</span>;
  const target = one.perUser || one.limitKey ? { user: one.user, key: one.limitKey } : undefined;
  const named = one.limit && (
    <>
      limit <a href={to(["limits", one.limit])}>{one.limit}</a>
      {target && ` for ${userName(target)}${target.key ? `, key ${target.key}` : ""}`}
    </>
  );
  const limit = (name: string, field: string, flag: string, mine: Job[]): Part => {
    const end = soonest(mine),
      raise = async (): Promise<void> => {
        await change("QueueService/SetQueue", { name: queue, settings: { [field]: one.value } });
        p.done();
      };
    return [
      `Raise ${name} of queue ${queue} to ${value}`,
      end && (
        <>
          Or wait for a running job to finish. <Ends job={end} />.
        </>
      ),
      <Act
        why={may("operate")}
        act={raise}
        label={`Raise to ${value}: ${flag}`}
        command={`fairlane queue set ${shell(queue)} --${name.replaceAll("_", "-")} ${value}`}
      >
        Raise to {value}
      </Act>,
    ];
  };
  const part = (): Part => {
    const end = soonest(holders(running, why.lane));
    switch (kindOf(one)) {
      case "WAIT":
        return [
          <>
            Wait until <At ms={one.untilMs} />
          </>,
          <>
            in {span(num(one.untilMs) - live.now())}
            {one.limit && <>, when {named} opens</>}
          </>,
          comes,
        ];
      case "PREREQUISITES": {
        if (!value) return [<Said text={one.text.replace(/^w/, "W")} />, "", comes];
        const after = why.constraints?.find((other) => kindOf(other) === "DEPENDENCY")?.jobs ?? [];
        return [
          `${some(value, "prerequisite")} must finish`,
          <>
            {after.length > 0 && (
              <>
                {after.length > 1 ? "Jobs" : "Job"} <JobLinks ids={after} />.{" "}
              </>
            )}
            {job.options?.open && value > after.length && (
              <a href={membersAddress(job.origin ?? job.id, "scheduled,pending,running")}>
                List the unfinished members
              </a>
            )}
          </>,
          comes,
        ];
      }
      case "CHILDREN":
        return [
          `${some(value, "child", "children")} must finish`,
          <a href={childrenAddress(job.origin ?? job.id, "scheduled,pending,running")}>
            List the unfinished children
          </a>,
          comes,
        ];
      case "SIGNAL":
        return [
          `The signal "${one.signal}" must arrive`,
          <>
            Otherwise the wait times out at <At ms={one.untilMs} />, in {span(num(one.untilMs) - live.now())},
            and the handler gets a timeout error.
          </>,
          <SignalButton go job={job} done={p.done} />,
        ];
      case "ADD_RESUMING_WORKER":
        return [
          `Start a worker that can resume jobs of kind ${job.kind}`,
          "The connected workers use an older SDK or fairlane binary. Upgrade one of them.",
          "",
        ];
      case "SEAL_BATCH":
        return [
          "The batch must be sealed",
          "Its producer normally seals it after adding the last member.",
          "",
        ];
      case "RAISE_LIMIT":
        return [
          <>
            Raise max_running of {named} to {value}
          </>,
          "Or wait for jobs that count toward it to finish.",
          <Act
            why={may("operate")}
            label={`Raise to ${value}: limit ${one.limit}`}
            command={limitCommand("set", one.limit!, target, `--max-running ${value}`)}
            act={() =>
              set("LimitService/SetLimit", {
                name: one.limit,
                target,
                settings: { numbers: { maxRunning: one.value } },
              }).then(p.done)
            }
          >
            Raise to {value}
          </Act>,
        ];
      case "RESUME_LIMIT":
        return [
          <>Resume {named}</>,
          "The pause has no end. Pending jobs keep their place in line.",
          <Act
            go
            why={may("operate")}
            command={limitCommand("resume", one.limit!, target)}
            act={() => set("LimitService/ResumeLimit", { name: one.limit, target }).then(p.done)}
          >
            Resume
          </Act>,
        ];
      case "RESUME_QUEUE":
        return [
          `Resume queue ${queue}`,
          "The queue is paused. Pending jobs keep their place in line.",
          <Act
            go
            why={mayPause({ name: queue })} // the server refuses it if an operator paused the queue
            command={`fairlane queue resume ${shell(queue)}`}
            act={async () => {
              await set("QueueService/ResumeQueue", { name: queue });
              p.done();
            }}
          >
            Resume
          </Act>,
        ];
      case "RAISE_QUEUE_LIMIT":
        return limit(
          "max_running",
          "maxRunning",
          "the limit",
          running.filter((run) => run.queue === queue),
        );
      case "RAISE_USER_QUEUE_LIMIT": {
        const mine = running.filter((run) => run.queue === queue && run.user === job.user);
        return limit("max_running_per_user", "maxRunningPerUser", "the limit for each user", mine);
      }
      case "RAISE_USER_LIMIT":
        return [
          `Raise the cluster's max_running_per_user to ${value}`,
          <Command text={`fairlane cluster settings set max_running_per_user=${value}`} />,
          "",
        ];
      case "FREE_SLOT":
      case "FREE_MEMORY":
        return [
          kindOf(one) === "FREE_SLOT"
            ? `${value > 1 ? `${value} jobs` : "A job"} must finish on ${why.lane?.worker}, in lane ${short(why.lane)}`
            : `${bytes(value)} more memory must become free on ${why.lane?.worker}, in lane ${short(why.lane)}`,
          end && (
            <>
              <Ends job={end} />.
            </>
          ),
          comes,
        ];
      case "FREE_RESOURCE":
        return [
          `${amount(one.resource, value)} must become free on ${why.lane?.worker ?? "the worker"}`,
          "The worker's running jobs use it, in any of its lanes.",
          comes,
        ];
      case "HOLD_ENDS": {
        const held = why.constraints?.find(
          (other) => kindOf(other) === "HELD_FOR_OTHER" && sameLane(other.lane, why.lane),
        )?.headJob;
        return [
          <>
            {held ? (
              <>
                Job <JobLink id={held} />
              </>
            ) : (
              "Another job"
            )}{" "}
            must start first
          </>,
          `${why.lane?.worker ?? "The worker"} holds capacity for it, because it has waited longer.`,
          comes,
        ];
      }
      case "CLAIMS_AHEAD":
        return [
          `${why.lane?.worker ?? "The lane"} must claim ${some(value, "other job")} first`,
          <>
            {first.slice(0, value).map((turn, i) => (
              <span key={turn.id}>
                {i > 0 ? ", " : value > 1 ? "Jobs " : "Job "}
                <JobLink id={turn.id} /> ({userName(turn)})
              </span>
            ))}
            {first.length > 0 && value > first.length && ` and ${count(value - first.length)} more`}
            {first.length > 0 && ", because their turn comes first. "}
            {job.queue && <a href={to(["queues", job.queue])}>View the queue</a>}
          </>,
          comes,
        ];
      case "COORDINATOR":
        return [
          `${some(value, "job")} of coordinator ${one.coordinator} must finish`,
          "A coordinator's jobs run strictly one at a time.",
          comes,
        ];
      case "ADD_LANE": {
        const need = num(job.reservedBytes ?? job.memoryBytes),
          needs = needsOf(job).join(" and "),
          lane = `${job.queue}:1${need ? "@" + laneSize(need) : ""}`;
        const resources = Object.entries(job.options?.needs ?? {}).map(
          ([name, n]) => ` --resource ${name}=${n}`,
        );
        return [
          `Start a worker with a lane for queue ${job.queue}${needs && `, with ${needs}`}`,
          <>
            None of the connected workers can run this job. This command starts one that can:
            <Command text={`fairlane work --lanes ${shell(lane)}${resources.join("")} -- ./run.sh`} />
          </>,
          "",
        ];
      }
      case "ADD_HANDLER":
        return [
          `Start a worker that handles jobs of kind ${job.kind}`,
          "The connected workers handle only other kinds.",
          "",
        ];
      default:
        return [<Said text={one.text} />, "", comes];
    }
  };
  const [head, body, act] = part();
  return (
    <li>
      <b>{head}</b>
      <div class="sub">{body}</div>
      {act}
    </li>
  );
}
type Part = [ComponentChildren, ComponentChildren, ComponentChildren];

/** laneBounds says what keeps a lane from taking the job: its slots, its memory and resources, its worker; empty: nothing. */
function laneBounds(lane: LaneRef, constraints: Constraint[]): [string, string, string] {
  const find = (kind: string) => constraints.find((one) => kindOf(one) === kind);
  const full = find("LANE_FULL"),
    memory = find("LANE_MEMORY");
  const free = memory && (num(memory.most) ? bytes(memory.most) : "0");
  const lacking = constraints
    .filter((one) => kindOf(one) === "WORKER_RESOURCE")
    .map(
      ({ resource, value, most }) =>
        `needs ${amount(resource, value)}, ${resource === "memory" && num(most) ? bytes(most) : count(most)} free`,
    );
  if (memory)
    lacking.unshift(
      `needs ${bytes(memory.value)}, ` +
        (tooSmall(memory) ? `has ${bytes(laneMemory(lane.text))} in total` : `${free} free`),
    );
  return [
    full ? `${full.value} of ${full.most} in use` : "",
    lacking.join("; "),
    constraints.map(refusal).filter(Boolean).join("; "),
  ];
}

/** refusal says why a worker does not accept the job even if it fits; empty: the constraint is another one. */
function refusal(one: Constraint): string {
  switch (kindOf(one)) {
    case "WORKER_EXCLUDED":
      return "recently failed this job";
    case "NO_RESUMING_WORKER":
      return "cannot resume jobs";
    case "WORKER_DRAINING":
      return "draining";
    case "WORKER_BACKOFF":
      return `backed off after ${some(num(one.value), "failure")}`;
    case "AFFINITY":
      return "prefers jobs for what it has loaded";
    case "HELD_FOR_OTHER":
      return `held for ${one.headJob ? `job ${one.headJob}` : "another job"}`;
  }
  return "";
}

/** Gates are what every job must pass, in this order, and the lanes one by one. */
function Gates(p: { why: WhyResponse; job: Job; lanes: LaneState[]; never: boolean; running: Job[] }) {
  const { why, lanes, never } = p,
    all = why.constraints ?? [];
  const find = (...kinds: string[]) => all.find((one) => kinds.includes(kindOf(one)));
  const runs = (one: Constraint | undefined) => one && `is running ${one.value} of ${one.most}`;
  const user = find(...limits.slice(0, 2)),
    held = all.find((one) => kindOf(one) === "LIMIT_HELD" && !one.limit),
    behind = num(find("BEHIND")?.value);
  const blocked = lanes.filter(({ constraints }) => constraints.some((one) => kindOf(one) !== "BEHIND"));
  const shut = lanes.length > 0 && blocked.length === lanes.length;
  const gates: [string, string | false | undefined, string][] = [
    ["Time", find("SCHEDULED") ? "not due yet" : find("COORDINATOR") && "coordinator is busy", "due"],
    ["Queue", find("QUEUE_PAUSED") ? "paused" : runs(find("QUEUE_LIMIT")), "not paused or at its limit"],
    [
      "User",
      user ? `${user.user || "default user"} ${runs(user)}` : held && `last slot ${limitState(held)}`,
      "below the limits",
    ],
    [
      "Lane",
      never
        ? find("NO_LANE")
          ? "none serves the queue"
          : find("NO_HANDLER")
            ? "none handles the kind"
            : find("NO_RESUMING_WORKER")
              ? "none can resume jobs"
              : "none is large enough"
        : shut &&
          `${["it is", "both are"][lanes.length - 1] ?? `all ${lanes.length} are`} ${shutWord(blocked)}`,
      "a slot is free",
    ],
    [
      "Turn",
      behind > 0 ? `${some(behind, "job")} ahead` : shut && find("HELD_FOR_OTHER") && "a held job goes first",
      shut && find("LANE_MEMORY", "WORKER_RESOURCE") ? "first in line once it fits" : "next in line",
    ],
  ];
  if (p.job.options?.limitedBy) {
    const closed = all.filter((one) => one.limit).map((one) => `${one.limit} ${limitState(one)}`);
    gates.splice(3, 0, ["Limits", closed.join("; "), "open"]);
  }
  const dependency = find("DEPENDENCY");
  if (dependency) {
    const left = num(dependency.value) && `${count(dependency.value)} unfinished`;
    gates.unshift([
      "Prerequisites",
      [left, num(dependency.untilMs) && "not sealed"].filter(Boolean).join(", ") || "being prepared",
      "",
    ]);
  }
  const children = find("CHILDREN");
  if (children) gates.unshift(["Children", `${count(children.value)} unfinished`, ""]);
  if (find("SIGNAL")) gates.unshift(["Signal", "not received", ""]);
  const cell = (bad: string, good: string) =>
    bad ? (
      <td class="no nw hide">
        <No />
        {bad}
      </td>
    ) : (
      <td class="ok nw hide">
        <Yes />
        <span class="sub">{good}</span>
      </td>
    );
  return (
    <Panel title="Conditions for starting" note={`as of log index ${count(why.index)}`}>
      <div class="gates">
        {gates.map(([name, bad, good]) => (
          <div key={name} class={`gate ${bad ? "no" : "ok"} ${bad && never && name === "Lane" ? "red" : ""}`}>
            <b>
              {bad ? <No /> : <Yes />}
              {name}
            </b>
            <span>{bad || good}</span>
          </div>
        ))}
      </div>
      {lanes.length > 0 && (
        <div class="scroll" tabIndex={0} role="group" aria-label="Table">
          <table>
            <thead>
              <tr>
                <th>Lanes that serve this queue</th>
                <th class="hide">Slot free</th>
                <th class="hide">Memory and resources</th>
                <th class="hide">Accepts jobs</th>
                <th class="narrow">Blocked by</th>
                <th class="hide">Running jobs</th>
              </tr>
            </thead>
            <tbody>
              {lanes.slice(0, 20).map(({ lane, constraints }) => {
                const [slot, memory, closed] = laneBounds(lane, constraints);
                return (
                  <tr key={lane.worker + lane.lane} class={sameLane(lane, why.lane) ? "best" : ""}>
                    <td class="lane-name">
                      {lane.worker} <code>{lane.text}</code>
                    </td>
                    {cell(slot, "yes")}
                    {cell(memory, "fits")}
                    {cell(closed, "yes")}
                    <td class="narrow">{[slot, memory, closed].filter(Boolean).join("; ") || "nothing"}</td>
                    <td class="hide sub">
                      {holders(p.running, lane)
                        .slice(0, 6)
                        .map((job, i) => (
                          <span key={job.id}>
                            {i > 0 && ", "}
                            <JobLink id={job.id} /> ({userName(job)})
                          </span>
                        ))}
                    </td>
                  </tr>
                );
              })}
            </tbody>
          </table>
          {lanes.length > 20 && <p class="pad sub">and {some(lanes.length - 20, "more lane")}</p>}
        </div>
      )}
    </Panel>
  );
}
