import type { Client } from "./client.js";
import { reasonOf } from "./errors.js";
import { bytesOf, checksum, type Payload } from "./payloads.js";
import type { Added } from "./split.js";
import type { Json } from "./wire.js";

/** existingMembers is the option with which a batch passes its ExistingMembers to the client. */
export const existingMembers = Symbol("existing members");

export interface Resuming {
  [existingMembers]?: ExistingMembers;
}

interface Member {
  origin: string;
  /** id is the member's current job, and hash describes its first one. */
  id: string;
  hash: string;
  after: string[];
}

interface Index {
  /** byHash has the newest member first, so that the oldest can be popped. */
  byHash: Map<string, Member[]>;
  /** byPrevious has the members that wait for an origin. */
  byPrevious: Map<string, Member[]>;
}

interface Links {
  unique?: string;
  open?: boolean;
  after?: string[];
}

const linksOf = (job: Json): Links => job["options"] ?? {};
const utf8 = new TextEncoder();

/** ExistingMembers finds the members that an earlier attempt of a handler added to a batch. Each is found once. */
export class ExistingMembers {
  private index: Promise<Index> | undefined;
  /** taken has the origins of the members that this attempt has accounted for. */
  private readonly taken = new Set<string>();
  private turn: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly client: Client,
    private readonly batch: string,
    private readonly signal: AbortSignal | undefined,
  ) {}

  /** exclude accounts for a member that the cluster found by its key, because a stored job does not show that key. */
  exclude(id: string): void {
    this.taken.add(id);
  }

  /**
   * take returns the existing member for each job that has one. The jobs must not have passed the codec or the
   * store. A chain is found entirely or not at all. Calls take turns, so that equal members are found in order.
   */
  async take(jobs: readonly Json[], isChain: boolean): Promise<(Added | undefined)[]> {
    const found = this.turn.then(() => (isChain ? this.takeChain(jobs) : this.takeEach(jobs)));
    this.turn = found.catch(() => undefined);
    return await found;
  }

  private async takeEach(jobs: readonly Json[]): Promise<(Added | undefined)[]> {
    const found: (Added | undefined)[] = [];
    for (const job of jobs) found.push(linksOf(job).unique ? undefined : (await this.takeChain([job]))[0]);
    return found;
  }

  private async takeChain(jobs: readonly Json[]): Promise<Added[]> {
    if (jobs[0]!["idempotencyKey"]) return [];
    const { byHash, byPrevious } = await (this.index ??= this.read()),
      [first, ...rest] = await Promise.all(jobs.map(hashOf)),
      heads = byHash.get(first!) ?? [];
    const isFree = ({ origin }: Member): boolean => !this.taken.has(origin);
    while (heads.length && !isFree(heads.at(-1)!)) heads.pop();
    for (let i = heads.length - 1; i >= 0; i--) {
      const chain = [heads[i]!].filter(isFree);
      for (const hash of chain.length ? rest : []) {
        const next = byPrevious
          .get(chain.at(-1)!.origin)
          ?.findLast((one) => one.hash === hash && isFree(one));
        if (!next) break;
        chain.push(next);
      }
      if (chain.length < jobs.length) continue;
      for (const { origin } of chain) this.taken.add(origin);
      return chain.map(({ id }) => ({ id, deduplicated: true }));
    }
    return [];
  }

  private async read(): Promise<Index> {
    const members = new Map<string, Member>();
    // Newest first, so a retry comes before the job that it replaced.
    for await (const job of this.stored()) {
      const { id, origin = id, retriedAs = id } = job as { id: string; origin?: string; retriedAs?: string },
        hash = await hashOf(await this.client.payloads.openJob(job)),
        current = members.get(origin)?.id ?? retriedAs;
      members.delete(origin);
      members.set(origin, { origin, id: current, hash, after: linksOf(job).after ?? [] });
    }
    const index: Index = { byHash: new Map(), byPrevious: new Map() };
    for (const member of members.values()) {
      append(index.byHash, member.hash, member);
      for (const previous of member.after) append(index.byPrevious, previous, member);
    }
    return index;
  }

  /** stored yields the members with their payloads. */
  private async *stored(): AsyncGenerator<Json, void, void> {
    const read = <T>(method: string, request: object) =>
      this.client.read<T>(method, request, { signal: this.signal });
    for (let beforeId: string | undefined = "0"; beforeId;) {
      const request = { filter: { batch: this.batch }, beforeId, limit: 1000 };
      let page: { jobs?: Json[]; nextBeforeId?: string };
      try {
        page = await read("ExportService/ExportJobs", request);
        yield* page.jobs ?? [];
      } catch (error) {
        if (reasonOf(error) !== "UNKNOWN_METHOD") throw error;
        // Release 246fb86 has batches, but no export.
        page = await read("JobService/List", request);
        for (const { id } of page.jobs ?? []) yield (await read<{ job: Json }>("JobService/Get", { id })).job;
      }
      beforeId = page.nextBeforeId;
    }
  }
}

function append(lists: Map<string, Member[]>, key: string, member: Member): void {
  if (!lists.get(key)?.push(member)) lists.set(key, [member]);
}

async function hashOf(job: Json): Promise<string> {
  const { json, data = "" } = job as Payload,
    { unique = "", open = false } = linksOf(job),
    payload = json ?? (await checksum(bytesOf(data)));
  const parts = [job["kind"], job["queue"] || "default", unique, open, json === undefined, payload];
  return await checksum(utf8.encode(JSON.stringify(parts)));
}
