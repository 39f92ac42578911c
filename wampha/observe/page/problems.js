// Shows the cluster's problems: the verdict in the header, and the warning about a missing quorum.
import { $, joinNames } from "./format.js";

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

export function renderProblems(overview, nodes, absent) {
  renderSummary(overview, nodes, absent);
  renderQuorumWarning(overview, absent);
}
