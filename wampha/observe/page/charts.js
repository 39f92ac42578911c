// The charts of the main figures, and the colour of each node.
import { get } from "./api.js";
import { $, count, rate, timeOfDay } from "./format.js";
import { rateOfAll } from "./rates.js";

const SPAN_S = 600; // time range of the plots
const STEPS = [1, 2, 5].flatMap((step) => Array.from({ length: 9 }, (_, power) => step * 10 ** power)).sort((a, b) => a - b);
const PALETTE = ["#6366f1", "#14b8a6", "#f59e0b", "#ec4899", "#3b82f6", "#84cc16", "#a855f7", "#ef4444"];

const palette = new Map(); // node -> colour
export function colourOf(name) {
  if (!palette.has(name)) palette.set(name, PALETTE[palette.size % PALETTE.length]);
  return palette.get(name);
}

class Plot {
  constructor(id, format) {
    this.container = $(id);
    this.format = format;
    this.times = [];
    this.series = new Map(); // label -> { colour, values }
    this.plot = null;
    this.description = ""; // the latest values, for screen readers
    this.container.setAttribute("role", "img");
    new ResizeObserver(() => this.plot && this.plot.setSize(this.size())).observe(this.container);
  }

  size() {
    return { width: Math.max(200, this.container.clientWidth), height: 160 };
  }

  add(time, values) {
    let seriesChanged = false;
    for (const [label, colour] of values.map(([name, , paint]) => [name, paint])) {
      if (!this.series.has(label)) {
        this.series.set(label, { colour, values: this.times.map(() => null) });
        seriesChanged = true;
      }
    }
    this.times.push(time);
    const now = new Map(values.map(([label, value]) => [label, value]));
    for (const [label, line] of this.series) line.values.push(now.has(label) ? now.get(label) : null);
    while (this.times[0] < time - SPAN_S) {
      this.times.shift();
      for (const line of this.series.values()) line.values.shift();
    }
    for (const [label, line] of [...this.series]) {
      if (!now.has(label) && line.values.every((value) => value === null)) {
        this.series.delete(label);
        seriesChanged = true;
      }
    }
    this.description = values.map(([label, value]) => `${label}: ${this.format(value)}`).join(", ");
    this.updateAriaLabel();
    if (seriesChanged || !this.plot) this.draw();
    else this.plot.setData(this.data());
    this.updateLegend();
  }

  // Insert [time, values] pairs before the existing data.
  prepend(points) {
    const earlier = points.filter(([time]) => !this.times.length || time < this.times[0]);
    for (const [label, , colour] of earlier.flatMap(([, values]) => values)) {
      if (!this.series.has(label)) this.series.set(label, { colour, values: this.times.map(() => null) });
    }
    const values = earlier.map(([, each]) => new Map(each.map(([label, value]) => [label, value])));
    this.times.unshift(...earlier.map(([time]) => time));
    for (const [label, line] of this.series) line.values.unshift(...values.map((each) => each.get(label) ?? null));
    if (earlier.length) this.draw();
    this.updateAriaLabel();
  }

  // Describe the plot for screen readers.
  updateAriaLabel() {
    this.container.setAttribute("aria-label", `${this.description}; plotted since ${timeOfDay(this.times[0] * 1000)}`);
  }

  // Show the latest values in the legend, unless the pointer is over the plot.
  updateLegend() {
    if (this.plot.cursor.left === undefined || this.plot.cursor.left < 0) this.plot.setLegend({ idx: this.times.length - 1 });
  }

  data() {
    return [this.times, ...[...this.series.values()].map((line) => line.values)];
  }

  draw() {
    if (this.plot) this.plot.destroy();
    const style = getComputedStyle(document.documentElement);
    const soft = style.getPropertyValue("--soft").trim();
    const line = style.getPropertyValue("--line").trim();
    const axis = { stroke: soft, grid: { stroke: line, width: 1 }, ticks: { show: false }, font: "12px system-ui, sans-serif" };
    const lines = [...this.series];
    this.plot = new uPlot(
      {
        ...this.size(),
        padding: [8, 24, 0, 0],
        hooks: { setCursor: [() => this.plot && this.updateLegend()] },
        cursor: { drag: { x: false, y: false }, points: { size: 7 } },
        legend: { live: true, markers: { fill: (_, index) => (index ? lines[index - 1][1].colour : "") } },
        scales: { y: { range: (_, __, most) => [0, Math.max(4, (most || 0) * 1.15)] } },
        axes: [
          { ...axis, size: 26, space: 70, values: (_, times) => times.map((time) => timeOfDay(time * 1000)) },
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
      this.data(),
      this.container,
    );
  }
}

const plots = {
  messages: new Plot("plot-messages", rate),
  sessions: new Plot("plot-sessions", count),
  lag: new Plot("plot-lag", count),
  busy: new Plot("plot-busy", (value) => (value === null || value === undefined ? "–" : `${Math.round(value)} %`)),
};
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
  for (const plot of Object.values(plots)) if (plot.plot) plot.draw();
});

// Return each plot's [label, value, colour] entries for one point in time.
function pointsOf(nodes) {
  const each = (value) => nodes.map((node) => [node.name, value(node), colourOf(node.name)]);
  return {
    messages: [
      ["events", rateOfAll(nodes, "events_delivered"), PALETTE[0]],
      ["publications", rateOfAll(nodes, "publications"), PALETTE[1]],
      ["calls", rateOfAll(nodes, "calls"), PALETTE[2]],
    ],
    sessions: each((node) => node.sessions),
    lag: each((node) => node.lag + node.barrier_lag),
    busy: each((node) => (node.rates ? Math.max(0, Math.min(100, node.rates.busy * 100)) : null)),
  };
}

// Add the nodes' current values to the charts. The first call also loads the history.
export function renderCharts(nodes, atMs) {
  if (!plots.sessions.times.length) plotHistory().catch((error) => console.warn("no history:", error));
  for (const [name, values] of Object.entries(pointsOf(nodes))) plots[name].add(atMs / 1000, values);
}

// ---- history from before the dashboard was opened

function nodeFromSample(name, [atMs, sessions, behind, busy, counters], before) {
  const node = { name, sessions, lag: behind, barrier_lag: 0, rates: null };
  if (before && busy >= before[3]) { // otherwise the node has restarted
    const seconds = (atMs - before[0]) / 1000;
    const rates = ["events_delivered", "publications", "calls"].map((each, index) => [each, (counters[index] - before[4][index]) / seconds]);
    node.rates = { busy: (busy - before[3]) / seconds, ...Object.fromEntries(rates) };
  }
  return node;
}

async function plotHistory() {
  const moments = new Map(); // time -> nodes
  for (const [name, samples] of Object.entries((await get("history")).nodes)) {
    samples.forEach((sample, index) => {
      const time = sample[0] / 1000;
      if (!moments.has(time)) moments.set(time, []);
      moments.get(time).push(nodeFromSample(name, sample, samples[index - 1]));
    });
  }
  const points = [...moments].sort(([one], [other]) => one - other).map(([time, nodes]) => [time, pointsOf(nodes)]);
  for (const name of Object.keys(plots)) plots[name].prepend(points.map(([time, values]) => [time, values[name]]));
}
