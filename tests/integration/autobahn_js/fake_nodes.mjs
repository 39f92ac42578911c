// The real AutobahnJS on fake WebSockets and a virtual clock. A check plays the nodes.
import assert from "node:assert/strict";
import { createRequire } from "node:module";

import { install } from "../../../clients/js/dist/autobahn.js";
import { wait } from "../packages/fake_network.mjs";

export const autobahn = createRequire(new URL("../js/", import.meta.url))("autobahn");
export const [HELLO, WELCOME, ABORT, GOODBYE, ERROR, PUBLISH, SUBSCRIBE, SUBSCRIBED, EVENT] = [1, 2, 3, 6, 8, 16, 32, 33, 36];
export const [CALL, CANCEL, RESULT, REGISTER, REGISTERED, INVOCATION, YIELD] = [48, 49, 50, 64, 65, 68, 70];
export const [UNSUBSCRIBED, UNREGISTERED] = [35, 67];
export const SESSION = 7;
export const warnings = [];
export const sockets = [];

console.warn = (text) => String(text).startsWith("Wampha client:") && warnings.push(text);
autobahn.log.warn = () => {};

const SERIALIZERS = { json: new autobahn.serializer.JSONSerializer(), cbor: new autobahn.serializer.CBORSerializer() };

export class FakeSocket extends EventTarget {
  sent = [];
  isClosed = false;
  bufferedAmount = 0;

  constructor(url) {
    super();
    if (!url.startsWith("ws:")) throw new SyntaxError("Invalid URL");
    this.url = url;
    sockets.push(this);
  }

  send(payload) {
    if (!this.isClosed) this.sent.push(this.serializer.unserialize(payload));
  }

  close() {
    this.isClosed = true;
  }

  /** Remove and return the sent messages. */
  take() {
    return this.sent.splice(0);
  }

  async open(serializer = "json") {
    this.protocol = `wamp.2.${serializer}`;
    this.serializer = SERIALIZERS[serializer];
    this.onopen();
    await wait(0);
  }

  async receive(...message) {
    this.onmessage({ data: await this.serializer.serialize(message) });
    await wait(0);
  }

  async lose() {
    this.isClosed = true;
    this.onclose({ code: 1006, reason: "", wasClean: false });
    await wait(0);
  }

  /** Remove the oldest sent call of this procedure, and return its id. */
  takeCall(procedure) {
    const index = this.sent.findIndex((message) => message[0] === CALL && message[3] === procedure);
    assert(index >= 0, `no call of ${procedure} among ${JSON.stringify(this.sent)}`);
    return this.sent.splice(index, 1)[0][1];
  }

  answer(procedure, ...args) {
    return this.receive(RESULT, this.takeCall(procedure), {}, args);
  }

  refuse(procedure) {
    return this.receive(ERROR, CALL, this.takeCall(procedure), {}, "wamp.error.unavailable");
  }

  /** Answer the layer's flushes and pings, until it sends no more. */
  async settle() {
    for (let call; (call = this.sent.find((message) => /^wampha\.(session\.flush|history)/.test(message[3]))); ) await this.answer(call[3]);
  }
}

globalThis.WebSocket = FakeSocket;

/** A program with one connection, and the steps of its nodes. */
export class Scene {
  closes = [];
  joins = 0;

  constructor(options = {}, { url = ["ws://a", "ws://b", "ws://c"], serializer = "json" } = {}) {
    install(autobahn, options);
    this.serializer = serializer;
    const serializers = [SERIALIZERS[serializer], ...Object.values(SERIALIZERS)];
    this.connection = new autobahn.Connection({ url, realm: "realm1", serializers, use_es6_promises: true, retry_delay_jitter: 1e-9 });
    this.connection.onopen = (session, details) => {
      this.session = session;
      this.details = details;
      this.joins++;
    };
    this.connection.onclose = (reason) => void this.closes.push(reason);
    this.connection.open();
  }

  async join(agent = "wampha-0.15.0", details = {}) {
    this.node = sockets.at(-1);
    await this.node.open(this.serializer);
    [this.hello] = this.node.take();
    await this.node.receive(WELCOME, SESSION, { agent, roles: {}, ...details });
    return this;
  }

  /** Make an offer, and return the connection that the layer starts. */
  async offer() {
    await this.node.receive(RESULT, 0, { x_handover: 3 });
    return sockets.at(-1);
  }

  /** Lead a move up to the HELLO with the token, and return the new connection. */
  async pause() {
    const next = await this.offer();
    await next.open(this.serializer);
    await this.node.answer("wampha.session.move", "token");
    assert.deepEqual(next.take(), [[HELLO, "realm1", { roles: this.hello[2].roles, "resume-session": SESSION, "resume-token": "token" }]]);
    return next;
  }

  /** Finish a move, and return the old connection. */
  async welcome(next, { repeat = [], dropped = 0, ...details } = {}) {
    const old = this.node;
    this.node = next;
    await next.receive(WELCOME, SESSION, { ...details, x_handover: { repeat, dropped } });
    return old;
  }

  async move(details) {
    return this.welcome(await this.pause(), details);
  }

  async endOld(old) {
    await old.lose();
    await this.node.settle();
  }

  /** Register a procedure. Return its invocations so far, each as a function that gives the result. */
  async register() {
    const invocations = [];
    this.session.register("work", () => new Promise((resolve) => invocations.push(resolve)));
    await wait(0);
    await this.node.receive(REGISTERED, this.node.take()[0][1], 1);
    return invocations;
  }
}

/** Return an object whose `outcome` becomes a request's result, or the URI of its error. */
export function watch(request) {
  const watched = { outcome: "pending" };
  request.then((result) => (watched.outcome = result), (error) => (watched.outcome = error.error));
  return watched;
}
