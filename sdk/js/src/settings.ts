// Environment variables and the files that they name, read as the fairlane command reads them.

/** maxFileBytes of a key or certificate file. A bundle of all public CAs has about 250 KiB. */
const maxFileBytes = 4 << 20;

const host = globalThis as {
  process?: Partial<typeof process>;
  EdgeRuntime?: unknown;
  navigator?: { userAgent?: string };
};

/**
 * builtins gives access to Node's modules without an import, which bundlers for browsers reject. It is
 * undefined in a runtime that only imitates `process`.
 * @internal
 */
export const builtins = hasNodeModules() ? host.process : undefined;

function hasNodeModules(): boolean {
  // Next.js logs an error for the attempt, even if it is caught. Cloudflare's node:http is a partial
  // wrapper of its fetch.
  if (typeof host.EdgeRuntime === "string" || host.navigator?.userAgent === "Cloudflare-Workers")
    return false;
  try {
    return host.process?.getBuiltinModule?.("node:path") !== undefined;
  } catch {
    return false;
  }
}

function environment(name: string): string {
  try {
    return host.process?.env?.[name] ?? "";
  } catch {
    return ""; // Deno without --allow-env
  }
}

/** Variables returns an environment variable, or "" if it is unset or blank. */
export type Variables = (name: string) => string;

/** variable removes the whitespace and quotes that `docker --env-file` and Windows editors leave. */
export const variable: Variables = (name) => {
  const value = environment(name)
    .trim()
    .replace(/^(["'])(.*)\1$/s, "$2");
  return /^[\s,;]*$/.test(value) ? "" : value; // "$A,$B" leaves a comma if both are unset
};

/**
 * readText reads a small file in UTF-8 or UTF-16, and normalizes its line ends. Keys and
 * certificates are ASCII, so invalid bytes around them are replaced instead of rejected.
 */
export function readText(path: string): string {
  const fs = builtins?.getBuiltinModule?.("node:fs");
  if (!fs) throw new Error("this runtime has no file system");
  const file = fs.openSync(path, "r");
  let raw = Buffer.allocUnsafe(maxFileBytes + 1),
    length = 0;
  try {
    for (let n; (n = fs.readSync(file, raw, length, raw.length - length, null));) length += n;
  } finally {
    fs.closeSync(file);
  }
  if (length > maxFileBytes) throw new Error(`it is larger than ${maxFileBytes} bytes`);
  raw = raw.subarray(0, length);
  const mark = raw.toString("hex", 0, 4);
  if (mark === "fffe0000" || mark === "0000feff")
    throw new Error("it is encoded as UTF-32: save it as UTF-8");
  const bigEndian = /^(feff|00)/.test(mark);
  if (bigEndian) raw.subarray(0, length & ~1).swap16();
  const text = raw.toString(bigEndian || /^(fffe|..00)/.test(mark) ? "utf16le" : "utf8");
  // Concatenated files have a byte-order mark before each part.
  return text.replaceAll("\ufeff", "").replace(/\r\n?/g, "\n");
}
