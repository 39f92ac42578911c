// The JavaScript form of library_client.py: `node library_client.js wampha|autobahn SERIALIZER URL`.
"use strict";

const assert = require("node:assert/strict");
const { readFileSync } = require("node:fs");
const { createRequire } = require("node:module");
const { join } = require("node:path");
const { createInterface } = require("node:readline");

const PROCEDURE = `echo.p${process.pid}`;
const SERIALIZERS = { json: "JSONSerializer", cbor: "CBORSerializer", msgpack: "MsgpackSerializer" };

const [library, serializer, url] = process.argv.slice(2);
const requireInstalled = createRequire(join(__dirname, "../../tests/integration/js/"));
const requireOwn = createRequire(join(__dirname, "../../clients/js/"));

async function joinWampha() {
  const { Client } = requireOwn("@wampha/client");
  const client = new Client({ urls: [url], realm: "realm1", serializer: requireOwn("@wampha/client/cbor")[serializer] });
  await client.register(PROCEDURE, ({ args }) => args[0]).ready();
  return { publish: (value) => client.publish("news", [value]), call: (value) => client.call(PROCEDURE, [value]) };
}

async function joinAutobahn() {
  globalThis.WebSocket = requireInstalled("ws");
  const autobahn = requireInstalled("autobahn");
  const serializers = [new autobahn.serializer[SERIALIZERS[serializer]]()];
  const connection = new autobahn.Connection({ url, realm: "realm1", serializers, max_retries: 0 });
  const session = await new Promise((resolve) => {
    connection.onopen = resolve;
    connection.onclose = (reason) => {
      console.error(`The connection to ${url} has ended: ${reason}`);
      process.exit(1);
    };
    connection.open();
  });
  await session.register(PROCEDURE, ([value]) => value);
  return { publish: (value) => session.publish("news", [value], {}, { acknowledge: true }), call: (value) => session.call(PROCEDURE, [value]) };
}

const revive = (_key, value) => (typeof value === "string" && value[0] === "\0" ? Buffer.from(value.slice(1), "base64") : value);

/** Libraries return binary values as a Buffer or a Uint8Array. */
const comparable = (value) => (value.data ? { ...value, data: Buffer.from(value.data) } : value);

async function main() {
  const actions = await { wampha: joinWampha, autobahn: joinAutobahn }[library]();
  let value;
  for await (const line of createInterface({ input: process.stdin })) {
    const [, command, argument] = /^(\w+) (.*)$/.exec(line);
    if (command === "load") {
      value = JSON.parse(readFileSync(argument, "utf8"), revive);
      assert.deepEqual(comparable(await actions.call(value)), value);
    } else {
      for (let count = 0; count < Number(argument); count++) await actions[command](value);
    }
    console.log("done");
  }
  process.exit();
}

main();
