// Shows the cluster's problems: the verdict in the header, the current problems, and those of the last 24 hours.
import { get } from "./api.js";
import { $, duration, element, joinNames, percent, prose, timeOfDay } from "./format.js";
import { failingShare } from "./rates.js";

const RELOAD_MS = 10000; // between two loads of the past problems

function renderSummary(overview, nodes, absent) {
  const ready = nodes.filter((node) => node.ready);
  const votes = overview.voters.length ? overview.voters : nodes.map((node) => node.name);
  const voting = ready.filter((node) => votes.includes(node.name));
  const all = nodes.length + absent.length;
  const notReady = [...nodes.filter((node) => !node.ready).map((node) => node.name), ...absent];
  const failing = failingShare(nodes);
  let kind = "good";
  let text = all === 1 ? "This node is ready" : `All ${all} nodes are ready`;
  if (notReady.length) {
    kind = voting.length * 2 > votes.length ? "warn" : "bad";
    text = `${ready.length} of ${all} nodes are ready: check ${joinNames(notReady)}`;
  } else if (overview.problems.length) {
    kind = "warn";
    text += `, but there ${overview.problems.length === 1 ? "is 1 problem" : `are ${overview.problems.length} problems`}`;
  } else if (failing) {
    kind = "warn";
    text += `, but ${percent(failing)} of the calls fail`;
  } else if (overview.clients_affected) {
    kind = "warn";
    text += ", but some clients are affected";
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
function renderCurrent({ problems, notes = [], undecided }) {
  for (const [id, entries] of Object.entries({ problems, notes })) {
    update($(id), entries.map(({ node, message }) => element("li", {}, ...prose(node ? `${node}: ${message}` : message))));
    $(id).hidden = !entries.length;
  }
  $("problems").classList.toggle("warn", !undecided);
}

function pastProblem({ start_ms: start, end_ms: end, message }) {
  const day = new Date(start).toDateString() === new Date().toDateString() ? "" : `${new Date(start).toLocaleDateString("en-GB", { weekday: "short" })} `;
  const period = end === null ? `since ${day}${timeOfDay(start)}` : `${day}${timeOfDay(start)} to ${timeOfDay(end)} (${duration((end - start) / 1000)})`;
  return element("li", {}, element("time", { datetime: new Date(start).toISOString() }, period), element("span", { class: end === null ? "warn" : undefined }, ...prose(message)));
}

async function renderPast() {
  const { problems } = await get("problems");
  const list = element("ol", { class: "log", tabindex: "0", "aria-label": "Problems, newest first" }, ...problems.map(pastProblem));
  update($("past"), [problems.length ? list : element("p", { class: "none" }, "None.")]);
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
