// Print each ordered event that the JavaScript package delivers, as one line. The arguments are the nodes' URLs.
import { Client } from "../../../clients/js/dist/node.js";

const client = new Client({ urls: process.argv.slice(2), realm: "realm1", shuffle: true });
await client.subscribe("orders.new", (event) => console.log(event.args[0]), { onMissed: () => console.log("missed") }).ready();
console.log("ready");
