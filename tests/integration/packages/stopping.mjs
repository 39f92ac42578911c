// A user who calls and publishes until standard input ends, and then prints a report. test_real_stops.py gives the plan.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "../../../clients/js/dist/node.js";

const WebSocket = createRequire(new URL("../../../clients/js/", import.meta.url))("ws");
const plan = JSON.parse(process.argv[2]);
const tls = Object.fromEntries(Object.entries(plan.tls).map(([name, file]) => [name, readFileSync(file)]));
const headers = {};
const report = { errors: [], sent: [], refused: [], calls: [], events: [], sessions: [] };
const onError = (error) => report.errors.push(String(error));

function onCallError(number, error) {
  if (error.uri === "wamp.error.no_such_procedure") report.refused.push(number);
  else onError(error);
}

function keepCookie(response) {
  for (const cookie of response.headers["set-cookie"] ?? []) headers.cookie = cookie.split(";")[0];
}

function Socket(url, protocols) {
  return new WebSocket(url, protocols, { ...tls, headers }).on("upgrade", keepCookie);
}

const create = (login) => new Client({ urls: plan.urls, realm: "realm1", heartbeatS: 30, WebSocket: Socket, onError, ...login });

if (plan.method === "cookie") {
  const first = create({ authid: "joe", ticket: "secret" });
  await first.publish("history.login"); // the log has the cookie before this event
  await first.close();
}
const client = create({ authmethods: [plan.method] });
await client.register(`${plan.method}.note`, ({ args }) => report.calls.push(args[0])).ready();
await client.subscribe(`${plan.method}.news`, ({ args }) => report.events.push(args[0]), { onMissed() {} }).ready();
report.sessions.push(client.session.id);
console.log("ready");

const requests = [];
process.stdin.resume();
for (let number = 0; !process.stdin.readableEnded; number++) {
  report.sent.push(number);
  requests.push(client.call(`${plan.method}.note`, [number]).catch((error) => onCallError(number, error)));
  requests.push(client.publish(`${plan.method}.news`, [number], { excludeMe: false }).catch(onError));
  await sleep(20);
}
await Promise.all(requests);
report.sessions.push(client.session.id);
await client.close();
console.log(JSON.stringify(report));
