// The JavaScript client in a page that hides, freezes and goes offline.
import assert from "node:assert/strict";

import { run, start, timers, wait } from "./fake_network.mjs";

const [HELLO, WELCOME, ABORT, ERROR, PUBLISH, PUBLISHED, SUBSCRIBED, CALL, RESULT] = [1, 2, 3, 8, 16, 17, 33, 48, 50];
const ANN = { authid: "ann", authrole: "user", authmethod: "ticket" };
let page;

delete globalThis.MessageChannel; // its messages don't follow the virtual clock

/** Start a client in a new page. */
function open(options) {
  page = new EventTarget();
  for (const name of ["addEventListener", "removeEventListener"]) globalThis[name] = page[name].bind(page);
  globalThis.document = { hidden: false };
  return start("ab", { stage: null, shuffle: false, ...options });
}

async function connect(options) {
  const scene = await open(options);
  const [socket] = scene.sockets;
  await socket.admit(ANN);
  socket.take();
  return { ...scene, socket };
}

function fire(...names) {
  for (const name of names) page.dispatchEvent(new Event(name));
  return wait(0);
}

/** Answer all heartbeats for a minute, and return their number. */
async function countBeats(socket) {
  let count = 0;
  for (let second = 0; second < 60; second++) {
    await wait(1);
    for (const [, request] of socket.take()) socket.receive(RESULT, request, {}, [{ count: count++ }]);
  }
  return count;
}

function throttle() {
  document.hidden = true;
  for (const timer of timers) if (timer.repeats) timer.dueMs += 60_000;
}

const upTo = (count) => [...Array(count).keys()];
const numbersIn = (messages) => messages.filter(([kind]) => kind === PUBLISH).map((message) => message[4][0]);

/** Queue numbered publications, and then admit the client. `outcomes` gets each id or error. */
async function withBacklog(count, details, options) {
  const scene = await open({ heartbeatS: 1000, ...options });
  const outcomes = upTo(count).map((number) => scene.client.publish("news", [number], { timeoutS: Infinity }).catch(({ uri }) => uri));
  await wait(60);
  await scene.sockets[0].admit({ ...ANN, ...details });
  return { ...scene, outcomes, socket: scene.sockets[0] };
}

await run({
  async "a throttled page beats less often, and still leaves a silent node"() {
    const { client, socket } = await connect();
    throttle();
    assert.equal(await countBeats(socket), 8);
    await wait(14);
    assert.equal(client.state, "reconnecting");
    await client.close();
    assert.equal(timers.size, 0);
  },

  async "a page that is visible again, or hidden without throttling, has its usual heartbeat"() {
    const { socket } = await connect();
    throttle();
    await countBeats(socket);
    document.hidden = false;
    await fire("visibilitychange");
    assert.equal(await countBeats(socket), 31);
    document.hidden = true;
    await fire("visibilitychange");
    assert.equal(await countBeats(socket), 30);
  },

  async "a page that wakes checks its connection at once, and gives the node its usual time"() {
    const { client, socket } = await connect();
    await fire("resume", "pageshow", "visibilitychange", "online");
    assert.deepEqual(socket.take().map(([kind]) => kind), Array(4).fill(CALL));
    await wait(5.5);
    assert.equal(client.state, "connected");
    await wait(0.5);
    assert.equal(client.state, "reconnecting");
  },

  async "only a page that was left closes when it freezes"() {
    const { live, socket } = await connect();
    await fire("pagehide", "pageshow", "freeze", "resume", "pagehide");
    assert(!socket.isClosed);
    await fire("freeze");
    assert.equal(live().length, 0);
    await fire("resume", "pageshow");
    assert.equal(live().length, 1);
  },

  async "a page that is cached during a login or a move returns with one session"() {
    for (const step of ["login", "dial", "resume"]) {
      const { client, sockets, live } = await open();
      if (step !== "login") {
        await sockets[0].admit(ANN);
        sockets[0].receive(RESULT, 0, { x_handover: 10 });
        await wait(0);
      }
      if (step !== "dial") Object.assign(sockets.at(-1), { readyState: 1 }).dispatchEvent(new Event("open"));
      await wait(0);
      if (step === "resume") sockets[0].receive(RESULT, sockets[0].take().at(-1)[1], {}, ["token"]);
      await wait(0);
      if (step !== "dial") assert.equal(sockets.at(-1).take()[0][0], HELLO);
      await fire("pagehide", "freeze");
      assert.equal(live().length, 0, step);
      await sockets.at(-1).admit(ANN); // too late
      await fire("resume", "pageshow");
      await wait(1);
      await live()[0].admit(ANN);
      assert.deepEqual([live().length, client.state], [1, "connected"], step);
    }
  },

  async "a page that was frozen for longer than a login may take logs in again"() {
    const { client, sockets, live, failOver } = await open({ urls: ["ws://a/"], ticket: "demo" });
    Object.assign(sockets[0], { readyState: 1 }).dispatchEvent(new Event("open"));
    await fire("freeze", "resume");
    sockets[0].receive(ABORT, {}, "wamp.error.timeout");
    sockets[0].isClosed = false; // until the browser reports the close
    await failOver();
    await live()[0].admit(ANN);
    assert.deepEqual([live().length, client.state], [1, "connected"]);
  },

  async "each loss is reported once"() {
    const { client, socket } = await connect();
    const got = [];
    client.subscribe("news", ({ args }) => got.push(...args), { cursor: { position: 3, epoch: "e" }, remaining: true, onMissed: () => got.push("missed") });
    socket.receive(SUBSCRIBED, socket.take()[0][1], 5);
    for (const [position, loss] of [[4, "a"], [5, "a"], [6, "b"], [7], [8]]) {
      await wait(0);
      const events = [{ publication: position, args: [position] }];
      socket.receive(RESULT, socket.take()[0][1], {}, [{ events, position, epoch: "e", missed: true, loss }]);
    }
    await wait(0);
    assert.equal(got.join(" "), "missed 4 5 missed 6 missed 7 missed 8");
  },

  async "a renewal overtakes a backlog, which keeps its order and the node's rate"() {
    const { client, socket } = await withBacklog(300, { x_rate: [20, 100], authextra: { expires_in_s: 4 } }, { token: () => "token" });
    assert.equal(await client.publish("pointer", [], { volatile: true }), 0);
    client.publish("news", [300]);
    await wait(10.1);
    const messages = socket.take();
    const renewal = messages.findIndex((message) => message[3] === "wampha.session.renew");
    assert(Math.abs(renewal - 160) < 5, `${renewal}`);
    assert.deepEqual(numbersIn(messages), upTo(301));
  },

  async "a position for the application follows a backlog, and a catch-up overtakes it"() {
    const { client, sockets } = await open({ heartbeatS: 1000 });
    client.subscribe("old", () => {}, { cursor: { position: 3, epoch: "e" } });
    for (const number of upTo(150)) client.publish("news", [number]);
    client.call("wampha.history.position");
    await sockets[0].admit({ ...ANN, x_rate: [20, 100] });
    sockets[0].receive(SUBSCRIBED, sockets[0].take()[1][1], 5);
    client.subscribe("new", () => {});
    await wait(3);
    const uris = sockets[0].take().map((message) => message[3]);
    assert.equal(uris[0], "wampha.history.resume");
    assert.deepEqual(uris.slice(-4), ["news", "wampha.history.position", "wampha.history.position", "new"]);
  },

  async "a backlog that does not end is left to the node"() {
    const { client, socket } = await withBacklog(300, { x_rate: [20, 100] });
    for (let number = 300; number < 1000; number++) {
      if (number % 20 === 0) await wait(1);
      client.publish("news", [number], { timeoutS: Infinity });
    }
    assert.deepEqual(numbersIn(socket.take()), upTo(1000));
  },

  async "a close, a link, a freeze, new limits and a growing backlog send all at once"() {
    const grow = (client) => upTo(700).forEach(() => client.call("work"));
    const reload = (_, socket) => socket.receive(RESULT, 0, { x_new_limits: true });
    for (const end of [(client) => client.close(), () => fire("pagehide"), () => fire("freeze"), reload, grow]) {
      const { client, socket } = await withBacklog(300, { x_rate: [20, 100] });
      assert(socket.sent.length < 105);
      end(client, socket);
      assert.deepEqual(numbersIn(socket.take()), upTo(300));
      timers.clear();
    }
  },

  async "the default timeout of a publication runs only while a node has it"() {
    const { client, live, failOver } = await open({ heartbeatS: 1000 });
    const outcomes = [];
    for (const number of upTo(3)) client.publish("news", [number]).catch(({ uri }) => uri).then((each) => outcomes.push(each));
    await wait(40);
    await live()[0].admit({ ...ANN, x_rate: [0.02, 1] });
    await wait(29);
    await failOver();
    await wait(40);
    const [socket] = live();
    await socket.admit({ ...ANN, x_rate: [0.02, 1] });
    socket.receive(RESULT, socket.take().at(-1)[1], {}, [{ ordered: true }]);
    await wait(0);
    socket.receive(PUBLISHED, socket.take()[0][1], 7);
    await wait(60);
    socket.receive(PUBLISHED, socket.take()[0][1], 8);
    await wait(65);
    assert.deepEqual(outcomes, [7, 8]);
    await wait(10);
    assert.deepEqual(outcomes, [7, 8, "wamp.error.timeout"]);
  },

  async "a stated timeout includes the wait for a connection"() {
    for (const [ofClient, ofRequest] of [[30, undefined], [undefined, 30]]) {
      const { client } = await open({ timeoutS: ofClient });
      const requests = [client.publish("news", [], { timeoutS: ofRequest }), client.call("work")];
      const errors = [];
      for (const request of requests) request.catch(({ uri }) => errors.push(uri));
      await wait(30.1);
      assert.deepEqual(errors, Array(2).fill("wamp.error.timeout"));
      timers.clear();
    }
  },

  async "a full queue and a refusal fail only their own publications"() {
    const { socket, outcomes } = await withBacklog(10_001);
    const messages = socket.take().slice(1);
    assert.deepEqual(numbersIn(messages), upTo(10_000));
    socket.receive(PUBLISHED, messages[0][1], 7);
    socket.receive(ERROR, PUBLISH, messages[1][1], {}, "refused");
    socket.receive(PUBLISHED, messages[2][1], 8);
    assert.deepEqual(await Promise.all([...outcomes.slice(0, 3), outcomes.at(-1)]), [7, "refused", 8, "wampha.error.queue_full"]);
  },

  async "a volatile event neither waits nor is repeated"() {
    const { client, socket, live, failOver } = await connect();
    const publish = () => client.publish("pointer", [], { volatile: true });
    const outcomes = [publish(), publish()];
    socket.receive(PUBLISHED, socket.take()[0][1], 7);
    await failOver();
    outcomes.push(publish());
    await live()[0].admit(ANN);
    assert.deepEqual([await Promise.all(outcomes), live()[0].take().length], [[7, 0, 0], 1]);
  },

  async "only another rate at the new node of a move ends the pacing"() {
    for (const [rate, sent] of [[[1, 1], 0], [[50, 1], 4], [undefined, 4]]) {
      const { socket, sockets } = await withBacklog(5, { x_rate: [1, 1] });
      socket.receive(RESULT, 0, { x_handover: 10 });
      await wait(0);
      const next = Object.assign(sockets.at(-1), { readyState: 1 });
      next.dispatchEvent(new Event("open"));
      await wait(0);
      socket.receive(RESULT, socket.take().at(-1)[1], {}, ["token"]);
      await wait(0);
      next.receive(WELCOME, next.take()[0][2]["resume-session"], { ...ANN, x_handover: { repeat: [] }, x_rate: rate });
      await wait(0);
      assert.equal(numbersIn(next.take()).length, sent);
      timers.clear();
    }
  },

  async "a runtime without a document may refuse to capture events, as Cloudflare Workers do"() {
    delete globalThis.document;
    globalThis.addEventListener = (_name, _listener, options) => assert(!options?.capture);
    const { client, sockets } = await start("ab", { stage: null });
    await sockets[0].admit(ANN);
    assert.equal(client.state, "connected");
  },

  // This comes last, because it removes globals.
  async "without crypto, keys are unique and secrets are refused"() {
    delete globalThis.crypto;
    delete globalThis.TextEncoder;
    Math.random = () => 0.5;
    const { client, socket } = await connect();
    for (let count = 0; count < 100; count++) client.publish("news", ["ä".repeat(1000)]);
    assert.equal(new Set(socket.take().map(([, , options]) => options.transaction_hash)).size, 100);
    await assert.rejects(client.request("lamp"), /polyfill/);
    await assert.rejects(open({ authid: "ann", password: "demo" }), /polyfill/);
  },
});
