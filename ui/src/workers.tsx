import { stripAnsi } from "./ansi.js";
import {
  type Job,
  type Lane,
  type LaneStatus,
  type Queue,
  read,
  set,
  type Worker,
  type WorkerBackoff,
} from "./api.js";
import { Empty, Page } from "./frame.js";
import { hasRepairs } from "./format-version.js";
import { live, useReading } from "./live.js";
import { Needs } from "./needs.js";
import { Act, At, JobLink, may, Name, Panel, Said, Since, userName } from "./parts.js";
import { listQueues } from "./queues.js";
import { go, prefixFilter, to, usePlace } from "./route.js";
import { NoMatches, Search, useSearch } from "./search.js";
import { bytes, count, laneSize, num, shell, some } from "./words.js";

// Workers, their lanes, and one cell for each slot.

interface Totals {
  workers: number;
  slots: number;
  taken: number;
  /** closed: free ones of workers that drain. */
  closed: number;
}

export interface Slots {
  workers: Worker[];
  /** totals of all workers, not of these alone. */
  totals: Totals;
  /** next is where the next page begins; empty: this is the last. */
  next: string;
}

/** readSlots of the workers that have been here longest, or of those after a session. */
export async function readSlots(signal: AbortSignal, limit = 100, after = "", search = ""): Promise<Slots> {
  const list = await read(
    "WorkerService/ListWorkers",
    { limit, afterSession: after || undefined, next: true, jobs: true, prefix: prefixFilter(), search },
    signal,
  );
  const { workers, slots, taken, closed } = list.totals ?? {};
  return {
    workers: (list.workers ?? []).sort(
      (a, b) => Number(!a.name) - Number(!b.name) || Number(a.name! > b.name!) - Number(a.name! < b.name!),
    ),
    totals: { workers: num(workers), slots: num(slots), taken: num(taken), closed: num(closed) },
    next: num(list.nextAfterSession) ? list.nextAfterSession! : "",
  };
}

/** chainOf returns a lane's queues. It is empty if all are outside the API key's prefix. */
const chainOf = (lane: Lane): string[] => lane.chain ?? [];

export function laneText({ lane }: LaneStatus): string {
  const memory = [lane.reservedMemoryBytes, lane.memoryBytes].filter(num).map(laneSize).join("..");
  return `${chainOf(lane).join(">")}:${lane.slots}${memory && "@" + memory}`;
}

/** workerName, or its place in the list: the server leaves out the names of others' workers. */
const workerName = ({ name }: Worker, i: number): string =>
  name ?? `${teamPrefix() && "shared "}worker ${i + 1}`;

const teamPrefix = (): string => prefixFilter() || (live.me?.key?.prefix ?? "");

/** hasShared reports whether a team's view includes workers that also run other teams' jobs. */
export const hasShared = ({ workers }: Slots): boolean =>
  workers.some(({ name = "" }) => !name.startsWith(teamPrefix()));

/** isGuest: the lane does not name the job's queue; it came through "*". */
const isGuest = (lane: LaneStatus, job: Job): boolean =>
  !!job.queue && !chainOf(lane.lane).includes(job.queue);

const times = (n: number): number[] => Array.from({ length: Math.max(0, n) }, (_, i) => i);

/** split gives the cells of a lane: the jobs that we may see, those that we may not, and the free ones. */
function split(worker: Worker, i: number) {
  const lane = worker.lanes[i]!,
    jobs = (lane.jobs ?? []).slice(0, lane.lane.slots);
  const hidden = Math.max(0, (lane.running ?? 0) - jobs.length);
  return { lane, jobs, hidden, free: Math.max(0, lane.lane.slots - jobs.length - hidden) };
}

/** budgetFor is the part of a worker's memory that its other lanes neither use nor reserve. */
function budgetFor(worker: Worker, lane: LaneStatus): number {
  const taken = worker.lanes
    .filter((other) => other !== lane)
    .reduce((sum, other) => sum + Math.max(num(other.reservedBytes), num(other.lane.reservedMemoryBytes)), 0);
  return (num(worker.memoryBytes) || Infinity) - taken;
}

/** Capacity is the use of what a worker's lanes share: its memory budget and its resources. */
function Capacity({ worker }: { worker: Worker }) {
  const used = worker.lanes.reduce((sum, lane) => sum + num(lane.reservedBytes), 0),
    parts = (worker.resources ?? []).map((one) => `${count(one.used)} of ${count(one.total)} ${one.name}`);
  if (num(worker.memoryBytes)) parts.unshift(`${bytes(used)} of ${bytes(worker.memoryBytes)} memory`);
  const reserved = worker.lanes
    .filter(({ lane }) => num(lane.reservedMemoryBytes))
    .map(({ lane }) => `${bytes(lane.reservedMemoryBytes)} for ${chainOf(lane).join(">")}`);
  if (!parts.length) return null;
  return (
    <p class="facts small sub">
      In use: {parts.join(", ")}. {reserved.length > 0 && `Reserved: ${reserved.join(", ")}.`}
    </p>
  );
}

const BackedOff = ({ of }: { of: WorkerBackoff }) => (
  <p class="facts small">
    <span class="tag bad">backed off</span> from kind {of.kind} in queue {of.queue}
    {!of.allUsers && `, for ${userName(of)}`}, after {some(num(of.failures), "consecutive failure")}. The next
    probe is due at <At ms={of.probeMs} />.
  </p>
);

function Lane({ worker, i }: { worker: Worker; i: number }) {
  const { lane, jobs, hidden, free } = split(worker, i),
    { next } = lane;
  const memory = num(lane.lane.memoryBytes),
    left = Math.min(memory, budgetFor(worker, lane)) - num(lane.reservedBytes);
  return (
    <div class="lane" style={{ "--n": lane.lane.slots }}>
      <header>
        <code>{laneText(lane)}</code>
        <span>
          {jobs.length + hidden} of {lane.lane.slots}
          {free > 0 &&
            memory > 0 &&
            left < memory &&
            (left > 0 ? `, ${bytes(left)} free` : ", memory is full")}
        </span>
        {lane.heldJob ? (
          <span class="nx">
            held for job <JobLink id={lane.heldJob} />
          </span>
        ) : (
          next &&
          free === 0 && (
            <span class="nx">
              {next.passed || next.held ? "waiting for capacity:" : "next"}{" "}
              <a href={to(["jobs", next.id])}>{userName(next)}</a>
            </span>
          )
        )}
      </header>
      <div class="slots">
        {jobs.map((job) => (
          <Slot key={job.id} job={job} guest={isGuest(lane, job)} />
        ))}
        {times(hidden).map((n) => (
          <span key={`h${n}`} class="slot">
            <span class="dim">{worker.name && may("operate") ? "another user" : "in use"}</span>
          </span>
        ))}
        {times(free).map((n) =>
          worker.draining ? (
            <span key={`f${n}`} class="slot shut" title="draining: accepts no new jobs" />
          ) : (
            <span key={`f${n}`} class="slot free">
              free
            </span>
          ),
        )}
      </div>
    </div>
  );
}

function Slot({ job, guest }: { job: Job; guest: boolean }) {
  const part = job.progress?.fraction ?? 0;
  return (
    <a
      class={`slot ${guest ? "guest" : ""}`}
      href={to(["jobs", job.id])}
      title={`job ${job.id}, ${job.kind ?? ""}, ${userName(job)}${job.progress?.message ? ": " + stripAnsi(job.progress.message) : ""}`}
    >
      <span>
        <b>{userName(job)}</b>
        <Since ms={job.startedMs} />
      </span>
      <span>
        {guest ? <em>from {job.queue}</em> : <span>{job.kind}</span>}
        <span>{job.progress ? `${Math.round(part * 100)}%` : ""}</span>
      </span>
      {job.progress && <i style={{ "--w": `${part * 100}%` }} />}
    </a>
  );
}

/** SmallSlots carries hundreds of slots. */
export const SmallSlots = ({ slots }: { slots: Slots }) => (
  <div class="pad mini">
    {slots.workers.map((worker, i) => (
      <>
        <a key={worker.session} class="plain nw" href={to("workers")} title={worker.name}>
          {workerName(worker, i)}
        </a>
        <div>
          {worker.lanes.map((_, i) => {
            const { lane, jobs, hidden, free } = split(worker, i);
            return (
              <>
                {i > 0 && <i />}
                {jobs.map((job) => (
                  <a
                    key={job.id}
                    class={`slot ${isGuest(lane, job) ? "guest" : ""}`}
                    href={to(["jobs", job.id])}
                    aria-label={`job ${job.id} of ${userName(job)}`}
                  />
                ))}
                {times(hidden).map((n) => (
                  <span key={`h${n}`} class="slot" />
                ))}
                {times(free).map((n) => (
                  <span key={`f${n}`} class={`slot ${worker.draining ? "shut" : "free"}`} />
                ))}
              </>
            );
          })}
        </div>
      </>
    ))}
  </div>
);

const Key = () => (
  <div class="key">
    <span>
      <i class="slot" />
      running a job from one of the lane's queues
    </span>
    <span>
      <i class="slot guest" />
      running a job from another queue, through *
    </span>
    <span>
      <i class="slot free" />
      free
    </span>
    <span>
      <i class="slot shut" />
      unavailable, worker is draining
    </span>
  </div>
);

/** story tells of the queue that waits longest though lanes name it: they help others, or drain. */
function story(slots: Slots, queues: Queue[]): string {
  for (const queue of queues.filter((one) => num(one.counts?.pending) && !one.paused)) {
    const parts: string[] = [];
    let next = "",
      open = false;
    for (const worker of slots.workers) {
      worker.lanes.forEach((_, i) => {
        const { lane, jobs, free } = split(worker, i);
        if (!chainOf(lane.lane).includes(queue.name) || !worker.name) return;
        const guests = jobs.filter((job) => isGuest(lane, job));
        if (worker.draining) parts.push(`${worker.name} is draining`);
        else if (free) open = true;
        else if (guests.length) {
          const from = [...new Set(guests.map((job) => job.queue))].join(" and ");
          parts.push(`${worker.name} is using ${some(guests.length, "slot")} for ${from}`);
          if (lane.next?.queue === queue.name && !lane.next.passed) next = worker.name;
        }
      });
    }
    if (open || !parts.some((part) => part.includes(" is using "))) continue;
    const waits = `${queue.name} has ${some(num(queue.counts?.pending), "pending job")}: ${parts.join(", and ")}.`;
    return next ? `${waits} The next slot that ${next} frees goes to ${queue.name}.` : waits;
  }
  return "";
}

export function Workers() {
  const { query } = usePlace(),
    after = query.get("after") ?? "",
    q = useSearch();
  const reading = useReading(`workers ${after} ${q}`, async (signal) => {
    const [slots, { queues }] = await Promise.all([readSlots(signal, 100, after, q), listQueues(signal)]);
    return { slots, queues };
  });
  const { data } = reading,
    n = data?.slots.totals,
    free = n ? n.slots - n.taken - n.closed : 0;
  const small = query.has("small") ? query.get("small") === "yes" : !!n && n.slots > 120;
  const view = (o: { small?: string; after?: string }): string =>
    to("workers", { small: query.get("small") ?? "", after, q, ...o });
  return (
    <Page
      title="Workers"
      of={reading}
      command="fairlane worker list"
      acts={
        !!n?.workers && (
          <button
            type="button"
            aria-pressed={small}
            onClick={() => go(view({ small: small ? "no" : "yes" }), { replace: true })}
          >
            Compact
          </button>
        )
      }
    >
      <Search of="workers" />
      {n?.workers === 0 && (q || prefixFilter() ? <NoMatches of="workers" /> : <Empty of="workers" />)}
      {data && !!n?.workers && (
        <>
          <Needs
            about={(one) =>
              ["no_lane", "no_handler", "lane_too_small", "worker_backoff", "job_passed"].includes(one.kind)
            }
          />
          <p class="lead">
            <b>
              {count(n.taken)} of {some(n.slots, "slot")} in use
            </b>
            {n.closed > 0 && `, ${count(n.closed)} draining`}
            {free > 0 && `${n.closed ? " and" : ","} ${count(free)} free`}.{" "}
            <span class="sub">
              {hasShared(data.slots) && "Shared workers also run other teams' jobs. "}
              <Said text={q ? "" : story(data.slots, data.queues)} />
            </span>
          </p>
          <Key />
          <Panel label="Slots">
            {(after || data.slots.next) && (
              <header>
                <span>
                  {data.slots.workers.length} of <b>{some(n.workers, "worker")}</b>, in order of registration
                </span>
                <span class="grow" />
                {after && <a href={view({ after: "" })}>First</a>}
                {data.slots.next && <a href={view({ after: data.slots.next })}>More</a>}
              </header>
            )}
            {small ? (
              <div class="wide">
                <SmallSlots slots={data.slots} />
              </div>
            ) : (
              data.slots.workers.map((worker, i) => (
                <div class="wk" key={worker.session}>
                  <div>
                    <b>
                      <Name of={workerName(worker, i)} />
                    </b>
                    {worker.draining && (
                      <div>
                        <span class="tag">draining</span>
                      </div>
                    )}
                    {hasRepairs() && !worker.resumable && (
                      <div
                        class="small sub"
                        title="Its SDK or fairlane binary is older, so it gets no job that uses checkpoints."
                      >
                        cannot resume jobs
                      </div>
                    )}
                    {worker.user && <div class="small sub">only for {worker.user}</div>}
                    {worker.prefix && <div class="small sub">prefix {worker.prefix}</div>}
                    {worker.name && <Drain worker={worker} done={reading.again} />}
                  </div>
                  <div class="lanes">
                    {worker.lanes.map((_, i) => (
                      <Lane key={i} worker={worker} i={i} />
                    ))}
                    <Capacity worker={worker} />
                    {worker.affinities && (
                      <p class="facts small sub text">
                        Warm for {worker.affinities.join(", ")} (keeps {worker.warm ?? 1})
                      </p>
                    )}
                    {worker.backoffs?.map((one, i) => (
                      <BackedOff key={i} of={one} />
                    ))}
                  </div>
                </div>
              ))
            )}
          </Panel>
        </>
      )}
    </Page>
  );
}

function Drain({ worker, done }: { worker: Worker; done: () => void }) {
  if (may("operate")) return null;
  const turn = async (): Promise<void> => {
    await set("WorkerService/Drain", { name: worker.name, undo: worker.draining });
    done();
  };
  return (
    <div class="drain">
      <Act
        act={turn}
        label={`${worker.draining ? "Resume" : "Drain"} ${worker.name}`}
        command={`fairlane worker drain ${shell(worker.name ?? "")}${worker.draining ? " --undo" : ""}`}
      >
        {worker.draining ? "Resume" : "Drain"}
      </Act>
    </div>
  );
}
