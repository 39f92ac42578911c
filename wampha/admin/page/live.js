// Watches a topic, publishes a test event and calls a procedure, with the permissions of the operator's WAMP role.
// A trace uses the same feed. It needs no role, because it shows no payloads.
import { NoAnswer, get, post, repeat } from "./api.js";
import { $, badge, count, element, isolated, plural, setText, timeOfDay } from "./format.js";
import { login, mayAct } from "./login.js";
import { payload } from "./payload.js";
import { linkTo } from "./views.js";

const POLL_MS = 1000;
const EVENTS_SHOWN = 200;
const TRACE_S = 300;
const SAMPLED_MS = 5000; // the note about sampling stays this long after an event was skipped

const WILDCARDS = ["*", ">", "#", "+"]; // of other message brokers
const NOT_WATCHING = $("watch-state").textContent;

const watchedLinks = new Set(); // the URLs of this tab's watches; Back and Forward start them again
let shownLink = null; // the URL of the watch whose events are shown
let watch = null; // the running watch or trace: { fetch, end, stop, shown, skipped, skippedAt, wasCut }
let starts = 0; // incremented on each start and stop, so that a late answer to an earlier start is ignored

function eventItem(event) {
  const at = new Date(event.at ?? event.at_ms);
  const kind = event.kind ?? (event.at ? "history" : event.retained ? "retained" : null);
  const sender = event.publisher ?? event.user;
  const head = element("p", {}, element("time", { datetime: at.toISOString() }, timeOfDay(at)), element("code", {}, isolated(event.topic ?? event.uri)), kind && badge(kind, ""), sender ? element("small", {}, "from ", isolated(sender)) : null);
  return element("li", {}, head, ...(event.notes?.map((note) => element("p", {}, note)) ?? [payload(event)]));
}

function addEvents(events) {
  $("feed").prepend(...events.map(eventItem).reverse());
  while ($("feed").children.length > EVENTS_SHOWN) $("feed").lastChild.remove();
}

function setState(text, kind) {
  setText($("watch-state"), text);
  $("watch-state").className = kind;
}

// Explain that a topic such as com.shop.* is no pattern, and suggest one. Return no elements for any other topic.
function patternHint(topic) {
  const parts = topic.replaceAll("/", ".").split(".");
  const first = parts.findIndex((part) => WILDCARDS.includes(part));
  if (first < 0) return [];
  const isPrefix = first === parts.length - 1 && parts[first] !== "+";
  const pattern = parts.map((part) => (WILDCARDS.includes(part) ? "" : part)).join(".");
  const code = (text) => element("code", {}, isolated(text));
  return [code(topic), ` is used literally, because WAMP has no wildcard characters. For a pattern, choose “${isPrefix ? "prefix" : "wildcard"}” and `, ...(pattern ? ["enter ", code(pattern)] : ["leave the topic empty."])];
}

const watchParameters = () => ({ realm: $("live-realm").value, topic: $("watch-topic").value, match: $("watch-match").value, stored: $("watch-stored").checked && 1 });
const watchLink = () => linkTo("live", watchParameters());

async function poll(current, isStopped, answer) {
  try {
    const { entries, events = entries, skipped, warning, ended } = answer ?? (await current.fetch());
    if (isStopped()) return;
    addEvents(events);
    current.shown += events.length;
    current.skipped += skipped;
    if (skipped) current.skippedAt = performance.now();
    $("watch-count").textContent = `${plural(current.shown, "event")} shown${current.skipped ? `, ${count(current.skipped)} skipped` : ""}${current.wasCut ? "; some may be missing, because the connection was lost" : ""}`;
    if (entries) $("watch-hint").replaceChildren(warning && `${warning} `, ...patternHint(current.uri));
    if (ended) current.end = async () => {};
    if (ended) stopWatching("The trace has ended.");
    else if (performance.now() - current.skippedAt < SAMPLED_MS) setState("This topic is busy, so you see only a sample of its events.", "warn");
    else setState(current.state, "good");
  } catch (error) {
    if (isStopped()) return;
    if (!(error instanceof NoAnswer)) return stopWatching(error.message, "bad");
    current.wasCut = true; // a lost response takes its events with it
    setState(`${error.message} Trying again …`, "warn");
  }
}

function stopWatching(text = "Stopped.", kind = "none") {
  starts += 1;
  if (!watch) return;
  watch.stop();
  watch.end().catch(() => {}); // otherwise the node ends it later
  watch = null;
  if (document.activeElement === $("watch-stop")) $("watch-start").focus();
  $("watch-stop").hidden = true;
  setState(text, kind);
}

function clearWatch() {
  stopWatching();
  shownLink = null;
  for (const id of ["feed", "watch-count", "watch-hint"]) $(id).replaceChildren();
  setState(NOT_WATCHING, "none");
}

async function openWatch() {
  const { watch: id, history = [], note } = await post("watch", watchParameters());
  const state = note ? `Watching, without an event history. ${note}` : "Watching.";
  return { first: { events: history, skipped: 0 }, state, fetch: () => get("events", { watch: id }), end: () => post("unwatch", { watch: id }) };
}

async function openTrace() {
  const { realm, topic: uri, match } = watchParameters();
  const first = await post("trace", { realm, uri, match, user: $("trace-user").value, seconds: TRACE_S });
  const fetch = (stop) => get("trace", { trace: first.trace, stop });
  return { first, uri, state: "Tracing for five minutes.", fetch, end: () => fetch(1) };
}

async function startWatching(open = openWatch) {
  clearWatch();
  const number = starts;
  shownLink = watchLink();
  if (open === openWatch) watchedLinks.add(shownLink);
  $("watch-hint").append(...patternHint($("watch-topic").value));
  try {
    const current = { ...(await open()), shown: 0, skipped: 0, skippedAt: -Infinity };
    if (number !== starts) return await current.end();
    poll(current, () => false, current.first);
    current.stop = repeat((isStopped) => poll(current, isStopped), POLL_MS);
    watch = current;
    $("watch-stop").hidden = false;
  } catch (error) {
    if (number === starts) setState(error.message, "bad");
  }
}

// Return the text of a JSON field unchanged, so that large numbers stay exact. Throws if it has the wrong type.
function jsonField(id, empty, expected) {
  const text = $(id).value.trim() || empty;
  try {
    JSON.parse(text);
  } catch (error) {
    throw new Error(`${expected} ${error.message}`);
  }
  if (text[0] !== empty[0]) throw new Error(expected);
  return text;
}

// On submit, POST the arguments in the form `name` to the route of that name, unless its last request is pending.
// Show the value of the parameter `subject`, and the elements from `describe(answer, ms)`.
function sendOnSubmit(name, subject, parameters, describe) {
  const button = $(`${name}-form`).querySelector("button");
  $(`${name}-form`).addEventListener("submit", async (event) => {
    event.preventDefault();
    if (button.ariaDisabled) return;
    button.ariaDisabled = "true"; // `disabled` would take the keyboard's focus away
    const sent = { realm: $("live-realm").value, ...parameters() };
    const result = $(`${name}-result`);
    const heading = element("p", {}, element("code", {}, isolated(sent[subject])), element("small", {}, ` at ${timeOfDay(Date.now())}`));
    result.replaceChildren(heading, element("p", { class: "none" }, "Waiting for the answer …"));
    try {
      const args = jsonField(`${name}-args`, "[]", 'The arguments must be a JSON list, such as ["hello", 2].');
      const kwargs = jsonField(`${name}-kwargs`, "{}", 'The keyword arguments must be a JSON object, such as {"name": "Ada"}.');
      const began = performance.now();
      const answer = await post(name, sent, kwargs === "{}" ? `[${args}]` : `[${args},${kwargs}]`);
      result.replaceChildren(heading, ...describe(answer, Math.round(performance.now() - began)));
    } catch (error) {
      result.replaceChildren(heading, element("p", { class: "bad" }, error.message));
    }
    button.ariaDisabled = null;
    result.scrollIntoView({ block: "nearest" });
  });
}

// Show the live view, and fill its forms from the URL's parameters. For any other view, stop watching the topic.
export function showLive({ name, parameters }) {
  if (name !== "live") return stopWatching();
  const { role, realms = [] } = login.operator ?? {};
  $("live-hidden").hidden = Boolean(role);
  $("live-shown").hidden = !login.operator;
  if (!login.operator) return;
  $("live-rights").hidden = $("watch-start").disabled = !role;
  $("live-role").textContent = role;
  $("live-realms").replaceChildren(...realms.map((realm) => element("option", { value: realm })));
  $("live-realm").value = parameters.realm ?? ($("live-realm").value || realms[0] || "");
  $("live-read-only").hidden = mayAct();
  for (const fields of $("live").querySelectorAll("fieldset")) fields.disabled = !mayAct() || !role;
  if (parameters.procedure) {
    $("call-procedure").value = parameters.procedure;
    $("call-args").focus();
  } else if (parameters.match) {
    $("watch-topic").value = parameters.topic ?? "";
    $("watch-match").value = parameters.match;
    $("watch-stored").checked = Boolean(parameters.stored);
    if (parameters.match === "exact") $("publish-topic").value = parameters.topic ?? "";
    $("watch-start").focus();
    if (followedLink || watchedLinks.has(watchLink())) startWatching();
  } else if (shownLink) {
    $("watch-topic").value = "";
    clearWatch();
  }
  if (shownLink !== watchLink()) clearWatch(); // the events must belong to the topic in the form
  followedLink = false;
}

let followedLink = false; // only a click in the lists starts a new watch, never a URL that another page has opened
$("list").addEventListener("click", ({ target }) => (followedLink = Boolean(target.closest("a.button"))));
$("watch-form").addEventListener("submit", (event) => {
  event.preventDefault();
  if (location.hash !== watchLink()) history.pushState(null, "", watchLink());
  startWatching();
});
$("trace-form").addEventListener("submit", (event) => {
  event.preventDefault();
  startWatching(openTrace);
});
$("watch-stop").addEventListener("click", () => stopWatching());
sendOnSubmit(
  "publish",
  "topic",
  () => ({ topic: $("publish-topic").value, retain: $("publish-retain").checked && 1 }),
  (answer) => [element("p", { class: "good" }, `Published, with the ID ${answer.publication}.`)],
);
sendOnSubmit(
  "call",
  "procedure",
  () => ({ procedure: $("call-procedure").value }),
  (answer, ms) => [element("p", { class: answer.error ? "bad" : "good" }, ...(answer.error ? ["Error: ", isolated(answer.error)] : [`Result after ${ms} ms`])), payload(answer)],
);
