// Decode CBOR to the values that the router gives to a JSON client.
// The router forwards a CBOR sender's bytes unchanged. No valid item may throw here, or one sender could disconnect all receivers.
import { type TagDecodeControl, Token, Tokenizer, tokensToObject, Type } from "cborg";

import { toBase64 } from "./json.js";

// First bytes of items (RFC 8949, appendix B).
const [CHUNKED_BYTES, CHUNKED_STRING] = [0x5f, 0x7f];
const [FIRST_SIMPLE, FALSE, UNDEFINED, LONG_SIMPLE] = [0xe0, 0xf4, 0xf7, 0xf8];
const DAY_S = 86_400;

const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
const asText = (bytes: Uint8Array) => `\0${toBase64(bytes)}`;

/** Spell a time as Python does, with microseconds. A `Date` has only milliseconds. */
function dateText(seconds: number): string {
  const whole = Math.floor(seconds);
  const microseconds = Math.round((seconds - whole) * 1e6);
  if (microseconds === 1e6) return dateText(whole + 1);
  const fraction = microseconds ? `.${String(microseconds).padStart(6, "0")}` : "";
  return new Date(whole * 1000).toISOString().replace(".000", fraction);
}

/** Spell a decimal fraction as Python does. */
function decimalText([exponent, mantissa]: [number, number | bigint]): string {
  const sign = mantissa < 0 ? "-" : "";
  const digits = `${mantissa}`.slice(sign.length);
  const power = Number(exponent) + digits.length - 1; // of the first digit
  if (exponent > 0 || power < -6) return `${sign}${digits.replace(/^(.)(.+)/, "$1.$2")}E${power < 0 ? "" : "+"}${power}`;
  if (exponent === 0) return sign + digits;
  const padded = digits.padStart(1 - exponent, "0");
  return `${sign}${padded.slice(0, exponent)}.${padded.slice(exponent)}`;
}

/** A tag's number -> a function that converts its content. Each other tag stands for its content. */
const TAGS: Record<number, (content: any) => unknown> = {
  1: dateText,
  2: (bytes) => BigInt(`0x0${hex(bytes)}`),
  3: (bytes) => -1n - BigInt(`0x0${hex(bytes)}`),
  4: decimalText,
  30: ([numerator, denominator]) => (denominator === 1 ? `${numerator}` : `${numerator}/${denominator}`),
  37: (bytes) => hex(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-"),
  100: (days) => dateText(days * DAY_S).slice(0, 10),
};

function tagDecoder(convert: (content: unknown) => unknown) {
  return (read: TagDecodeControl) => {
    const content = read();
    try {
      return convert(content);
    } catch {
      return content; // it does not fit its tag
    }
  };
}

const OPTIONS = {
  useMaps: true, // keys may have any type
  allowBigInt: true,
  tags: Object.fromEntries(Object.entries(TAGS).map(([tag, convert]) => [tag, tagDecoder(convert)])),
};

/** A tokenizer that also reads the items that cborg refuses: strings in chunks, simple values, and unknown tags. */
class CompleteTokenizer extends Tokenizer {
  override next(): Token {
    for (;;) {
      const first = this.data[this._pos];
      if (first === CHUNKED_BYTES) return new Token(Type.bytes, Uint8Array.from(this.#chunks().flatMap((chunk) => Array.from(chunk))));
      if (first === CHUNKED_STRING) return new Token(Type.string, this.#chunks().join(""));
      if ((first >= FIRST_SIMPLE && first < FALSE) || first === UNDEFINED || first === LONG_SIMPLE) {
        this._pos += first === LONG_SIMPLE ? 2 : 1;
        return new Token(Type.null, null);
      }
      const token = super.next();
      if (token.type !== Type.tag || token.value in TAGS) return token;
    }
  }

  #chunks(): any[] {
    this._pos++;
    const chunks = [];
    for (let token = super.next(); token.type !== Type.break; token = super.next()) chunks.push(token.value);
    return chunks;
  }
}

function keyText(key: unknown): string {
  if (typeof key === "string") return key;
  if (typeof key === "bigint") return `${key}`;
  const value = plain(key, true);
  return typeof value === "string" ? value : JSON.stringify(value);
}

function objectOf(map: Map<unknown, unknown>, keepsText: boolean): object {
  const object: Record<string, unknown> = {};
  for (const [key, each] of map) {
    const name = keyText(key);
    const value = plain(each, keepsText);
    if (name === "__proto__") Object.defineProperty(object, name, { value, configurable: true, enumerable: true, writable: true });
    else object[name] = value;
  }
  return object;
}

function plain(value: unknown, keepsText: boolean): any {
  if (typeof value === "string") return value[0] === "\0" ? plain(new TextEncoder().encode(value), keepsText) : value;
  if (typeof value === "bigint") return Number(value);
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map((each) => plain(each, keepsText));
  if (value instanceof Map) return objectOf(value, keepsText);
  return keepsText ? asText(value as Uint8Array) : value;
}

/** Decode a message. With `keepsText`, a binary value becomes WAMP's string of NUL and base64. */
export function decode(message: Uint8Array, keepsText = false): any[] {
  return plain(tokensToObject(new CompleteTokenizer(message, OPTIONS), OPTIONS), keepsText);
}
