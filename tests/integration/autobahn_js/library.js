// Load the AutobahnJS of a plan, and build its connections. A plan is a program's first argument; see scene.py.
"use strict";

const { readFileSync } = require("node:fs");
const { createRequire } = require("node:module");
const { join } = require("node:path");
const { createInterface } = require("node:readline");

const plan = JSON.parse(process.argv[2]);
const requireInstalled = createRequire(join(plan.modules, "index.js"));
const tls = Object.fromEntries(Object.entries(plan.tls ?? {}).map(([name, file]) => [name, readFileSync(file)]));
const warnings = [];

delete globalThis.WebSocket;
const autobahn = requireInstalled("autobahn");
const hasOwnWebSocket = Number.parseInt(autobahn.version) <= 20; // it then takes `tlsConfiguration`
if (!hasOwnWebSocket) {
  globalThis.WebSocket = class extends requireInstalled("ws") {
    constructor(url, protocols) {
      super(url, protocols, tls);
    }
  };
}

console.warn = (text) => String(text).startsWith("Wampha client:") && warnings.push(text);
autobahn.log.warn = () => {};

const SERIALIZERS = { json: "JSONSerializer", msgpack: "MsgpackSerializer", cbor: "CBORSerializer" };

/** Return the options of a connection in a style, which has `url` and `serializer`, or else RawSocket's `port`. */
function optionsOf({ url, serializer, port, authmethods }) {
  const serializers = serializer && [new autobahn.serializer[SERIALIZERS[serializer]]()];
  const transport = port ? { type: "rawsocket", host: "127.0.0.1", port } : { type: "websocket", url, serializers, tlsConfiguration: tls };
  return { realm: "realm1", transports: [transport], authmethods };
}

/** Let the later connections move. */
function installLayer(options) {
  createRequire(join(__dirname, "../../../clients/js/"))("@wampha/client/autobahn").install(autobahn, options);
}

/** Print the result of `start`, and then that of the function that each line of the input names. */
async function obey(start, commands) {
  console.log(JSON.stringify((await start()) ?? null));
  for await (const line of createInterface({ input: process.stdin })) console.log(JSON.stringify((await commands[line]()) ?? null));
  process.exit();
}

module.exports = { autobahn, installLayer, obey, optionsOf, plan, warnings };
