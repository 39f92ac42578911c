// Print the earlier senders of an event and of a call that cross from the second URL to the first.
import { Client } from "../../../clients/js/dist/node.js";

const hub = new Client({ urls: [process.argv[2]], realm: "realm1" });
const edge = new Client({ urls: [process.argv[3]], realm: "realm1", authid: "ann", ticket: "ann-password" });
let onEvent;
const arrived = new Promise((resolve) => (onEvent = resolve));
await hub.subscribe("site.ship1.sensor.js", onEvent).ready();
await hub.register("office.api.js", (call) => ({ senders: call.forwardFor })).ready();
await edge.publish("sensor.js");
const { senders } = await edge.call("office.api.js");
console.log(JSON.stringify([(await arrived).forwardFor, senders]));
await Promise.all([hub.close(), edge.close()]);
