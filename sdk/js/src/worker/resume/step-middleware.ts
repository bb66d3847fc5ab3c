import { AsyncResource } from "node:async_hooks";
import { around, type Layer } from "../../middleware.js";
import { orAbort } from "../../time.js";
import { pack, unpack, type Thrown } from "../portable.js";
import type { Running } from "../run.js";
import type { Operations } from "./state.js";
import type { Step } from "./steps.js";

/** stepLayers returns the `aroundStep` methods of this thread's middleware. */
export function stepLayers({ middleware, run }: Running, name: string): Layer[] {
  return middleware
    .filter((one) => one.aroundStep !== undefined)
    .map((one) => (next) => one.aroundStep!(run, name, next));
}

/** mainThreadLayer stands for the main thread's middleware in a handler thread. */
export function mainThreadLayer(state: Operations, { key, name, parent }: Step): Layer {
  return async (next) => {
    await state.enterMiddleware(key, name, parent?.key ?? "");
    try {
      await next();
    } catch (error) {
      if (await state.leaveMiddleware(key, pack(error))) throw error;
      return;
    }
    await state.leaveMiddleware(key);
  };
}

/** ThreadSteps runs the main thread's middleware around the steps of a handler thread. */
export class ThreadSteps {
  /** The scope of a step is the async context inside its middleware. */
  private readonly open = new Map<
    string,
    { scope: AsyncResource; end: (thrown?: Thrown) => Promise<boolean> }
  >();

  /** `over` aborts when the thread may no longer report the end of a step. */
  constructor(
    private readonly running: Running,
    private readonly over: AbortSignal,
  ) {}

  /** enter resolves when every middleware has called `next`. */
  enter(key: string, name: string, parent: string): Promise<void> {
    return new Promise((entered, reject) => {
      const inner = (): Promise<void> => {
        const ended = new Promise<void>((resolve, fail) => {
          const end = async (thrown?: Thrown): Promise<boolean> => {
            const copy = thrown && unpack(thrown);
            if (thrown) fail(copy);
            else resolve();
            try {
              await done;
              return false;
            } catch (error) {
              if (thrown && error === copy) return true;
              throw error;
            }
          };
          this.open.set(key, { scope: new AsyncResource("fairlane step"), end });
          entered();
        });
        return orAbort(ended, this.over);
      };
      const begin = (): Promise<void> => around(stepLayers(this.running, name), inner),
        done: Promise<void> = this.open.get(parent)?.scope.runInAsyncScope(begin) ?? begin();
      done.catch(reject);
    });
  }

  /** leave reports whether the middleware has passed on the function's error, and throws any other error of it. */
  leave(key: string, thrown?: Thrown): Promise<boolean> {
    const { end } = this.open.get(key)!;
    this.open.delete(key);
    return end(thrown);
  }
}
