// Clients of the JavaScript package. tests/chaos/followers.py describes the plan and the records.
import { once } from "node:events";
import { openSync, writeSync } from "node:fs";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";

import { Client } from "../../../clients/js/dist/node.js";

const plan = JSON.parse(process.argv[2]);
const now = () => Date.now() / 1000;

function recorder(name) {
  const file = openSync(`${plan.directory}/${name}.jsonl`, "a");
  return (...record) => writeSync(file, JSON.stringify(record) + "\n");
}

function start({ name, urls }) {
  const record = recorder(name);
  const failed = (error) => record("error", error.uri ?? null, error.message, error.mayHaveRun ?? null);
  function token() {
    record("token");
    const socket = connect(plan.token_port, "127.0.0.1");
    socket.write(plan.library);
    return text(socket);
  }
  const login = plan.token_port ? { token } : plan.anonymous ? {} : { authid: plan.library, ticket: "secret" };
  const client = new Client({ urls, realm: plan.realm, heartbeatS: plan.heartbeat_s, movable: plan.movable, onError: failed, ...login });
  client.onState((state) => (state === "connected" ? record("joined", now()) : record("state", state)));
  for (const [topic, match] of plan.feeds) {
    const record = recorder(`${name}@${topic}`);
    const onEvent = ({ topic, args, cursor }) => record("event", topic, ...args, cursor?.position, cursor?.epoch);
    const onMissed = plan.omits_on_missed ? undefined : () => record("missed", now());
    const { cursor, rewind } = plan;
    client.subscribe(topic, onEvent, { match, onMissed, cursor, rewind }).ready().then(() => record("live"), () => {});
  }
  if (plan.presence) client.presence(plan.presence, (users, { joined, left }) => record("users", users, joined, left));
  async function* download() {
    for (;;) yield "x".repeat(300_000);
  }
  async function answer({ args, signal }) {
    if (args[0] === "download") return download();
    if (args[0] === "hang") await once(signal, "abort").then(() => record("interrupted"));
    return name;
  }
  if (plan.registers) client.register(`test.${name}`, answer);
  let sent = 0;
  return {
    close: () => client.close(),
    show_session: () => record("session", client.session.id, client.session.url),
    publish(topic, count) {
      for (const end = sent + count; sent < end; sent++) {
        const number = sent;
        record("sent", number, topic, now());
        client.publish(topic, [name, number]).then((id) => record("acknowledged", number, id), failed);
      }
    },
    call(procedure, repeatable, timeoutS) {
      client.call(procedure, [name], { repeatable, timeoutS }).then((result) => record("result", result), failed);
    },
  };
}

const clients = plan.clients.map(start);
for await (const line of createInterface({ input: process.stdin })) {
  const [action, ...args] = JSON.parse(line);
  for (const client of clients) client[action](...args);
}
process.exit();
