// Convert values as `JSON.stringify` does, so that a program sends the same ones in CBOR as in JSON.
import type { Host } from "./host.js";
import { bytesIn, CARRIED, fromBase64, kindOf } from "./json.js";
import type { Args, Kwargs } from "./types.js";

const DEPTH_MAX = 1000; // deeper data is a cycle, or else the router refuses it
const BOXED = /^(String|Number|Boolean|BigInt)$/;

/** One conversion to plain data with Uint8Arrays. */
class Conversion {
  readonly #host?: Host;
  readonly #fromNul: (text: string) => unknown;

  /** `fromNul` converts each string that starts with NUL. */
  constructor(fromNul: (text: string) => unknown, host?: Host) {
    this.#fromNul = fromNul;
    this.#host = host;
  }

  /** Return undefined for a value that JSON omits. The encoder never gets the outermost value. */
  convert(given: any, key: string | number = "", depth = 0): unknown {
    if (Object(given) !== given && typeof given !== "bigint") return this.#primitive(given, key);
    const encoded = depth ? this.#host?.encoder?.(given) : undefined;
    const isEncoded = encoded !== undefined && encoded !== given;
    let value = isEncoded ? encoded : given;
    const bytes = bytesIn(value);
    if (bytes) return bytes;
    if (!isEncoded && typeof value.toJSON === "function") value = value.toJSON(`${key}`);
    if (value === null && kindOf(given) === "Date" && !isEncoded) this.#warn("an invalid Date", key);
    if (typeof value !== "object" || value === null) return this.#primitive(value, key);
    if (depth > DEPTH_MAX) throw new TypeError("The client cannot send a value that contains itself, or is nested so deeply.");
    return Array.isArray(value) ? this.#list(value, depth + 1) : this.#object(value, key, depth + 1);
  }

  #primitive(value: unknown, key: string | number): unknown {
    if (typeof value === "string") return value[0] === "\0" ? this.#fromNul(value) : value;
    if (typeof value === "bigint") throw new TypeError("The client cannot send a BigInt. Convert it first, or in the client's `encoder`.");
    if (typeof value !== "function" && typeof value !== "symbol") return value;
    this.#warn(`a value of type ${kindOf(value)}`, key);
    return undefined;
  }

  #list(values: unknown[], depth: number): unknown[] {
    const copy = [];
    for (let index = 0; index < values.length; index++) copy.push(this.convert(values[index], index, depth) ?? null);
    return copy;
  }

  /** Return a Map, in which no name has a special meaning. */
  #object(value: Kwargs, key: string | number, depth: number): unknown {
    const kind = kindOf(value);
    if (BOXED.test(kind)) return this.#primitive(value.valueOf(), key);
    if (!CARRIED.test(kind)) this.#warn(`a value of type ${kind}`, key === "" ? "kwargs" : key);
    const copy = new Map<string, unknown>();
    for (const name of Object.keys(value)) {
      const converted = this.convert(value[name], name, depth);
      if (converted !== undefined) copy.set(name, converted);
    }
    return copy;
  }

  #warn(what: string, key: string | number): void {
    this.#host?.warn(`The client cannot send ${what}, at the key "${key}". The message is sent without its content. Convert it first.`, what);
  }
}

function binaryInPayload(text: string): Uint8Array {
  try {
    return fromBase64(text.slice(1));
  } catch {
    throw new TypeError("A string that starts with NUL must continue with base64. Pass a Uint8Array.");
  }
}

/** The client keeps metadata and login data in JSON's form. Any other string is a name, which the router judges. */
function binaryInHead(text: string): unknown {
  try {
    return fromBase64(text.slice(1));
  } catch {
    return text;
  }
}

export function payloadToSend(args: Args, kwargs: Kwargs, host?: Host): unknown[] {
  if (!Array.isArray(args)) throw new TypeError("Pass the arguments as an array.");
  const conversion = new Conversion(binaryInPayload, host);
  const positional = conversion.convert(args);
  const named = conversion.convert(kwargs);
  if (!(named instanceof Map)) throw new TypeError("`kwargs` must be an object.");
  return named.size ? [positional, named] : [positional];
}

export const headToSend = (head: unknown[]) => new Conversion(binaryInHead).convert(head);
