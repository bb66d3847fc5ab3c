// What the TypeScript fragments of the README and the feature pages assume. See package.test.ts.

/** imports precede each fragment that does not import from the main entry point itself. */
export const imports = `
  import { Client, DirectoryStore, reasonOf, task } from "@fairlane/client";
  import { Discard, RateLimited, Worker } from "@fairlane/client/worker";\n`;

/** globals stand in for the reader's program. A fragment can declare the same names. */
export const globals = `
  declare const url: string;
  declare const args: { url: string; width: number };
  declare const greet: import("@fairlane/client").Task<string, string>;
  declare const resize: import("@fairlane/client").Task<{ url: string; width: number }, { path: string }>;
  declare const client: import("@fairlane/client").Client;
  declare const codec: import("@fairlane/client").Codec;
  declare const worker: import("@fairlane/client/worker").Worker;
  declare function shrink(image: Response, width: number): Promise<string>;
  declare function shrinkImage(args: unknown, run: import("@fairlane/client/worker").Run): Promise<string>;
  declare function myRoute(client: import("@fairlane/client").Client): Promise<void>;
  declare function retryWithTheSameIdempotencyKey(): void;
  declare function writeOutline(topic: string, key: string): Promise<string>;\n`;
