import { call, connect } from "./failover.js";

const $ = (id) => document.getElementById(id);
const { user, password } = $("login").elements;
const input = $("compose").elements.text;
const rows = new Map(); // message id -> list item
let sending = Promise.resolve();

$("login").onsubmit = (event) => {
  event.preventDefault();
  $("login").inert = true;
  const onLost = () => showStatus("waiting", "Reconnecting…");
  connect({ realm: "chat", user: user.value, password: password.value, onJoin, onLost }).catch((error) => {
    $("error").textContent = error.message;
    $("chat").hidden = true;
    $("login").hidden = $("login").inert = false;
    $("messages").replaceChildren();
    rows.clear();
    showStatus("", "");
  });
};

// This runs after the login and after each failover. Subscribe first, so that no message falls into a gap.
async function onJoin(session, { user: name, role, node }) {
  user.value = name; // a login may change the name, for example to lower case
  await session.subscribe("chat.on.message", ([message]) => show(message));
  await session.subscribe("chat.on.restart", loadHistory); // the backend's node may have died during a delivery
  loadHistory();
  showStatus("online", `Connected to ${node}`);
  $("error").textContent = "";
  $("login").hidden = true;
  $("chat").hidden = false;
  input.disabled = role !== "member"; // only a hint: the router checks the permission
  input.placeholder = input.disabled ? "You can only read" : `Write as ${user.value}`;
  input.focus();
}

function loadHistory() {
  call("chat.history").then((messages) => messages.forEach(show), (error) => ($("error").textContent = error.message));
}

$("compose").onsubmit = (event) => {
  event.preventDefault();
  const key = crypto.getRandomValues(new Uint32Array(2)).join("-");
  const draft = { id: `${user.value}/${key}`, author: user.value, text: input.value, time: Infinity };
  input.value = "";
  show(draft);
  sending = sending // one call at a time keeps the order during retries
    .then(() => call("chat.say", key, draft.text))
    .catch((error) => show({ ...draft, note: `Not confirmed: ${error.message}` }));
};

// Show each message once, in order of time. A stored message replaces its draft, whose time is Infinity.
function show({ id, author, text, time, note = "Sending…" }) {
  if (rows.get(id)?.time < Infinity) return;
  rows.get(id)?.remove();
  const row = Object.assign(document.createElement("li"), { time });
  row.classList.toggle("mine", author === user.value);
  row.classList.toggle("draft", time === Infinity);
  if (time < Infinity) note = new Date(time * 1000).toLocaleTimeString([], { timeStyle: "short" });
  for (const [tag, textContent] of [["b", author], ["small", note], ["p", text]]) {
    row.append(Object.assign(document.createElement(tag), { textContent })); // never innerHTML: text stays text
  }
  $("messages").insertBefore(row, [...$("messages").children].find((other) => other.time > time) ?? null);
  rows.set(id, row);
  if (rows.size > 1000) {
    const [oldest] = rows.keys();
    rows.get(oldest).remove();
    rows.delete(oldest);
  }
}

function showStatus(className, textContent) {
  Object.assign($("status"), { className, textContent });
}
