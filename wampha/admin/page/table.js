// Builds the table of a list. On a phone, the style sheet shows each row as a block.
import { element } from "./format.js";

// A column has a name, a function that returns its content, and optionally a `sort` order, a `number` flag and a `hint`.
// `action(row)` returns the row's button, or null.
export function table({ columns, action }, rows, sort = null) {
  const kind = (column) => (column.number ? "number" : column.class);
  const head = columns.map((column) =>
    element(
      "th",
      { scope: "col", class: kind(column), title: column.hint, "aria-sort": column.sort === sort ? (column.number && sort !== "since" ? "descending" : "ascending") : undefined },
      column.sort ? element("button", { type: "button", "data-sort": column.sort }, column.name) : column.name,
    ),
  );
  const cell = (row, column, index) =>
    element(index ? "td" : "th", index ? { "data-name": column.name, class: kind(column) } : { scope: "row" }, ...[column.value(row)].flat());
  const actions = action && rows.some(action);
  const lines = rows.map((row) =>
    element("tr", {}, ...columns.map((column, index) => cell(row, column, index)), actions ? element("td", { class: "action" }, action(row)) : null),
  );
  const last = actions ? element("th", { scope: "col" }, element("span", { class: "visually-hidden" }, "Action")) : null;
  return element("table", { class: "rows" }, element("thead", {}, element("tr", {}, ...head, last)), element("tbody", {}, ...lines));
}

// Return a card with a title, optional `about` elements below it, and a table or the text `none`.
export function tableCard({ id, title, about = [], columns, rows, none, more = null }) {
  return element(
    "article",
    { id, class: "card listing" },
    element("h3", {}, ...[title].flat()),
    about.length ? element("p", { class: "none" }, ...about) : null,
    rows.length ? element("div", { class: "scroll" }, table({ columns }, rows)) : element("p", { class: "none" }, none),
    more && element("p", { class: "none" }, more),
  );
}
