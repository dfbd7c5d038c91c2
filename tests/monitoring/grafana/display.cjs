// Checks what the panels display without data, and with the healthy and the failing samples of `samples.txt`.
//
// Prometheus evaluates the queries. Grafana's own @grafana/data applies transformations, mappings, thresholds and units.
// Grafana does not publish its panels as a package, so their few rules are restated here, each with its source file.
//
// Usage: node display.cjs NODE_MODULES DASHBOARDS PORT, in an empty directory. SHOW=1 prints everything.
const { execFileSync, spawn } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');

const [packages, dashboards, port] = process.argv.slice(2);
const grafana = require(path.join(packages, '@grafana/data'));
const { lastValueFrom, of } = require(path.join(packages, 'rxjs'));

// Grafana's formats expect a browser's globals.
globalThis.navigator ??= { languages: ['en'] };
globalThis.window ??= globalThis;
const theme = grafana.createTheme();
const COLOURS = { '#0072B2': 'blue', '#E69F00': 'orange', '#D55E00': 'red', '#999999': 'grey' };
// A phase lasts longer than the 5 minutes for which Prometheus keeps showing a series that has ended.
const PHASE_SECONDS = 600;
const START = Math.floor(Date.now() / 1000) - 3600;
const PHASES = { empty: START, healthy: START + PHASE_SECONDS, failing: START + 2 * PHASE_SECONDS };

const linesOf = (file) => fs.readFileSync(path.join(__dirname, file), 'utf8').split('\n').filter((line) => /^[^#]/.test(line));

function writeSamples() {
  let text = '';
  for (const [series, ...values] of linesOf('samples.txt').map((line) => line.split(/ +/))) {
    let total = 0;
    for (let time = START + 15; time <= PHASES.failing; time += 15) {
      const value = values[time > PHASES.healthy ? 1 : 0];
      const number = parseFloat(value);
      if (value.endsWith('/s')) text += `${series} ${(total += 15 * number)} ${time}\n`;
      else if (value !== '-') text += `${series} ${value.endsWith('ago') ? time - number : number} ${time}\n`;
    }
  }
  fs.writeFileSync('samples', `${text}# EOF\n`);
  execFileSync('promtool', ['tsdb', 'create-blocks-from', 'openmetrics', 'samples', 'data']);
}

async function query(target, time) {
  const expression = target.expr.replace(/\$(bucket|peer|team)/g, '.*').replaceAll('$__rate_interval', '1m');
  const response = await fetch(`http://127.0.0.1:${port}/api/v1/query?${new URLSearchParams({ query: expression, time })}`);
  const answer = await response.json();
  if (answer.status !== 'success') throw new Error(`${expression}: ${answer.error}`);
  return answer.data.result.map(({ metric, value }) => ({ labels: metric, value: Number(value[1]) }));
}

// Builds the frames of the Prometheus data source (result_transformer.ts).
function framesOf(panel, { refId, format, legendFormat }, samples) {
  const times = (count) => ({ name: 'Time', type: 'time', values: Array(count).fill(0) });
  if (format === 'table') {
    const column = (name) => ({ name, type: 'string', values: samples.map((it) => it.labels[name]) });
    const labels = Object.keys(samples[0]?.labels ?? {}).map(column);
    const name = panel.targets.length > 1 ? `Value #${refId}` : 'Value';
    const values = { name, type: 'number', values: samples.map((it) => it.value) };
    return [grafana.createDataFrame({ refId, fields: [times(samples.length), ...labels, values] })];
  }
  if (format === 'heatmap') {
    const bound = (sample) => Number(sample.labels.le.replace('Inf', 'Infinity'));
    samples.sort((a, b) => bound(a) - bound(b));
    samples = samples.map((it, index, all) => ({ ...it, value: it.value - (all[index - 1]?.value ?? 0) }));
  }
  return samples.map(({ labels, value }) => {
    const config = { displayNameFromDS: grafana.renderLegendFormat(legendFormat, labels) };
    return grafana.createDataFrame({ refId, fields: [times(1), { name: 'Value', type: 'number', labels, config, values: [value] }] });
  });
}

const property = (id) => ({ id, path: id, name: id, process: (value) => value, shouldApply: () => true });
const PROPERTIES = ['unit', 'decimals', 'color', 'thresholds', 'mappings', 'noValue'];
const fieldConfigRegistry = new grafana.FieldConfigOptionsRegistry(() => PROPERTIES.map(property));
const replaceVariables = (text) => text;
const text = grafana.formattedValueToString;
const coloured = (display) => `${text(display)} (${COLOURS[display.color?.toUpperCase()] ?? display.color})`;

// Returns one line for each number, row or series that a panel shows.
async function display(panel, time) {
  const { fieldConfig, options, type } = structuredClone(panel);
  fieldConfig.defaults.thresholds.steps[0].value = -Infinity;
  let data = [];
  for (const target of panel.targets) data.push(...framesOf(panel, target, await query(target, time)));
  for (const { id, options } of panel.transformations ?? []) {
    const transformer = Object.values(grafana.standardTransformers).find((it) => it.id === id);
    const operator = transformer.operator({ ...transformer.defaultOptions, ...options }, { interpolate: replaceVariables });
    data = await lastValueFrom(of(data).pipe(operator));
  }
  data = grafana.applyFieldOverrides({ data, fieldConfig, fieldConfigRegistry, replaceVariables, theme });
  if (type === 'stat') {
    const values = grafana.getFieldDisplayValues({ data, fieldConfig, reduceOptions: options.reduceOptions, replaceVariables, theme });
    // BigValueLayout.tsx
    const hasNames = data.length > (options.textMode === 'auto' ? 1 : 0);
    return values.map((it) => (hasNames ? `${it.display.title} = ` : '') + coloured(it.display));
  }
  // PanelDataErrorView.tsx
  if (data.every((frame) => frame.length === 0)) return [fieldConfig.defaults.noValue ?? 'No data'];
  const name = (field, frame) => grafana.getFieldDisplayName(field, frame, data);
  if (type === 'table') {
    if (data.length > 1) throw new Error(`${panel.title}: the results were not merged into one table`);
    const cell = (row) => (field) => `${name(field, data[0])} = ${text(field.display(field.values[row]))}`;
    return Array.from({ length: data[0].length }, (_, row) => data[0].fields.map(cell(row)).join(', '));
  }
  return data.map((frame) => {
    const field = frame.fields[1];
    const [value] = field.values;
    if (type === 'heatmap') return `${name(field, frame)} = ${value}`;
    if (type === 'timeseries') return `${name(field, frame)} = ${text(field.display(value))}`;
    // TimelineChart/utils.ts
    const isMerged = options.mergeValues && field.config.color.mode === 'thresholds';
    const step = grafana.getActiveThreshold(value, field.config.thresholds.steps);
    return `${name(field, frame)} = ${coloured(isMerged ? { text: `${step.value}+`, color: step.color } : field.display(value))}`;
  });
}

async function check() {
  const panels = fs.readdirSync(dashboards).flatMap((file) => JSON.parse(fs.readFileSync(path.join(dashboards, file))).panels);
  const expected = new Map();
  let title;
  for (const line of linesOf('displayed.txt')) {
    if (line.startsWith(' ')) expected.get(title).push(line.trim());
    else expected.set((title = line), []);
  }
  const faults = [...expected.keys()].filter((it) => !panels.some((panel) => panel.title === it)).map((it) => `no panel: ${it}`);
  for (const panel of panels) {
    const empty = (await display(panel, PHASES.empty)).join();
    if (!/^No data(: nothing is scraped, or .*)?( \(grey\))?$/.test(empty)) faults.push(`${panel.title}\n  empty: ${empty}`);
    const shown = [];
    for (const phase of ['healthy', 'failing']) shown.push(...(await display(panel, PHASES[phase])).sort().map((it) => `${phase}: ${it}`));
    const report = [panel.title, ...shown].join('\n  ');
    if (process.env.SHOW) console.log(report);
    const isChecked = expected.has(panel.title) || panel.type === 'state-timeline';
    if (isChecked && shown.join() !== expected.get(panel.title)?.join()) faults.push(report);
  }
  if (faults.length > 0) throw new Error(`These panels differ from displayed.txt:\n${faults.join('\n')}`);
}

async function main() {
  writeSamples();
  fs.writeFileSync('prometheus.yml', '{}');
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=data', `--web.listen-address=127.0.0.1:${port}`];
  const prometheus = spawn('prometheus', [...flags, '--log.level=error'], { stdio: 'inherit' });
  try {
    const isReady = () => fetch(`http://127.0.0.1:${port}/-/ready`).then((response) => response.ok, () => false);
    for (let attempt = 0; attempt < 600 && !(await isReady()); attempt++) await new Promise((resolve) => setTimeout(resolve, 100));
    await check();
  } finally {
    prometheus.kill('SIGKILL');
  }
}

main();
