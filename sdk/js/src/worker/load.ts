import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";
import * as threads from "node:worker_threads";
import { checkMiddleware, type Middleware } from "../middleware.js";
import type { Handler } from "./execute.js";

/** HandlerFile is what a file for `handleIn` exports. */
export interface HandlerFile {
  handlers: Record<string, Handler | undefined>;
  middleware: readonly Middleware[];
}

type Exports = { default?: Exports; __esModule?: boolean; middleware?: unknown } | undefined;

/** Imports a handler file, whether it is an ES module, CommonJS, or compiled from one to the other. */
export async function load(url: string): Promise<HandlerFile> {
  await registerTsx(url);
  let exports = (await import(url).catch((error: NodeJS.ErrnoException) => explain(url, error))) as Exports;
  // Node makes all of module.exports the default export, so a compiled default export is one level down.
  if (exports?.default?.__esModule === true && exports.default.default) exports = exports.default;
  const handlers = exports?.default as HandlerFile["handlers"] | undefined;
  if (Object(handlers) !== handlers || !handlers)
    throw new Error(
      'its default export must map kinds to handlers: export default { "image.resize": resize }',
    );
  const listed: unknown = exports?.middleware; // anything but an array is the file's own business
  return { handlers, middleware: checkMiddleware(Array.isArray(listed) ? (listed as Middleware[]) : []) };
}

/** On Node versions without `isInternalThread`, tsx registers its loader only in the main thread. */
async function registerTsx(url: string): Promise<void> {
  if ("isInternalThread" in threads) return;
  const flags = [...process.execArgv, ...(process.env["NODE_OPTIONS"] ?? "").split(/\s+/)];
  const tsx = flags
    .map((flag) => flag.replace(/^--[\w-]+=/, ""))
    .find((flag) => /^tsx(\/esm)?$|[\\/]tsx[\\/]dist[\\/]/.test(flag));
  if (!tsx) return;
  const require = createRequire(tsx.startsWith("tsx") ? url : tsx);
  // The CommonJS build of this API cannot find its own loader in some versions of tsx.
  const api = pathToFileURL(require.resolve("tsx/esm/api").replace(/\.cjs$/, ".mjs")).href;
  ((await import(api)) as { register(): void }).register();
}

/** Node can load some TypeScript natively, and fails on the rest in several ways. */
function explain(url: string, error: NodeJS.ErrnoException): never {
  const ofLoader =
    error?.name === "SyntaxError" || /^ERR_.*(EXTENSION|TYPESCRIPT|MODULE)/.test(error?.code ?? "");
  if (!ofLoader || !/\.[cm]?tsx?$/.test(url)) throw error;
  const remedy = 'pass the compiled JavaScript file, or install tsx and set NODE_OPTIONS="--import tsx"';
  throw new Error(`${error.message}; ${remedy}`, { cause: error });
}
