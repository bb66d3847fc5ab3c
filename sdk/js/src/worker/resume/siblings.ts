import type { ErrorBody } from "../../errors.js";
import { maxBytes, maxJobs } from "../../split.js";
import { afterTurn } from "../../time.js";
import type { Json } from "../../wire.js";
import type { ClaimCalls } from "./claim.js";

export interface ChildrenResponse {
  ids?: string[];
  error?: ErrorBody;
  unfinished?: string;
}

interface Batch {
  children: Json[];
  bytes: number;
  response: Promise<ChildrenResponse>;
}

/** Siblings merges the EnqueueChildren requests that an attempt makes in one turn of the event loop. */
export class Siblings {
  private batch: Batch | undefined;

  constructor(private readonly calls: ClaimCalls) {}

  /** enqueue has the same outcome as `send`. */
  async enqueue(children: Json[], bytes: number): Promise<ChildrenResponse> {
    const { batch: open } = this,
      fits = open && open.children.length + children.length <= maxJobs && open.bytes + bytes <= maxBytes,
      batch = fits ? open : this.begin(),
      end = batch.children.push(...children);
    batch.bytes += bytes;
    const { ids = [] } = await batch.response.catch((): ChildrenResponse => ({}));
    if (batch.children.length === children.length) return await batch.response;
    // The rejected child can be another caller's. Resending a child that exists changes nothing.
    return ids.length >= end ? { ids: ids.slice(end - children.length, end) } : await this.send(children);
  }

  send(children: Json[]): Promise<ChildrenResponse> {
    return this.calls.call("ResumeService/EnqueueChildren", { ...this.calls.claim, children });
  }

  private begin(): Batch {
    const children: Json[] = [];
    const response = new Promise<void>(afterTurn).then(() => {
      if (this.batch?.children === children) this.batch = undefined;
      return this.send(children);
    });
    return (this.batch = { children, bytes: 0, response });
  }
}
