// The client of clients/idle_python.py, written with the npm package `autobahn`.
//
//     node idle.js TRANSPORT PORT
"use strict";

const autobahn = require("autobahn");

const [transport, port] = process.argv.slice(2);
const name = `test.idle.js.${transport}`;
const events = [];
let joins = 0;

const connection = new autobahn.Connection({
  realm: "realm1",
  transports: [
    transport === "websocket"
      ? { type: "websocket", url: `ws://127.0.0.1:${port}/ws` }
      : { type: "rawsocket", host: "127.0.0.1", port: Number(port) },
  ],
  initial_retry_delay: 0.1,
});
connection.onopen = async (session) => {
  joins += 1;
  await session.subscribe("test.idle.news", ([event]) => { events.push(event); });
  await session.register(`${name}.busy`, ([seconds]) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000 * seconds);
    return "done";
  });
  await session.register(`${name}.heard`, () => [events, joins]);
};
connection.open();
