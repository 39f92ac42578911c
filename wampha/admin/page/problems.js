// Shows the cluster's problems: the verdict in the header, the current problems, and those of the last 24 hours.
import { get } from "./api.js";
import { $, duration, element, joinNames, percent, prose, timeOfDay } from "./format.js";
import { failingShare } from "./rates.js";

const RELOAD_MS = 10000; // between two loads of the past problems

// Return the nodes whose planned stop explains some of the problems.
export const plannedStops = (overview) => [...new Set(overview.problems.map((problem) => problem.planned_stop).filter(Boolean))];
const unplanned = (overview) => overview.problems.filter((problem) => !problem.planned_stop);
const hasNote = (overview, kind) => overview.notes?.some((note) => note.kind === kind);

function renderSummary(overview, nodes, absent) {
  const stopped = plannedStops(overview);
  const faults = unplanned(overview);
  const ready = nodes.filter((node) => node.ready);
  const votes = overview.voters.length ? overview.voters : nodes.map((node) => node.name);
  const voting = ready.filter((node) => votes.includes(node.name));
  const all = nodes.length + absent.length;
  const notReady = [...nodes.filter((node) => !node.ready).map((node) => node.name), ...absent];
  const failing = failingShare(nodes);
  let kind = "good";
  let text = all === 1 ? "This node is ready" : `All ${all} nodes are ready`;
  if (notReady.length) text = `${ready.length} of ${all} nodes are ready`;
  const toCheck = notReady.filter((name) => !stopped.includes(name));
  if (toCheck.length) {
    kind = voting.length * 2 > votes.length ? "warn" : "bad";
    text += `: check ${joinNames(toCheck)}`;
  } else if (faults.length) {
    kind = "warn";
    text += `, but there ${faults.length === 1 ? "is 1 problem" : `are ${faults.length} problems`}`;
  } else if (failing) {
    kind = "warn";
    text += `, but ${percent(failing)} of the calls fail`;
  } else if (hasNote(overview, "uplink_gap_reported")) {
    kind = "warn";
    text += ", but an uplink may have lost events";
  } else if (overview.clients_affected) {
    kind = "warn";
    text += ", but some clients are affected";
  } else if (hasNote(overview, "site_absent")) {
    kind = "warn";
    text += ", but some sites are absent";
  } else if (stopped.length) {
    text += ` · planned stop of ${joinNames(stopped)}`;
  } else if (overview.leader && nodes.length > 1) {
    text += ` · ${overview.leader} is leader in term ${overview.term}`;
  }
  const container = $("verdict");
  container.className = `verdict ${kind}`;
  const span = container.lastElementChild;
  if (span.textContent !== text) span.textContent = text; // screen readers announce every assignment
  document.title = `${kind === "good" ? "" : "⚠ "}${overview.cluster || overview.node} – wampha`;
}

// Replace a container's children, unless the text stays the same. This preserves a selection and the scroll position.
function update(container, children) {
  if (children.map((child) => child.textContent).join("") !== container.textContent) container.replaceChildren(...children);
}

// List the same problems and notes as `wampha status`. A note leaves the cluster healthy.
// One line among the notes replaces all effects of a planned stop.
function renderCurrent(overview) {
  const problems = unplanned(overview);
  const stops = plannedStops(overview).map((node) => ({ node, message: "planned stop; wait until it is ready before you stop another node" }));
  const notes = [...stops, ...(overview.notes ?? [])];
  for (const [id, entries] of Object.entries({ problems, notes })) {
    update($(id), entries.map(({ node, message }) => element("li", {}, ...prose(node ? `${node}: ${message}` : message))));
    $(id).hidden = !entries.length;
  }
  $("problems").classList.toggle("warn", !overview.undecided);
}

function pastEntry({ start_ms: start, end_ms: end, message }, ongoingClass) {
  const day = new Date(start).toDateString() === new Date().toDateString() ? "" : `${new Date(start).toLocaleDateString("en-GB", { weekday: "short" })} `;
  const period = end === null ? `since ${day}${timeOfDay(start)}` : `${day}${timeOfDay(start)} to ${timeOfDay(end)} (${duration((end - start) / 1000)})`;
  return element("li", {}, element("time", { datetime: new Date(start).toISOString() }, period), element("span", { class: end === null ? ongoingClass : undefined }, ...prose(message)));
}

function pastList(name, entries, ongoingClass) {
  if (!entries.length) return element("p", { class: "none" }, "None.");
  return element("ol", { class: "log", tabindex: "0", "aria-label": `${name}, newest first` }, ...entries.map((entry) => pastEntry(entry, ongoingClass)));
}

async function renderPast() {
  const { problems, planned_stops: stops } = await get("problems");
  update($("past"), [pastList("Problems", problems, "warn")]);
  update($("stops"), stops.length ? [element("h3", {}, "Planned stops"), pastList("Planned stops", stops)] : []);
}

let loadedAt = -Infinity;

export function renderProblems(overview, nodes, absent) {
  renderSummary(overview, nodes, absent);
  renderCurrent(overview);
  if (performance.now() - loadedAt > RELOAD_MS) {
    loadedAt = performance.now();
    renderPast().catch((error) => console.warn("no past problems:", error));
  }
}
