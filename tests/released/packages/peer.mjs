// A program for test_pairings.py: `node peer.mjs BUNDLE URLS NAME`.
import { EventEmitter, once } from "node:events";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const [bundle, urls, name] = process.argv.slice(2);
const { Client, WampError } = await import(`data:text/javascript;base64,${readFileSync(bundle, "base64")}`);
const WebSocket = createRequire(new URL("../../../clients/js/", import.meta.url))("ws");
const client = new Client({ urls: urls.split(" "), realm: "realm1", heartbeatS: 30, WebSocket, onError: (error) => console.error(String(error)) });
const tried = new Set(); // the ids of jobs
const done = new EventEmitter();

function refuse({ args }) {
  throw new WampError("app.error", args);
}

async function* count() {
  yield* [1, 2];
}

/** Fail each job once, and then notify its publisher. */
async function work({ args: [job, publisher, word] }) {
  if (!tried.has(job.id)) {
    tried.add(job.id);
    throw new WampError("app.error");
  }
  await client.publish(`done.${publisher}`, [name, word]);
}

async function visit({ args: [peer, word] }) {
  const echo = await client.call(`${peer}.echo`, [word]);
  const parts = [];
  for await (const part of client.stream(`${peer}.count`)) parts.push(part);
  const error = await client.call(`${peer}.refuse`, [word]).catch(({ uri, args }) => [uri, ...args]);
  await Promise.all([once(done, `${peer} ${word}`), client.publish(`jobs.${peer}`, [name, word])]);
  return { echo, parts, error };
}

client.subscribe(`done.${name}`, ({ args }) => done.emit(args.join(" ")));
client.register(`${name}.echo`, ({ args }) => args[0]);
for (const handler of [refuse, count, work, visit]) client.register(`${name}.${handler.name}`, handler, { concurrency: 100 });
await client.closed();
