// Print the first times of a topic's events: those that its history has, and then that of one live event.
import { Client } from "../../../clients/js/dist/node.js";

const [url, topic, count] = process.argv.slice(2);
const client = new Client({ urls: [url], realm: "realm1" });
const { promise: arrived, resolve } = Promise.withResolvers();
const times = [];
const take = ({ firstTime }) => times.push(firstTime?.getTime() ?? null) > Number(count) && resolve();
await client.subscribe(topic, take, { rewind: Number(count) }).ready();
console.log("subscribed");
await arrived;
console.log(JSON.stringify(times));
await client.close();
