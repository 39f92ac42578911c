// The checks of test_serializers.py for JavaScript: `node serializers.mjs CHECK URL [ARGUMENT]`.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Result, WampError } from "../../../clients/js/dist/node.js";
import { cbor } from "../../../clients/js/dist/wampha-cbor.js";

const [name, url, argument] = process.argv.slice(2);
const clients = [];
const warnings = [];
console.warn = (message) => warnings.push(message);

function create(options) {
  clients.push(new Client({ urls: [url], realm: "realm1", ...options }));
  return clients.at(-1);
}

/** Return a JSON client and a CBOR client. */
const pair = (options) => [create(options), create({ ...options, serializer: cbor })];

let seed = 153;
const below = (limit) => (seed = (seed * 48_271) % 2_147_483_647) % limit;
const oneOf = (values) => values[below(values.length)];
const some = (draw) => Array.from({ length: below(5) }, draw);
const bytes = () => Uint8Array.from({ length: oneOf([0, 1, 23, 24, 300, 9000]) }, () => below(256));
const text = () => some(() => oneOf(["a", "ü", "😀", '"', "\\", "[", "\n", "\ufeff", "a\0", "x".repeat(300)])).join("");

class Point {
  x = 1;
}

const LEAVES = [
  () => oneOf([null, undefined, true, false, 0, -0, -1, 0.1, 1e-300, 2 ** 32, 2 ** 53 - 1, -(2 ** 53), 1e20, 1e300]),
  () => below(2 ** 30) / oneOf([1, -1, 7]),
  () => oneOf([new Date(below(2 ** 30)), new Point(), new Set([1]), Object("boxed"), Object(1), { toJSON: (key) => key }, "\0AQI="]),
  () => oneOf([Buffer.from(bytes()), bytes().buffer, new DataView(new Uint8Array([1, 2, 3]).buffer, 1), new Map([[1, 2]]), Math.abs]),
  bytes,
  text,
];

function draw(depth = 0) {
  const kind = depth < 3 ? below(4) : 0;
  if (kind < 2) return oneOf(LEAVES)();
  if (kind === 2) return some(() => draw(depth + 1));
  return Object.fromEntries(some(() => [oneOf([text(), "__proto__", "constructor", "7"]), draw(depth + 1)]));
}

/** Also compare the order of keys. */
function assertSame(actual, expected) {
  assert.deepEqual(actual, expected);
  assert.equal(JSON.stringify(actual), JSON.stringify(expected));
}

const checks = {
  async drawnValues() {
    const encoder = (value) => (value instanceof Set ? [...value] : undefined);
    for (const [round, options] of [{}, { encoder }, { binary: "string" }].entries()) {
      const both = pair(options);
      let seen;
      const echo = ({ args, kwargs }) => new Result(...(seen = [args, kwargs]));
      await Promise.all(both.map((client, index) => client.register(`echo.${round}.${index}`, echo).ready()));
      for (let count = 0; count < 60; count++) {
        const [args, kwargs] = [some(draw), { value: draw(), always: 1 }];
        const outcomes = [];
        for (const caller of both) {
          for (const callee of [0, 1]) outcomes.push([await caller.call(`echo.${round}.${callee}`, args, { kwargs }), seen]);
        }
        for (const outcome of outcomes) assertSame(outcome, outcomes[0]);
      }
    }
  },

  async badValues() {
    const cycle = [];
    cycle.push(cycle);
    for (const client of pair()) {
      for (const value of [1n, cycle]) await assert.rejects(client.publish("news", [value]), TypeError);
      await assert.rejects(client.publish("news", [], { kwargs: { toJSON: () => 1 } }), TypeError);
      await assert.rejects(client.publish("news", ["\0x!"]), /base64/);
      await client.publish("news", [new Map(), new Date(NaN), () => {}]);
      assert.equal(warnings.splice(0).length, 3);
      await client.register("fail", () => Promise.reject(new WampError("app.failed", [new Uint8Array([1])], { a: 1 }))).ready();
      await assert.rejects(client.call("fail"), { uri: "app.failed", args: [new Uint8Array([1])], kwargs: { a: 1 } });
      await client.close();
    }
    assert.throws(() => create({ serializer: "cbor" }), /@wampha\/client\/cbor/);
  },

  /** The argument is the number of events that another library has stored. */
  async foreignValues() {
    const received = [];
    for (const client of pair()) {
      const events = [];
      client.subscribe("kept.foreign", ({ args }) => events.push(args), { rewind: Number(argument) });
      while (events.length < argument) await sleep(5);
      received.push(events);
    }
    assertSame(received[1], received[0]);
  },

  /** The argument is the size of a message that needs longer than the heartbeat allows. */
  async slowUpload() {
    const client = create({ serializer: cbor, heartbeatS: 0.5 });
    const { id } = await client.ready();
    await client.publish("news", [new Uint8Array(Number(argument))]);
    assert.equal(client.session.id, id);
  },

  async noCbor() {
    await assert.rejects(create({ serializer: cbor, timeoutS: 1 }).ready(), /The router has not accepted CBOR/);
  },
};

await checks[name]();
await Promise.all(clients.map((client) => client.close()));
