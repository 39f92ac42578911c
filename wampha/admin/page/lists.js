// The lists of clients, topics, procedures, stored events, sites, failures and settings. Only the visible list is fetched.
import { get, repeat } from "./api.js";
import { FAILURES } from "./failures.js";
import { $, address, age, badge, bytes, count, element, isolated, patch, percent, rate, setText } from "./format.js";
import { JOBS } from "./jobs.js";
import { largestUsersCard } from "./largest.js";
import { isConfined } from "./login.js";
import { SETTINGS } from "./settings.js";
import { SITES } from "./sites.js";
import { table, tableCard } from "./table.js";
import { changeView, currentView, linkTo } from "./views.js";

const REFRESH_MS = 3000;
const DEBOUNCE_MS = 300; // pause in typing that starts a search
const NAMES_SHOWN = 3;

const link = (href, text, more = {}) => element("a", { href, ...more }, isolated(text));
const sessionLink = (row) => link(linkTo(currentView().name, { ...currentView().parameters, session: row.session }), row.authid || row.session);
const user = (row) => [sessionLink(row), row.throttled ? badge("throttled", "warn") : null, row.session_key ? element("small", { class: "key", title: "Client ID" }, isolated(row.session_key)) : null];
const uri = (row) => [element("code", {}, isolated(row.uri)), row.match === "exact" ? null : badge(row.match, "")];
const holders = (row) => link(linkTo("clients", { holding: row.id, of: row.uri }), count(row.count), { title: "Show these clients" });
const sent = (row) => rate(row.calls_per_s === null ? null : row.publications_per_s + row.calls_per_s);

function names(sessions, all) {
  const shown = sessions.slice(0, NAMES_SHOWN).flatMap((each, index) => [index ? ", " : "", sessionLink({ ...each, authid: each.session_key || each.authid }), element("small", { class: each.silent && "warn" }, ` on ${each.node}${each.silent ? " (unresponsive)" : ""}`)]);
  return [...shown, all > NAMES_SHOWN ? element("small", {}, ` and ${count(all - NAMES_SHOWN)} more`) : null];
}

const latency = (seconds) => (seconds >= 1 ? `${Number(seconds.toFixed(1))} s` : seconds >= 0.001 ? `${Number((seconds * 1000).toPrecision(2))} ms` : "< 1 ms");
const p95 = ({ p95_s: bound, mean_s: mean }) => (mean === null ? "–" : bound === null ? "> 5 min" : bound < 0.001 ? latency(bound) : `≤ ${latency(bound)}`);
const largestUser = (user) => (user ? element("small", { class: "key" }, "largest user ", element("bdi", {}, user.authid), ` (${user.percent} %)`) : null);
const queued = (row) => [element("span", { class: row.queued ? "warn" : "" }, count(row.queued)), row.oldest_queued_s ? element("small", { class: "key" }, `oldest ${latency(row.oldest_queued_s)}`) : null, largestUser(row.largest_user)];

function callees({ callees: first, count: all, unresponsive = [], unresponsive_count: silent }) {
  const others = first.filter((each) => !unresponsive.some(({ session }) => session === each.session));
  const warning = silent || !all ? element("div", {}, badge(all ? `${silent} of ${all} unresponsive` : "no callee", "warn")) : null;
  return [warning, ...names([...unresponsive.map((each) => ({ ...each, silent: true })), ...others], all)];
}

function failed(row) {
  if (!row.failed_share) return row.failed_share === 0 ? percent(0) : "–";
  const search = row.match === "wildcard" ? "" : row.uri;
  return link(linkTo("failures", { search, realm: row.realm }), percent(row.failed_share), { class: "warn", title: `${rate(row.failed_per_s)} per second; show the errors` });
}

// Return a button that leads to the live view. The node marks the rows that the operator's role may use.
function liveLink(text, row, parameters) {
  return row.usable ? link(linkTo("live", { realm: row.realm, ...parameters }), text, { class: "button", "aria-label": `${text} ${row.uri}` }) : null;
}

// A list has either `columns` for one table (table.js), or a function that returns its `cards`.
const LISTS = {
  clients: {
    title: "Clients",
    path: "sessions",
    hint: "Search user, client ID, role or address",
    columns: [
      { name: "User", sort: "authid", value: user },
      { name: "Role", sort: "role", value: (row) => isolated(row.authrole) },
      { name: "Realm", sort: "realm", value: (row) => isolated(row.realm) },
      { name: "Address", value: (row) => isolated(address(row.peer)) },
      { name: "Library", value: (row) => (row.library ? isolated(row.library) : null) },
      { name: "Node", sort: "node", value: (row) => row.node },
      { name: "Sent / s", sort: "rate", number: true, value: sent },
      { name: "Queued", sort: "waits", number: true, value: (row) => (row.waiting_bytes === null ? "?" : element("span", { class: row.waiting_bytes ? "warn" : "" }, bytes(row.waiting_bytes))) },
      { name: "Age", sort: "since", number: true, value: (row) => age(row.since_ms) },
    ],
    sorts: { since: "Newest first", rate: "Busiest first", waits: "Slowest first", throttled: "Throttled first", authid: "By user", role: "By role", realm: "By realm", node: "By node" },
  },
  topics: {
    title: "Topics",
    path: "topics",
    hint: "Search topics that have subscribers",
    columns: [
      { name: "Topic", sort: "uri", value: uri },
      { name: "Realm", value: (row) => isolated(row.realm) },
      { name: "Clients", value: (row) => names(row.subscribers, row.count) },
      { name: "Subscribers", sort: "subscribers", number: true, value: holders },
      { name: "Publications / s", sort: "rate", number: true, value: (row) => rate(row.per_s) },
    ],
    action: (row) => liveLink("Watch", row, { topic: row.uri, match: row.match }),
    sorts: { uri: "By name", rate: "Busiest first", subscribers: "Most subscribers first", created: "Newest first" },
  },
  procedures: {
    title: "Procedures",
    path: "procedures",
    hint: "Search procedures",
    columns: [
      { name: "Procedure", sort: "uri", value: uri },
      { name: "Realm", value: (row) => isolated(row.realm) },
      { name: "Policy", value: (row) => row.policy },
      { name: "Clients", value: callees },
      { name: "Callees", sort: "callees", number: true, value: (row) => (row.count ? holders(row) : 0) },
      { name: "Running", number: true, hint: "The calls that the callees work on now", value: (row) => count(row.running) },
      { name: "Queued", sort: "queued", number: true, hint: "The calls that wait for a free or missing callee", value: queued },
      { name: "Calls / s", sort: "rate", number: true, value: (row) => rate(row.per_s) },
      { name: "Failed", number: true, hint: "The share of the calls that ended with an error", value: failed },
      { name: "Mean time", sort: "time", number: true, hint: "The average time until the caller's node has the answer", value: (row) => (row.mean_s === null ? "–" : latency(row.mean_s)) },
      { name: "95 % within", number: true, hint: "95 % of the calls ended within this time", value: p95 },
    ],
    action: (row) => liveLink("Call", row, { procedure: row.uri }),
    sorts: { uri: "By name", rate: "Busiest first", time: "Slowest first", queued: "Longest queue first", callees: "Most callees first", created: "Newest first" },
  },
  stored: {
    title: "Stored events",
    path: "stored",
    hint: "Search retained events and histories",
    columns: [
      { name: "Topic", sort: "uri", value: uri },
      { name: "Realm", value: (row) => isolated(row.realm) },
      { name: "Kind", value: (row) => row.kind },
      { name: "Events", number: true, value: (row) => count(row.events) },
      { name: "Size", sort: "size", number: true, value: (row) => bytes(row.bytes) },
      { name: "Last event", sort: "last", number: true, value: (row) => `${age(row.last_ms)} ago` },
    ],
    action: (row) => liveLink("Show", row, { topic: row.uri, match: row.match, stored: 1 }),
    sorts: { uri: "By name", size: "Largest first", last: "Newest first" },
  },
  jobs: JOBS,
  sites: SITES,
  failures: FAILURES,
  settings: SETTINGS,
};

const STORE_COLUMNS = [
  { name: "Store", value: (row) => isolated(row.store) },
  { name: "Realm", value: (row) => isolated(row.realm) },
  { name: "Size", number: true, value: (row) => bytes(row.bytes) },
  { name: "Limit", number: true, value: (row) => bytes(row.bytes_max) },
  { name: "Dropped", number: true, value: (row) => count(row.dropped) },
];

const realms = new Set(); // the realms seen in any list so far; they fill the realm filter
let nodeNames = [];
let stop = () => {};
let typing = null;

function setOptions(select, labels, value) {
  patch(select, ...Object.entries(labels).map(([key, text]) => element("option", { value: key }, text)));
  if (select.value !== value) select.value = value;
}

function renderFilters(list, { realm = "", node = "", sort }) {
  const choices = (all, values) => ({ "": all, ...Object.fromEntries(values.filter(Boolean).sort().map((each) => [each, each])) });
  setOptions($("list-realm"), choices("All realms", [...realms, realm]), realm);
  setOptions($("list-node"), choices(list.ofOneNode ? "This node" : "All nodes", [...nodeNames, node]), node);
  setOptions($("list-sort"), list.sorts ?? {}, sort ?? "");
}

function summary(found, shown) {
  let text = `${count(found.count)} in total${found.count > shown ? `; showing ${count(shown)}, use the search to find others` : ""}`;
  if (found.missing.length) text += `; incomplete, because ${found.missing.join(", ")} did not answer`;
  return found.apart ? `${text}; possibly outdated, because this node has no contact with the cluster` : text;
}

async function refresh(list, filters, isStopped) {
  try {
    const found = await get(list.path, { ...filters, rates: 1 });
    if (isStopped()) return;
    const rows = list.cards ? list.rows(found) : found[list.path];
    for (const row of rows) if (realms.size < 200) realms.add(row.realm);
    renderFilters(list, filters);
    if (found.stores) patch($("list-cards"), tableCard({ id: "stores", title: "Stores", columns: STORE_COLUMNS, rows: found.stores, none: "All stores are empty." }), largestUsersCard(found));
    if (list.cards) patch($("list-cards"), ...list.cards(found));
    else patch($("list"), rows.length ? table(list, rows, filters.sort) : element("p", { class: "empty" }, `No ${list.title.toLowerCase()} found.`));
    setText($("list-more"), (list.summary ?? summary)(found, rows.length));
  } catch (error) {
    if (!isStopped()) setText($("list-more"), `Refresh failed, list outdated: ${error.message}`);
  }
}

// Show the view's list and refresh it periodically. Stop refreshing if the view is no list, or if `allowed` is false.
export function showList({ name, parameters }, allowed) {
  stop();
  const list = LISTS[name];
  if (!list) return;
  if ($("lists-title").textContent !== list.title) for (const id of ["list", "list-cards", "list-more"]) $(id).replaceChildren();
  setText($("lists-title"), list.title);
  $("lists-hidden").hidden = allowed;
  $("lists-shown").hidden = !allowed;
  if (!allowed) return;
  const { search = "", realm, node, holding, of, sort, state } = parameters;
  const { sorts = {} } = list;
  const filters = { search: search.trim(), realm, node, holding, state, sort: Object.hasOwn(sorts, sort) ? sort : Object.keys(sorts)[0] };
  if (!typing) $("list-search").value = search;
  $("list-search").placeholder = list.hint ?? "";
  $("list-search").hidden = Boolean(list.ofOneNode);
  $("list-realm").hidden = Boolean(list.ofOneNode) || isConfined();
  $("list-node").hidden = (name !== "clients" && !list.ofOneNode) || isConfined();
  $("list-sort").hidden = !list.sorts;
  patch($("list-scope"), holding && element("span", {}, "Only the clients of ", element("code", {}, isolated(of ?? "")), " · ", link(linkTo(name), "Show all")), state && element("span", {}, "Only the ", isolated(state), " jobs · ", link(linkTo(name), "Show all")));
  renderFilters(list, filters);
  stop = repeat((isStopped) => refresh(list, filters, isStopped), REFRESH_MS);
}

export function setNodeNames(known) {
  nodeNames = known;
}

for (const key of ["realm", "node", "sort"]) $(`list-${key}`).addEventListener("change", ({ target }) => changeView({ [key]: target.value }));
$("list").addEventListener("click", ({ target }) => target.dataset.sort && changeView({ sort: target.dataset.sort }));
$("list-search").addEventListener("input", () => {
  clearTimeout(typing);
  typing = setTimeout(() => {
    typing = null;
    changeView({ search: $("list-search").value });
  }, DEBOUNCE_MS);
});
