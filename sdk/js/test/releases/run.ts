// Runs the whole test suites and the examples of earlier releases against today's package:
//
//   ./ci releases                     all releases
//   ./ci releases fc34218 unit tls    some test files of one release
//
// The tests come from git history. They are changed only as differences.ts lists, and must then compile and pass.
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { root } from "../project.js";
import { differences, type Difference } from "./differences.js";

const repository = join(root, "../..");
/** These tests use only the repository and its history, so today's tests of the same names do the same. */
const repeated = ["git.test.js", "compatibility.test.js"];

/** assemble creates a checkout with today's package and the release's programs, and returns the package. */
function assemble(top: string, release: string): string {
  const home = join(top, "sdk/js");
  mkdirSync(home, { recursive: true });
  for (const name of readdirSync(repository))
    if (name !== "sdk") symlinkSync(join(repository, name), join(top, name));
  // In this order, so that dist is newer than its sources.
  for (const name of ["package.json", "tsconfig.json", "tsconfig.test.json", "build.sh", "src", "dist"])
    cpSync(join(root, name), join(home, name), { recursive: true });
  symlinkSync(join(root, "node_modules"), join(home, "node_modules"));
  const git = (...args: string[]) => execFileSync("git", args, { cwd: repository, maxBuffer: 64 << 20 });
  const programs = git("ls-tree", "--name-only", `${release}:sdk/js`)
    .toString()
    .split("\n")
    .filter((name) => ["README.md", "examples", "fixtures", "test"].includes(name));
  execFileSync("tar", ["-x", "-C", home], { input: git("archive", `${release}:sdk/js`, ...programs) });
  if (git("ls-tree", release, "sdk/fakes").length)
    execFileSync("tar", ["-x", "-C", top], { input: git("archive", release, "sdk/fakes") });
  const tools = "fixtures/node_modules"; // a test installs them if these are missing or different
  if (programs.includes("fixtures") && existsSync(join(root, tools)))
    cpSync(join(root, tools), join(home, tools), { recursive: true, verbatimSymlinks: true });
  // This helper starts nodes through the package's internals. Today's also reserves its ports.
  cpSync(join(root, "test/cluster.ts"), join(home, "test/cluster.ts"));
  return home;
}

function apply(home: string, { file, was, now }: Difference): void {
  const path = join(home, "test", file),
    text = readFileSync(path, "utf8");
  assert(text.includes(was), `${file} does not contain ${was}`);
  writeFileSync(
    path,
    text.replaceAll(was, () => now),
  );
}

function passes(release: string, names: string[]): boolean {
  const listed = differences[release];
  assert(listed, `${release} is not a release; expected one of ${Object.keys(differences).join(", ")}`);
  console.log(`\nThe tests of ${release}, with ${listed.length} differences\n`);
  const top = mkdtempSync(join(tmpdir(), "fairlane-js-release-"));
  try {
    const cwd = assemble(top, release);
    for (const difference of listed) apply(cwd, difference);
    const run = (command: string, ...args: string[]) =>
      spawnSync(command, args, { cwd, stdio: "inherit" }).status === 0;
    if (!run("./build.sh", "--tests")) return false;
    const files = names.length
      ? names.map((name) => `${name}.test.js`)
      : readdirSync(join(cwd, "build/test")).filter(
          (name) => name.endsWith(".test.js") && !repeated.includes(name),
        );
    const flags = ["--test", "--test-reporter=spec", "--test-concurrency=3", "--test-timeout=600000"];
    return run(process.execPath, ...flags, ...files.map((name) => `build/test/${name}`));
  } finally {
    rmSync(top, { recursive: true, force: true });
  }
}

const [only, ...names] = process.argv.slice(2);
const failed = (only ? [only] : Object.keys(differences)).filter((release) => !passes(release, names));
if (failed.length) console.error(`\nTests of ${failed.join(" and ")} failed`);
process.exitCode = failed.length ? 1 : 0;
