// The dashboard: fetches /status every two seconds and renders it. Its data is inserted as text, never as markup.
import { showLists } from "./lists.js";
import { bytes, count, duration, element, milliseconds, rate } from "./format.js";

const POLL_MS = 2000;
const TIMEOUT_MS = 6000;
const SPAN_S = 600; // time range of the plots
const EVENTS_SHOWN = 60;
const STEPS = [1, 2, 5].flatMap((step) => Array.from({ length: 9 }, (_, power) => step * 10 ** power)).sort((a, b) => a - b);
const PALETTE = ["#6366f1", "#14b8a6", "#f59e0b", "#ec4899", "#3b82f6", "#84cc16", "#a855f7", "#ef4444"];
const LOSSES = [
  ["events_dropped_newest", "new events dropped for slow clients"],
  ["events_dropped_oldest", "queued events dropped for slow clients"],
  ["resumable_events_dropped", "events dropped for detached sessions"],
  ["events_undeliverable", "undeliverable events"],
  ["clients_cut_slow", "clients disconnected: queue full"],
  ["clients_cut_crowded", "clients disconnected: total queue limit"],
  ["clients_cut_silent", "clients disconnected: unresponsive"],
  ["link_frames_lost", "messages lost between nodes"],
  ["publishes_refused_silently", "publications refused"],
  ["requests_refused", "requests refused"],
  ["hello_refused", "sessions refused"],
  ["authentications_failed", "failed logins"],
  ["authentications_throttled", "logins refused: too many failures"],
  ["protocol_violations", "protocol violations"],
  ["connections_refused_suspended", "connections refused: not serving"],
  ["connections_refused_full", "connections refused: too many open files"],
  ["calls_timed_out", "calls that timed out"],
  ["leases_lost", "node suspensions"],
  ["fences", "nodes fenced"],
  ["turns_long", "event-loop iterations over 100 ms"],
];
const DROPPED = ["events_dropped_newest", "events_dropped_oldest", "resumable_events_dropped", "events_undeliverable"];
const GONE = { down: "was declared dead", left: "left the cluster", succeeded: "restarted or rejoined" };
const STAGES = { serving: "is serving", suspended: "is suspended", draining: "is draining", leaving: "is leaving", joining: "is joining" };

const $ = (id) => document.getElementById(id);

const timeOfDay = (ms) => new Date(ms).toLocaleTimeString("en-GB");
const sum = (values) => values.reduce((total, value) => total + (value || 0), 0);
const joinNames = (names) => names.join(names.length === 2 ? " and " : ", ");

// ---- rates

const previous = new Map(); // node name -> its last report and the rates computed for it

function ratesOf(report) {
  const before = previous.get(report.name);
  const fresh = { report, rates: null };
  if (before) {
    const seconds = report.uptime_s - before.report.uptime_s;
    if (report.started_s === before.report.started_s && seconds < 0.2) return before.rates; // the same report again
    if (report.started_s === before.report.started_s) {
      const names = new Set([...Object.keys(report.counters), ...Object.keys(before.report.counters)]);
      fresh.rates = { busy: (report.turns.total_s - before.report.turns.total_s) / seconds };
      for (const name of names) {
        fresh.rates[name] = ((report.counters[name] || 0) - (before.report.counters[name] || 0)) / seconds;
      }
    }
  }
  previous.set(report.name, fresh);
  return fresh.rates;
}

const rateOf = (node, name) => (node.rates ? node.rates[name] || 0 : null);

function rateOfAll(nodes, name) {
  const known = nodes.map((node) => rateOf(node, name)).filter((value) => value !== null);
  return known.length ? sum(known) : null;
}

// ---- plots

const palette = new Map(); // node -> colour
function colourOf(name) {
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

function plot(nodes, atMs) {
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
  const response = await fetch("history", { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`HTTP ${response.status}`);
  const moments = new Map(); // time -> nodes
  for (const [name, samples] of Object.entries((await response.json()).nodes)) {
    samples.forEach((sample, index) => {
      const time = sample[0] / 1000;
      if (!moments.has(time)) moments.set(time, []);
      moments.get(time).push(nodeFromSample(name, sample, samples[index - 1]));
    });
  }
  const points = [...moments].sort(([one], [other]) => one - other).map(([time, nodes]) => [time, pointsOf(nodes)]);
  for (const name of Object.keys(plots)) plots[name].prepend(points.map(([time, values]) => [time, values[name]]));
}

// ---- the parts of the page

function renderSummary(overview, nodes, absent) {
  const ready = nodes.filter((node) => node.ready);
  const votes = overview.voters.length ? overview.voters : nodes.map((node) => node.name);
  const voting = ready.filter((node) => votes.includes(node.name));
  const all = nodes.length + absent.length;
  const notReady = [...nodes.filter((node) => !node.ready).map((node) => node.name), ...absent];
  let kind = "good";
  let text = all === 1 ? "This node is ready" : `All ${all} nodes are ready`;
  if (notReady.length) {
    kind = voting.length * 2 > votes.length ? "warn" : "bad";
    text = `${ready.length} of ${all} nodes are ready: check ${joinNames(notReady)}`;
  } else if (overview.leader && nodes.length > 1) {
    text += ` · ${overview.leader} is leader in term ${overview.term}`;
  }
  const container = $("verdict");
  container.className = `verdict ${kind}`;
  const span = container.lastElementChild;
  if (span.textContent !== text) span.textContent = text; // screen readers announce every assignment
  document.title = `${kind === "good" ? "" : "⚠ "}${overview.cluster || overview.node} – wampha`;
}

// Show why the cluster has no quorum, as `wampha status` does.
function renderQuorumWarning(overview, absent) {
  const runs = (name) => overview.nodes.some((node) => node.links[name]?.up);
  const voters = absent.filter((name) => overview.voters.includes(name) && !runs(name));
  const advice = voters.length ? `. Start ${joinNames(voters)}, or fix the network between the nodes.` : ".";
  const text = overview.undecided ? `${overview.undecided[0].toUpperCase()}${overview.undecided.slice(1)}${advice}` : "";
  const container = $("undecided");
  if (container.textContent !== text) container.textContent = text; // screen readers announce every assignment
  container.hidden = !text;
}

function tile(name, value, unit) {
  return element("div", {}, element("dt", {}, name), element("dd", {}, value, unit ? element("small", {}, unit) : null));
}

function renderTiles(nodes, absent) {
  const dropped = nodes.some((node) => node.rates) ? sum(DROPPED.map((name) => rateOfAll(nodes, name))) : null;
  $("tiles").replaceChildren(
    tile("Nodes ready", nodes.filter((node) => node.ready).length, `of ${nodes.length + absent.length}`),
    tile("Sessions", count(sum(nodes.map((node) => node.sessions)))),
    tile("Events", rate(rateOfAll(nodes, "events_delivered")), "/ s"),
    tile("Publications", rate(rateOfAll(nodes, "publications")), "/ s"),
    tile("Calls", rate(rateOfAll(nodes, "calls")), "/ s"),
    tile("Dropped events", rate(dropped), "/ s"),
    tile("Slow clients", count(sum(nodes.map((node) => node.slow.clients)))),
  );
}

function fact(name, value) {
  return element("div", {}, element("dt", {}, name), element("dd", {}, value));
}

// List the components that run on the node, or should. Older nodes report no components.
function components(node) {
  const here = Object.entries(node.components || {}).filter(([, component]) => component.state !== "stopped");
  const text = here.map(([name, { state, restarts }]) => {
    const about = [state === "running" ? "" : state, restarts ? `${count(restarts)} restarts` : ""].filter(Boolean);
    return about.length ? `${name} (${about.join(", ")})` : name;
  });
  return text.length ? [fact("Components", text.join(", "))] : [];
}

function badge(text, kind) {
  return element("span", { class: `badge ${kind}` }, text);
}

// Return the URL of another node's dashboard. A loopback URL is usable only if this page is on loopback too.
function dashboardUrl(node, overview) {
  if (!node.page || node.name === overview.node) return null;
  let url;
  try {
    url = new URL(node.page);
  } catch {
    return null;
  }
  const isLocal = (host) => /^(localhost|127\..*|\[::1\])$/.test(host);
  const reachable = !isLocal(url.hostname) || (isLocal(location.hostname) && url.port !== location.port);
  return /^https?:$/.test(url.protocol) && reachable ? url.href : null;
}

function card(node, overview) {
  const kind = node.ready ? "good" : node.serving ? "warn" : "bad";
  const leads = node.name === overview.leader && node.serving;
  const page = dashboardUrl(node, overview);
  const article = element(
    "article",
    { class: "node", "data-node": node.name },
    element("h3", {}, page ? element("a", { href: page, title: "Open this node's dashboard" }, node.name) : node.name, leads ? badge("leader", "leader") : null, badge(node.stage, kind), badge(node.role, "")),
    node.reasons.length ? element("p", { class: `reason ${node.ready ? "warn" : kind}` }, node.reasons.join("; ")) : null,
    element(
      "dl",
      { class: "facts" },
      fact("Sessions", count(node.sessions)),
      fact("Events / s", rate(rateOf(node, "events_delivered"))),
      fact("Calls / s", rate(rateOf(node, "calls"))),
      fact("Term", count(node.term)),
      fact("Applied", count(node.applied)),
      fact("Lag", count(node.lag + node.barrier_lag)),
      fact("Memory", bytes(node.resident_bytes)),
      fact("Uptime", duration(node.uptime_s)),
      fact("Version", node.version),
      ...(node.workers ? [fact("Workers", node.workers)] : []),
      ...components(node),
    ),
  );
  article.style.setProperty("--colour", colourOf(node.name));
  return article;
}

function absentCard(name, overview) {
  const known = overview.missing.includes(name);
  const text = known ? "did not respond in time" : "currently not a member of the cluster";
  return element(
    "article",
    { class: "node", "data-node": name },
    element("h3", {}, name, badge(known ? "unresponsive" : "absent", "bad")),
    element("p", { class: "reason bad" }, text),
  );
}

function renderLinks(nodes) {
  const names = [...new Set(nodes.flatMap((node) => [node.name, ...Object.keys(node.links)]))].sort();
  if (names.length < 2) {
    $("links").replaceChildren(element("p", { class: "none" }, "A standalone node has no links."));
    return;
  }
  const rows = nodes.map((node) =>
    element(
      "tr",
      {},
      element("th", { scope: "row" }, node.name),
      ...names.map((name) => element("td", {}, ...link(node, name))),
    ),
  );
  $("links").replaceChildren(
    element(
      "table",
      {},
      element("caption", { class: "visually-hidden" }, "Round-trip time and queued bytes for each link"),
      element("thead", {}, element("tr", {}, element("th", { scope: "col" }, "from \\ to"), ...names.map((name) => element("th", { scope: "col" }, name)))),
      element("tbody", {}, ...rows),
    ),
  );
}

function link(node, name) {
  const found = node.links[name];
  if (!found) return [element("span", { class: "none" }, "·")];
  if (!found.up) return [element("span", { class: "bad" }, "✕ down")];
  const waits = found.queue_bytes ? element("small", {}, ` ${bytes(found.queue_bytes)} queued`) : null;
  return [element("span", { class: found.behind ? "warn" : "good" }, milliseconds(found.round_trip_s)), waits].filter(Boolean);
}

function renderLosses(nodes) {
  const found = LOSSES.map(([name, text]) => [text, sum(nodes.map((node) => node.counters[name])), rateOfAll(nodes, name)]);
  const rows = found.filter(([, total]) => total);
  if (!rows.length) {
    $("losses").replaceChildren(element("p", { class: "none" }, "None since the nodes started."));
    return;
  }
  $("losses").replaceChildren(
    element(
      "table",
      {},
      element("thead", {}, element("tr", {}, element("th", { scope: "col" }, "type"), element("th", { scope: "col", class: "number" }, "total"), element("th", { scope: "col", class: "number" }, "per second"))),
      element("tbody", {}, ...rows.map(([text, total, now]) =>
        element("tr", {}, element("th", { scope: "row" }, text), element("td", { class: "number" }, count(total)), element("td", { class: `number ${now ? "warn" : "none"}` }, rate(now))))),
    ),
  );
}

function renderSlowClients(nodes) {
  const some = nodes.filter((node) => node.slow.clients);
  if (!some.length) {
    $("slow").replaceChildren(element("p", { class: "none" }, "No slow clients."));
    return;
  }
  $("slow").replaceChildren(
    element(
      "table",
      {},
      element("thead", {}, element("tr", {}, element("th", { scope: "col" }, "node"), element("th", { scope: "col", class: "number" }, "clients"), element("th", { scope: "col", class: "number" }, "total queued"), element("th", { scope: "col", class: "number" }, "largest queue"))),
      element("tbody", {}, ...some.map((node) =>
        element("tr", {}, element("th", { scope: "row" }, node.name), element("td", { class: "number warn" }, count(node.slow.clients)), element("td", { class: "number" }, bytes(node.slow.bytes)), element("td", { class: "number" }, bytes(node.slow.largest_bytes[0]))))),
    ),
  );
}

function describeEvent(event, node) {
  if (event.kind === "leader") return { key: `leader ${event.name} ${event.term}`, election: true, text: `${event.name} was elected in term ${event.term}` };
  if (event.kind === "up") return { key: `up ${event.name}`, text: `${event.name} came up` };
  if (event.kind === "gone") return { key: `gone ${event.name}`, text: `${event.name} ${GONE[event.reason] || event.reason}` };
  if (event.kind === "fenced") return { key: `fenced ${node}`, text: `${node} was fenced: ${event.reason}` };
  return { key: `stage ${node} ${event.stage}`, text: `${node} ${STAGES[event.stage] || event.stage}` };
}

// Every node reports most events, so merge equal events that occur within five seconds.
function renderEvents(nodes) {
  const all = nodes.flatMap((node) => node.events.map((event) => ({ at: event.at_ms, ...describeEvent(event, node.name) })));
  const seen = new Map();
  const lines = [];
  for (const event of all.sort((one, other) => one.at - other.at)) {
    if (event.at - (seen.get(event.key) ?? -Infinity) > 5000 && !(event.election && seen.has(event.key))) lines.push(event);
    seen.set(event.key, event.at);
  }
  const shown = lines.reverse().slice(0, EVENTS_SHOWN);
  const list = element("ol", { class: "log", tabindex: "0", "aria-label": "Events, newest first" }, ...shown.map((event) =>
    element("li", { class: event.election ? "election" : undefined }, element("time", { datetime: new Date(event.at).toISOString() }, timeOfDay(event.at)), element("span", {}, event.text))));
  if (list.textContent !== $("events").textContent) $("events").replaceChildren(list); // preserves the scroll position
}

function render(overview) {
  const nodes = overview.nodes.map((report) => ({ ...report, rates: ratesOf(report) }));
  const names = nodes.map((node) => node.name);
  const absent = [...new Set([...overview.voters, ...overview.missing])].filter((name) => !names.includes(name)).sort();
  for (const name of [...overview.voters, ...names]) colourOf(name);
  $("cluster").textContent = overview.cluster ? `cluster ${overview.cluster}` : `standalone node ${overview.node}`;
  renderSummary(overview, nodes, absent);
  renderQuorumWarning(overview, absent);
  renderTiles(nodes, absent);
  plot(nodes, overview.at_ms);
  $("nodes").replaceChildren(...nodes.map((node) => card(node, overview)), ...absent.map((name) => absentCard(name, overview)));
  renderLinks(nodes);
  renderLosses(nodes);
  renderSlowClients(nodes);
  renderEvents(nodes);
  showLists(overview);
  $("seen").textContent = `As seen by node ${overview.node} at ${timeOfDay(overview.at_ms)}${overview.partial ? `; no response from ${joinNames(overview.missing)}` : ""}. Version ${overview.version}.`;
}

// ---- polling

let respondedAt = Date.now();

async function poll() {
  const banner = $("banner");
  try {
    const response = await fetch("status", { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    const overview = await response.json();
    const isFirst = !plots.sessions.times.length;
    respondedAt = Date.now();
    banner.hidden = true;
    render(overview);
    if (isFirst) plotHistory().catch((error) => console.warn("no history:", error));
  } catch (error) {
    console.warn("no status:", error);
    banner.textContent = `The node that serves this dashboard has not responded for ${duration((Date.now() - respondedAt) / 1000)}. The data below is outdated. Try another node's dashboard.`;
    banner.hidden = false;
    $("verdict").className = "verdict bad";
    $("verdict").lastElementChild.textContent = "No response";
  }
  setTimeout(poll, POLL_MS);
}

poll();
