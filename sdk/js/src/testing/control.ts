import { FairlaneError } from "../errors.js";
import type { Json } from "../wire.js";
import { isSuspended, isUnfinished, linksOf, setStart, summary, wire, type Entry } from "./entry.js";
import { Unsupported } from "./unsupported.js";

// Lists, updates and deletes in the fake cluster.

function wrongState({ job, active }: Entry, want: string): FairlaneError {
  const text = `job ${job.id} is ${active ? "running" : job.state.toLowerCase()}, but must be ${want}`;
  return new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
}

/** update changes the priority and the start time, which also moves the end of a debounce. */
export function update(entry: Entry, { priority, ...start }: Json, limitsNow: number): Json {
  if ("addLimit" in start) throw new Unsupported("adding a limit to a job");
  if (entry.active || entry.job.state !== "PENDING") throw wrongState(entry, "pending");
  if (isSuspended(entry) && Object.keys(start).length) {
    const text = `job ${entry.job.id} is suspended, so only its children, its signal or its timeout can resume it`;
    throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
  }
  const values = () => {
    const { state, priority = 0, dueMs } = wire(entry);
    return { state, priority, dueMs };
  };
  const before = values(),
    now = entry.clock.now();
  entry.message["priority"] = priority ?? before.priority;
  if (Object.keys(start).length) {
    setStart(entry, start, now);
    entry.dueMs &&= entry.times.dueMs && limitsNow + entry.times.dueMs - now;
  }
  return { ...values(), changed: JSON.stringify(values()) !== JSON.stringify(before) };
}

export function checkDeletable(entry: Entry, batch: Entry | undefined): void {
  if (entry.active || entry.job.state === "PENDING") throw wrongState(entry, "finished");
  if (!batch || !isUnfinished(batch)) return;
  const text = `job ${entry.job.id} is kept until its batch ${batch.job.id} has finished`;
  throw new FairlaneError("WRONG_STATE", text, { code: "FL1203" });
}

/** list returns all matches in one page, newest first. */
export function list(entries: Entry[], filter: Json, show: (entry: Entry) => Json = summary): Json {
  const supported = ["queue", "user", "kind", "batch", "parent"],
    given = Object.entries(filter).filter(([, value]) => value);
  for (const [name] of given)
    if (!supported.includes(name))
      throw new Unsupported(`the filter ${name}, but only ${supported.join(", ")}`);
  const matches = entries.filter(({ job, message }) => {
    const values: Json = { ...job, batch: linksOf(message).batch, parent: message["parent"] };
    return given.every(([name, value]) => values[name] === value);
  });
  return { jobs: matches.reverse().map((entry) => show(entry)) };
}
