// Check each feature in the guide's table, and print its name. test_client_features.py gives the plan.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, Result, WampError } from "../../../clients/js/dist/node.js";

const WebSocket = createRequire(new URL("../../../clients/js/", import.meta.url))("ws");
const plan = JSON.parse(process.argv[2]);
const errors = [], clients = [];
const same = assert.deepEqual;
const REFUSED = { uri: "wamp.error.authentication_failed" };

function create(node, options) {
  clients.push(new Client({ urls: [plan.urls[node]], realm: "realm1", onError: (error) => errors.push(error), ...options }));
  return clients.at(-1);
}

const user = (node, authid, options) => create(node, { authid, ticket: "secret", ...options });
const nameOf = async (client) => (await client.ready()).authid;

async function until(condition) {
  while (!condition()) await sleep(10);
}

async function follow(client, topic, options) {
  const events = [];
  await client.subscribe(topic, (event) => events.push(event), options).ready();
  return async (last) => (await until(() => events.at(-1)?.args[0] === last), events);
}

const firsts = (events) => events.map(({ args }) => args[0]);

async function collect(parts, all = []) {
  for await (const part of parts) all.push(part);
  return all;
}

async function isRefused(client, error = REFUSED) {
  await assert.rejects(client.ready(), error);
  same(errors.splice(0).length, 1);
}

/** Make a client on a topic without a history reconnect. */
async function revoke(client, topic, match) {
  const subscription = await client.call("wamp.subscription.lookup", [topic, { match }]);
  await client.call("wamp.subscription.remove_subscriber", [subscription, client.session.id]).catch(() => {});
}

const checks = {
  async "binary values"(ann, bob) {
    const bytes = new Uint8Array([0, 1, 255]), long = new Uint8Array(200_000).fill(7);
    await bob.register("js.bytes", ({ args, kwargs }) => new Result(args, kwargs)).ready();
    const forms = [bytes, bytes.buffer, Buffer.from(bytes), new DataView(bytes.buffer), new Uint8Array([9, ...bytes]).subarray(1)];
    const echo = await ann.call("js.bytes", forms, { kwargs: { deep: [{ long }], text: '"\0' } });
    same(echo, new Result(Array(5).fill(bytes), { deep: [{ long }], text: '"\0' }));
    same(forms[0], bytes); // the caller's arguments stay as they were
    const ownText = Object.assign([bytes], { toJSON: () => "own" });
    const deep = Array(40).fill().reduce((inner) => [inner], bytes);
    same(await ann.call("js.bytes", [[bytes, ownText]]), [bytes, "own"]);
    same(await ann.call("js.bytes", [{ bytes, at: new Date(0), none: undefined }]), { bytes, at: "1970-01-01T00:00:00.000Z" });
    same(await ann.call("js.bytes", [deep]), deep);
    same(await ann.call("js.bytes", ["\0AAH/"]), bytes);
    same(await create(0, { binary: "string" }).call("js.bytes", [bytes]), "\0AAH/");
    await ann.publish("kept.js.bytes", ["last", bytes]);
    same((await (await follow(ann, "kept.js.bytes", { rewind: 1 }))("last"))[0].args[1], bytes);
  },

  async "errors with data"(ann, bob) {
    await bob.register("js.bid", () => Promise.reject(new WampError("js.too_low", ["Bid more."], { top: 9 }))).ready();
    await assert.rejects(ann.call("js.bid"), { uri: "js.too_low", message: "Bid more.", kwargs: { top: 9 } });
  },

  async "errors for bad options and values"(ann) {
    const options = [{ eligible_authid: ["ann"] }, { elligible: [1] }, { eligibleAuthid: "ann" }, { eligible: null }, { exclude: ["1"] }, { key: 1 }];
    for (const each of options) await assert.rejects(ann.publish("js.bad", [], each), TypeError);
    for (const procedure of ["wampha.history.clear", "wamp.session.kill_all"]) {
      await assert.rejects(ann.call(procedure, ["js.bad"], { weeks: 4 }), { name: "TypeError", message: /`weeks` is no option here. Use .*kwargs/ });
      await assert.rejects(ann.stream(procedure, ["js.bad"], { weeks: 4 }).next(), TypeError);
      for (const each of [{ kwargs: "weeks" }, 4]) await assert.rejects(ann.call(procedure, ["js.bad"], each), TypeError);
    }
    const warnings = [];
    console.warn = (message) => warnings.push(message);
    const values = [NaN, Infinity, new Map(), new Set(), new Blob([]), new Float32Array(1), new Date(NaN), new Error(), () => {}];
    for (const value of values) {
      for (const key of ["first", "second"]) await ann.publish("js.odd", [{ [key]: value }]);
      same([errors, warnings.splice(0).map((each) => each.includes('"first"'))], [[], [true]]);
    }
    for (const timeout of [1, 2]) await ann.publish("js.odd", [], { timeout });
    assert.match(warnings.join("\n"), /^.*`timeout` is no option.*$/);
    for (const each of [{ ticket: null }, { authid: "ann" }]) assert.throws(() => create(0, each), TypeError);
    for (const url of ["wx://ann:hidden@127.0.0.1", "ws://ann:hidden/1@127.0.0.1", "ann:hidden@127.0.0.1"]) {
      assert.throws(() => create(0, { urls: [url] }), ({ message }) => !message.includes("hidden"));
    }
    const lost = create(0, { urls: [`${plan.urls[0].replace("//", "//ann:hidden@")}/absent?key=hidden`] });
    await until(() => lost.error);
    assert.doesNotMatch(lost.error.message, /hidden/);
    await lost.close();
    await ann.publish("js.good", [new Date(), undefined, { absent: undefined }, Object.create(null)], { retain: undefined });
    assert.notEqual(Object.prototype.toString.call(ann), "[object Object]", "Vue would wrap it");
  },

  async "receiver lists"(ann, bob) {
    const eve = user(2, "eve"), { id } = await bob.ready();
    const [bobs, eves] = await Promise.all([bob, eve].map((client) => follow(client, "js.lists")));
    const lists = { eligible: [id], eligibleAuthid: ["bob"], eligibleAuthrole: ["user"], exclude: [id], excludeAuthid: ["bob"], excludeAuthrole: ["user"] };
    for (const [name, list] of Object.entries(lists)) await ann.publish("js.lists", [name], { [name]: list });
    await ann.publish("js.lists", ["nobody"], { eligibleAuthid: [] });
    await ann.publish("js.lists", ["all"]);
    same([...firsts(await bobs("all")).slice(0, -1), ...firsts(await eves("all"))], [...Object.keys(lists), "all"]);
    same((await bobs("all")).length, 4);
  },

  async "excluding the publisher"(ann) {
    const own = await follow(ann, "js.own");
    await Promise.all([ann.publish("js.own", [1], { excludeMe: true }), ann.publish("js.own", [2])]);
    same(firsts(await own(2)), [2]);
  },

  async "retained events"(ann, bob) {
    for (const topic of ["js.lamp", "kept.js.lamp"]) {
      await ann.publish(topic, ["on"], { retain: true });
      const [without, first, second] = await Promise.all([false, true, true].map((getRetained) => follow(ann, topic, { getRetained })));
      await bob.publish(topic, ["off"]);
      same(firsts(await without("off")), ["off"]);
      for (const each of [first, second]) same((await each("off")).map(({ args, retained }) => [...args, retained]), [["on", true], ["off", false]]);
    }
    const { position, epoch } = await bob.call("wampha.history.position");
    const cursor = { position, epoch: epoch.slice(0, -16) + "0".repeat(16) }; // as after a restart
    await (await follow(bob, "kept.js.lamp", { getRetained: true, cursor, onMissed() {} }))("on");
  },

  async "earlier events"(ann) {
    const numbers = Array.from({ length: 13 }, (_, number) => number); // more than two pages
    await Promise.all(numbers.map((number) => ann.publish("kept.js.past", [number])));
    const events = await (await follow(ann, "kept.js.past", { rewind: 12 }))(12);
    same(firsts(events), numbers.slice(1));
    same(firsts(await (await follow(ann, "kept.js.past", { rewind: 50 }))(12)), numbers);
    same(firsts(await (await follow(ann, "kept.js.past", { cursor: events[9].cursor }))(12)), [11, 12]);
  },

  async "scrolling back"(ann) {
    const room = ann.subscribe("kept.js.past", () => {}, { rewind: 2 }); // the events of the previous check
    await room.ready();
    same(firsts(await room.earlier(7)), [4, 5, 6, 7, 8, 9, 10]);
    same(firsts(await room.earlier(7)), [0, 1, 2, 3]);
    same(await room.earlier(7), []);
  },

  async "a refused or revoked subscription"(ann) {
    const session = (await ann.ready()).id;
    const error = await new Promise((onRefused) => ann.subscribe("no..uri", () => {}, { onRefused }));
    same([error.uri, ann.session.id], ["wamp.error.invalid_uri", session]);
  },

  async "reload after lost events"() {
    const client = user(0, "ann", { heartbeatS: 1 });
    let runs = 0;
    await client.publish("js.state", ["on"], { retain: true });
    const events = await follow(client, "js.state", { getRetained: true, onMissed: async () => ++runs > 1 || client.call("js.absent") });
    await revoke(client, "js.state", "exact");
    await until(() => runs > 1);
    same([errors.pop().uri, firsts(await events("on")).slice(0, 2)], ["wamp.error.no_such_procedure", ["on", "on"]]);
  },

  async "one event at a time"(ann) {
    const steps = [];
    async function handle({ args: [number] }) {
      steps.push(number);
      await sleep(20);
      if (steps.length === 1) throw new Error("once");
      steps.push(-number);
    }
    ann.subscribe("kept.js.jobs", handle, { sequential: true });
    for (const number of [1, 2]) ann.publish("kept.js.jobs", [number]);
    await until(() => steps.includes(-2));
    same([steps, errors.pop().message], [[1, 1, -1, 2, -2], "once"]);
  },

  async presence(ann, bob) {
    const room = ann.presence("room.js");
    bob.subscribe("room.js", () => {});
    await until(() => room.users.join() === "bob");
  },

  async "progressive results"(ann, bob) {
    let stopped = 0;
    await bob.register("js.count", async function* ({ args: [end, pauseMs] }) {
      try {
        for (let number = 0; number !== end; number++) yield pauseMs ? await sleep(pauseMs, number) : number;
        if (pauseMs) throw new WampError("js.broken");
        return "end";
      } finally {
        stopped++;
      }
    }).ready();
    same(await collect(ann.stream("js.count", [600])), [...Array(600).keys(), "end"]);
    for await (const number of ann.stream("js.count", [-1])) if (number === 2) break;
    await until(() => stopped === 2);
    const before = [];
    await assert.rejects(collect(ann.stream("js.count", [25, 100], { timeoutS: 2 }), before), { uri: "js.broken" });
    same(before.length, 25);
    await assert.rejects(ann.call("js.count", [1]), /Call it with `stream`/);
  },

  async canceling(ann, bob) {
    const signals = [], controller = new AbortController();
    await bob.register("js.wait", ({ signal }) => signals.push(signal) && sleep(600_000, null, { signal })).ready();
    const call = ann.call("js.wait", [], { signal: controller.signal });
    await until(() => signals[0]);
    controller.abort();
    await assert.rejects(call, { uri: "wamp.error.canceled", mayHaveRun: true });
    await assert.rejects(ann.call("js.wait", [], { signal: controller.signal }), { uri: "wamp.error.canceled", mayHaveRun: false });
    await assert.rejects(ann.call("js.wait", [], { timeoutS: 0.1 }), { uri: "wamp.error.timeout" });
    await until(() => signals.length === 2 && signals.every(({ aborted }) => aborted));
  },

  async "finishing calls before leaving"(ann, bob) {
    let finish;
    const blocked = () => new Promise((resolve) => (finish = resolve));
    await ann.register("js.version", () => "old").ready();
    await bob.register("js.deployed", () => blocked().then(() => bob.publish("js.done")).then(() => bob.call("js.version"))).ready();
    const running = ann.call("js.deployed");
    await until(() => finish);
    const drained = bob.drain();
    await assert.rejects(bob.register("js.late", blocked).ready(), /draining/);
    while (await ann.call("wamp.registration.lookup", ["js.deployed"])) await sleep(10);
    const waiting = ann.call("js.deployed");
    finish();
    await drained;
    same([await running, bob.state], ["old", "closed"]);
    const successor = user(2, "bob");
    successor.register("js.deployed", () => "new");
    same(await waiting, "new");

    finish = undefined;
    await successor.register("js.never", blocked).ready();
    const failed = assert.rejects(ann.call("js.never"), { uri: "wamp.error.canceled" });
    await until(() => finish);
    await Promise.all([successor.drain({ timeoutS: 0.1 }), failed]);
    assert.match(errors.pop().message, /1 unfinished/);
  },

  async "serving while the only instance drains"(ann, bob) {
    const polls = [];
    const wait = () => new Promise((resolve) => polls.push(resolve));
    await bob.register("js.short", () => "old").ready();
    await bob.register("js.poll", wait).ready();
    const controller = new AbortController();
    const abandoned = assert.rejects(ann.call("js.poll", [], { signal: controller.signal }));
    await until(() => polls.length);
    controller.abort();
    await abandoned;
    let drained = bob.drain({ timeoutS: Infinity });
    for (let count = 0; count < 5; count++) {
      await sleep(100);
      same(await ann.call("js.short", [], { timeoutS: 5 }), "old");
    }
    polls.pop()();
    await drained;

    // A short limit leaves no time for new calls. They wait for the successor, and are not cut off.
    const hurried = user(1, "bob");
    await hurried.register("js.poll", wait).ready();
    const running = ann.call("js.poll");
    await until(() => polls.length);
    drained = hurried.drain({ timeoutS: 1.9 });
    while (await ann.call("wamp.registration.lookup", ["js.poll"])) await sleep(10);
    polls.pop()("finished");
    same(await running, "finished");
    await drained;
  },

  async "concurrency limit"(ann, bob) {
    let finish;
    await bob.register("js.one", () => new Promise((resolve) => (finish = resolve)), { concurrency: 1 }).ready();
    const first = ann.call("js.one");
    await assert.rejects(ann.call("js.one"), { uri: "crossbar.error.max_concurrency_reached", mayHaveRun: false });
    await until(() => finish);
    finish(1);
    same(await first, 1);
  },

  async "the sender's role"(ann) {
    const eve = user(2, "eve"), told = await follow(ann, "told.js");
    await ann.register("js.who", ({ caller, callerRole }) => [caller, callerRole], { discloseCaller: true }).ready();
    same(await eve.call("js.who"), ["eve", "staff"]);
    await eve.publish("told.js", [1]);
    same((await told(1)).map((event) => [event.publisher, event.publisherRole]), [["eve", "staff"]]);
  },

  async "login at another node after a refusal"() {
    same((await user(0, "roamer", { urls: plan.urls }).ready()).url, plan.urls[1]);
    assert(errors.pop().message.startsWith(plan.urls[0]));
    await isRefused(user(0, "roamer", { urls: [plan.urls[0], `${plan.urls[1]}/absent`] }));
  },

  async "login by WAMP-CRA"() {
    for (const authid of ["plain", "salted"]) same(await nameOf(create(0, { authid, secret: "secret" })), authid);
  },

  async "login by WAMP-SCRAM with PBKDF2"() {
    same(await nameOf(create(1, { authid: "pbkdf2", password: "secret" })), "pbkdf2");
    await isRefused(create(1, { authid: "impostor", password: "secret" }), /has not proved/);
    await isRefused(create(1, { authid: "argon2", password: "secret" }), /has only pbkdf2/);
  },

  async "login by cryptosign"() {
    same(await nameOf(create(2, { privateKey: plan.key })), "signer");
  },

  async "login by client certificate"() {
    const [ca, cert, key] = ["ca.pem", "device.pem", "device.key"].map((name) => readFileSync(`${plan.certificates}/${name}`));
    const Socket = function (url, protocols) {
      return new WebSocket(url, protocols, { ca, cert, key });
    };
    same(await nameOf(create(0, { urls: [plan.tls_url], authmethods: ["tls"], WebSocket: Socket })), "device");
  },

  async "login by cookie"() {
    const headers = {};
    const Socket = function (url, protocols) {
      return new WebSocket(url, protocols, { headers }).on("upgrade", (response) => (headers.cookie ??= response.headers["set-cookie"][0].split(";")[0]));
    };
    await user(0, "bob", { authmethods: ["cookie"], WebSocket: Socket }).publish("kept.cookie"); // the log has the cookie before this event
    same(await nameOf(create(0, { authmethods: ["cookie"], WebSocket: Socket })), "bob");
  },

  async "reconnect at a browser's `online` event"(ann, bob) {
    await Promise.all([ann.ready(), bob.ready()]);
    const page = new EventTarget(), { random } = Math;
    for (const name of ["addEventListener", "removeEventListener"]) globalThis[name] = page[name].bind(page);
    Math.random = () => 1e6; // the pause would take a day
    const client = create(0, { urls: [`${plan.urls[0]}/absent`, plan.urls[0]] });
    await until(() => client.error);
    Math.random = random;
    page.dispatchEvent(new Event("online"));
    await client.ready();
  },

  async "long messages on a slow link"(ann) {
    const long = "x".repeat(50_000), slow = { urls: [plan.slow_url], heartbeatS: 0.5 }; // 2.5 s in each direction
    await Promise.all([ann.register("js.echo", ({ args }) => args[0]).ready(), ann.register("js.long", () => long).ready()]);
    const asInBrowsers = create(0, { ...slow, WebSocket }).call("js.long", [], { repeatable: true });
    const once = () => create(0, slow).call("js.echo", [long]);
    assert((await once().catch(once).catch(once)) === long); // a busy machine can silence a node
    assert((await asInBrowsers) === long);
  },
};

for (const [name, check] of Object.entries(checks)) {
  console.log(name);
  await check(user(0, "ann"), user(1, "bob"));
  await Promise.all(clients.splice(0).map((client) => client.close()));
  same(errors, []);
}
