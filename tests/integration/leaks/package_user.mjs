// Use the JavaScript package with ever new names: node --expose-gc package_user.mjs URL TOKEN
// Each call of `control.repeat` runs a round, and `control.count` returns a census. `package_user.py` is its twin.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readdirSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, WampError } from "../../../clients/js/dist/node.js";

const NEW_CLIENT_EVERY = 10;
const [url, token] = process.argv.slice(2);
const ignore = () => {};
const connect = (options) => new Client({ urls: [url], realm: "realm1", token: () => token, onError: ignore, proxy: false, ...options });
const fails = (request) => assert.rejects(request, WampError);

function crash(call) {
  throw new Error(call.args[0]);
}

async function* parts(call) {
  yield call.args[0];
}

async function use(client, name) {
  const payload = [name.repeat(200)];
  const subscriptions = [client.subscribe(`room.${name}`, ignore), client.presence(`room.${name}`, ignore)];
  const registrations = [client.register(`own.${name}.crash`, crash), client.register(`own.${name}.parts`, parts)];
  await client.publish(`room.${name}`, payload);
  assert.deepEqual(await client.call("api.echo", payload), payload);
  for await (const part of client.stream(`own.${name}.parts`, payload)) assert.equal(part, payload[0]);
  await fails(client.call(`own.${name}.crash`, payload));
  await fails(client.call("api.hang", payload, { timeoutS: 0.002 }));
  await fails(client.publish(`wamp.${name}`, payload));
  await fails(client.register(`wamp.${name}`, ignore).ready());
  for (const subscription of subscriptions) subscription.unsubscribe();
  for (const registration of registrations) registration.unregister();
}

async function visit(name) {
  const client = connect();
  await client.call("api.echo", [name]);
  await client.close();
  await fails(connect({ realm: name }).ready());
}

async function repeat({ args: [times] }) {
  for (let number = 0; number < times; number++) {
    const name = `n${randomBytes(8).toString("hex")}`;
    await use(client, name);
    if (number % NEW_CLIENT_EVERY === 0) await visit(name);
  }
}

async function count() {
  for (let pass = 0; pass < 4; pass++) {
    await sleep(20); // finalizers and aging caches free more in each pass
    globalThis.gc();
  }
  const { heapUsed, arrayBuffers } = process.memoryUsage();
  const timers = process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length;
  return { bytes: heapUsed + arrayBuffers, timers, descriptors: readdirSync("/proc/self/fd").length };
}

const client = connect();
const control = connect({ onError: console.error });
await control.register("control.repeat", repeat).ready();
await control.register("control.count", count).ready();
console.log("ready");
