// Shows the failed calls, refused logins and refused requests of all nodes.
import { address, age, badge, count, element, isolated, joinNames } from "./format.js";
import { tableCard } from "./table.js";

const ROWS_SHOWN = 20; // per card; the search finds the others
const ONGOING_MS = 60000;

const code = (text) => (text ? element("code", {}, isolated(text)) : null);
const text = (value) => (value ? isolated(value) : null);
const why = (row) => [code(row.error), element("small", {}, isolated(row.cause))];
const client = (name) => ({ name, class: "client", value: (row) => [text(row.authid || (row.peer && address(row.peer))), element("small", {}, ` on ${row.nodes.join(", ")}`)] });
const request = (row) => [code(row.subject), badge(row.request, "")];

const PROCEDURE = { name: "Procedure", value: (row) => code(row.subject) };
const REALM = { name: "Realm", value: (row) => text(row.realm) };
const CAUSE = { name: "Cause", class: "cause", value: why };
const TIMES = [
  { name: "Count", number: true, value: (row) => element("span", { title: `since ${new Date(row.first_ms).toLocaleString("en-GB")}` }, count(row.count)) },
  { name: "Last", number: true, value: (row) => element("span", { class: Date.now() - row.last_ms < ONGOING_MS ? "warn" : undefined }, `${age(row.last_ms)} ago`) },
];
const GROUPS = {
  unregistered: { title: "Calls to missing procedures", columns: [PROCEDURE, REALM, client("Last caller"), ...TIMES] },
  calls: { title: "Other failed calls", columns: [PROCEDURE, REALM, CAUSE, client("Last caller"), ...TIMES] },
  logins: { title: "Refused logins and connections", columns: [{ name: "User or path", value: request }, REALM, CAUSE, client("Last address"), ...TIMES] },
  requests: { title: "Refused requests", columns: [{ name: "Request", value: request }, REALM, CAUSE, client("Last client"), ...TIMES] },
};

export const FAILURES = {
  title: "Failures",
  path: "failures",
  hint: "Search URI, user or cause",
  rows: (found) => Object.keys(GROUPS).flatMap((group) => found[group]),
  cards: (found) =>
    Object.entries(GROUPS).map(([group, { title, columns }]) => {
      const rows = found[group];
      const more = rows.length > ROWS_SHOWN ? `These are the latest ${ROWS_SHOWN}; use the search to find others.` : null;
      return tableCard({ id: `failures-${group}`, title, columns, rows: rows.slice(0, ROWS_SHOWN), none: "None found.", more });
    }),
  summary: ({ missing }) =>
    `The failures of the last 24 hours on the running nodes.${missing.length ? ` Incomplete, because ${joinNames(missing)} did not answer.` : ""}`,
};
