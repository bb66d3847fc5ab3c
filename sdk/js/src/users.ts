import type { Client } from "./client.js";
import type { Cancel } from "./job.js";
import { checkNames, defined, flag, integer } from "./options.js";
import type { Json } from "./wire.js";

/** A user's settings. Omitted fields stay unchanged. */
export interface UserSettings {
  /**
   * The user's share of slot time in the mode "share", and of a scarce limit, relative to other users.
   * It is 1 (the default) to 1,000.
   */
  weight?: number;
  /** The quota on the user's unfinished jobs; 0 means no limit. */
  maxJobs?: number;
  /** The quota on the size of the user's unfinished jobs; 0 means no limit. */
  maxBytes?: number;
}

/** Configures individual users. Requires the operator role. */
export class Users {
  constructor(private readonly client: Client) {}

  /** Changes the given settings, after removing all of them if `clear` is true. The default user is "". */
  async set(
    name: string,
    settings: UserSettings,
    o: Cancel & { clear?: boolean } = {},
  ): Promise<UserSettings> {
    checkNames(settings, ["weight", "maxJobs", "maxBytes"]);
    checkNames(o, ["clear", "signal"]);
    const request = { name, settings: mapValues(defined(settings), integer), clear: flag(o.clear, "clear") };
    const { user, warnings = [] } = await this.client.administer("UserService/SetUser", request, o);
    for (const warning of warnings as string[])
      this.client.log("warn", `fairlane: ${warning}`, { user: name });
    return mapValues((user as { settings?: Json } | undefined)?.settings ?? {}, Number);
  }
}

function mapValues(values: object, f: (value: unknown, name: string) => number): Record<string, number> {
  return Object.fromEntries(Object.entries(values).map(([name, value]) => [name, f(value, name)]));
}
