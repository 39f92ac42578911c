// A worker of the JavaScript package or of Autobahn|JS. tests/endurance/watches/timed_jobs.py has its plan and records.
import { openSync, writeSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../../clients/js/dist/node.js";

const RETRY_MS = 200;
const plan = JSON.parse(process.argv[2]);
const file = openSync(plan.file, "a");
const options = { invoke: "roundrobin", ...(plan.concurrency ? { concurrency: plan.concurrency } : {}) };

function record(what, number = 0) {
  const now = Number(process.hrtime.bigint() / 100_000n) / 1e4;
  writeSync(file, `${JSON.stringify([now, plan.name, what, number])}\n`);
}

async function work([, number, seconds]) {
  record("started", number);
  if (plan.behaviour === "crashing") throw new Error("the disk is full");
  if (plan.behaviour === "hanging") await new Promise(() => {});
  await sleep(1000 * seconds);
  record("ended", number);
}

async function serveWithPackage() {
  const client = new Client({ urls: plan.urls, realm: plan.realm });
  client.onState((state) => state === "connected" || record("left"));
  await client.register(plan.procedure, ({ args }) => work(args), options).ready();
  record("registered");
}

async function serveWithAutobahn() {
  const require = createRequire(new URL("../../integration/js/", import.meta.url));
  const autobahn = require("autobahn");
  process.on("uncaughtException", console.error); // it throws for a refused connection, and for a result after the close
  for (let turn = 0; ; turn += 1) {
    const connection = new autobahn.Connection({ url: plan.urls[turn % plan.urls.length], realm: plan.realm, max_retries: 0 });
    connection.onopen = (session) => session.register(plan.procedure, work, options).then(() => record("registered"));
    await new Promise((closed) => {
      connection.onclose = () => (closed(), true);
      connection.open();
    });
    record("left");
    await sleep(RETRY_MS);
  }
}

await (plan.is_autobahn ? serveWithAutobahn() : serveWithPackage());
