// Shows a card for each node, and the links between the nodes.
import { colourOf } from "./charts.js";
import { $, badge, bytes, count, duration, element, fact, milliseconds, patch, percent, prose, rate, timeOfDay } from "./format.js";
import { actionButton, setReadyNodes } from "./node-actions.js";
import { plannedStops } from "./problems.js";
import { rateOf } from "./rates.js";

const SLOW_PARTS = { link: "link", cpu: "CPU", link_or_cpu: "link or CPU", disk: "disk" }; // by cause

// List the components that run on the node, or should.
function components(node) {
  const here = Object.entries(node.components || {}).filter(([, component]) => component.state !== "stopped");
  const text = here.map(([name, { state, restarts }]) => {
    const about = [state === "running" ? "" : state, restarts ? `${count(restarts)} restarts` : ""].filter(Boolean);
    return about.length ? `${name} (${about.join(", ")})` : name;
  });
  return text.length ? [fact("Components", text.join(", "))] : [];
}

// Show an extension's line across the card. A name without vowels is an abbreviation.
function summary([name, line]) {
  const shown = fact(/[aeiou]/.test(name) ? name[0].toUpperCase() + name.slice(1) : name.toUpperCase(), line);
  shown.className = "summary";
  return shown;
}

function replication(node) {
  const behind = node.lag + node.barrier_lag;
  const hint = `Changes to subscriptions, registrations and sessions that not all nodes have applied yet. Raft term ${node.term}, log entry ${node.applied}.`;
  return fact("Replication", !node.serving ? "–" : behind ? `${count(behind)} pending` : "up to date", hint);
}

// Return the URL of another node's dashboard. A loopback URL is usable only if this page is on loopback too.
export function dashboardUrl(node, overview) {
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

function slowBadges(name, overview) {
  const found = (overview.slow_nodes || []).filter(({ node }) => node === name);
  const parts = found.map(({ cause }) => SLOW_PARTS[cause]);
  if (overview.slow_data_links?.node === name) parts.push("data link");
  return parts.map((part) => badge(`slow ${part}`, "warn"));
}

function nameWithLink(node, overview) {
  const page = dashboardUrl(node, overview);
  return page ? element("a", { href: page, title: "Open this node's dashboard" }, node.name) : node.name;
}

function card(node, overview) {
  let kind = node.ready ? "good" : node.serving ? "warn" : "bad";
  if (!node.ready && plannedStops(overview).includes(node.name)) kind = "";
  const leads = node.name === overview.leader && node.serving;
  const stage = node.drained && node.stage === "serving" ? "drained" : node.stage;
  const canDrain = !["draining", "leaving"].includes(node.stage);
  const article = element(
    "article",
    { class: "node", "data-node": node.name },
    element(
      "div",
      { class: "head" },
      element("h3", {}, nameWithLink(node, overview), leads ? badge("leader", "leader") : null, badge(stage, kind), badge(node.role, ""), ...slowBadges(node.name, overview)),
      canDrain ? actionButton(node.drained ? "Take back" : "Drain", node.name) : null,
    ),
    node.reasons.length ? element("p", { class: `reason ${node.ready ? "warn" : kind}` }, ...prose(node.reasons.join("; "))) : null,
    element(
      "dl",
      { class: "facts" },
      fact("Sessions", count(node.sessions)),
      fact("Events / s", rate(rateOf(node, "events_delivered"))),
      fact("Calls / s", rate(rateOf(node, "calls"))),
      fact("Load", node.rates ? percent(Math.max(0, Math.min(1, node.rates.busy))) : "–", "The share of time in which the event loop is busy"),
      fact("Memory", bytes(node.resident_bytes)),
      fact("Open files", node.file_descriptors && node.descriptors_max ? percent(node.file_descriptors / node.descriptors_max) : "–", `${count(node.file_descriptors)} of at most ${count(node.descriptors_max)}; each client needs one`),
      fact("Uptime", duration(node.uptime_s)),
      fact("Version", node.version),
      ...(overview.cluster ? [replication(node)] : []),
      ...(overview.cluster && node.machine ? [fact("Machine", node.machine)] : []),
      ...(node.workers ? [fact("Workers", node.workers)] : []),
      ...components(node),
      ...Object.entries(node.extensions || {}).map(summary),
    ),
  );
  article.style.setProperty("--colour", colourOf(node.name));
  return article;
}

function absentCard(name, overview) {
  const dead = overview.dead.find((node) => node.name === name);
  let [state, text] = ["absent", "currently not a member of the cluster"];
  const isPlanned = plannedStops(overview).includes(name);
  const kind = isPlanned ? "" : "bad";
  if (isPlanned) [state, text] = ["stopped", "has stopped cleanly, and is not back yet"];
  else if (dead) [state, text] = ["dead", `was declared dead at ${timeOfDay(dead.died_ms)}, ${duration((overview.at_ms - dead.died_ms) / 1000)} ago`];
  else if (overview.missing.includes(name)) [state, text] = ["unresponsive", "did not respond in time"];
  return element(
    "article",
    { class: "node", "data-node": name },
    element("div", { class: "head" }, element("h3", {}, name, badge(state, kind), ...slowBadges(name, overview)), dead && !overview.voters.includes(name) ? actionButton("Remove", name) : null), // a voter stays listed
    element("p", { class: `reason ${kind}` }, text),
  );
}

function unknownCard(node, overview) {
  const state = node.name === overview.node ? badge("no response", "bad") : badge("unknown", "");
  return element(
    "article",
    { class: "node", "data-node": node.name },
    element("div", { class: "head" }, element("h3", {}, nameWithLink(node, overview), state)),
    element("p", { class: "reason" }, `last seen at ${timeOfDay(overview.at_ms)}`),
  );
}

// Show the nodes of the last status without their health, while the page's node does not answer.
export function renderUnknownNodes(overview) {
  patch($("nodes"), ...overview.nodes.map((node) => unknownCard(node, overview)));
  $("links").replaceChildren(element("p", { class: "none" }, "Unknown."));
}

function renderLinks(nodes) {
  const names = [...new Set(nodes.flatMap((node) => [node.name, ...Object.keys(node.links)]))].sort();
  if (names.length < 2) {
    $("links").replaceChildren(element("p", { class: "none" }, "A standalone node has no links."));
    return;
  }
  const crashWaits = new Map(nodes.map((node) => [node.name, node.crash_wait]));
  const rows = nodes.map((node) =>
    element(
      "tr",
      {},
      element("th", { scope: "row" }, node.name),
      ...names.map((name) => element("td", {}, ...link(node, name, crashWaits.get(name)))),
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

function link(node, name, crashWait) {
  const found = node.links[name];
  if (!found) return [element("span", { class: "none" }, "·")];
  if (!found.up) return [element("span", { class: "bad" }, "✕ down")];
  if (found.fault) return [element("span", { class: "bad", title: found.fault }, "✕ faulty")];
  if (found.via) return [element("span", { class: "warn" }, `↷ via ${found.via}`)];
  const waits = found.queue_bytes ? element("small", {}, ` ${bytes(found.queue_bytes)} queued`) : null;
  let title = "";
  if (found.lifeline) title = "A crash is noticed at once";
  const obstacle = found.no_lifeline ?? crashWait;
  if (obstacle) title = `A crash is noticed only after a wait: ${obstacle}`;
  return [element("span", { class: found.behind ? "warn" : "good", title }, milliseconds(found.round_trip_s)), waits].filter(Boolean);
}

export function renderNodes(overview, nodes, absent) {
  const gone = [...new Set([...absent, ...overview.dead.map((node) => node.name)])];
  setReadyNodes(nodes.filter((node) => node.ready).map((node) => node.name));
  patch($("nodes"), ...nodes.map((node) => card(node, overview)), ...gone.map((name) => absentCard(name, overview)));
  renderLinks(nodes);
}
