// Check the JavaScript client package on a healthy node: `node package.mjs URL TLS_URL`. It must then end by itself.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Result, WampError, uriComponent } from "../../../clients/js/dist/node.js";

const [url, tlsUrl] = process.argv.slice(2);
const errors = [], clients = [];
const same = assert.deepEqual;
const refusal = (request) => request.then(() => assert.fail("the request succeeded"), (error) => [error.uri, error.mayHaveRun]);
const fail = () => assert.fail("secret");

function create(options) {
  const onError = (error) => errors.push(error);
  clients.push(new Client({ urls: [url], realm: "realm1", authid: "javascript", ticket: "secret", onError, ...options }));
  return clients.at(-1);
}

async function until(condition) {
  while (!condition()) await sleep(10);
}

const checks = {
  async "requests need no waiting"() {
    create().close(); // as React's StrictMode does
    const client = create(), got = [], kwargs = { argsList: 1 };
    client.subscribe("large.never", fail).unsubscribe();
    for (const topic of ["large.", "plain."]) client.subscribe(topic, (event) => got.push(event), { match: "prefix" });
    client.register("js.echo", ({ args, kwargs }) => new Result(args, kwargs));
    const value = [1];
    const sent = ["large.never", "plain.first"].map((topic) => client.publish(topic, [value], { kwargs }));
    value.push("changed later");
    same(await client.call("js.echo", [1], { kwargs }), new Result([1], kwargs));
    same(await Promise.all([[], [0], [null]].map((args) => client.call("js.echo", args))), [undefined, 0, null]);
    await until(() => got.length === 2);
    const [stored, plain] = got.sort((one, other) => one.topic.localeCompare(other.topic));
    same([stored.cursor.position, stored.args, stored.kwargs], [await sent[0], [[1]], kwargs]);
    same([plain.topic, plain.cursor], ["plain.first", undefined]);
    same([client.state, (await client.ready()).authid], ["connected", "javascript"]);
    await client.close();
    same([client.state, await client.closed()], ["closed", undefined]);
    same(await refusal(client.call("js.echo")), ["wamp.error.canceled", false]);
  },

  async "handlers come and go, and may fail"() {
    const client = create();
    await client.ready();
    for (const topic of ["large.shared", "plain.shared"]) {
      const got = [], first = client.subscribe(topic, fail);
      await first.ready();
      first.unsubscribe();
      client.subscribe(topic, fail).unsubscribe();
      const kept = [fail, async () => fail(), ({ args }) => got.push(...args)].map((handler) => client.subscribe(topic, handler));
      await client.publish(topic, [1]);
      await until(() => got.length && errors.length === 2);
      kept.slice(0, 2).forEach((each) => each.unsubscribe());
      await client.publish(topic, [2]);
      await until(() => got.length === 2);
      same([got, errors.splice(0).map((error) => error.message)], [[1, 2], ["secret", "secret"]]);
    }
    client.register("js.again", fail).unregister();
    await client.register("js.again", () => "second").ready();
    assert.throws(() => client.register("js.again", fail), /already registered js.again/);
    same(await client.call("js.again"), "second");
    same(await refusal(client.subscribe("forbidden.topic", fail).ready()), ["wamp.error.not_authorized", false]);
    assert.match(errors.pop().message, /forbidden.topic/);
  },

  async "an error says if the call may have run"() {
    const client = create();
    client.register("js.fail", fail);
    client.register("js.odd", () => 1n);
    client.register("js.nested", () => client.call("js.absent"));
    client.register("js.slow", () => new Promise(() => {}));
    client.register("js.decline", () => Promise.reject(new WampError("js.error", ["No."])));
    for (const name of ["fail", "odd", "nested"]) {
      same(await refusal(client.call(`js.${name}`)), ["wamp.error.runtime_error", true]);
      assert(errors.pop());
    }
    same(await refusal(client.call("js.absent")), ["wamp.error.no_such_procedure", false]);
    same(await refusal(client.call("js. x")), ["wamp.error.invalid_uri", false]);
    same(await refusal(client.publish("forbidden.topic")), ["wamp.error.not_authorized", false]);
    same(await refusal(client.call("js.slow", [], { timeoutS: 0.1 })), ["wamp.error.timeout", true]);
    await assert.rejects(client.call("js.fail", [1n]), TypeError);
    await assert.rejects(client.call("js.fail", "text"), /as an array/);
    same(await refusal(client.publish("large.big", ["x".repeat(70_000)])), ["wamp.error.payload_size_exceeded", true]);
    await assert.rejects(client.call("js.decline"), { uri: "js.error", message: "No.", mayHaveRun: true });
  },

  async "a second backend waits, or replaces the first"() {
    const [first, second, third] = [create(), create({ heartbeatS: 1 }), create()];
    const registration = first.register("js.single", () => 1);
    await registration.ready();
    const waiting = second.register("js.single", () => 2);
    await until(() => errors.length);
    same(errors.pop().uri, "wamp.error.procedure_already_exists");
    registration.unregister();
    await waiting.ready();
    same(await first.call("js.single"), 2);
    await third.register("js.single", () => 3, { replace: true }).ready();
    same(await first.call("js.single"), 3);
    waiting.unregister();
    await second.register("js.single", () => 4, { replace: true }).ready();
    same(await first.call("js.single"), 4);
  },

  async "watchers of one topic each get the list"() {
    const client = create(), changes = [], me = ["javascript"];
    const [member, first] = [client.subscribe("room.js", fail), client.presence("room.js")];
    await until(() => first.users.length);
    const second = client.presence("room.js", (users, { joined, left }) => changes.push([users, joined, left]));
    await second.ready();
    first.unsubscribe();
    member.unsubscribe();
    await until(() => !second.users.length);
    same(changes, [[me, me, []], [[], [], me]]);
    same(await refusal(client.presence("forbidden.topic").ready()), ["wamp.error.not_authorized", false]);
    errors.pop();
  },

  async "it rewinds, and a key protects the application's own repeats"() {
    const client = create(), got = [];
    for (const number of [1, 2, 3, 2]) await client.publish("large.js.rewound", [number], { key: `key${number}` });
    client.subscribe("large.js.rewound", ({ args, cursor }) => got.push([...args, cursor.position]), { rewind: 2 });
    const last = await client.publish("large.js.rewound", [4]);
    await until(() => got.at(-1)?.[1] === last);
    same(got.map(([number]) => number), [2, 3, 4]);
    await client.subscribe("plain.rewound", fail, { rewind: 2 }).ready();
    same(errors.pop().uri, "wampha.error.history_not_ordered");
  },

  async "a revoked subscription returns, and harms no new one"() {
    const client = create({ heartbeatS: 60 });
    let missed = 0;
    await client.subscribe("plain.js.revoked", fail, { onMissed: () => missed++ }).ready();
    const subscription = await client.call("wamp.subscription.lookup", ["plain.js.revoked"]);
    await client.call("wamp.subscription.remove_subscriber", [subscription, client.session.id]);
    await client.subscribe("plain.js.innocent", fail, { onMissed() {} }).ready();
    await until(() => missed);
  },

  async "a client that is closed at once asks for no token"() {
    let asked = 0;
    await create({ ticket: undefined, token: () => `${++asked}` }).close();
    same(asked, 0);
  },

  async "a closed client starts no procedure"() {
    const [callee, caller] = [create(), create()];
    let runs = 0;
    await Promise.all([caller.ready(), callee.register("js.closing", () => ++runs && callee.close()).ready()]);
    await Promise.allSettled([1, 2, 3].map(() => caller.call("js.closing")));
    await callee.closed();
    same(runs, 1);
  },

  async "it retains an event"() {
    const client = create();
    await client.publish("plain.retained", ["kept"], { retain: true });
    assert.match(JSON.stringify(await client.call("wampha.retained.list", ["plain.retained"])), /plain.retained/);
  },

  async "without a node, requests are limited in time and number"() {
    const client = create({ urls: [`${url}/absent`], timeoutS: 0.3 });
    for (const request of [() => client.call("js.any"), () => client.ready()]) {
      same(await refusal(request()), ["wamp.error.timeout", false]);
    }
    const waiting = Array.from({ length: 10_000 }, () => refusal(client.publish("plain.any", [], { timeoutS: 60 })));
    same(await refusal(client.call("js.any")), ["wampha.error.queue_full", false]);
    client.close();
    same(new Set((await Promise.all(waiting)).map(String)), new Set(["wamp.error.canceled,false"]));
  },

  async "a refused login is final"() {
    for (const login of [{ ticket: "wrong" }, { ticket: undefined, token: () => "wrong" }]) {
      const client = create(login);
      const outcomes = await Promise.all([client.call("js.any"), client.closed()].map(refusal));
      same(outcomes, Array(2).fill(["wamp.error.authentication_failed", false]));
      same([client.state, client.error], ["closed", errors.pop()]);
    }
  },

  async "it closes at any moment"() {
    await create({ urls: [tlsUrl] }).ready();
    create({ ticket: undefined, token: () => new Promise(() => {}) });
    for (const pauseMs of [0, 1, 3, 10]) await sleep(pauseMs, create()).then((client) => client.close());
    const client = create();
    await client.ready();
    const last = client.publish("large.last");
    await client.close();
    assert(await last);
  },
};

const vectors = JSON.parse(readFileSync(new URL("../../unit/uri_components.json", import.meta.url), "utf8"));
for (const [name, spelled] of vectors.names) same(uriComponent(name), spelled);
for (const [name] of vectors.lone_surrogates) assert.throws(() => uriComponent(name));
assert.throws(() => create({ urls: ["localhost:8080"] }), /no WebSocket URL/);
for (const [name, check] of Object.entries(checks)) {
  console.log(name);
  await check();
  await Promise.all(clients.splice(0).map((client) => client.close()));
  same(errors, []);
}
assert(!process.getActiveResourcesInfo().includes("Timeout"));
