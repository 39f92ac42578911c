// The backend of package.py, on Autobahn|JS. Its default is to publish without `acknowledge`.
import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(new URL("../../../integration/js/", import.meta.url));
const autobahn = require("autobahn");

const TOPIC = "device.all.news";
const plan = JSON.parse(process.argv[2]);
const login = { realm: "app", authmethods: ["ticket"], authid: plan.name, onchallenge: () => plan.password };
const connection = new autobahn.Connection({ url: plan.url, max_retries: -1, max_retry_delay: 1, ...login });
const names = (length) => Array.from({ length }, () => randomUUID());
const block = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 200);

function act(args) {
  const [action, size] = args.slice(-2);
  const { session } = connection;
  console.log("ran");
  if (action === "result") return "x".repeat(size);
  if (action === "crash") process.exit(1);
  if (action === "error") throw new autobahn.Error("app.error", ["x".repeat(size)]);
  if (action === "event") session.publish(TOPIC, ["x".repeat(size)]);
  if (action === "names") session.publish(TOPIC, [1], {}, { eligible_authid: names(size) });
  if (action === "meta") session.publish(TOPIC, [1], {}, { _note: "x".repeat(size) });
  if (action === "slow") names(size).forEach((name) => session.publish(`slow.${name}`));
  return 1;
}

function parts([count, size], _kwargs, details) {
  console.log("ran");
  for (let part = 0; part < count; part += 1) details.progress(["x".repeat(size)]);
}

connection.onopen = async (session) => {
  await session.subscribe("device.toaster.state", block);
  const handlers = { "api.read.act": act, "work.report": act, "api.read.parts": parts, "api.order": () => sleep(500, 1) };
  for (const [name, handler] of Object.entries(handlers)) {
    await session.register(name, handler, { invoke: "roundrobin", concurrency: 20 });
  }
  console.log("ready");
};
connection.onclose = () => void console.log("lost");
connection.open();
