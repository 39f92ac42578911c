// Chooses the visible view from the URL's fragment, such as #/clients?search=alice. So links and Back work.
import { $ } from "./format.js";

const SECTIONS = { overview: "overview", clients: "lists", topics: "lists", procedures: "lists", failures: "lists", stored: "lists", jobs: "lists", sites: "lists", settings: "lists", live: "live" };

export function linkTo(view, parameters = {}) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return `#/${view}${query && `?${query}`}`;
}

export function currentView() {
  const [, name, query] = location.hash.match(/^#\/(\w+)\??(.*)$/) ?? [];
  return { name: Object.hasOwn(SECTIONS, name) ? name : "overview", parameters: Object.fromEntries(new URLSearchParams(query)) };
}

// Change parameters of the current view, without a new entry in the browser's history.
export function changeView(changes) {
  const { name, parameters } = currentView();
  location.replace(linkTo(name, { ...parameters, ...changes }));
}

export function showSection(id) {
  for (const section of $("main").children) section.hidden = section.id !== id;
  for (const link of $("tabs").children) link.ariaCurrent = link.hash === linkTo(currentView().name) ? "page" : null;
}

export const sectionOf = (name) => SECTIONS[name];

$("skip").addEventListener("click", (event) => {
  event.preventDefault();
  $("main").focus();
});
