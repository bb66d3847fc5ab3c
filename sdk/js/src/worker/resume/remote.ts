import { FairlaneError } from "../../errors.js";
import { isError } from "../../values.js";
import { pack, unpack, type Thrown } from "../portable.js";
import { attemptOver } from "./errors.js";
import { operationNames, type Operations } from "./state.js";

// A handler thread's calls of the ResumeState on the main thread.

export interface Call {
  t: "resume";
  id: number;
  name: keyof Operations;
  args: unknown[];
}

export type Reply = { t: "resume"; id: number } & ({ value: unknown } | { error: Thrown });

/** Remote is the handler thread's side. */
export class Remote {
  private readonly open = new Map<number, (reply: Reply) => void>();
  private last = 0;
  private ended = false;

  constructor(private readonly send: (call: Call) => void) {}

  readonly operations = Object.fromEntries(
    operationNames.map((name) => [name, (...args: unknown[]) => this.call(name, args)]),
  ) as Operations;

  get waits(): boolean {
    return this.open.size > 0;
  }

  take(reply: Reply): void {
    this.open.get(reply.id)?.(reply);
    this.open.delete(reply.id);
  }

  /** end rejects the calls that the handler has left behind, because the job's channel closes. */
  end(): void {
    this.ended = true;
    for (const id of this.open.keys()) this.take({ t: "resume", id, error: pack(attemptOver()) });
  }

  private call(name: Call["name"], args: unknown[]): Promise<unknown> {
    return new Promise((resolve, reject) => {
      if (this.ended) throw attemptOver();
      const id = ++this.last;
      this.open.set(id, (reply) =>
        "error" in reply ? reject(revive(unpack(reply.error))) : resolve(reply.value),
      );
      try {
        this.send({ t: "resume", id, name, args });
      } catch (error) {
        this.open.delete(id);
        throw error;
      }
    });
  }
}

/** revive makes the copy of a FairlaneError an instance again. */
function revive(error: unknown): unknown {
  if (!isError(error) || error.name !== "FairlaneError") return error;
  const copy = error as FairlaneError;
  return new FairlaneError(copy.reason, copy.message, copy);
}

/** answer is the main thread's side. The operation begins synchronously, so calls keep their order. */
export async function answer(state: Operations, { id, name, args }: Call): Promise<Reply> {
  try {
    return { t: "resume", id, value: await (state[name] as (...args: unknown[]) => unknown)(...args) };
  } catch (error) {
    return { t: "resume", id, error: pack(error) };
  }
}
