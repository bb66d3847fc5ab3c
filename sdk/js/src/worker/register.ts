import { FairlaneError, isUnknownField } from "../errors.js";
import type { Link } from "../link.js";
import { newNonce } from "../session.js";
import { sleep } from "../time.js";
import type { Config } from "./messages.js";
import { Reachability, registerPatienceMs } from "./reachability.js";

/** Registered is the response to Register. */
export interface Registered {
  session: string;
  lanes?: { chain?: string[]; slots?: number; memoryBytes?: string }[];
  warnings?: string[];
  heartbeatMs?: string;
  memoryBytes?: string;
  resources?: Record<string, number>;
}

type Warn = (message: string, details?: object) => void;

/** retryMs is the pause between attempts while another session uses the API key's slots. */
const retryMs = 2000;
const maxNameBytes = 128;

/** register opens a worker session. It recovers from the rejections that waiting or a prefix can fix. */
export async function register(
  link: Link,
  config: Config,
  signal: AbortSignal,
  warn: Warn,
  reachability = new Reachability(warn),
): Promise<Registered> {
  let { name, warm } = config,
    resumable: true | undefined = true,
    waiting = false,
    answer: Registered | undefined;
  while (!answer) {
    try {
      answer = await send(link, { ...config, name, warm, resumable }, signal, reachability);
      reachability.reached();
    } catch (error) {
      if (!(error instanceof FairlaneError)) throw error;
      const { prefix = "", field = "", expires_in_ms: expiresMs } = error.metadata;
      if (config.defaultName && error.reason === "OUTSIDE_KEY" && !name.startsWith(prefix)) {
        name = prefix + config.name.slice(prefix.length - maxNameBytes); // the end makes it unique
      } else if (expiresMs !== undefined) {
        reachability.reached();
        if (!waiting) {
          warn(
            `waiting for the API key's previous session to expire, in about ${Math.ceil(Number(expiresMs) / 1000)} s ` +
              `unless its process is still running: ${error.message}`,
          );
        }
        waiting = true;
        await sleep(retryMs, signal);
      } else if (resumable && isUnknownField(error)) {
        resumable = undefined; // heartbeats declare it once the cluster has been upgraded
      } else if (warm && isUnknownField(error)) {
        warm = undefined; // no job of an older cluster has an affinity
      } else throw isUnknownField(error) && ["memoryBytes", "resources"].includes(field) ? tooOld() : error;
    }
  }
  // A node that forwards the request to an older leader cannot tell that fields were ignored.
  if ((config.memoryBytes && !answer.memoryBytes) || (config.resources && !answer.resources)) {
    await link.endSession(answer.session);
    throw tooOld();
  }
  for (const warning of answer.warnings ?? [])
    warn(`registered with a warning: ${warning}`, { lanes: config.lanes });
  return answer;
}

/** send retries Register until a node responds. */
async function send(
  link: Link,
  config: Config & { resumable?: true },
  signal: AbortSignal,
  reachability: Reachability,
): Promise<Registered> {
  const { name, lanes, formerGone, user, kinds, memoryBytes, resources, warm, resumable } = config;
  const request = {
    name,
    nonce: newNonce(),
    lanes,
    formerGone,
    user,
    kinds,
    memoryBytes,
    resources,
    warm,
    resumable,
  };
  return await link.call<Registered>("WorkerService/Register", () => request, {
    signal,
    harmless: true,
    failed: (error) =>
      reachability.failed("cannot register the worker with any node", registerPatienceMs, error),
  });
}

function tooOld(): FairlaneError {
  return new FairlaneError(
    "CLUSTER_TOO_OLD",
    "the cluster does not support a worker's memoryBytes or resources; upgrade every node, or omit these options",
    { code: "FL1109" },
  );
}
