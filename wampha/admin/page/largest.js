// Shows the largest user of each of the fullest stores, in the lists of stored events and of jobs.
import { element, isolated, percent } from "./format.js";
import { tableCard } from "./table.js";

const NEARLY_FULL = 0.8;

const share = (row, part) => element("small", { class: "key" }, `${row.is_estimate ? "about " : ""}${percent(part.share)}`);
const nameOf = ({ authid, session }) => authid ?? `session ${session}`;
const uriOf = ({ uri, match }) => (match === "prefix" ? `${uri}*` : uri);

const COLUMNS = [
  { name: "Store", value: (row) => isolated(row.store) },
  { name: "Realm", value: (row) => isolated(row.realm) },
  { name: "Full", number: true, value: (row) => element("span", { class: row.full > NEARLY_FULL ? "warn" : "" }, percent(row.full)) },
  { name: "Largest publisher", value: (row) => [isolated(nameOf(row.publisher)), share(row, row.publisher)] },
  { name: "Largest topic", value: (row) => [element("code", {}, isolated(uriOf(row.topics))), share(row, row.topics)] },
];

// Return the card, or null if all stores are empty.
export function largestUsersCard({ largest = [] }) {
  return largest.length ? tableCard({ id: "largest-users", title: "Largest users", columns: COLUMNS, rows: largest }) : null;
}
