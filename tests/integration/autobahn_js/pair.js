// A busy backend and its caller, which check all that they get. This file runs in Node.js and in a page.
"use strict";

globalThis.Pair = class {
  #problems = [];
  #requests = new Set(); // the unanswered ones
  #members = [];
  #published = 0;
  #heard = 0;
  #called = 0;
  #served = 0;
  #gatedRuns = [];
  #repeated = 0;
  #timer;

  constructor(autobahn, name, optionsOf) {
    Object.assign(this, { autobahn, name, optionsOf });
  }

  async start() {
    const { name } = this;
    const backend = await this.#join(1);
    const caller = await this.#join(0);
    const firstMove = async () => {
      while (!this.#members.some(({ moves }) => moves)) await this.#sleep(20);
    };
    const oneAtATime = { concurrency: 1, invoke: "roundrobin" };
    await backend.register(`${name}.echo`, ([value]) => this.#expect("call", value.number, this.#served++));
    await backend.register(`${name}.stream`, (_, __, { progress }) => this.#stream(progress));
    await backend.register(`${name}.gated`, ([number]) => firstMove().then(() => this.#gatedRuns.push(number)), oneAtATime);
    await caller.subscribe(`${name}.tick`, ([number]) => this.#expect("event", number, this.#heard++));
    await caller.subscribe(`${name}.testament`, () => this.#problems.push("a testament"));
    await backend.call("wamp.session.add_testament", [`${name}.testament`, [], {}]);
    // Two of these wait at the caller's node. If the caller moves first, that node returns them for repetition.
    for (const number of [0, 1, 2]) this.#follow(caller.call(`${name}.gated`, [number]));
    this.#timer = setInterval(() => this.#step(backend, caller), 40);
  }

  /** Stop, and return the counts and problems. */
  async finish() {
    clearInterval(this.#timer);
    const isDone = () => !this.#requests.size && this.#heard >= this.#published;
    for (let tries = 0; tries < 500 && !isDone(); tries++) await this.#sleep(20);
    if (!isDone()) this.#problems.push(`${this.#requests.size} requests hang, and ${this.#published - this.#heard} events are missing`);
    if (this.#gatedRuns.join() !== "0,1,2") this.#problems.push(`the gated calls ran as ${this.#gatedRuns}`);
    const [moves, logins] = ["moves", "login"].map((key) => this.#members.map((member) => member[key]));
    return { problems: this.#problems.slice(0, 10), moves, logins, events: this.#heard, calls: this.#served, repeated: this.#repeated };
  }

  /** Log in. With a list of URLs, begin at that with the index `first`. */
  #join(first) {
    const options = this.optionsOf();
    const [transport] = options.transports;
    if (Array.isArray(transport.url)) transport.url = [...transport.url.slice(first), ...transport.url.slice(0, first)];
    for (const serializer of transport.serializers ?? []) this.#countRepeats(serializer);
    const connection = new this.autobahn.Connection(options);
    connection.onclose = (reason, details) => void this.#problems.push(`a disconnect: ${reason}, ${details.reason}`);
    return new Promise((resolve) => {
      connection.onopen = (session, { authmethod }) => {
        this.#members.push({ connection, info: connection.transport.info, moves: 0, login: authmethod });
        resolve(session);
      };
      connection.open();
    });
  }

  #countRepeats(serializer) {
    const unserialize = serializer.unserialize.bind(serializer);
    serializer.unserialize = (payload) => {
      const message = unserialize(payload);
      if (message[0] === 2) this.#repeated += message[2].x_handover?.repeat.length ?? 0;
      return message;
    };
  }

  #step(backend, caller) {
    for (const member of this.#members.filter(({ connection, info }) => connection.transport.info !== info)) {
      member.info = member.connection.transport.info;
      member.moves++;
    }
    if (!backend.isOpen || !caller.isOpen) return;
    const number = this.#published++;
    if (number % 2) this.#follow(backend.publish(`${this.name}.tick`, [number], {}, { acknowledge: true }));
    else backend.publish(`${this.name}.tick`, [number]);
    const value = { number: this.#called++ };
    this.#follow(caller.call(`${this.name}.echo`, [value]).then((result) => this.#expect("result", result, number)));
    value.number = "changed later";
    if (number % 10 === 0) this.#follow(this.#callStream(caller));
  }

  async #stream(progress) {
    for (const part of [0, 1, 2, 3]) {
      progress([part]);
      await this.#sleep(40);
    }
    return null; // MessagePack has no undefined
  }

  async #callStream(caller) {
    const parts = [];
    await caller.call(`${this.name}.stream`, [], {}, { receive_progress: true }).then(null, null, (part) => parts.push(part));
    this.#expect("stream", parts.join(), "0,1,2,3");
  }

  #follow(request) {
    this.#requests.add(request);
    const report = (error) => this.#problems.push(`a failed request: ${error.error} ${error.args}`);
    request.then(null, report).then(() => this.#requests.delete(request));
  }

  #expect(what, found, expected) {
    if (found !== expected) this.#problems.push(`${what} ${found} in place of ${expected}`);
    return found;
  }

  #sleep(ms) {
    return new Promise((resolve) => setTimeout(resolve, ms));
  }
};
