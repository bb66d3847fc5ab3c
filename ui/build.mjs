// Builds the page into dist/, and with "test" the tests into build/.
import { build } from "esbuild";
import { copyFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs";

const test = process.argv[2] === "test";
const common = {
  bundle: true,
  format: "esm",
  alias: { "@fairlane/client": "../sdk/js/src/index.ts" },
  logLevel: "warning",
};
// uPlot formats numbers in navigator.language while it loads. That throws for a tag such as
// "en-US@posix", which some Linux browsers report, and would stop the whole dashboard.
const fixedLocale = {
  name: "fixed-locale",
  setup: (plugin) =>
    plugin.onLoad({ filter: /uPlot\.esm\.js$/ }, ({ path }) => ({
      contents: readFileSync(path, "utf8").replace("nav.language", '"en-US"'),
    })),
};
if (test) {
  const files = readdirSync("test").filter((name) => name.endsWith(".ts"));
  await build({
    ...common,
    entryPoints: files.map((name) => "test/" + name),
    outdir: "build/test",
    platform: "node",
    target: "node20",
    external: ["playwright-core", "axe-core"],
  });
} else {
  await build({
    ...common,
    entryPoints: { app: "src/main.tsx" },
    outdir: "dist",
    platform: "browser",
    target: ["chrome120", "firefox121", "safari17.5"],
    plugins: [fixedLocale],
    minify: true,
    legalComments: "none",
    banner: { js: "/*! The licenses of the bundled libraries are in licenses.txt. */" },
    charset: "utf8",
  });
  for (const name of ["index.html", "icon.svg"]) copyFileSync("src/" + name, "dist/" + name);
  const { dependencies } = JSON.parse(readFileSync("package.json", "utf8"));
  const licenses = Object.entries(dependencies).map(
    ([name, version]) =>
      `${name} ${version}\n\n${readFileSync(`node_modules/${name}/LICENSE`, "utf8").trim()}\n`,
  );
  writeFileSync("dist/licenses.txt", licenses.join("\n\n"));
}
