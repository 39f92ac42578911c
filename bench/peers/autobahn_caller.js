// Print the CPU time of AutobahnJS's calls without and with our layer: `node autobahn_caller.js SERIALIZER URL ROUNDS`.
// Two sessions in this process take turns. Each calls its own procedure, so a call's time includes both sides.
"use strict";

const { createRequire } = require("node:module");
const { join } = require("node:path");

const IN_FLIGHT = 20; // calls
const TURNS = 250; // of each session, in one round
const SERIALIZERS = { JSON: "JSONSerializer", MessagePack: "MsgpackSerializer" };

const [serializer, url, rounds] = process.argv.slice(2);
const requireInstalled = createRequire(join(__dirname, "../../tests/integration/js/"));
const requireOwn = createRequire(join(__dirname, "../../clients/js/"));
globalThis.WebSocket = requireInstalled("ws");
const autobahn = requireInstalled("autobahn");

/** Return a function that makes one call. */
async function connect(name) {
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
  const procedure = `p${process.pid}.${name}`;
  await session.register(procedure, ([value]) => value);
  return () => session.call(procedure, ["x".repeat(50)]);
}

/** Return the CPU time of one call, in microseconds. */
async function takeTurn(call) {
  const began = process.cpuUsage();
  await Promise.all(Array.from({ length: IN_FLIGHT }, call));
  const { user, system } = process.cpuUsage(began);
  return (user + system) / IN_FLIGHT;
}

async function measureRound(calls) {
  const spent = { plain: 0, layer: 0 };
  for (let turn = 0; turn < TURNS; turn++) {
    for (const name of Object.keys(spent)) spent[name] += (await takeTurn(calls[name])) / TURNS;
  }
  return spent;
}

async function main() {
  const plain = await connect("plain");
  requireOwn("@wampha/client/autobahn").install(autobahn, { heartbeatS: 2 });
  const calls = { plain, layer: await connect("layer") };
  await measureRound(calls); // it warms up
  const times = { plain: [], layer: [] };
  for (let round = 0; round < Number(rounds); round++) {
    const spent = await measureRound(calls);
    times.plain.push(spent.plain);
    times.layer.push(spent.layer);
  }
  console.log(JSON.stringify(times));
  process.exit();
}

main();
