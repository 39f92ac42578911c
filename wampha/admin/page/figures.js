// Shows the cluster's totals: the tiles, the losses, the slow clients and the recent elections.
import { $, bytes, count, element, patch, rate, sum, timeOfDay } from "./format.js";
import { rateOfAll } from "./rates.js";

const EVENTS_SHOWN = 60;
const LOSSES = [
  ["calls_failed", "failed calls"],
  ["events_dropped_newest", "new events dropped for slow clients"],
  ["events_dropped_oldest", "queued events dropped for slow clients"],
  ["resumable_events_dropped", "events dropped for detached sessions"],
  ["events_undeliverable", "undeliverable events"],
  ["mqtt_messages_dropped", "messages dropped for MQTT clients"],
  ["mqtt_requests_refused", "MQTT requests refused"],
  ["mqtt_connections_refused", "MQTT connections refused"],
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
  ["connections_refused_memory", "connections refused: too little memory"],
  ["connections_refused_full", "connections refused: too many open files"],
  ["calls_timed_out", "calls that timed out"],
  ["leases_lost", "node suspensions"],
  ["fences", "nodes that had to rejoin"],
  ["turns_long", "event-loop iterations over 100 ms"],
];
const DROPPED = ["events_dropped_newest", "events_dropped_oldest", "resumable_events_dropped", "events_undeliverable"];
const GONE = { down: "was declared dead", left: "left the cluster", succeeded: "restarted or rejoined" };
const STAGES = { drained: "was drained", "taken back": "was taken back", serving: "is serving", suspended: "is suspended", draining: "is draining", leaving: "is leaving", joining: "is joining" };

function tile(name, value, unit) {
  return element("div", {}, element("dt", {}, name), element("dd", {}, value, unit ? element("small", {}, unit) : null));
}

function renderTiles(nodes, absent) {
  const dropped = nodes.some((node) => node.rates) ? sum(DROPPED.map((name) => rateOfAll(nodes, name))) : null;
  const failed = rateOfAll(nodes, "calls_failed");
  patch(
    $("tiles"),
    tile("Nodes ready", nodes.filter((node) => node.ready).length, `of ${nodes.length + absent.length}`),
    tile("Sessions", count(sum(nodes.map((node) => node.sessions)))),
    tile("Events", rate(rateOfAll(nodes, "events_delivered")), "/ s"),
    tile("Publications", rate(rateOfAll(nodes, "publications")), "/ s"),
    tile("Calls", rate(rateOfAll(nodes, "calls")), "/ s"),
    tile("Failed calls", failed ? element("a", { class: "warn", href: "#/failures" }, rate(failed)) : rate(failed), "/ s"),
    tile("Dropped events", rate(dropped), "/ s"),
    tile("Slow clients", count(sum(nodes.map((node) => node.slow.clients)))),
  );
}

// Replace the tiles' values while the page's node does not answer.
export function renderUnknownFigures() {
  for (const value of $("tiles").querySelectorAll("dd")) value.replaceChildren("?");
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
  if (event.kind === "fenced") return { key: `fenced ${node}`, text: `${node} ended its sessions to rejoin the cluster: ${event.reason}` };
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

export function renderFigures(nodes, absent) {
  renderTiles(nodes, absent);
  renderLosses(nodes);
  renderSlowClients(nodes);
  renderEvents(nodes);
}
