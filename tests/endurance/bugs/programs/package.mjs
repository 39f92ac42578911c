// The program of package.py, on the JavaScript package.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, WampError } from "../../../../clients/js/dist/node.js";

const TOPIC = "device.all.news";
const plan = JSON.parse(process.argv[2]);
const client = new Client({ urls: [plan.url], realm: "app", authid: plan.name, ticket: plan.password, onError: console.error });
const names = (length) => Array.from({ length }, () => randomUUID());
const block = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);

async function publish(...args) {
  try {
    await client.publish(...args);
  } catch (error) {
    throw new WampError(`app.${error.uri}`); // the package would hide the router's URI from the caller
  }
}

async function act({ args }) {
  const [action, size] = args.slice(-2);
  console.log("ran");
  if (action === "result") return "x".repeat(size);
  if (action === "crash") process.exit(1);
  if (action === "error") throw new WampError("app.error", ["x".repeat(size)]);
  if (action === "event") await publish(TOPIC, ["x".repeat(size)]);
  if (action === "names") await publish(TOPIC, [1], { eligibleAuthid: names(size) });
  if (action === "meta") await publish(TOPIC, [1], { meta: { _note: "x".repeat(size) } });
  if (action === "slow") await Promise.all(names(size).map((name) => publish(`slow.${name}`)));
  return 1;
}

async function* parts({ args: [count, size] }) {
  console.log("ran");
  for (let part = 0; part < count; part += 1) yield "x".repeat(size);
}

async function serve() {
  await client.subscribe("device.toaster.state", block).ready();
  const handlers = { "api.read.act": act, "work.report": act, "api.read.parts": parts, "api.order": () => sleep(500, 1) };
  for (const [name, handler] of Object.entries(handlers)) {
    await client.register(name, handler, { invoke: "roundrobin", concurrency: 20 }).ready();
  }
}

async function report(request) {
  try {
    await request;
  } catch (error) {
    console.log("outcome", error.uri);
    throw error;
  }
  console.log("outcome passed");
}

async function stream() {
  const received = [];
  for await (const part of client.stream("api.read.parts", plan.args)) received.push(part.length);
  if (received.length !== plan.args[0]) throw new WampError("app.incomplete");
}

async function use() {
  const call = () => report(client.call("api.read.act", plan.args, plan.options));
  for (const topic of plan.topics) client.subscribe(topic, () => {});
  if (plan.how === "reload") {
    await client.subscribe("room_list", () => {}, { onMissed: call }).ready();
  } else {
    await Promise.allSettled(Array.from({ length: plan.count }, () => (plan.how === "stream" ? report(stream()) : call())));
  }
}

client.onState((state) => state === "reconnecting" && console.log("lost"));
await (plan.how ? use() : serve());
console.log("ready");
