// WAMP's JSON, in which a string of NUL and base64 is a binary value.
import type { Host } from "./host.js";
import type { Args, Kwargs } from "./types.js";

const CHUNK = 8192; // arguments of one function call
const CARRIED = /^(Object|Array|String|Number|Boolean|Null|Undefined|BigInt|AbortSignal)$/; // a BigInt throws; each `Call` has a signal
const kindOf = (value: unknown) => Object.prototype.toString.call(value).slice(8, -1);

export function toBase64(bytes: Uint8Array): string {
  let text = "";
  for (let start = 0; start < bytes.length; start += CHUNK) text += String.fromCharCode(...bytes.subarray(start, start + CHUNK));
  return btoa(text);
}

export function fromBase64(base64: string): Uint8Array<ArrayBuffer> {
  const text = atob(base64);
  return new Uint8Array(text.length).map((_, index) => text.charCodeAt(index));
}

/** Return the last elements of a message, and warn of values that JSON loses. Throws if `JSON.stringify` does. */
export function encodePayload(args: Args, kwargs: Kwargs = {}, host?: Host): string {
  if (!Array.isArray(args)) throw new TypeError("Pass the arguments as an array.");
  const warn = (what: string, key: string) =>
    host?.warn(`JSON cannot carry ${what}, at the key "${key}". The message is sent without its content. Convert it first.`, what);
  function replace(this: Kwargs, key: string, value: unknown): unknown {
    if (typeof value === "string" && !host?.encoder) return value;
    let given = this[key]; // `value` is the result of its `toJSON`, if it has one
    const isEncodable = host?.encoder && given !== args && given !== kwargs && (Object(given) === given || typeof given === "bigint");
    const encoded = isEncodable ? host.encoder!(given) : undefined;
    if (encoded !== undefined && encoded !== given) given = value = encoded;
    const kind = kindOf(given);
    if (kind === "ArrayBuffer") return `\0${toBase64(new Uint8Array(given))}`;
    if (kind === "Uint8Array" || kind === "DataView") return `\0${toBase64(new Uint8Array(given.buffer, given.byteOffset, given.byteLength))}`;
    if (typeof value === "number" && !Number.isFinite(value)) warn(`${value}`, key);
    else if (kind === "Date" && value === null) warn("an invalid Date", key);
    else if (!CARRIED.test(kindOf(value))) warn(`a value of type ${kind}`, key || "kwargs");
    return value;
  }
  const [positional, named] = [JSON.stringify(args, replace), JSON.stringify(kwargs, replace)];
  if (named?.[0] !== "{") throw new TypeError("`kwargs` must be an object.");
  return named === "{}" ? positional : `${positional},${named}`;
}

/** Return the size in UTF-8. Jest's imitation of a browser has no TextEncoder. */
export function bytesOf(text: string): number {
  return globalThis.TextEncoder ? new TextEncoder().encode(text).length : encodeURI(text).replace(/%../g, "x").length;
}

export function decode(text: string): any {
  return JSON.parse(text, text.includes('"\\u0000') ? revive : undefined);
}

function revive(_key: string, value: unknown): unknown {
  try {
    return typeof value === "string" && value[0] === "\0" ? fromBase64(value.slice(1)) : value;
  } catch {
    return value; // the router checks payloads, but not names
  }
}
