import { readStatus, type StatusResponse } from "./api.js";
import { live } from "./live.js";
import { num } from "./words.js";

// During a rolling upgrade, older nodes reject or ignore new fields, so the dashboard must not send them.

/** hasRepairs reports whether the cluster has format version 9. An older one would take a dry run for a retry. */
export const hasRepairs = (status = live.status): boolean => num(status?.clusterRules) >= 9;

/**
 * hasFormat10 reports whether the cluster keeps the steps of succeeded jobs, previews every retry, and
 * filters by suspension and by retry.
 */
export const hasFormat10 = (status = live.status): boolean => num(status?.clusterRules) >= 10;

/** knownStatus is for a reading that can begin before the page has the node's status. */
export const knownStatus = async (signal: AbortSignal): Promise<StatusResponse> =>
  live.status ?? (await readStatus(signal));
