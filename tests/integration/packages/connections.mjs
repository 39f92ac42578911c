// The checks of test_connections.py for JavaScript. The program must then end by itself.
import assert from "node:assert/strict";
import dns from "node:dns";
import { setTimeout as sleep } from "node:timers/promises";

globalThis.__webpack_require__ = () => {};
const { Client } = await import(process.argv[2]);
assert(process.env.WS_NO_BUFFER_UTIL);

const plan = JSON.parse(process.argv[3]);
const errors = [], warnings = [], clients = [];
const at = (host) => `ws://${host}:${plan.port}/ws`, url = at("127.0.0.1");
const names = {
  "two.test": ["127.0.0.2", "127.0.0.1"],
  "hung.test": ["127.0.0.3", "127.0.0.1"],
  "standby.test": ["127.0.0.1", "127.0.0.3"],
  "down.test": ["127.0.0.2", "127.0.0.3"],
  "dead.test": ["127.0.0.2"],
};
const addressesOf = (name) => names[name]?.map((address) => ({ address, family: 4 }));
dns.lookup = (name, _, done) => setImmediate(done, name in names ? null : new Error("unknown name"), addressesOf(name));
console.warn = (message) => warnings.push(message);

function create(url, options) {
  clients.push(new Client({ urls: [url], realm: "realm1", onError: (error) => errors.push(error), ...options }));
  return clients.at(-1);
}

async function until(condition) {
  while (!condition()) await sleep(10);
  return condition();
}

const problemOf = async (client) => (await until(() => client.error)).message;
const lost = new Client({ urls: [`${at("ann:hidden@127.0.0.1")}/absent`], realm: "realm1" });

const checks = {
  async "a silent address and an unusable proxy variable do no harm"() {
    process.env.HTTPS_PROXY = plan.proxy.replace("ann", "eve");
    await create(at("two.test")).ready();
  },

  async "it passes a dead URL and a hung address"() {
    const { random } = Math;
    const shuffling = (first) => create(url, { urls: [first, url], shuffle: true, heartbeatS: 60 });
    Math.random = () => 0; // keeps the order
    const inHandshake = shuffling(at("127.0.0.3").replace("ws:", "wss:"));
    const passing = [shuffling(at("127.0.0.2")), shuffling(at("dead.test")), create(at("hung.test"), { heartbeatS: 0.3, proxy: false })];
    Math.random = random;
    create(at("127.0.0.2")); // it is closed during its race
    await Promise.all(passing.map((client) => client.ready()));
    assert(!inHandshake.session);
  },

  async "it returns to the preferred address"() {
    const client = create(at("standby.test"), { heartbeatS: 60, timeoutS: 10 });
    await client.ready();
    const first = client.session.id;
    await assert.rejects(client.publish("news", ["x".repeat(70_000)]), { uri: "wamp.error.payload_size_exceeded" });
    await client.ready();
    assert.notEqual(client.session.id, first);
  },

  async "an error names the addresses"() {
    assert.match(await problemOf(create(at("down.test"), { heartbeatS: 0.3, proxy: false })), /\(tried 127.0.0.2, 127.0.0.3\)$/);
  },

  async "it uses a proxy"() {
    const { proxy } = plan;
    await create(`wss://far.test:${plan.tls_port}/ws`, { proxy }).publish("news");
    assert.match(await problemOf(create(`wss://other.test:${plan.tls_port}/ws`, { proxy })), /certificate/);
    assert.match(await problemOf(create(url, { proxy: proxy.replace("ann", "eve") })), /^(?!.*hidden).*407/);
    create(url, { proxy: `127.0.0.2:${plan.port}` }); // it is closed while it waits
    Object.assign(process.env, { HTTPS_PROXY: proxy, NO_PROXY: "a.test, .exempt.test" });
    const plain = create(at("far.test"));
    await create(`wss://far.test:${plan.tls_port}/ws`).publish("news");
    await sleep(500);
    assert(!plain.session);
    await plain.close();
    process.env.NODE_USE_ENV_PROXY = "1";
    const direct = [create(at("node.exempt.test")), create(at("far.test"), { proxy: false })];
    direct.push(create(at("dead.test"), { heartbeatS: 60 })); // its whole race is direct
    await create(at("far.test")).publish("news");
    await sleep(700);
    assert(!direct.some((client) => client.session));
  },

  async "token never runs twice at once"() {
    let runs = 0;
    const client = create(url, { timeoutS: 0.05, token: () => (runs++, until(() => errors.length > 1).then(() => "secret")) });
    await until(() => errors.length > 1);
    assert.equal(runs, 1);
    await until(() => client.session);
    errors.length = 0;
  },

  async "a large result fails no other request"() {
    const [backend, other] = [create(url), create(url)];
    await other.register("js.slow", () => until(() => errors.length)).ready();
    await backend.register("js.large", () => "€".repeat(25_000)).ready();
    const innocent = backend.call("js.slow", ["x".repeat(30_000)], { repeatable: true });
    await assert.rejects(other.call("js.large"));
    await innocent;
    assert.match(errors.pop().message, /result of js.large/);
  },

  async "a lazy client connects at its first use"() {
    new Client({ urls: ["/ws"], realm: "realm1", lazy: true }); // never closed, as in a rendered page
    const [idle, listening, used] = [1, 2, 3].map(() => create(url, { lazy: true }));
    await Promise.all([new Promise(listening.onState), used.publish("news")]);
    assert.equal(idle.state, "connecting");
  },

  async "a full backlog loses nothing in silence"() {
    const numbers = [...Array(40).keys()], first = numbers.slice(0, 5);
    const rest = plan.has_remaining ? numbers.slice(-3) : [];
    const outcomes = { jobs: numbers, plain: [...first, "missed"], few: [...first, "missed", ...rest] };
    const client = create(url);
    for (const [name, expected] of Object.entries(outcomes)) {
      const topic = `${name}.js`, got = [];
      let isOpen = false;
      const options = { sequential: true, remaining: true, onMissed: () => got.push("missed") };
      await client.subscribe(topic, ({ args }) => until(() => isOpen).then(() => got.push(...args)), options).ready();
      await Promise.all(numbers.map((number) => client.publish(topic, [number])));
      await (name === "jobs" ? sleep(2100) : client.call("wampha.history.position")); // a heartbeat must not move the cursor
      isOpen = true;
      await until(() => got.length >= expected.length);
      await client.publish(topic, ["last"]);
      await until(() => got.includes("last"));
      assert.deepEqual(got, [...expected, "last"]);
    }
  },

  async "a removal ends one subscription, also during its catch-up"() {
    const [owner, member] = ["owner", "member"].map((authid) => create(url, { authid, ticket: "secret" }));
    const [denied, got, refused] = [new Set(), [], []];
    const remove = (uri) => denied.add(uri) && owner.call("wampha.authorizer.purge", ["member", true, uri]);
    const enter = (room, options, onEvent = () => got.push(room)) =>
      member.subscribe(room, onEvent, { onRefused: (error) => refused.push([room, error.uri]), ...options });
    await owner.register("authorize", ({ args }) => !denied.has(args[1])).ready();
    await Promise.all([enter("jobs.js.a"), enter("jobs.js.b"), member.register("js.mine", () => 1)].map((each) => each.ready()));
    const [{ id }, cursor] = [member.session, await owner.call("wampha.history.position")];
    await remove("jobs.js.a");
    for (const room of ["jobs.js.a", "jobs.js.b"]) await owner.publish(room);
    await until(() => got.length && refused.length);
    await Promise.all(Array.from({ length: 300 }, () => owner.publish("jobs.js.c")));
    let removal;
    enter("jobs.js.c", { cursor }, ({ args }) => void (args.length ? got.push("late") : (removal ??= remove("jobs.js.c"))));
    await until(() => removal);
    await owner.publish("jobs.js.c", ["late"]);
    await remove("js.mine");
    await until(() => refused.length > 1 && errors.length);
    assert.match(errors.pop().message, /^js.mine: .* not allowed/);
    assert.deepEqual(refused, ["jobs.js.a", "jobs.js.c"].map((room) => [room, "wamp.error.not_authorized"]));
    assert.deepEqual([got, member.session.id], [["jobs.js.b"], id]);
  },

  async "scroll-back skips and repeats nothing"() {
    const sockets = [];
    const { WebSocket } = await import(new URL("../node_modules/ws/wrapper.mjs", `file://${process.argv[2]}`));
    const client = create(url, { WebSocket: class extends WebSocket { index = sockets.push(this); } });
    const [numbers, got] = [[...Array(30).keys()], []];
    await Promise.all(numbers.map((number) => client.publish("jobs.js.past", [number])));
    const room = client.subscribe("jobs.js.past", (event) => got.push(event), { rewind: 3 });
    for (const page of await Promise.all([room.earlier(2), room.earlier(10)])) got.unshift(...page);
    assert.equal(got.length, 15);
    const rest = room.earlier();
    sockets[0].terminate();
    got.unshift(...(await rest));
    assert.deepEqual([got.map(({ args }) => args[0]), await room.earlier(), sockets.length], [numbers, [], 2]);
    await assert.rejects(room.earlier(0), TypeError);
    await assert.rejects(client.subscribe("plain", () => {}).earlier(), { uri: "wampha.error.history_not_ordered" });

    const cursor = await client.call("wampha.history.position");
    for (const number of [1, 2, 3, 4]) await client.publish("few.js.past", [number]);
    let reloaded;
    const few = client.subscribe("few.js.past", assert.fail, { cursor, onMissed: async () => (reloaded = await few.earlier()) });
    assert.deepEqual((await until(() => reloaded)).map(({ args }) => args[0]), [2, 3, 4]);
    few.unsubscribe();
    await assert.rejects(few.earlier(), { uri: "wamp.error.canceled" });
  },

  async "scroll-back goes on after the end of its session has canceled it"() {
    const { WebSocket } = await import(new URL("../node_modules/ws/wrapper.mjs", `file://${process.argv[2]}`));
    let isEnding = false;
    class Canceling extends WebSocket {
      send(data) {
        if (!isEnding || !data.includes("wampha.history.resume")) return super.send(data);
        isEnding = false;
        setImmediate(() => {
          this.emit("message", JSON.stringify([8, 48, JSON.parse(data)[1], {}, "wamp.error.canceled"]), false);
          this.terminate();
        });
      }
    }
    const client = create(url, { WebSocket: Canceling });
    await client.publish("jobs.js.canceled", [1]);
    const room = client.subscribe("jobs.js.canceled", assert.fail);
    await room.ready();
    const { id } = client.session;
    isEnding = true;
    assert.deepEqual((await room.earlier()).map(({ args }) => args[0]), [1]);
    assert.notEqual(client.session.id, id);
  },

  async "a star in a topic gives one warning"() {
    const client = create(url);
    for (const topic of ["user.ann.*", "user.bob.*"]) await client.subscribe(topic, () => {}).ready();
    assert.equal(warnings.filter((each) => each.includes("matches only itself")).length, 1);
  },

  async "an outage is logged once"() {
    await until(() => warnings.join().includes("/absent"));
    await lost.close();
    assert.match(warnings.filter((each) => each.includes("/absent")).join("\n"), /^(?!.*hidden).*404$/);
  },
};

for (const [name, check] of Object.entries(checks)) {
  console.log(name);
  await check();
  await Promise.all(clients.splice(0).map((client) => client.close()));
  assert.deepEqual(errors, []);
}
