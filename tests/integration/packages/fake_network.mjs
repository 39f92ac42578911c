// A virtual clock and fake sockets for the JavaScript client. A check plays the nodes.
import { Client } from "../../../clients/js/dist/readable.js";

export const timers = new Set();
let nowMs = 0;

function addTimer(action, delayMs, repeats) {
  const timer = { action, delayMs, repeats, dueMs: nowMs + delayMs };
  timers.add(timer);
  return timer;
}

globalThis.setTimeout = (action, delayMs) => addTimer(action, delayMs, false);
globalThis.setInterval = (action, delayMs) => addTimer(action, delayMs, true);
globalThis.clearTimeout = globalThis.clearInterval = (timer) => timers.delete(timer);
performance.now = () => nowMs;

export async function wait(seconds) {
  await new Promise(setImmediate);
  for (let step = 0; step < seconds * 10; step++) {
    nowMs += 100;
    for (const timer of timers) {
      if (timer.dueMs > nowMs) continue;
      timer.dueMs += timer.delayMs;
      if (!timer.repeats) timers.delete(timer);
      timer.action();
    }
    await new Promise(setImmediate);
  }
}

class FakeSocket extends EventTarget {
  readyState = 0;
  onaccept = null;
  sent = [];
  isClosed = false;

  send(text) {
    this.sent.push(text);
  }

  /** Remove and return the sent messages. */
  take() {
    return this.sent.splice(0).map((text) => JSON.parse(text));
  }

  close() {
    this.isClosed = true;
  }

  receive(...message) {
    this.dispatchEvent(new MessageEvent("message", { data: JSON.stringify(message) }));
  }

  async admit(details = {}) {
    this.readyState = 1;
    this.dispatchEvent(new Event("open"));
    await wait(0);
    this.receive(2, 1, details);
    await wait(0);
  }
}

/** Start a client whose connections get no answer until the check gives one. A browser's have no `stage`. */
export async function start(nodes, { stage = "connecting", ...options } = {}) {
  const sockets = [];
  class WebSocket extends FakeSocket {
    constructor(url) {
      super();
      sockets.push(Object.assign(this, { url, stage }));
    }
  }
  const client = new Client({ urls: [...nodes].map((node) => `ws://${node}/`), realm: "realm1", shuffle: true, WebSocket, ...options });
  const live = () => sockets.filter((each) => !each.isClosed);
  const failOver = async () => {
    live()[0].dispatchEvent(new Event("error"));
    while (!live().length) await wait(0.1);
  };
  await wait(0);
  return { client, sockets, live, failOver, tried: () => sockets.map(({ url }) => new URL(url).host).join("") };
}

export async function run(checks) {
  for (const [name, check] of Object.entries(checks)) {
    console.log(name);
    timers.clear();
    await check();
  }
}
