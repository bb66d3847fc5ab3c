import { execFile } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { sleep } from "../time.js";

// The tree of a handler process: the process group that it leads, and the descendants of that group.

export interface Entry {
  pid: number;
  parent: number;
  group: number;
  /** rssBytes is 0 on Linux, where memory.ts has a more exact source. */
  rssBytes: number;
}

const pollMs = 10;

/** gpuOwnerVariable identifies a handler process in the environment of everything that inherits its GPUs. */
export const gpuOwnerVariable = "FAIRLANE_GPU_OWNER";

/**
 * killTree resolves when every process of the tree that may be signalled is dead. It never rejects. On Linux,
 * `gpuOwner` also finds the detached processes that have lost their parent.
 */
export async function killTree(root: number, gpuOwner?: string): Promise<void> {
  if (process.platform === "win32") {
    await output("taskkill", "/T", "/F", "/PID", String(root));
    return void kill(root);
  }
  const isHeir = (pid: number) => readProc(`${pid}/environ`).includes(`${gpuOwnerVariable}=${gpuOwner}\0`);
  // A descendant in another group loses its parent, so the next round would not find it.
  for (let dying = gpuOwner ? idsIn("").filter(isHeir) : []; ; await sleep(pollMs)) {
    const members = await treeOf(root, dying);
    members.sort((a, b) => Number(a.pid === process.pid) - Number(b.pid === process.pid));
    dying = members.map(({ pid }) => pid).filter(kill);
    kill(-root); // reaches a process that was forked since, and works if processes cannot be listed
    if (dying.length === 0) return;
  }
}

/** hasSubprocesses is always true on Windows, where listing processes costs more than replacing one. */
export async function hasSubprocesses(root: number): Promise<boolean> {
  return process.platform === "win32" || (await treeOf(root)).length !== 1;
}

/** treeOf lists the live processes of a tree, and of the subtrees of `others`. */
export async function treeOf(root: number, others: number[] = []): Promise<Entry[]> {
  const all = process.platform === "linux" ? listProc() : await listPs();
  const tree = new Set(all.filter(({ pid, group }) => group === root || others.includes(pid)));
  for (const { pid } of tree) for (const entry of all) if (entry.parent === pid) tree.add(entry);
  return [...tree];
}

/** readProc returns "" if the process has exited, or the kernel lacks the file. */
export function readProc(path: string): string {
  try {
    return readFileSync(`/proc/${path}`, "latin1");
  } catch {
    return "";
  }
}

/** idsIn returns the process or thread IDs in a directory of /proc. */
export function idsIn(path: string): number[] {
  try {
    return readdirSync(`/proc/${path}`).map(Number).filter(Number.isInteger);
  } catch {
    return [];
  }
}

function listProc(): Entry[] {
  return idsIn("").flatMap((pid) => {
    const stat = readProc(`${pid}/stat`),
      fields = stat.slice(stat.lastIndexOf(")") + 2).split(" "),
      [state, parent, group] = fields,
      threads = Number(fields[17]);
    // In a container, nobody may reap a zombie. It keeps its devices only until its last thread has exited.
    if (!stat || (state === "Z" && threads <= 1)) return [];
    return { pid, parent: Number(parent), group: Number(group), rssBytes: 0 };
  });
}

let listing: Promise<string> | undefined;

/** listPs shares one call among concurrent callers. */
async function listPs(): Promise<Entry[]> {
  listing ??= output("ps", "-A", "-o", "pid=,ppid=,pgid=,rss=,stat=").finally(() => (listing = undefined));
  const rows = (await listing).matchAll(/^ *(\d+) +(\d+) +(\d+) +(\d+) +[^Z ]/gm);
  return [...rows].map(([, pid, parent, group, rss]) => ({
    pid: Number(pid),
    parent: Number(parent),
    group: Number(group),
    rssBytes: Number(rss) * 1024,
  }));
}

/** output returns what a command printed, even if it failed. */
function output(command: string, ...args: string[]): Promise<string> {
  return new Promise<string>((resolve) => {
    execFile(command, args, { windowsHide: true, maxBuffer: 64 << 20 }, (_, stdout) => resolve(stdout));
  }).catch(() => "");
}

function kill(pid: number): boolean {
  try {
    return process.kill(pid, "SIGKILL");
  } catch {
    return false; // it has exited, or runs as another user
  }
}
