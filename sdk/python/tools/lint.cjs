// Checks the Python files with ruff, and their format. With --fix it writes them as they should be.
// Usage: NODE_PATH=.../node_modules node lint.cjs [--fix]
const fs = require("node:fs");
const path = require("node:path");
const ruff = require("@astral-sh/ruff-wasm-nodejs");

const options = {
  "line-length": 140,
  "target-version": "py310",
  lint: {
    select: ["E", "F", "W", "I", "B", "UP", "D", "SIM", "C4", "RUF"],
    // A comment for each private thing is not wanted, nor one form for the first line of all of them.
    ignore: ["D102", "D105", "D107", "D203", "D213", "D401", "D413", "RUF009", "RUF021", "RUF022", "SIM105", "SIM108"],
    isort: { "known-first-party": ["fairlane"] },
  },
  format: { "indent-style": "space" },
};

const root = path.dirname(__dirname);
const fix = process.argv.includes("--fix");
const encoding = ruff.PositionEncoding ? ruff.PositionEncoding.Utf32 : undefined;
const whole = new ruff.Workspace(options, encoding);
const tests = new ruff.Workspace({ ...options, lint: { ...options.lint, ignore: [...options.lint.ignore, "D"] } }, encoding);
let bad = 0;

function* files(folder) {
  for (const entry of fs.readdirSync(folder, { withFileTypes: true })) {
    const name = path.join(folder, entry.name);
    if (entry.isDirectory() && !/^(\.|__pycache__$|node_modules$)/.test(entry.name)) yield* files(name);
    else if (entry.name.endsWith(".py")) yield name;
  }
}

for (const file of [...files(root), ...files(path.join(root, "../../e2e/models"))]) {
  const name = path.relative(root, file);
  const ws = /^(tests|examples|\.\.)/.test(name) ? tests : whole;
  let text = fs.readFileSync(file, "utf8");
  for (let round = 0; fix && round < 10; round++) {
    const edits = ws.check(text).find((d) => d.fix && /^(I001|F401|UP|C4|RUF100)/.test(d.code))?.fix.edits;
    if (!edits) break;
    const starts = [0];
    for (const line of text.split("\n")) starts.push(starts.at(-1) + [...line].length + 1);
    const letters = [...text];
    const at = (p) => starts[p.row - 1] + p.column - 1;
    for (const e of edits.sort((a, b) => at(b.location) - at(a.location)))
      letters.splice(at(e.location), at(e.end_location) - at(e.location), ...(e.content ?? ""));
    text = letters.join("");
  }
  const formatted = ws.format(text);
  if (fix) fs.writeFileSync(file, (text = formatted));
  else if (formatted !== text) {
    console.log(`${name}: not formatted; run tools/lint.cjs --fix`);
    bad++;
  }
  for (const d of ws.check(text)) {
    console.log(`${name}:${d.start_location.row}:${d.start_location.column}: ${d.code} ${d.message}`);
    bad++;
  }
}
process.exit(bad ? 1 : 0);
