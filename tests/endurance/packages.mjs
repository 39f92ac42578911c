// Run clients of the JavaScript package. Plans and records are those of packages.py, and the input that of load.py.
import { createHmac } from "node:crypto";
import { openSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../clients/js/dist/node.js";

const WORK_MS = 20;
const shared = JSON.parse(process.argv[2]);
const file = openSync(shared.file, "a");
let sending = false;

function token(sub) {
  const claims = { iss: "endurance", aud: "wampha", sub, exp: Math.floor(Date.now() / 1000) + shared.token_s };
  const signed = [{ alg: "HS256" }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return `${signed}.${createHmac("sha256", shared.secret).update(signed).digest("base64url")}`;
}

const recorder = (name) => (what, uri = "", sender = "", number = 0, detail = null) =>
  writeSync(file, `${JSON.stringify([Number(process.hrtime.bigint() / 100_000n) / 1e4, name, what, uri, sender, number, detail])}\n`);

function start(plan) {
  const { name, urls, realm } = plan;
  const record = recorder(name);
  const note = (what, detail) => record(what, "", "", 0, detail);
  const onError = (error) => note("error", String(error));
  const client = new Client({ urls, realm, token: () => token(name), onError, heartbeatS: plan.heartbeat_s, timeoutS: plan.timeout_s });
  const attach = (uri, attachment) => attachment.ready().then(() => record("attached", uri), onError);

  let isUp = false;
  let session;
  function recordSession(what) {
    if (client.session !== session) record(what, client.session.node);
    session = client.session;
  }
  setInterval(() => recordSession("moved"), 100); // a move changes no state
  client.onState((state) => {
    recordSession(state === "connected" ? "up" : "moved");
    if (isUp) note("down", String(client.error));
    isUp = state === "connected";
  });

  for (const uri of plan.subscribes) {
    const got = ({ topic, args, cursor }) => record("got", topic, ...args.flat(), cursor ? [cursor.position, cursor.epoch] : null);
    const onMissed = () => ["missed", "attached"].forEach((what) => record(what, uri));
    attach(uri, client.subscribe(uri, got, { match: uri.endsWith(".") ? "prefix" : "exact", onMissed }));
  }
  for (const [uri, options] of Object.entries(plan.registers)) {
    const serve = ({ args: [sender, number] }) => (record("got", uri, sender, number), sleep(WORK_MS, number));
    attach(uri, client.register(uri, serve, options));
  }
  if (plan.watches) {
    const presence = client.presence(plan.watches, (users) => note("list", users));
    presence.ready().then(() => setInterval(() => sending && isUp && note("list", presence.users), 1000), onError);
  }

  function send(uri, number, request) {
    record("sent", uri, name, number);
    request().then(
      (value) => record("done", uri, name, number, value),
      (error) => record("failed", uri, name, number, { error: error.uri, message: error.message, may_have_run: error.mayHaveRun }),
    );
  }

  let number = 0;
  setInterval(() => {
    if (!sending || (plan.node && !isUp)) return;
    const args = [name, ++number];
    for (const topic of plan.publishes) send(topic, number, () => client.publish(topic, args));
    for (const [uri, repeatable] of Object.entries(plan.calls)) send(uri, number, () => client.call(uri, args, { repeatable }));
  }, 1000 * plan.period_s);
}

for (const plan of shared.clients) {
  if (plan.urls) start(plan);
  else (await import("./durable.mjs")).startDurable(plan, recorder(plan.name), () => sending);
}
createInterface({ input: process.stdin })
  .on("line", () => (sending = !sending))
  .on("close", () => process.exit(0));
