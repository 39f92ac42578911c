// Shows the listeners, realms and roles that one node runs.
import { badge, count, element, isolated, plural } from "./format.js";
import { isConfined } from "./login.js";
import { tableCard } from "./table.js";

const code = (text) => element("code", {}, isolated(text));
const lines = (items) => items.map((item) => element("div", {}, ...[item].flat()));

// Write a pattern as in the configuration file, with stars.
function pattern({ uri, match }) {
  if (match === "prefix") return code(`${uri}*`);
  return code(match === "wildcard" ? uri.split(".").map((part) => part || "*").join(".") : uri);
}

function method({ method: name, authenticator, principals, roles }) {
  const source = authenticator ? `authenticator ${authenticator}` : principals ? plural(principals, "user") : "";
  const about = [source, roles.length ? `${roles.length === 1 ? "role" : "roles"} ${roles.join(", ")}` : ""].filter(Boolean).join("; ");
  return [name, " ", element("small", {}, isolated(about))];
}

function path(each) {
  const about = each.role ? [element("small", {}, isolated(` as ${each.role} in ${each.realm}`))] : [];
  const own = (each.auth ?? []).map((one) => element("div", { class: "nested" }, ...method(one)));
  return [each.path === null ? "" : code(each.path), " ", each.type, ...about, ...own];
}

const LISTENER = [
  { name: "Endpoint", value: (row) => [code(row.endpoint), row.tls ? badge("TLS", "good") : null] },
  { name: "Transports", value: (row) => row.protocols.join(", ") },
  { name: "Login", class: "lines", value: (row) => lines([...row.auth.map(method), ...(row.mqtt_auth ?? []).map((one) => ["MQTT: ", ...method(one)])]) },
  { name: "Origins", value: (row) => isolated(row.origins.join(", ")) },
  { name: "Paths", class: "lines", value: (row) => lines(row.paths.map(path)) },
];

function permissions({ authorizer, permissions: listed }) {
  const rest = authorizer ? lines([[listed.length ? "the rest is decided by the authorizer " : "decided by the authorizer ", code(authorizer)]]) : [];
  if (!listed.length) return authorizer ? rest : lines(["none"]);
  return listed.map((each) => element("div", { class: "permission" }, pattern(each), element("span", { class: each.allow.length ? undefined : "none" }, each.allow.join(", ") || "denied"))).concat(rest);
}

const ROLE = [
  { name: "Role", value: (row) => [isolated(row.name), ...(row.relay ? [" ", badge("relay", "")] : [])] },
  { name: "Permissions", class: "lines", value: permissions },
];

const listenersCard = ({ listeners }) => (isConfined() ? null : tableCard({ id: "listeners", title: "Listeners", columns: LISTENER, rows: listeners, none: "No listeners." }));

function realmCard(realm) {
  const histories = realm.history.flatMap((each) => [" · history of ", pattern(each), `: ${plural(each.limit, "event")}`]);
  return tableCard({
    title: ["Realm ", isolated(realm.name), " ", realm.template ? badge("template", "") : null],
    about: [`Slow clients: ${realm.slow_clients}`, realm.resumable_sessions ? " · resumable sessions" : "", ...histories],
    columns: ROLE,
    rows: realm.roles,
    none: "No roles.",
  });
}

function summary({ node, missing, omitted, listeners }) {
  if (missing.length) return `Node ${node} did not answer.`;
  const hidden = listeners.some((listener) => listener.paths.some((each) => each.path === null));
  return [
    `Node ${node} runs these settings. To change them, edit its configuration file.`,
    omitted ? `${count(omitted)} more realms, roles or permissions are not shown.` : "",
    hidden ? "Paths that may be secret are hidden." : "",
  ].join(" ").trim();
}

export const SETTINGS = {
  title: "Settings",
  path: "settings",
  ofOneNode: true,
  rows: () => [],
  cards: (found) => (found.missing.length ? [] : [listenersCard(found), ...found.realms.map(realmCard)]),
  summary,
};
