import { Client } from "./wampha-client.js";

const $ = (id) => document.getElementById(id);
const { user, password } = $("login").elements;
const input = $("compose").elements.text;
const rows = new Map(); // message id -> list item
let sending = Promise.resolve(); // ends with the last message's call
export let client;

$("login").onsubmit = (event) => {
  event.preventDefault();
  $("login").inert = true;
  logIn().catch((error) => {
    showError(error);
    $("chat").hidden = true;
    $("login").hidden = $("login").inert = false;
    $("messages").replaceChildren();
    rows.clear();
    showStatus("", "");
    password.select();
    password.focus();
  });
};

async function logIn() {
  const urls = await (await fetch("nodes.json")).json();
  client = new Client({ urls, realm: "chat", authid: user.value, ticket: password.value, onError: showError });
  client.onState(showState);
  // Subscribe first and load afterwards, so that no message falls between the two.
  client.subscribe("chat.on.message", ({ args }) => show(args[0]), { onMissed: loadHistory });
  loadHistory().catch(showError);
  await client.closed(); // rejects if the router refuses the login
}

async function loadHistory() {
  (await client.call("chat.history", [], { repeatable: true })).forEach(show);
}

function showError(error) {
  $("error").textContent = error.message;
}

function showState(state) {
  if (state !== "connected") return showStatus("waiting", "Reconnecting…");
  const { authid, authrole, node } = client.session;
  user.value = authid; // a login may change the name, for example to lower case
  showStatus("online", `Connected to ${node ?? "the router"}`);
  $("error").textContent = "";
  $("login").hidden = true;
  $("chat").hidden = false;
  input.disabled = authrole !== "member"; // only a hint: the router checks the permission
  input.placeholder = input.disabled ? "You can only read" : `Write as ${user.value}`;
  input.focus();
}

$("compose").onsubmit = (event) => {
  event.preventDefault();
  if (!input.value.trim()) return;
  const key = crypto.getRandomValues(new Uint32Array(2)).join("-");
  const draft = { id: `${user.value}/${key}`, author: user.value, text: input.value, time: Infinity };
  input.value = "";
  show(draft);
  // A repeated call can arrive after a later one, so wait for the previous answer.
  sending = sending
    .then(() => client.call("chat.say", [key, draft.text], { repeatable: true }))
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
