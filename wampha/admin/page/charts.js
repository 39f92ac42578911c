// The charts of the main figures, and the colour of each node.
import { get } from "./api.js";
import { $, count, rate, timeOfDay } from "./format.js";
import { rateOfAll } from "./rates.js";

const LIVE_MINUTES = 10; // this range gets a point with each status; longer ranges show only the recorded history
const RELOAD_S = 60; // between two loads of a longer range
const GAP_S = 660; // the line breaks if no node recorded anything for this long
const STEPS = [1, 2, 5].flatMap((step) => Array.from({ length: 9 }, (_, power) => step * 10 ** power)).sort((a, b) => a - b);
const PALETTE = ["#6366f1", "#14b8a6", "#f59e0b", "#ec4899", "#3b82f6", "#84cc16", "#a855f7", "#ef4444"];
const COUNTERS = { events: "events_delivered", publications: "publications", calls: "calls" }; // in the order of a sample

const palette = new Map(); // node -> colour
export function colourOf(name) {
  if (!palette.has(name)) palette.set(name, PALETTE[palette.size % PALETTE.length]);
  return palette.get(name);
}

const minutes = () => Number($("range").value);

// One chart. `valuesOf(nodes)` returns the [label, value, colour] of each line at one time.
class Plot {
  constructor(id, format, valuesOf) {
    this.container = $(id);
    this.format = format;
    this.valuesOf = valuesOf;
    this.plot = null;
    this.labels = "";
    this.container.setAttribute("role", "img");
    new ResizeObserver(() => this.plot?.setSize(this.size())).observe(this.container);
  }

  size() {
    return { width: Math.max(200, this.container.clientWidth), height: 160 };
  }

  // Show `moments`, a list of [time, nodes]. With `repaint`, also read the page's colours again.
  show(moments, repaint) {
    const lines = new Map(); // label -> { colour, values }
    moments.forEach(([, nodes], index) => {
      for (const [label, value, colour] of this.valuesOf(nodes)) {
        if (!lines.has(label)) lines.set(label, { colour, values: moments.map(() => null) });
        lines.get(label).values[index] = value;
      }
    });
    const data = [moments.map(([time]) => time), ...[...lines.values()].map((line) => line.values)];
    const labels = JSON.stringify([...lines.keys()]);
    if (repaint || labels !== this.labels) this.create([...lines], data);
    else this.plot.setData(data);
    this.labels = labels;
    const latest = [...lines].map(([label, { values }]) => `${label}: ${this.format(values.at(-1))}`).join(", ");
    this.container.setAttribute("aria-label", `${latest}; plotted since ${timeOfDay(data[0][0] * 1000)}`);
    this.updateLegend();
  }

  // Show the latest values in the legend, unless the pointer is over the plot.
  updateLegend() {
    if (!(this.plot.cursor.left >= 0)) this.plot.setLegend({ idx: this.plot.data[0].length - 1 });
  }

  create(lines, data) {
    this.plot?.destroy();
    this.plot = null;
    const style = getComputedStyle(document.documentElement);
    const soft = style.getPropertyValue("--soft").trim();
    const line = style.getPropertyValue("--line").trim();
    const axis = { stroke: soft, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: "12px system-ui, sans-serif" };
    const timeLabel = (time, step) => timeOfDay(time * 1000).slice(0, step < 60 ? 8 : 5);
    this.plot = new uPlot(
      {
        ...this.size(),
        padding: [8, 24, 0, 0],
        hooks: { setCursor: [() => this.plot && this.updateLegend()] },
        cursor: { drag: { x: false, y: false }, points: { size: 7 } },
        legend: { live: true, markers: { fill: (_, index) => (index ? lines[index - 1][1].colour : "") } },
        scales: { y: { range: (_, __, most) => [0, Math.max(4, (most || 0) * 1.15)] } },
        axes: [
          { ...axis, size: 26, space: 70, values: (_, times, __, ___, step) => times.map((time) => timeLabel(time, step)) },
          { ...axis, size: 52, incrs: STEPS, values: (_, values) => values.map((value) => this.format(value)) },
        ],
        series: [
          { label: "time", value: (_, time) => (time ? timeOfDay(time * 1000) : "") },
          ...lines.map(([label, { colour }]) => ({
            label,
            stroke: colour,
            width: 2,
            fill: lines.length === 1 ? `${colour}22` : undefined,
            points: { show: false },
            value: (_, value) => this.format(value),
          })),
        ],
      },
      data,
      this.container,
    );
  }
}

const byNode = (value) => (nodes) => nodes.map((node) => [node.name, value(node), colourOf(node.name)]);
const percent = (value) => (value === null || value === undefined ? "–" : `${Math.round(value)} %`);
const plots = [
  new Plot("plot-messages", rate, (nodes) => Object.entries(COUNTERS).map(([label, name], index) => [label, rateOfAll(nodes, name), PALETTE[index]])),
  new Plot("plot-sessions", count, byNode((node) => node.sessions)),
  new Plot("plot-lag", count, byNode((node) => node.behind)),
  new Plot("plot-busy", percent, byNode((node) => (node.rates ? Math.max(0, Math.min(100, node.rates.busy * 100)) : null))),
];

let recorded = []; // [time, nodes] from /history, oldest first
let live = []; // [time, nodes] from the statuses of the last ten minutes
let loadedAt = null; // the status time at which /history was last requested

function draw(repaint = false) {
  if (!live.length) return;
  const current = minutes() === LIVE_MINUTES ? live : live.slice(-1);
  const since = live.at(-1)[0] - minutes() * 60;
  const moments = [...recorded.filter(([time]) => time >= since && time < current[0][0]), ...current];
  const withGaps = moments.flatMap((moment, index) => (index && moment[0] - moments[index - 1][0] > GAP_S ? [[moment[0] - 1, []], moment] : [moment]));
  for (const plot of plots) plot.show(withGaps, repaint);
}

// Convert a sample of /history. Rates need the sample before it, from the same run of the node.
function nodeFromSample(name, [atMs, sessions, behind, busy, counters], before) {
  const node = { name, sessions, behind, rates: null };
  if (before && busy >= before[3] && counters.every((total, index) => total >= before[4][index])) {
    const seconds = (atMs - before[0]) / 1000;
    const rates = Object.values(COUNTERS).map((each, index) => [each, (counters[index] - before[4][index]) / seconds]);
    node.rates = { busy: (busy - before[3]) / seconds, ...Object.fromEntries(rates) };
  }
  return node;
}

async function loadHistory() {
  const range = minutes();
  const { nodes } = await get("history", range === LIVE_MINUTES ? {} : { minutes: range });
  if (range !== minutes()) return; // the operator has chosen another range meanwhile
  const moments = new Map(); // time -> nodes
  for (const [name, samples] of Object.entries(nodes)) {
    samples.forEach((sample, index) => {
      const time = sample[0] / 1000;
      moments.set(time, [...(moments.get(time) ?? []), nodeFromSample(name, sample, samples[index - 1])]);
    });
  }
  recorded = [...moments].sort(([one], [other]) => one - other);
  draw();
}

const reload = () => loadHistory().catch((error) => console.warn("no history:", error));

// Add the nodes' current values to the charts, and load the history if that is due.
export function renderCharts(nodes, atMs) {
  const time = atMs / 1000;
  const figures = nodes.map(({ name, sessions, lag, barrier_lag, rates }) => ({ name, sessions, behind: lag + barrier_lag, rates }));
  if (!live.some(([, before]) => before.some((node) => node.rates))) live = []; // the first status has no rates, and would leave a gap
  live = [...live.filter(([at]) => at > time - LIVE_MINUTES * 60 && at < time), [time, figures]];
  if (loadedAt === null || (minutes() !== LIVE_MINUTES && time - loadedAt > RELOAD_S)) {
    loadedAt = time;
    reload();
  }
  draw();
}

// Remove the lines of a node that the operator has removed.
export function removeFromCharts(name) {
  const without = (moments) => moments.map(([time, nodes]) => [time, nodes.filter((node) => node.name !== name)]);
  [recorded, live] = [without(recorded), without(live)];
  draw();
}

$("range").addEventListener("change", reload);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => draw(true));
