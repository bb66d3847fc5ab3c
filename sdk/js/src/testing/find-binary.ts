import { createRequire } from "node:module";
import { resolve } from "node:path";

const platform = `${process.platform}-${process.arch}`;
const file = `@fairlane/server-${platform}/bin/fairlane${process.platform === "win32" ? ".exe" : ""}`;

/** howToInstall is the remedy for a binary that cannot be started. */
export const howToInstall =
  `install fairlane with npm install --save-dev ./fairlane-server-${platform}-*.tgz from a release ` +
  "(make release writes bin/release), add it to PATH, or set FAIRLANE_BINARY to its path";

/** findBinary returns FAIRLANE_BINARY, or else the binary of the project's server package, or else a name for PATH. */
export function findBinary(): string {
  const given = process.env["FAIRLANE_BINARY"];
  if (given) return given;
  // This module is also built as CommonJS, so it cannot start at import.meta.url.
  for (const start of [resolve("package.json"), resolve(process.argv[1] ?? "package.json")]) {
    // pnpm and Yarn show a dependency of @fairlane/server only to that package.
    const parent = locate(start, "@fairlane/server/package.json");
    const found = locate(parent ?? start, file);
    if (found) return found;
  }
  return "fairlane";
}

function locate(from: string, request: string): string | undefined {
  try {
    return createRequire(from).resolve(request);
  } catch {
    return undefined; // it is not installed
  }
}
