// The entry point `@wampha/client/cbor`. No other module imports it, so a page that speaks JSON does not load it.
import { encode } from "cborg";

import { decode } from "./cbor_reading.js";
import { headToSend, payloadToSend } from "./cbor_writing.js";
import { CALL, ERROR } from "./kinds.js";
import type { Codec, Data } from "./serializer.js";
import type { Serializer } from "./types.js";

const LIST = 0x80; // plus the length, which is below 24 for a message or a payload
const CALL_ERROR = encode([ERROR, CALL]).subarray(1);
const IN_GIVEN_ORDER = { mapSorter: undefined, float64: true };
const ADVICE = "CBOR (wamp.2.cbor). Enable it there, or remove the option `serializer`.";

/** Join two encoded lists. */
function joined(head: Uint8Array, payload: Uint8Array): Data {
  const message = new Uint8Array(head.length + payload.length - 1);
  message.set(head);
  message.set(payload.subarray(1), head.length);
  message[0] += payload[0] - LIST;
  return message;
}

const codec: Codec = {
  subprotocol: "wamp.2.cbor",
  encodePayload: (args, kwargs = {}, host) => encode(payloadToSend(args, kwargs, host), IN_GIVEN_ORDER),
  encode(head, payload) {
    const start = encode(headToSend(head), IN_GIVEN_ORDER);
    return payload ? joined(start, payload as Uint8Array) : start;
  },
  decode: (message, keepsText) => decode(message as Uint8Array, keepsText),
  failedCall(message) {
    const isCallError = CALL_ERROR.every((byte, index) => message[index + 1] === byte);
    return isCallError ? decode(message as Uint8Array)[2] : undefined;
  },
  explain(reason) {
    if (!reason) return `The connection failed. If the router runs, it may not accept ${ADVICE}`;
    return /response: 400|subprotocol/.test(reason) ? `${reason}. The router has not accepted ${ADVICE}` : reason;
  },
};

/** The value for the client's option `serializer` that makes it speak [CBOR]. */
export const cbor: Serializer = codec;
