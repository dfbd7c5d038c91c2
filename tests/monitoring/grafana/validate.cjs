// Validates dashboards against the TypeScript types that Grafana Labs generates from its schemas.
//
// Usage: node validate.cjs NODE_MODULES DASHBOARD.json...
//
// Each part of a dashboard becomes a typed constant, so the compiler reports unknown fields, missing fields and wrong
// values. The schema has no types for units or for the options of transformations.
const { spawnSync } = require("node:child_process");
const fs = require("node:fs");
const os = require("node:os");
const path = require("node:path");

const packages = path.resolve(process.argv[2]);

const schema = (file) => `import(${JSON.stringify(`${packages}/@grafana/schema/dist/types/raw/${file}/x/types.gen`)})`;
const DASHBOARD = schema("dashboard");
const PROMETHEUS = `import(${JSON.stringify(`${packages}/@grafana/grafana-foundation-sdk/dist/prometheus/types.gen`)})`;

// Both types replace enums with their JSON values. Optional is for panel options, to which Grafana applies defaults.
const PRELUDE = [
  "export type Json<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]: Json<T[K]> } : T;",
  "export type Optional<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]?: Optional<T[K]> } : T;",
];

// Yields the description, type and value of each part of a dashboard.
function* parts({ panels, ...dashboard }) {
  yield ["dashboard", `Json<${DASHBOARD}.Dashboard>`, dashboard];
  for (const panel of panels) {
    const plugin = schema(`composable/${panel.type.replace("state-timeline", "statetimeline")}/panelcfg`);
    yield [panel.title, `Json<${DASHBOARD}.Panel>`, panel];
    yield [panel.title, `Optional<${plugin}.Options>`, panel.options];
    yield [panel.title, `Json<Omit<${PROMETHEUS}.Dataquery, "_implementsDataqueryVariant">>[]`, panel.targets];
    const { defaults, overrides } = panel.fieldConfig;
    if (defaults.custom) {
      yield [panel.title, `Optional<${plugin}.FieldConfig>`, defaults.custom];
    }
    for (const { id, value } of overrides.flatMap((override) => override.properties)) {
      const owner = id.startsWith("custom.") ? plugin : DASHBOARD;
      yield [panel.title, `Optional<${owner}.FieldConfig>`, { [id.replace("custom.", "")]: value }];
    }
  }
}

// Each dashboard becomes a source file, with one line for each part.
using directory = fs.mkdtempDisposableSync(path.join(os.tmpdir(), "dashboards-"));
const dashboards = process.argv.slice(3).map((file, number) => {
  const all = [...parts(JSON.parse(fs.readFileSync(file, "utf8")))];
  const lines = all.map(([, type, value], line) => `const part${line}: ${type} = ${JSON.stringify(value)};`);
  fs.writeFileSync(path.join(directory.path, `${number}.ts`), [...lines, ...PRELUDE].join("\n"));
  return { file, all, source: `${number}.ts` };
});

const options = ["--noEmit", "--strict", "--skipLibCheck", "--lib", "esnext", "--pretty", "false"];
const sources = dashboards.map(({ source }) => source);
const compiler = spawnSync(`${packages}/.bin/tsc`, [...options, ...sources], { cwd: directory.path, encoding: "utf8" });
if (compiler.error) throw compiler.error;

// A problem continues on indented lines.
const problems = [...compiler.stdout.matchAll(/^(?<source>\d+\.ts)\((?<line>\d+),\d+\): (?<message>.*(?:\n .*)*)/gm)];
if (compiler.status !== 0 && problems.length === 0) throw new Error(compiler.stdout + compiler.stderr);

for (const { file, all, source } of dashboards) {
  const own = problems.map(({ groups }) => groups).filter((problem) => problem.source === source);
  console.log(`${own.length ? "INVALID" : "VALID"} ${file}`);
  for (const { line, message } of own) {
    console.log(`  ${all[line - 1][0]}: ${message}`);
  }
}
process.exitCode = compiler.status;
