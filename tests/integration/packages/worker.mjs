// The worker of test_lasting.py for JavaScript: `node worker.mjs URL`. The procedure `release` ends a handler.
import { setTimeout as sleep } from "node:timers/promises";

import { Client, WampError } from "../../../clients/js/dist/node.js";

const [starts, released, minutes] = [[], new Set(), []];

// A timer of one minute waits until "a minute" is released.
const realTimeout = setTimeout;
globalThis.setTimeout = (action, ms, ...args) => (ms === 60_000 ? void minutes.push(action) : realTimeout(action, ms, ...args));

async function untilReleased(name, signal) {
  while (!released.has(name)) await sleep(5, undefined, { signal });
}

async function* extend(name) {
  yield 1n;
  await untilReleased(name);
  yield;
}

async function* yieldOnce(name) {
  yield;
  await untilReleased(name);
}

const waiters = {}; // name -> the functions that end its handlers of `unlimited`

async function unlimited({ args: [, , name] }) {
  starts.push(name);
  if (name === "yields once") return yieldOnce(name);
  if (!released.has(name)) await new Promise((resolve) => (waiters[name] ??= []).push(resolve));
}

const UNSTARTED = {
  *generator() {
    yield;
  },
  async *forgotten() {
    yield* [];
    return extend("");
  },
  list: () => [extend("")],
  async *yielded() {
    yield extend("");
  },
};

async function work({ args: [, name, kind], signal, meta, isJob }) {
  if (kind in UNSTARTED) return UNSTARTED[kind]();
  if (kind === "request") return client.request("pump", [], { timeoutS: Number(name) });
  if (kind === "unawaited request") return [client.call("audit")];
  starts.push(name);
  if (kind === "progress") return extend(name);
  try {
    await untilReleased(name, signal);
  } catch (error) {
    if (kind !== "returns if canceled") throw error;
  } finally {
    if (kind === "slow to stop") await untilReleased(name);
  }
  if (kind === "later") throw new WampError("wampha.job.later", [30]);
  if (kind === "large") throw new WampError("app.error", ["x".repeat(100_000)]);
  if (kind === "crash") throw new TypeError("secret");
  if (kind === "meta") throw new WampError("app.meta", [meta, isJob]);
  return isJob ? 1n : name;
}

const client = new Client({ urls: [process.argv[2]], realm: "realm1", onError() {} });
client.register("work", work, { concurrency: 2 });
client.register("release", ({ args }) => {
  for (const name of args) released.add(name);
  for (const end of args.flatMap((name) => waiters[name] ?? [])) end();
  if (args.includes("a minute")) for (const action of minutes.splice(0)) action();
  return starts;
});
client.register("unlimited", unlimited);
await client.serve();
