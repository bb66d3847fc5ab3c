import { isError } from "./values.js";

/** Receives the SDK's log messages. `console`, pino and winston loggers are all accepted. */
export interface Logger {
  debug(message: string, details?: object): void;
  info(message: string, details?: object): void;
  warn(message: string, details?: object): void;
  /** Receives permanent failures, with the thrown error in `details.err`. Without it, they go to `warn`. */
  error?(message: string, details?: object): void;
}

export type Level = keyof Logger;

/** Log writes one message. `error` is a value that was thrown. It never throws. */
export type Log = (level: Level, message: string, details?: object, error?: unknown) => void;

export const strayMessage = "fairlane: unhandled error from a handler; the worker keeps running";

/** Returns a Log that passes details and errors in the form that the logger's library expects. */
export function logTo(given: Logger | undefined): Log {
  const logger: Logger = given ?? {
    debug: () => {},
    info: () => {},
    warn: (message, details = {}) => console.warn(message, ...(Object.keys(details).length ? [details] : [])),
    error: (message, details) => console.error(message, details),
  };
  const { bindings, transports, log } = logger as { bindings?: unknown; transports?: unknown; log?: unknown };
  const isPino = typeof bindings === "function",
    isWinston = Array.isArray(transports) && typeof log === "function";
  return (wanted, message, details = {}, error) => {
    try {
      const level = wanted === "error" && typeof logger.error !== "function" ? "warn" : wanted,
        failed = error !== undefined,
        tracked = wanted === "error" && isError(error); // error trackers need the object
      if (isPino) {
        // Its serializer for `err` adds causes and inner errors, but not the inner errors of a cause.
        const stack = isError(error) && error.cause !== undefined && { stack: describe(error) };
        const all = failed
          ? { ...details, err: isError(error) ? error : describe(error), ...stack }
          : details;
        (logger[level] as (details: unknown, message: unknown) => void).call(logger, all, message);
      } else if (isWinston) {
        // As one object, because it drops the details of a message that contains a token such as %d.
        log.call(logger, {
          ...details,
          ...(failed && { stack: describe(error) }),
          ...(tracked && { err: error }),
          level,
          message,
        });
      } else if (tracked && (!given || given === console)) {
        console.error(message, details, error);
      } else if (given && message === strayMessage) {
        logger[level]!(message, { ...details, error, stack: describe(error) }); // loggers expect the object here
      } else {
        // As text, because an Error in a field becomes {} in JSON.
        const all = failed ? { ...details, error: describe(error) } : details;
        // Not enumerable, because its fields can have cycles that JSON.stringify rejects.
        logger[level]!(message, tracked ? Object.defineProperty(all, "err", { value: error }) : all);
      }
    } catch (broken) {
      console.warn(message, details, "The logger failed:", broken);
    }
  };
}

/** Warn logs a warning, unless it has already logged one for the same cause. */
export type Warn = (cause: string, message: string, details?: object) => void;

/** maxCauses limits the memory and the log lines of one Warn. */
const maxCauses = 1000;

export function warnOnceTo(log: Log): Warn {
  const seen = new Set<string>();
  return (cause, message, details) => {
    if (seen.has(cause) || seen.size >= maxCauses) return;
    seen.add(cause);
    log("warn", `fairlane: ${message}`, details);
  };
}

const maxErrors = 20;

/** Returns the stack of an error, followed by those of its causes and inner errors. It never throws. */
export function describe(thrown: unknown): string {
  const seen = new Set<unknown>();
  const one = (error: unknown): string => {
    if (!isError(error)) return shown(error);
    seen.add(error);
    const { stack, message, name, cause, errors } = error as Partial<AggregateError>;
    // The stack has the message that the error was created with, which code may have changed since.
    const head = `${name}: ${message}`;
    let text = typeof stack !== "string" ? head : stack.includes(`${message}`) ? stack : `${head}\n${stack}`;
    const inner: unknown[] = Array.isArray(errors) ? errors : [];
    for (const [i, part] of inner.slice(0, maxErrors).entries()) {
      if (seen.size >= maxErrors || seen.has(part)) continue;
      text += `\nerror ${i + 1} of ${inner.length}: ${one(part).replaceAll("\n", "\n  ")}`;
    }
    if (cause !== undefined && !seen.has(cause) && seen.size < maxErrors)
      text += `\ncaused by: ${one(cause)}`;
    return text;
  };
  try {
    return one(thrown);
  } catch {
    return "an error that cannot be printed";
  }
}

function shown(value: unknown): string {
  if (typeof value === "string") return value;
  try {
    return JSON.stringify(value) ?? String(value);
  } catch {
    return String(value);
  }
}
