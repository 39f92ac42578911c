// The lists of sessions, topics and procedures. Only the visible list is fetched, with at most 100 rows.
import { bytes, count, duration, element } from "./format.js";

const REFRESH_MS = 4000;
const DEBOUNCE_MS = 300; // pause in typing that starts a search
const TIMEOUT_MS = 10000;
const $ = (id) => document.getElementById(id);

const sessionNames = (sessions, all) => {
  const named = sessions.map((each) => `${each.authid || each.session} (${each.node})`);
  return [...named, ...(all > named.length ? [`${count(all - named.length)} more`] : [])].join(", ");
};
const pattern = (row) => (row.match === "exact" ? "" : row.match);
// Strip the prefix from an address like tcp4:192.0.2.1:50000.
const address = (peer) => peer.replace(/^tcp[46]:/, "") || "detached";
const since = (ms, now) => (ms === null ? "?" : duration(Math.max(0, (now - ms) / 1000)));

// Each column is [name, function that returns the value, true if it is a number].
const KINDS = {
  sessions: {
    sorts: { since: "newest first", waits: "slowest first", authid: "by authid", role: "by role", realm: "by realm", node: "by node" },
    columns: [
      ["authid", (row) => row.authid],
      ["role", (row) => row.authrole],
      ["realm", (row) => row.realm],
      ["from", (row) => address(row.peer)],
      ["node", (row) => row.node],
      ["age", (row, now) => since(row.since_ms, now), true],
      ["queued", (row) => (row.waiting_bytes === null ? "?" : bytes(row.waiting_bytes)), true],
      ["session", (row) => row.session, true],
    ],
  },
  topics: {
    sorts: { uri: "by name", created: "newest first", subscribers: "most subscribers first" },
    columns: [
      ["topic", (row) => row.uri],
      ["match", pattern],
      ["realm", (row) => row.realm],
      ["sessions", (row) => sessionNames(row.subscribers, row.count)],
      ["subscribers", (row) => count(row.count), true],
    ],
  },
  procedures: {
    sorts: { uri: "by name", created: "newest first", callees: "most callees first" },
    columns: [
      ["procedure", (row) => row.uri],
      ["match", pattern],
      ["realm", (row) => row.realm],
      ["policy", (row) => row.policy],
      ["sessions", (row) => sessionNames(row.callees, row.count)],
      ["callees", (row) => count(row.count), true],
    ],
  },
};

let timer = null;
let latestRequest = 0; // identifies the latest request, so that older responses are ignored

function options(select, labels) {
  select.replaceChildren(...Object.entries(labels).map(([value, text]) => element("option", { value }, text)));
}

function table(kind, rows, now) {
  const { columns } = KINDS[kind];
  const head = columns.map(([name, , isNumber]) => element("th", { scope: "col", class: isNumber ? "number" : undefined }, name));
  const lines = rows.map((row) =>
    element(
      "tr",
      {},
      ...columns.map(([name, value, isNumber], index) => {
        const cell = element("bdi", {}, value(row, now)); // isolates right-to-left names from the surrounding text
        return index ? element("td", { "data-name": name, class: isNumber ? "number" : undefined }, cell) : element("th", { scope: "row" }, cell);
      }),
    ),
  );
  return element("table", {}, element("thead", {}, element("tr", {}, ...head)), element("tbody", {}, ...lines));
}

async function refresh() {
  clearTimeout(timer);
  const number = ++latestRequest;
  const kind = $("list-kind").value;
  const query = new URLSearchParams({ search: $("list-search").value, sort: $("list-sort").value });
  let summary;
  try {
    const response = await fetch(`${kind}?${query}`, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) throw new Error(await response.text());
    const found = await response.json();
    if (number !== latestRequest) return;
    const rows = found[kind];
    const content = rows.length ? table(kind, rows, Date.now()) : element("p", { class: "none" }, `No ${kind} found.`);
    if (content.textContent !== $("list").textContent) $("list").replaceChildren(content); // preserves the user's text selection
    const more = found.count - rows.length;
    summary = `${count(found.count)} in total${more ? `; showing ${count(rows.length)}, use the search to find others` : ""}`;
    if (found.missing.length) summary += `; incomplete, because ${found.missing.join(", ")} did not answer`;
  } catch (error) {
    if (number !== latestRequest) return;
    summary = `Refresh failed, list outdated: ${error.message}`;
  }
  if ($("list-more").textContent !== summary) $("list-more").textContent = summary;
  timer = setTimeout(refresh, REFRESH_MS);
}

function selectList() {
  options($("list-sort"), KINDS[$("list-kind").value].sorts);
  refresh();
}

export function showLists(status) {
  $("lists-hidden").hidden = Boolean(status.clients_shown);
  if (!status.clients_shown || !$("lists").hidden) return;
  $("lists").hidden = false;
  options($("list-kind"), { sessions: "Sessions", topics: "Topics", procedures: "Procedures" });
  $("list-kind").addEventListener("change", selectList);
  $("list-sort").addEventListener("change", refresh);
  $("list-search").addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(refresh, DEBOUNCE_MS);
  });
  selectList();
}
