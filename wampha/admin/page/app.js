// The dashboard's entry point: fetches /status every two seconds, and shows the view that the URL names.
import { get } from "./api.js";
import { colourOf, renderCharts } from "./charts.js";
import { renderFigures, renderUnknownFigures } from "./figures.js";
import { $, duration, element, joinNames, patch, setText, timeOfDay } from "./format.js";
import { showJob } from "./job.js";
import { setNodeNames, showList } from "./lists.js";
import { showLive } from "./live.js";
import { checkLogin, isConfined, loadLogin, login, loginLoaded } from "./login.js";
import { dashboardUrl, renderNodes, renderUnknownNodes } from "./nodes.js";
import { renderProblems } from "./problems.js";
import { ratesOf } from "./rates.js";
import { showSession } from "./session.js";
import { renderUplinks } from "./sites.js";
import { currentView, linkTo, sectionOf, showSection } from "./views.js";

const POLL_MS = 2000;
const HIDDEN_POLL_MS = 30000; // a hidden tab only keeps the warning in its title current

let clientsShown = null; // `monitoring.show_clients`; null until the first status
let respondedAt = Date.now();
let latest = null; // the last status
let title = document.title; // without a warning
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
  latest = overview;
  title = `${overview.cluster || overview.node} – wampha`;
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

function otherDashboards() {
  const others = (latest?.nodes ?? []).filter((node) => dashboardUrl(node, latest));
  if (!others.length) return ["Try another node's dashboard."];
  const links = others.map((node) => element("a", { href: dashboardUrl(node, latest) }, node.name));
  return ["Try the dashboard of ", ...links.flatMap((link, index) => (index ? [" or ", link] : [link])), "."];
}

// Withdraw all statements about the cluster's health, because this page's node has not answered.
function renderFailure() {
  const subject = latest ? `Node ${latest.node}, which serves this dashboard,` : "The node that serves this dashboard";
  const silence = `${subject} has not responded for ${duration((Date.now() - respondedAt) / 1000)}. The data below is outdated. `;
  patch($("banner"), element("span", {}, silence, ...otherDashboards()));
  $("banner").hidden = false;
  $("problems").hidden = $("notes").hidden = true;
  $("verdict").className = "verdict bad";
  setText($("verdict").lastElementChild, latest ? `No response from ${latest.node}` : "No response");
  document.title = `⚠ ${title}`;
  if (!latest) return;
  renderUnknownFigures();
  renderUnknownNodes(latest);
}

async function poll() {
  try {
    await (loginLoaded ? checkLogin() : loadLogin());
    if (isConfined()) $("cluster").textContent = `realm ${login.operator.confined_to}`;
    else if (!isLockedOut()) render(await get("status"));
    respondedAt = Date.now();
    $("banner").hidden = true;
    if (isConfined() || isLockedOut()) document.title = title;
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
