// Shows a payload as indented, coloured JSON. It works on the text, because JSON.parse would round large numbers.
import { bytes, element, plural } from "./format.js";

const TOKENS = /"(?:[^"\\]|\\.)*"|\[\s*\]|\{\s*\}|[[\]{},:]|[^\s"[\]{},:]+/g;
const ONE_LINE = 72; // characters; a shorter value is not indented
const COLOURED = 500; // tokens; a longer value stays plain, so that the page has few elements
const INDENTED = 2000; // tokens; a longer value stays on one line
const DEPTH_MAX = 10; // deeper levels stay on one line, because indentation would multiply their size
const BINARY = /^\0([A-Za-z0-9+/]*)={0,2}$/; // WAMP's form of binary data in JSON

// Label a binary value, and spell a string the same way however its sender has escaped it.
function readable(token, index, tokens) {
  if (token[0] !== '"') return token;
  const text = JSON.parse(token);
  const binary = tokens[index + 1] !== ":" && text.match(BINARY);
  if (binary) return `<binary, ${plural(Math.floor((binary[1].length * 3) / 4), "byte")}, Base64 ${text.slice(1)}>`;
  // These characters would reorder the text around them.
  return JSON.stringify(text).replace(/\p{Bidi_Control}/gu, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

function formatted(json) {
  const tokens = (json.match(TOKENS) ?? []).map(readable);
  if (tokens.length > INDENTED) return [tokens.join("")];
  const lineBreak = (depth, otherwise) => (json.length > ONE_LINE && depth <= DEPTH_MAX ? `\n${"  ".repeat(Math.max(0, depth))}` : otherwise);
  let depth = 0;
  const parts = tokens.map((token, index) => {
    if (token === "[" || token === "{") return token + lineBreak(++depth, "");
    if (token === "]" || token === "}") return (depth-- > DEPTH_MAX ? "" : lineBreak(depth, "")) + token;
    if (token === ",") return token + lineBreak(depth, " ");
    if (token === ":") return ": ";
    const kind = tokens[index + 1] === ":" ? "key" : token[0] === '"' ? "string" : "literal";
    return tokens.length > COLOURED ? token : element("span", { class: kind }, token);
  });
  return tokens.length > COLOURED ? [parts.join("")] : parts;
}

// Return the element for a message's `args` and `kwargs`, or for the `note` that replaces them.
export function payload({ args, kwargs, note, bytes: size }) {
  if (note) return element("p", { class: "none" }, size ? `${note} (${bytes(size)})` : note);
  const parts = Object.entries({ args, kwargs }).filter(([, json]) => json && !/^(\[\s*\]|\{\s*\})$/.test(json));
  if (!parts.length) return element("p", { class: "none" }, "No arguments.");
  return element("dl", { class: "payload" }, ...parts.flatMap(([name, json]) => [element("dt", {}, name), element("dd", {}, element("pre", {}, ...formatted(json)))]));
}
