// Creates DOM elements and formats values. Data from nodes is always inserted as text, never as markup.
export function element(tag, props = {}, ...children) {
  const created = document.createElement(tag);
  for (const [key, value] of Object.entries(props)) {
    if (value === undefined || value === null) continue;
    if (key === "class") created.className = value;
    else created.setAttribute(key, value);
  }
  created.append(...children.filter((child) => child !== null).map((child) => (child instanceof Node ? child : String(child))));
  return created;
}

const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumFractionDigits: 1 });

export function count(value) {
  if (value === null || value === undefined) return "–";
  return Math.abs(value) < 10000 ? whole.format(value) : compact.format(value);
}

export function rate(value) {
  if (value === null || value === undefined) return "–";
  return value > 0 && value < 10 ? value.toFixed(1) : count(value);
}

export function bytes(value) {
  if (!value) return "0 B";
  const power = Math.min(4, Math.floor(Math.log2(value) / 10));
  const shown = value / 1024 ** power;
  return `${shown < 10 && power ? shown.toFixed(1) : Math.round(shown)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function milliseconds(seconds) {
  if (seconds === null || seconds === undefined) return "up";
  const ms = seconds * 1000;
  if (ms < 0.1) return "< 0.1 ms";
  return `${ms < 1 ? ms.toFixed(2) : ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
}

export function duration(seconds) {
  const s = Math.floor(seconds);
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}

export const $ = (id) => document.getElementById(id);
export const timeOfDay = (ms) => new Date(ms).toLocaleTimeString("en-GB");
export const sum = (values) => values.reduce((total, value) => total + (value || 0), 0);
export const joinNames = (names) => names.join(names.length === 2 ? " and " : ", ");

export function fact(name, value, hint) {
  return element("div", { title: hint }, element("dt", {}, name), element("dd", {}, value));
}

export function badge(text, kind) {
  return element("span", { class: `badge ${kind}` }, text);
}

// Isolate a client's text, so that a right-to-left name cannot reorder the text around it.
export const isolated = (text) => element("bdi", {}, text);
// Split a node's message into text and <code> elements, for the parts between backticks.
// Never use it for a failure's cause or a trace, which quote clients without escaping their backticks.
export const prose = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? element("code", {}, part) : part));
export const percent = (share) => (share > 0 && share < 0.01 ? "< 1 %" : `${Math.round(share * 100)} %`);
export const plural = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
// Strip the prefix from an address like tcp4:192.0.2.1:50000.
export const address = (peer) => peer.replace(/^tcp[46]:/, "") || "detached";
export const age = (ms) => (ms === null ? "?" : duration(Math.max(0, (Date.now() - ms) / 1000)));

// Set an element's text only if it differs, because screen readers announce every assignment.
export function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

// Give `container` these children, but change only what differs. This preserves focus, selection and scroll position.
export function patch(container, ...children) {
  const focused = container.contains(document.activeElement) ? document.activeElement.getAttribute("href") : null;
  patchChildren(container, children.filter(Boolean));
  if (focused && document.activeElement.getAttribute("href") !== focused) { // its row has moved
    [...container.querySelectorAll("a")].find((link) => link.getAttribute("href") === focused)?.focus({ preventScroll: true });
  }
}

function patchChildren(parent, children) {
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
  children.forEach((wanted, index) => {
    const shown = parent.childNodes[index];
    if (!shown) parent.append(wanted);
    else if (shown.nodeName !== wanted.nodeName) shown.replaceWith(wanted);
    else if (shown instanceof Text) setText(shown, wanted.data);
    else if (!shown.isEqualNode(wanted)) {
      for (const name of shown.getAttributeNames()) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
      for (const { name, value } of wanted.attributes) {
        if (name === "style") shown.style.cssText = value; // the content security policy forbids setting the attribute
        else if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
      }
      patchChildren(shown, [...wanted.childNodes]);
    }
  });
}
