// Builds the package in dist, or with --tests the sources and tests in build.
// The first argument is the node_modules directory that has typescript, esbuild and @types/node.
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const tools = resolve(process.argv[2]);
process.chdir(fileURLToPath(new URL("..", import.meta.url)));
const esbuild = createRequire(import.meta.url)(join(tools, "esbuild"));

/** @param {string[]} flags */
function tsc(...flags) {
  const program = [join(tools, "typescript/bin/tsc"), "--typeRoots", join(tools, "@types"), ...flags];
  try {
    execFileSync(process.execPath, program, { stdio: "inherit" });
  } catch {
    process.exit(1); // the compiler has printed why
  }
}

/**
 * Returns the program of a thread or process as one text, which is valid as a script and as a module.
 * @param {string} name
 */
function program(name) {
  const [{ text }] = esbuild.buildSync({
    entryPoints: [`src/worker/${name}.ts`],
    bundle: true,
    write: false,
    platform: "node",
    target: "node20",
    format: "iife",
  }).outputFiles;
  const source = `((require) => {\n${text}})(process.getBuiltinModule);\n//# sourceURL=fairlane-${name}.js\n`;
  return JSON.stringify(source);
}

/** See src/worker/programs.d.ts. */
const programs = { connection: program("thread"), room: program("room"), supervisor: program("supervisor") };
/** @param {string} prefix */
const declared = (prefix) =>
  Object.entries(programs)
    .map(([name, text]) => `${prefix}${name} = ${text};\n`)
    .join("");

if (process.argv.includes("--tests")) {
  tsc("-p", "tsconfig.test.json");
  writeFileSync("build/src/worker/programs.js", declared("export const "));
} else {
  const out = "dist.new";
  rmSync(out, { recursive: true, force: true });
  tsc("--noCheck", "--outDir", out, "--declaration", "false");
  writeFileSync(`${out}/worker/programs.js`, declared("export const "));

  // Node.js loads the ES modules even for require(). CommonJS is for other loaders, such as Jest's.
  const commonJS = [
    "--module",
    "commonjs",
    "--moduleResolution",
    "node10",
    "--verbatimModuleSyntax",
    "false",
  ];
  tsc("--noCheck", "--outDir", `${out}/cjs`, ...commonJS);
  writeFileSync(`${out}/cjs/worker/programs.js`, declared("exports."));
  writeFileSync(`${out}/cjs/package.json`, '{ "type": "commonjs", "sideEffects": false }\n');

  // Both forms share one set of declarations, so that a Client of one is a Client of the other.
  for (const { default: entry } of Object.values(JSON.parse(readFileSync("package.json", "utf8")).exports)) {
    const file = entry.replace("./dist/", ""),
      top = file.includes("/") ? ".." : ".";
    writeFileSync(`${out}/${file.replace(/js$/, "d.ts")}`, `export * from "${top}/cjs/${file}";\n`);
  }
  if (existsSync("../../LICENSE")) copyFileSync("../../LICENSE", `${out}/LICENSE`);
  rmSync("dist", { recursive: true, force: true });
  renameSync(out, "dist");
}
