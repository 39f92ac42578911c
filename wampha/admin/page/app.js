// The dashboard's entry point: fetches /status every two seconds, and shows the view that the URL names.
import { get } from "./api.js";
import { colourOf, renderCharts } from "./charts.js";
import { renderFigures } from "./figures.js";
import { $, duration, joinNames, setText, timeOfDay } from "./format.js";
import { showJob } from "./job.js";
import { setNodeNames, showList } from "./lists.js";
import { showLive } from "./live.js";
import { isConfined, loadLogin, login, loginLoaded } from "./login.js";
import { renderNodes } from "./nodes.js";
import { renderProblems } from "./problems.js";
import { ratesOf } from "./rates.js";
import { showSession } from "./session.js";
import { renderUplinks } from "./sites.js";
import { currentView, linkTo, sectionOf, showSection } from "./views.js";

const POLL_MS = 2000;
const HIDDEN_POLL_MS = 30000; // a hidden tab only keeps the warning in its title current

let clientsShown = null; // `monitoring.show_clients`; null until the first status
let respondedAt = Date.now();
let timer = null;

const isLockedOut = () => !login.operator && !login.public_overview;

function showView() {
  const view = currentView();
  document.body.classList.toggle("confined", isConfined());
  if (isConfined() && view.name === "overview") return location.replace(linkTo("clients"));
  const needsLogin = isLockedOut() || (login.configured && !login.operator && view.name !== "overview");
  const mayList = login.configured ? Boolean(login.operator) : clientsShown;
  document.body.classList.toggle("locked", isLockedOut());
  showSection(needsLogin ? "login" : sectionOf(view.name));
  if (needsLogin) $("login-name").focus();
  if (needsLogin || mayList === null) return;
  showList(view, mayList);
  showSession(mayList && view.parameters.session);
  showJob(login.operator ? view.parameters : {});
  showLive(view);
}

function render(overview) {
  const nodes = overview.nodes.map((report) => ({ ...report, rates: ratesOf(report) }));
  const names = nodes.map((node) => node.name);
  const absent = [...new Set([...overview.voters, ...overview.missing])].filter((name) => !names.includes(name)).sort();
  for (const name of [...overview.voters, ...names]) colourOf(name);
  const founder = nodes.find((node) => node.data_from)?.data_from;
  const origin = founder ? `, founded with the stored data of ${founder}` : "";
  $("cluster").textContent = overview.cluster ? `cluster ${overview.cluster}${origin}` : `standalone node ${overview.node}`;
  const isUpgrading = new Set(nodes.map((node) => node.version).filter(Boolean)).size > 1;
  const oldest = isUpgrading && nodes.find((node) => node.oldest_release)?.oldest_release;
  $("oldest-release").textContent = oldest ? `Oldest release that can still join: ${oldest}` : "";
  $("oldest-release").hidden = !oldest;
  renderProblems(overview, nodes, absent);
  renderFigures(nodes, absent);
  renderCharts(nodes, overview.at_ms);
  renderNodes(overview, nodes, absent);
  renderUplinks(overview);
  setNodeNames(names);
  $("seen").textContent = `As seen by node ${overview.node} at ${timeOfDay(overview.at_ms)}${overview.partial ? `; no response from ${joinNames(overview.missing)}` : ""}. Version ${overview.version}.`;
  if (!login.configured && clientsShown !== overview.clients_shown) {
    clientsShown = overview.clients_shown;
    showView();
  }
}

function renderFailure() {
  $("banner").textContent = `The node that serves this dashboard has not responded for ${duration((Date.now() - respondedAt) / 1000)}. The data below is outdated. Try another node's dashboard.`;
  $("banner").hidden = false;
  $("verdict").className = "verdict bad";
  setText($("verdict").lastElementChild, "No response");
}

async function poll() {
  try {
    if (!loginLoaded) await loadLogin();
    if (isConfined()) $("cluster").textContent = `realm ${login.operator.confined_to}`;
    else if (!isLockedOut()) render(await get("status"));
    respondedAt = Date.now();
    $("banner").hidden = true;
  } catch (error) {
    console.warn("no status:", error);
    renderFailure();
  }
  pollAfter(document.hidden ? HIDDEN_POLL_MS : POLL_MS);
}

function pollAfter(ms) {
  clearTimeout(timer);
  timer = setTimeout(poll, ms);
}

addEventListener("hashchange", showView);
addEventListener("login-changed", () => {
  showView();
  if (loginLoaded) pollAfter(0);
});
addEventListener("cluster-changed", () => pollAfter(600)); // the node caches its status for half a second
document.addEventListener("visibilitychange", () => document.hidden || pollAfter(0));
poll();
