// Check session ids and `authextra` in the JavaScript client. test_login_data_in_javascript.py gives the node's URL.
import assert from "node:assert/strict";
import { inspect } from "node:util";

import { Client } from "../../../clients/js/dist/node.js";

const clients = [];
const asked = [];
const warnings = [];
console.warn = (message) => warnings.push(message);

async function connect(options) {
  const client = new Client({ urls: [process.argv[2]], realm: "realm1", ...options });
  clients.push(client);
  await client.ready();
  return client;
}

function authenticate({ args: [, , { authextra }] }) {
  asked.push(authextra);
  return { role: "user", pubkey: authextra?.pubkey, extra: { token: "confidential" } };
}

const backend = await connect();
await backend.register("authenticate", authenticate).ready();
assert.deepEqual(backend.session.extra, {});

const authextra = { device: "phone", key: new Uint8Array([1, 2]) };
const ann = await connect({ authid: "ann", ticket: "secret", authextra });
assert.deepEqual(asked.pop(), authextra);
assert.deepEqual(ann.session.extra, { token: "confidential" });
assert.doesNotMatch(inspect(ann.session) + JSON.stringify(ann.session), /confidential/);

await connect({ authid: "bob", privateKey: "07".repeat(32), authextra: { device: "phone", pubkey: "other" } });
assert.equal(asked.at(-1).device, "phone");
assert.match(asked.at(-1).pubkey, /^[\da-f]{64}$/);

assert.deepEqual(warnings, []);
for (const unusable of ["phone", ["phone"], { size: 1n }]) {
  await connect({ authid: "ann", ticket: "secret", authextra: unusable });
  assert.deepEqual(asked.pop() ?? {}, {});
  assert.match(warnings.pop(), /`authextra` must/);
}

for (const [prefix, expected] of [["told", ann.session.id], ["untold", undefined]]) {
  const seen = [];
  await backend.register(`${prefix}.who`, (call) => void seen.push(call.callerSession)).ready();
  await backend.subscribe(`${prefix}.news`, (event) => seen.push(event.publisherSession)).ready();
  await ann.publish(`${prefix}.news`);
  await ann.call(`${prefix}.who`);
  assert.deepEqual(seen, [expected, expected]);
}

await Promise.all(clients.map((client) => client.close()));
