import type { Claim } from "./claims.js";
import type { ToMain } from "./messages.js";
import type { Failure } from "./report.js";
import { jobOf } from "./work.js";

// Log lines about the ends of attempts that only the connection thread learns of.

function describe(claim: Claim): {
  id: string;
  kind: string;
  number: number;
  maxAttempts: number;
  failsOnTimeout: boolean;
} {
  const {
    id,
    kind,
    charged = 0,
    maxAttempts = 0,
    limits,
  } = jobOf(claim.job) as {
    id: string;
    kind: string;
    charged?: number;
    maxAttempts?: number;
    limits?: { onTimeout?: string };
  };
  return {
    id,
    kind,
    number: charged + 1,
    maxAttempts,
    failsOnTimeout: limits?.onTimeout === "ON_TIMEOUT_FAIL",
  };
}

export function timeoutLine(claim: Claim): ToMain {
  const { id, kind, number, maxAttempts, failsOnTimeout } = describe(claim);
  return {
    t: "log",
    level: failsOnTimeout || number >= maxAttempts ? "error" : "warn",
    message: `attempt ${number} of ${maxAttempts} of ${kind} ${id} timed out: it exceeded maxRunMs (${claim.limit?.maxRunMs} ms)`,
    details: { job: id },
  };
}

export function outageLine(claim: Claim): ToMain {
  const { id, kind } = describe(claim);
  return {
    t: "log",
    level: "warn",
    message: `telling the handler of ${kind} ${id} to stop: no heartbeat response for three quarters of the lease (see runThroughOutages)`,
    details: { job: id },
  };
}

/** rejectionLine is about the failure that was reported in place of a rejected outcome. */
export function rejectionLine(claim: Claim, { error, discard }: Failure): ToMain {
  const { id, kind, number, maxAttempts } = describe(claim);
  return {
    t: "log",
    level: discard || number >= maxAttempts ? "error" : "warn",
    message: `${kind} ${id} failed: ${error}`,
    details: { job: id },
  };
}
