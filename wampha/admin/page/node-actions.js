// The buttons on a node's card: drain its clients, let it accept clients again, or remove it if it is dead.
import { get, post } from "./api.js";
import { removeFromCharts } from "./charts.js";
import { confirmAction, notify } from "./dialogs.js";
import { $, element, joinNames, plural } from "./format.js";
import { mayActIn } from "./login.js";

let readyNodes = [];

async function drain(node) {
  const { clients } = await get("node", { node });
  const others = readyNodes.filter((name) => name !== node);
  confirmAction({
    title: `Drain node ${node}?`,
    lines: [
      others.length
        ? `${plural(clients, "client")} will be disconnected gradually, and can move to ${joinNames(others)}.`
        : element("p", { class: "bad" }, `${plural(clients, "client")} will be disconnected, and no other node is ready for them.`),
      "The node keeps running and voting. It accepts no clients until you take it back or it restarts.",
    ],
    button: "Drain",
    run: () => post("drain-clients", { node }).then(() => `Node ${node} is draining its clients.`),
  });
}

function takeBack(node) {
  confirmAction({
    title: `Take node ${node} back?`,
    lines: ["The node accepts clients again. Clients that have moved stay where they are."],
    button: "Take back",
    run: () => post("take-back", { node }).then(() => `Node ${node} accepts clients again.`),
  });
}

function forget(node) {
  confirmAction({
    title: `Remove the dead node ${node}?`,
    lines: ["It disappears from the list and the charts, on all nodes."],
    button: "Remove",
    run: () => post("forget", { node }).then((message) => (removeFromCharts(node), message)),
  });
}

const ACTIONS = { Drain: drain, "Take back": takeBack, Remove: forget };

// Return the button for an action of ACTIONS, or null if the operator may not act.
export function actionButton(action, node) {
  return mayActIn() ? element("button", { type: "button", "data-action": action, "aria-label": `${action}: node ${node}` }, action) : null;
}

export function setReadyNodes(names) {
  readyNodes = names;
}

$("nodes").addEventListener("click", async ({ target }) => {
  try {
    await ACTIONS[target.dataset.action]?.(target.closest("[data-node]").dataset.node);
  } catch (error) {
    notify(error.message, "bad");
  }
});
