// Clients of examples/failover with autobahn-js or wampy.js. tests/chaos/followers.py describes the plan and the records.
import { openSync, writeSync } from "node:fs";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

import { Client, viaAutobahn, viaWampy } from "../../../examples/failover/failover.js";

const require = createRequire(new URL("../../integration/js/", import.meta.url));
globalThis.WebSocket = class extends require("websocket").w3cwebsocket {
  send(data) {
    if (this.readyState === 1) super.send(data);
  }
};
console.warn = () => {}; // autobahn-js reports every closed connection

const plan = JSON.parse(process.argv[2]);
const login = { realm: plan.realm, authid: plan.library, authmethods: ["ticket"] };

// The first client uses JSON, the second CBOR, and the third MessagePack.
function library(place) {
  const name = ["Json", "Cbor", "Msgpack"][place] + "Serializer";
  if (plan.library === "wampy.js") {
    const serializer = new (require(`wampy/${name}.js`)[name])();
    return viaWampy(require("wampy").Wampy, { ...login, onChallenge: () => "secret", ws: require("ws"), serializer });
  }
  const autobahn = require("autobahn");
  const serializers = [new autobahn.serializer[name.replace("Json", "JSON").replace("Cbor", "CBOR")]()];
  return viaAutobahn(autobahn, { ...login, onchallenge: () => "secret", serializers });
}

function recorder(name) {
  const file = openSync(`${plan.directory}/${name}.jsonl`, "a");
  return (...record) => writeSync(file, JSON.stringify(record) + "\n");
}

function start({ name, urls }, place) {
  const client = new Client(), record = recorder(name), now = () => Date.now() / 1000;
  for (const [topic, match] of plan.feeds) {
    const record = recorder(`${name}@${topic}`);
    const onEvent = ({ topic, args, cursor }) => record("event", topic, ...args, cursor.position, cursor.epoch);
    client.follow(topic, { match, onEvent, onMissed: () => record("missed", now()), cursor: plan.cursor }).then(() => record("live"));
  }
  const failed = (error) => record("error", error.uri ?? error.stack, error.message);
  async function onJoin(session) {
    if (plan.registers) await session.register(`test.${name.replace(/\W/g, "_")}`, () => {});
    record("joined", now());
  }
  client.run(urls, library(place), { onJoin }).catch(failed);
  let sent = 0;
  return {
    publish(topic, count) {
      for (const end = sent + count; sent < end; sent++) {
        const number = sent;
        record("sent", number, topic, now());
        client.publish(topic, name, number).then((id) => record("acknowledged", number, id), failed);
      }
    },
    call(procedure, repeatable) {
      client[repeatable ? "callRepeatable" : "call"](procedure, name).then((result) => record("result", result), failed);
    },
  };
}

const clients = plan.clients.map(start);
for await (const line of createInterface({ input: process.stdin })) {
  const [action, ...args] = JSON.parse(line);
  for (const client of clients) client[action](...args);
}
process.exit();
