import type { Host } from "./host.js";
import type { Args, Kwargs } from "./types.js";

/** A message, or the last elements of one, in a form that only its serializer knows. "" stands for no elements. */
export type Data = string | Uint8Array<ArrayBuffer>;

/** A format of WAMP messages. json.ts has the default, and cbor.ts the other one. */
export interface Codec {
  readonly subprotocol: string;
  /** Return the last elements of a message. Throws if the client cannot send a value. */
  encodePayload(args: Args, kwargs?: Kwargs, host?: Host): Data;
  /** Return a whole message. */
  encode(head: unknown[], payload?: Data): Data;
  /** With `keepsText`, a binary value becomes WAMP's string of NUL and base64. */
  decode(message: Data, keepsText?: boolean): any[];
  /** Return the request id if the message is the ERROR for a call. */
  failedCall(message: Data): number | undefined;
  /** Add advice to the reason for a failed handshake. A browser gives no reason. */
  explain?(reason?: string): string | undefined;
}
