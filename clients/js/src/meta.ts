// Metadata: the custom options of a call or publication, which the router forwards as details.
import type { Host } from "./host.js";
import { encodePayload } from "./json.js";
import type { Kwargs, Sender } from "./types.js";

const CHARACTERS_MAX = 16 << 10; // a node refuses a request whose options exceed `limits.options_bytes_max`
const DEPTH_MAX = 16; // or `limits.nesting_depth_max`
const CUSTOM = /^_(?!(acknowledge|retain|publication|key|delay_s)$)/; // the others are the router's

/** Throw if no base64 follows a NUL. In options, such a string would end the session. */
const checkBinary = (_: string, value: any) => (typeof value === "string" && value[0] === "\0" ? `\0${btoa(atob(value.slice(1)))}` : value);
const depthOf = (value: any): number => (Object(value) === value ? 1 + Math.max(0, ...Object.values(value).map(depthOf)) : 0);

/** Return the metadata among the details of a call or event. */
export function metaOf(details?: Kwargs): Kwargs {
  const meta: Kwargs = {};
  for (const name in details) if (CUSTOM.test(name) && name !== "__proto__") meta[name] = details[name];
  return meta;
}

/** Return the property `forwardFor` of a call or event, if it has one. */
export function sendersOf(details?: Kwargs): { forwardFor?: Sender[] } {
  const senders: Kwargs[] | undefined = details?.forward_for;
  return senders ? { forwardFor: senders.map(({ session, authid, authrole }) => ({ session, authid, role: authrole })) } : {};
}

/** Return the property `firstTime` of an event or job, if it has one. */
export function firstTimeOf(details?: Kwargs): { firstTime?: Date } {
  const timeMs: number | undefined = details?.x_first_ms;
  return timeMs === undefined ? {} : { firstTime: new Date(timeMs) };
}

/** Return a copy with only JSON's types. Warn of each entry that the client cannot send, and omit it. */
export function optionsOf(meta: Kwargs, host: Host): Kwargs {
  const options: Kwargs = {};
  let room = CHARACTERS_MAX;
  for (const name of Object.keys(meta)) {
    try {
      const text = encodePayload([meta[name]], {}, host);
      const [value] = JSON.parse(text, checkBinary);
      const size = name.length + text.length;
      if (!CUSTOM.test(name)) throw new Error("Use a name that starts with _, and is not the router's.");
      if (size > room || depthOf(value) > DEPTH_MAX) throw new Error("The limits are 16 KiB and 16 levels.");
      room -= size;
      options[name] = value;
    } catch (error) {
      host.warn(`\`meta\` is sent without ${JSON.stringify(name)}. ${error}`);
    }
  }
  return options;
}
