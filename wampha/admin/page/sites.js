// Shows the links between sites: this cluster's own uplinks, and the sites whose hub it is.
import { $, address, age, badge, bytes, count, duration, element, isolated, joinNames, patch, plural } from "./format.js";
import { tableCard } from "./table.js";
import { linkTo } from "./views.js";

const STATE_KINDS = { up: "good", connecting: "", down: "warn", refused: "bad" };

const loss = (number) => element("span", { class: number ? "warn" : undefined }, count(number));

function backlog({ backlog_bytes: size, backlog_age_s: seconds }) {
  if (size === undefined) return "–";
  return [bytes(size), seconds >= 1 ? element("small", { class: "key warn" }, `oldest ${duration(seconds)}`) : null];
}

const UPLINK_COLUMNS = [
  { name: "Uplink", value: (row) => isolated(row.name) },
  { name: "Realm", value: (row) => isolated(row.realm) },
  { name: "State", value: (row) => badge(row.state, STATE_KINDS[row.state]) },
  { name: "Node", value: (row) => row.node ?? "none" },
  { name: "Backlog", number: true, hint: "The events that wait for the line", value: backlog },
  { name: "Events", number: true, hint: "The plain events that have crossed", value: (row) => count(row.events) },
  { name: "Stored", number: true, hint: "The stored events that have crossed", value: (row) => count(row.stored_events) },
  { name: "Dropped", number: true, hint: "The events that the uplink could not pass", value: (row) => loss(row.events_dropped) },
  { name: "Gaps", number: true, hint: "The places where stored events are missing", value: (row) => loss(row.gaps) },
  { name: "Failed calls", number: true, hint: "The calls that failed because of the line", value: (row) => loss(row.calls_failed) },
];

function moment(iso) {
  const date = new Date(iso);
  return element("time", { datetime: iso }, date.toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" }));
}

function siteName({ name, realm, sessions }) {
  if (!sessions) return isolated(name);
  return element("a", { href: linkTo("clients", { search: name, realm }), title: "Show its sessions" }, isolated(name));
}

function siteState({ down_since: since, gap_at: gap }) {
  const detail = (...parts) => element("small", { class: "key warn" }, ...parts);
  return [
    since ? badge("down", "warn") : badge("up", "good"),
    since ? detail("since ", moment(since), ` (${age(Date.parse(since))})`) : null,
    gap ? detail("gap at ", moment(gap)) : null,
  ];
}

const SITE_COLUMNS = [
  { name: "Site", value: siteName },
  { name: "Realm", value: (row) => isolated(row.realm) },
  { name: "State", value: siteState },
  { name: "Role", value: (row) => isolated(row.authrole || "–") },
  { name: "Login", value: (row) => row.authmethod || "–" },
  { name: "Address", value: (row) => (row.sessions ? isolated(address(row.peer)) : "–") },
  { name: "Nodes", value: (row) => row.nodes.join(", ") || "–" },
  { name: "Sessions", number: true, value: (row) => count(row.sessions) },
];

function uplinksCard(id, rows) {
  return rows.length ? tableCard({ id, title: "Uplinks of this site", columns: UPLINK_COLUMNS, rows }) : null;
}

// Show the uplinks in the overview, which needs no login.
export function renderUplinks({ uplinks = [] }) {
  patch($("uplinks"), uplinksCard("own-uplinks", uplinks));
  $("uplinks").hidden = !uplinks.length;
}

export const SITES = {
  title: "Sites",
  path: "sites",
  hint: "Search sites and uplinks",
  rows: (found) => [...found.sites, ...found.uplinks],
  cards: ({ sites, uplinks, count: all }) => [
    uplinksCard("listed-uplinks", uplinks),
    tableCard({
      id: "connected-sites",
      title: "Sites of this hub",
      columns: SITE_COLUMNS,
      rows: sites,
      none: "No site is connected to this cluster.",
      more: all > sites.length ? `These are ${count(sites.length)} of ${count(all)}; use the search to find others.` : null,
    }),
  ],
  summary: ({ count: all, absent, missing, apart }) => {
    let text = plural(all - absent, "connected site");
    if (absent) text += `, ${count(absent)} absent`;
    if (missing.length) text += `; incomplete, because ${joinNames(missing)} did not answer`;
    return apart ? `${text}; possibly outdated, because this node has no contact with the cluster` : text;
  },
};
