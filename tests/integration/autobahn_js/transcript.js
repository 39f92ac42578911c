// Use each feature and login of AutobahnJS, with and without the layer, and print what the application sees.
"use strict";

const { inspect } = require("node:util");

const { autobahn, installLayer, obey, optionsOf, plan, warnings } = require("./library");

const KEY = autobahn.nacl.sign.keyPair.fromSeed(new Uint8Array(32).fill(17));
const ticket = (password) => ({ authid: "ann", authmethods: ["ticket"], onchallenge: () => password });
const LOGINS = {
  anonymous: {},
  ticket: ticket("secret"),
  wampcra: { authid: "bob", authmethods: ["wampcra"], onchallenge: (_, __, { challenge }) => autobahn.auth_cra.sign("secret", challenge) },
  cryptosign: {
    authid: "eve",
    authmethods: ["cryptosign"],
    authextra: { pubkey: autobahn.auth_cryptosign.public_key(KEY) },
    onchallenge: (_, __, extra) => autobahn.auth_cryptosign.sign_challenge(KEY, extra),
  },
};
const ACKNOWLEDGE = { acknowledge: true };
const PLAIN_FACTORIES = ["websocket", "rawsocket"].map((type) => [type, autobahn.transports.get(type)]);

const outcomeOf = (request) => request.then((result) => ({ result }), ({ error, args, kwargs }) => ({ error, args, kwargs }));
const errorOf = async (request) => (await outcomeOf(request)).error;

/** Values in the order of their arrival. */
class Queue {
  #values = [];
  #wake = () => {};

  put = (value) => {
    this.#values.push(value);
    this.#wake();
  };

  async take() {
    while (!this.#values.length) await new Promise((resolve) => (this.#wake = resolve));
    return this.#values.shift();
  }
}

/** The sessions of one style, with or without the layer. */
class Application {
  sessions = {};
  events = new Queue();
  #round = 0;

  constructor(name, style, hasLayer) {
    Object.assign(this, { name, style, hasLayer });
  }

  /** Return the session with its connection and details, or only the outcome of a refused login. */
  join(login) {
    if (this.hasLayer) installLayer(plan.options);
    else for (const [type, factory] of PLAIN_FACTORIES) autobahn.transports.register(type, factory);
    const connection = new autobahn.Connection({ ...optionsOf(this.style), ...login, max_retries: 0, on_user_error: () => {} });
    const closed = new Promise((resolve) => (connection.onclose = (reason, details) => resolve([reason, details.reason, details.will_retry])));
    const opened = new Promise((resolve) => (connection.onopen = (session, details) => resolve({ connection, session, details, closed })));
    connection.open();
    return Promise.race([opened, closed]);
  }

  /** Log in, and set up all that a move must keep. */
  async start() {
    for (const [method, login] of Object.entries(LOGINS)) this.sessions[method] = await this.join(login);
    const { session } = this.sessions.ticket;
    const note = (args, kwargs, { topic, publisher, publisher_authid: authid, publisher_authrole: role }) =>
      this.events.put({ args, kwargs, topic, authid, role, isPublisher: publisher === this.sessions.wampcra.session.id });
    await session.subscribe(this.uri("exact"), note);
    await session.subscribe(this.uri("prefix"), note, { match: "prefix" });
    await session.subscribe(this.uri("wildcard..end"), note, { match: "wildcard" });
    await session.register(this.uri("echo"), (args, kwargs) => new autobahn.Result(args, kwargs));
    await session.register(this.uri("fail"), () => Promise.reject(new autobahn.Error("com.example.refused", [1], { why: "no" })));
    await session.register(this.uri("hang"), () => new Promise((resolve) => setTimeout(resolve, 300, null)));
    await session.register(this.uri("who"), (_, __, { caller, caller_authid, caller_authrole }) => [caller, caller_authid, caller_authrole]);
    await session.register(this.uri("any"), (_, __, { procedure }) => procedure, { match: "prefix" });
    await session.register(this.uri("parts"), (_, __, { progress }) => [1, 2].forEach((part) => progress([part])) ?? "end");
    for (const method of ["ticket", "cryptosign"]) {
      await this.sessions[method].session.register(this.uri("shared"), () => method, { invoke: "roundrobin" });
    }
    this.firstInfo = this.sessions.ticket.connection.transport.info;
  }

  uri(end) {
    return `${this.name}.${end}`;
  }

  async transcript() {
    const lines = [];
    const say = (what, value) => lines.push(`${what}: ${inspect(value, { depth: 9, breakLength: Infinity, sorted: true })}`.replaceAll(this.name, "app"));
    this.#round++;
    await this.#logins(say);
    await this.#calls(say, this.sessions.wampcra.session);
    await this.#events(say, this.sessions.wampcra.session);
    await this.#ends(say);
    return lines;
  }

  async #logins(say) {
    for (const [method, { session, details, connection }] of Object.entries(this.sessions)) {
      const [id, authid, role] = await session.call(this.uri("who"));
      const { info, serializer } = connection.transport;
      say(method, [details.authmethod, Object.keys(details).sort(), id === session.id, authid === details.authid, role, session.features]);
      say("transport", [Object.keys(connection.transport).sort(), info.type, info.protocol, serializer?.SERIALIZER_ID]);
    }
    say("wrong password", (await this.join(ticket("wrong"))).slice(1));
  }

  async #calls(say, session) {
    const values = [1, 2 ** 40, -0.5, "ü\u{1F600}", null, true, [], { deep: [{}] }, Buffer.from([0, 255]), "x".repeat(7000)]; // AutobahnJS of 2020 cuts CBOR at 16 kB
    say("values", await session.call(this.uri("echo"), values, { key: 1 }));
    say("no value", await session.call(this.uri("echo")));
    say("error", await outcomeOf(session.call(this.uri("fail"))));
    say("no procedure", await errorOf(session.call(this.uri("missing"))));
    say("pattern", await session.call(this.uri("any.thing")));
    say("shared", [await session.call(this.uri("shared")), await session.call(this.uri("shared"))].sort());
    const parts = [];
    say("progress", [await session.call(this.uri("parts"), [], {}, { receive_progress: true }).then(null, null, (part) => parts.push(part)), parts]);
    for (const mode of plan.cancelModes ?? ["skip", "kill", "killnowait"]) {
      const call = session.call(this.uri("hang"));
      call.cancel({ mode });
      say(`cancel with ${mode}`, await errorOf(call));
    }
    session.prefix("short", this.name);
    say("prefix", await session.call("short:echo", [1]));
    say("taken procedure", await errorOf(session.register(this.uri("echo"), () => {})));
    const registration = await session.register(this.uri("brief"), () => 1);
    await registration.unregister();
    say("unregistered", [registration.active, await errorOf(session.register("wamp.own", () => {}))]);
  }

  async #events(say, session) {
    for (const topic of ["exact", "prefix.one", "wildcard.one.end"]) {
      const { id } = await session.publish(this.uri(topic), [1], { key: 2 }, ACKNOWLEDGE);
      say("event", [typeof id, await this.events.take()]);
    }
    const subscriber = this.sessions.ticket.session;
    const lists = [{ exclude: [subscriber.id] }, { exclude_authid: ["ann"] }, { eligible_authrole: ["other"] }, { eligible: [subscriber.id] }];
    lists.forEach((list, index) => session.publish(this.uri("exact"), [index], {}, list));
    say("receiver lists", (await this.events.take()).args);
    for (const excludes of [true, false]) subscriber.publish(this.uri("exact"), [excludes], {}, { exclude_me: excludes });
    say("own event", (await this.events.take()).args);
    const topic = this.uri(`retained${this.#round}`);
    await session.publish(topic, ["kept"], {}, { retain: true, ...ACKNOWLEDGE });
    const subscription = await subscriber.subscribe(topic, (args, _, { retained }) => this.events.put([args, retained]), { get_retained: true });
    say("retained", await this.events.take());
    say("unsubscribed", [await subscription.unsubscribe(), subscription.active]);
    say("refused", await errorOf(session.publish("wamp.own", [], {}, ACKNOWLEDGE)));
  }

  async #ends(say) {
    const leaving = await this.join({});
    await leaving.session.call("wamp.session.add_testament", [this.uri("exact"), ["testament"], {}]);
    leaving.connection.close();
    say("leave", [await leaving.closed, (await this.events.take()).args]);
    const killed = await this.join({});
    await killed.session.call(this.uri("echo"));
    await this.sessions.anonymous.session.call("wamp.session.kill", [killed.session.id], { reason: "com.example.killed" });
    say("kill", (await killed.closed).slice(1));
  }
}

const applications = {};
const all = (action) => Promise.all(Object.entries(applications).map(async ([name, each]) => [name, await action(each)])).then(Object.fromEntries);

async function start() {
  for (const [name, style] of Object.entries(plan.styles)) {
    applications[`${name}_plain`] = new Application(`${name}_plain`, { ...style, url: [style.url].flat()[0] }, false);
    applications[`${name}_layer`] = new Application(`${name}_layer`, style, true);
  }
  await all((each) => each.start());
}

async function leavePlain() {
  for (const name of Object.keys(plan.styles)) {
    const sessions = Object.values(applications[`${name}_plain`].sessions);
    delete applications[`${name}_plain`];
    for (const { connection } of sessions) connection.close();
    await Promise.all(sessions.map(({ closed }) => closed));
  }
}

obey(start, {
  transcripts: () => all((each) => each.transcript()),
  leavePlain,
  moved: () => all((each) => each.sessions.ticket.connection.transport.info !== each.firstInfo),
  warnings: () => warnings,
});
