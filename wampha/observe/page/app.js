// The dashboard's entry point: fetches /status every two seconds and passes it to the parts of the page.
import { get } from "./api.js";
import { colourOf, renderCharts } from "./charts.js";
import { renderFigures } from "./figures.js";
import { $, duration, joinNames, timeOfDay } from "./format.js";
import { showLists } from "./lists.js";
import { renderNodes } from "./nodes.js";
import { renderProblems } from "./problems.js";
import { ratesOf } from "./rates.js";

const POLL_MS = 2000;

function render(overview) {
  const nodes = overview.nodes.map((report) => ({ ...report, rates: ratesOf(report) }));
  const names = nodes.map((node) => node.name);
  const absent = [...new Set([...overview.voters, ...overview.missing])].filter((name) => !names.includes(name)).sort();
  for (const name of [...overview.voters, ...names]) colourOf(name);
  $("cluster").textContent = overview.cluster ? `cluster ${overview.cluster}` : `standalone node ${overview.node}`;
  renderProblems(overview, nodes, absent);
  renderFigures(nodes, absent);
  renderCharts(nodes, overview.at_ms);
  renderNodes(overview, nodes, absent);
  showLists(overview);
  $("seen").textContent = `As seen by node ${overview.node} at ${timeOfDay(overview.at_ms)}${overview.partial ? `; no response from ${joinNames(overview.missing)}` : ""}. Version ${overview.version}.`;
}

// ---- polling

let respondedAt = Date.now();

async function poll() {
  const banner = $("banner");
  try {
    const overview = await get("status");
    respondedAt = Date.now();
    banner.hidden = true;
    render(overview);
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
