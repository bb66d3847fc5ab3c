import { stripAnsi } from "./ansi.js";
import type { AuditEntry, JobFilter, JobState, QueueCounts } from "./api.js";

// Numbers, times and the filter line as text. Nothing here touches the page.

/** num reads a number of the API's JSON: 64-bit ones are text, and 0 is left out. */
export const num = (value: string | number | undefined): number => Number(value ?? 0);

export const count = (value: string | number | undefined): string => num(value).toLocaleString("en-US");

/** some: "1 job", "3 jobs". */
export const some = (n: number, one: string, many = one + "s"): string =>
  `${count(n)} ${n === 1 ? one : many}`;

const two = (x: number): string => String(Math.floor(x)).padStart(2, "0");

/** span of time in its two largest units, so that it keeps its width while it runs. */
export function span(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 60) return `${s}s`;
  if (s < 3600) return `${Math.floor(s / 60)}m ${two(s % 60)}s`;
  if (s < 86400) return `${Math.floor(s / 3600)}h ${two((s / 60) % 60)}m`;
  return `${Math.floor(s / 86400)}d ${two((s / 3600) % 24)}h`;
}

/** duration is span with milliseconds for less than a second. */
export const duration = (ms: number): string => (ms < 1000 ? `${Math.round(ms)} ms` : span(ms));

export const seconds = (ms: number): string => (ms / 1000).toFixed(2) + " s";

/**
 * clock is the time of day, with the day when it is another than today, and with the year when that is
 * another one. Times are those of the browser's zone, unless one is named.
 */
export function clock(ms: string | number | undefined, now = Date.now(), timeZone?: string): string {
  const at = new Date(num(ms)),
    time = at.toLocaleTimeString("en-GB", { timeZone });
  const day = (date: Date, year?: "numeric"): string =>
    date.toLocaleDateString("en-US", { month: "short", day: "numeric", year, timeZone });
  const today = new Date(now);
  if (day(at, "numeric") === day(today, "numeric")) return time;
  const far = Math.abs(at.getTime() - now) > 300 * 864e5;
  return `${day(at, far ? "numeric" : undefined)}, ${time}`;
}

/** minute is clock without its seconds where they are 0. */
export const minute = (ms: string | number | undefined, now = Date.now(), timeZone?: string): string =>
  clock(ms, now, timeZone).replace(/(:\d\d):00$/, "$1");

/** hour and minute of a time that is less than a day off. */
export const hour = (ms: number): string =>
  new Date(ms).toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });

/**
 * minuteIn is minute in the zone of a schedule, which is named where its clocks show another time than
 * ours: "Jan 18, 14:00 in Berlin".
 */
export function minuteIn(zone: string, ms: string | number | undefined, now = Date.now()): string {
  const ours = minute(ms, now);
  try {
    const theirs = minute(ms, now, zone);
    return theirs === ours ? ours : `${theirs} in ${zone.replace(/.*\//, "").replaceAll("_", " ")}`;
  } catch {
    return ours; // this browser does not know the zone
  }
}

export const exact = (ms: string | number | undefined): string => new Date(num(ms)).toISOString();

/** Piece of a sentence: words, or an instant in ms that stands in it. */
export type Piece = string | { text: string; ms: number };

/** pieces of a sentence of the server, which writes instants as 2026-12-18T14:32:07.201Z, and those of today as 14:32:07Z. */
export function pieces(text: string, now = Date.now()): Piece[] {
  const today = exact(now).slice(0, 11);
  return text
    .split(/\b((?:\d{4}-\d\d-\d\dT)?\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d))(?!\w)/)
    .map((part, i) => {
      const ms = i % 2 ? Date.parse(part.includes("T") ? part : today + part) : NaN;
      return Number.isNaN(ms) ? part : { text: part, ms };
    })
    .filter((part) => part !== "");
}

/** deeds that are told in the same way: what was done to a queue, a schedule or a key. */
const deeds: Record<string, string> = {
  pause_queue: "paused",
  resume_queue: "resumed",
  delete_queue: "deleted",
  put_schedule: "saved",
  delete_schedule: "deleted",
  pause_schedule: "paused",
  resume_schedule: "resumed",
  set_limit: "configured",
  delete_limit: "deleted",
  pause_limit: "paused",
  resume_limit: "resumed",
  put_key: "saved",
  rotate_key: "rotated",
  revoke_key: "revoked",
};

/** thing that an operator changed, and its name. */
function thing({ about = {} }: AuditEntry): [what: string, name: string] {
  const what = ["limit", "queue", "schedule", "key", "worker"].find((one) => about[one]) ?? "";
  return [what, about[what] ?? ""];
}

/** did says in a few words what an operator did, and to how many others too. What is not known here has the server's words. */
function did(act: AuditEntry, more: number): string {
  const { action = "", about = {} } = act,
    [what, name] = thing(act);
  const all = `${what} ${name}${more ? ` and ${some(more, "other")}` : ""}`;
  if (what === "limit" && "user" in about) return act.text; // it concerns only one user or key
  if (what && deeds[action]) return `${all} ${deeds[action]}`;
  const settings = Object.entries(about)
    .filter(([one]) => one !== what)
    .map(([one, value]) => `${one.replaceAll("_", " ")} ${value}`)
    .join(", ");
  switch (action) {
    case "set_queue":
      return more || !settings ? `${all} configured` : `${all} set to ${settings}`;
    case "set_settings":
      return `cluster settings changed: ${settings}`;
    case "drain":
      return `${name} ${about["undo"] === "true" ? "stopped draining" : "started draining"}`;
    case "cancel_many":
      return `${some(num(about["jobs"]), "job")} cancelled`;
    case "retry_many":
      return `${some(num(about["jobs"]), "job")} retried`;
    case "update_many":
      return `${some(num(about["jobs"]), "job")} updated`;
    case "delete_many":
      return `${some(num(about["jobs"]), "job")} deleted`;
  }
  return act.text;
}

/** deedsOf the record, newest first. What a program does to many things at once is one line. */
export function deedsOf(acts: AuditEntry[]): { atMs: string; text: string }[] {
  const groups: [AuditEntry, ...AuditEntry[]][] = [];
  for (const act of acts) {
    const group = groups.at(-1),
      last = group?.at(-1);
    const same =
      last?.action === act.action &&
      last?.by === act.by &&
      num(last?.atMs) - num(act.atMs) < 10_000 &&
      !!thing(act)[0] &&
      act.action !== "drain";
    if (same) group!.push(act);
    else groups.push([act]);
  }
  return groups.map((group) => {
    const names = new Set(group.map((act) => thing(act)[1])),
      [first] = group;
    return { atMs: first.atMs, text: did(first, names.size - 1) + (first.by ? `, by ${first.by}` : "") };
  });
}

export function bytes(value: string | number | undefined): string {
  let left = num(value);
  for (const unit of ["bytes", "KiB", "MiB", "GiB", "TiB"]) {
    if (left < 1024 || unit === "TiB") return `${Number.isInteger(left) ? left : left.toFixed(1)} ${unit}`;
    left /= 1024;
  }
  return "";
}

/** shell quotes an argument of a command that somebody will paste. */
export const shell = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** shellName is shell for a name from a user. It returns NAME for one that is unsafe to paste or looks like a flag. */
export const shellName = (name = ""): string => (name && !/^-|\p{C}/u.test(name) ? shell(name) : "NAME");

export const states = [
  "scheduled",
  "pending",
  "running",
  "succeeded",
  "failed",
  "timed_out",
  "cancelled",
] as const;

/** shownStates adds "retrying", which is a part of "scheduled". */
export const shownStates = ["scheduled", "retrying", ...states.slice(1)];

/** stateFlags are the parts of "scheduled" that a filter line accepts as states. */
export const stateFlags = ["retrying", "suspended"] as const;

/** retriedCount returns how many jobs of a state were retried, for the states of failures. */
export const retriedCount = (counts: QueueCounts | undefined, state: string): number =>
  num(state === "failed" ? counts?.failedRetried : state === "timed_out" ? counts?.timedOutRetried : 0);

/** stateCount returns the number of jobs in one of shownStates. With onlyOpen, it omits retried failures. */
export const stateCount = (counts: QueueCounts | undefined, state: string, onlyOpen: boolean): number =>
  num(counts?.[state === "timed_out" ? "timedOut" : (state as keyof QueueCounts)]) -
  (onlyOpen ? retriedCount(counts, state) : 0);

const fields = {
  queue: "queue",
  user: "user",
  kind: "kind",
  schedule: "schedule",
  id: "idPrefix",
  key: "idempotencyKey",
  worker: "worker",
  error: "errorContains",
  signal: "signal",
} as const;
const units: Record<string, number> = { s: 1e3, m: 6e4, h: 36e5, d: 864e5 };

/** instant reads "2h" ago, or a date. */
function instant(text: string, now: number): number | undefined {
  const back = /^(\d+)([smhd])$/.exec(text);
  const at = back ? now - Number(back[1]) * units[back[2]!]! : Date.parse(text);
  return Number.isNaN(at) ? undefined : at;
}

/** filterNames lists the names that a filter line can use. */
export const filterNames = `state, ${Object.keys(fields).join(", ")}, batch, parent, label, retried, since or until`;

const quoted = /"((?:\\.|[^"\\])*)"/gs;
const words = (line: string): string[] => line.match(/(?:"(?:\\.|[^"\\])*"|\S)+/gs) ?? [];

/** terms splits a filter line. A value with spaces needs quotes, in which \" is a quote and \\ a backslash. */
export function terms(line: string): [string, string][] {
  return words(line).map((word) => {
    const [name = "", ...rest] = word.split(":");
    return [name, rest.join(":").replace(quoted, (_, text: string) => text.replace(/\\(["\\])/g, "$1"))];
  });
}

const isJobId = (name: string, value: string): boolean => /^[1-9]\d{0,18}$/.test(name) && !value;
const flags = new Map([
  ["id", "id-prefix"],
  ["key", "idempotency-key"],
]);

/** flagsOf returns the CLI flags for a filter line. notRetried is that of the parsed filter. */
export const flagsOf = (line: string, notRetried = false): string =>
  terms(without(line, "retried"))
    .map(([name, value]) => {
      if (isJobId(name, value)) return `--id ${name}`;
      if (name === "state" && stateFlags.some((flag) => flag === value)) return `--${value}`;
      return `--${shell(flags.get(name) ?? name)} ${shell(value)}`;
    })
    .concat(notRetried ? "--not-retried" : [])
    .join(" ");

/** withRetried is the term that adds the retried jobs to a list of failures. */
export const withRetried = "retried:show";
export const showsRetried = (line: string): boolean => words(line).includes(withRetried);

/** listsFailures reports whether a filter has only the states of failures. */
export const listsFailures = ({ states }: JobFilter): boolean =>
  !!states?.every((state) => state === "JOB_STATE_FAILED" || state === "JOB_STATE_TIMED_OUT");

/**
 * parse a filter line such as state:failed queue:image since:2h. wrong says what is no filter, and what to
 * write. Without format10, the filter has no field that an older node would reject or ignore.
 */
export function parse(
  line: string,
  now = Date.now(),
  format10 = true,
): { filter: JobFilter; wrong: string[] } {
  const filter: JobFilter = {},
    wrong: string[] = [];
  for (const [name, value] of terms(line)) {
    const at = name === "since" || name === "until" ? instant(value, now) : undefined;
    if (isJobId(name, value)) (filter.ids ??= []).push(name);
    else if (!format10 && (name === "signal" || (name === "state" && value.includes("suspended"))))
      wrong.push(`${name}:${value} needs format version 10. Finish upgrading the cluster to use it.`);
    else if (name === "retried") {
      if (!showsRetried(line)) wrong.push(`Write ${withRetried} to include the failures that were retried.`);
    } else if (Object.hasOwn(fields, name) && value) filter[fields[name as keyof typeof fields]] = value;
    else if (name === "batch" && isJobId(value, "")) filter.batch = value;
    else if (name === "batch") wrong.push("batch: needs the ID of a batch, such as batch:40.");
    else if (name === "parent" && isJobId(value, "")) filter.parent = value;
    else if (name === "parent") wrong.push("parent: needs the ID of a job, such as parent:40.");
    else if (name === "state" && value) {
      for (const state of value.split(",")) {
        if (state === "retrying" || state === "suspended") filter[state] = true;
        else if ((states as readonly string[]).includes(state))
          (filter.states ??= []).push(("JOB_STATE_" + state.toUpperCase()) as JobState);
        else wrong.push(`Unknown state "${state}". Use one of ${[...states, ...stateFlags].join(", ")}.`);
      }
    } else if (name === "label" && value.includes("=")) {
      const i = value.indexOf("=");
      (filter.labels ??= {})[value.slice(0, i)] = value.slice(i + 1);
    } else if (at !== undefined)
      filter[name === "since" ? "enqueuedFromMs" : "enqueuedBeforeMs"] = String(at);
    else if (name === "since" || name === "until")
      wrong.push(`${name}: needs a time, such as ${name}:2h or ${name}:2026-12-31.`);
    else if (name === "label") wrong.push("label: needs a name and a value, such as label:tenant=7.");
    else
      wrong.push(
        `"${name}" is not a valid filter. Use a job ID or name:value, where the name is ${filterNames}.`,
      );
  }
  for (const flag of stateFlags.filter((one) => filter[one])) {
    if (filter.states)
      wrong.push(`state:${flag} cannot be combined with other states. Search for them separately.`);
    filter.states = ["JOB_STATE_SCHEDULED"];
  }
  if (format10 && listsFailures(filter) && !showsRetried(line)) filter.notRetried = true;
  return { filter, wrong };
}

/** word of a filter line; blanks need quotes. */
export const term = (name: string, value: string): string =>
  `${name}:${/[\s"]/.test(value) ? `"${value.replace(/["\\]/g, "\\$&")}"` : value}`;

/** without takes a field out of a filter line. */
export const without = (line: string, name: string): string =>
  words(line)
    .filter((word) => !word.startsWith(name + ":"))
    .join(" ");

/** errorLine returns the line of an error that names its cause: the first, or the last of a Python traceback. */
export function errorLine(error: string): string {
  const lines = stripAnsi(error).trim().split("\n");
  return lines.at(lines[0]!.startsWith("Traceback (") ? -1 : 0)!.trim();
}

const sizes: Record<string, number> = { KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30 };

/** laneSize writes bytes as a lane takes them: a whole number of the largest unit, rounded up to KiB. */
export function laneSize(value: string | number | undefined): string {
  const unit = ["GiB", "MiB"].find((one) => num(value) % sizes[one]! === 0) ?? "KiB";
  return Math.ceil(num(value) / sizes[unit]!) + unit;
}

/** amount of a worker's resource. The resource "memory" is counted in bytes. */
export const amount = (resource: string | undefined, value: string | number | undefined): string =>
  resource === "memory" ? `${bytes(value)} of memory` : `${count(value)} ${resource}`;

/** laneMemory of a lane as it was registered, for example image:2@16GiB or image:2@4GiB..16GiB; 0: no limit. */
export function laneMemory(lane: string): number {
  const found = /(?:@|\.\.)(\d+)([KMG]iB)$/.exec(lane);
  return found ? Number(found[1]) * sizes[found[2]!]! : 0;
}
