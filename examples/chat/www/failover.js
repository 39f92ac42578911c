// A WAMP client that fails over between Wampha's nodes, for autobahn-js and wampy.js, in browsers and Node.js.
// Copy this file into your application. Wampha's docs/guide/failover.md explains it.

const CHECK_MS = 2000; // ask the node for its position this often
const TIMEOUT_MS = 5000; // leave a node that takes longer for that, or for the login
const RETRY_MS = 300;
const REFUSED = /auth|no_such|killed/; // reasons that another node would repeat, such as a wrong password
const TEMPORARY = ["wamp.error.unavailable", "wamp.error.authorization_failed"]; // another attempt may succeed

const never = () => new Promise(() => {});
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const wampError = (uri, args) => Object.assign(new Error(args?.[0] || uri), { uri, args });

export class Client {
  #feeds = new Set();
  #requests = new Set(); // unanswered publications and calls, oldest first
  #link = null;
  #closed = null; // after close(), the error for all requests

  // Stay connected to one of the URLs. `library` comes from viaAutobahn or viaWampy. onJoin(session, details) runs
  // after each login, and onLost() after each lost connection. The promise resolves after close(). It rejects if the
  // router refuses the login or a followed topic, or if onJoin fails.
  async run(urls, library, { onJoin, onLost } = {}) {
    try {
      for (let attempt = 0; !this.#closed; attempt++) {
        this.#link = new Link(urls[attempt % urls.length], library, (...joined) => this.#joined(onJoin, joined));
        await this.#link.ended;
        this.#reject(({ sent, repeatable }) => sent && !repeatable, "The connection was lost. The call may have run.");
        if (!this.#closed) onLost?.();
        await sleep(RETRY_MS * (0.5 + Math.random()));
      }
    } finally {
      this.close();
    }
  }

  close() {
    this.#closed = "The client is closed.";
    this.#link?.end();
    this.#reject(() => true, this.#closed);
  }

  // Call onEvent({ topic, args, kwargs, cursor }) once for each event of an ordered history, in order. Call onMissed()
  // in place of events that are gone. Start after a saved `cursor`, or else now. The promise resolves once it is live.
  follow(topic, { onEvent, onMissed, match = "exact", cursor }) {
    return new Promise((onLive) => {
      const feed = new Feed({ topic, match, onEvent, onMissed, onLive }, cursor);
      this.#feeds.add(feed);
      if (this.#link?.joined) feed.attach(this.#link).catch(this.#link.end);
    });
  }

  // Store an event once, after this client's earlier events. Return its publication id. This needs a login.
  publish(topic, ...args) {
    const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
    return this.#request((link) => link.publish(topic, args, key), true);
  }

  // Call a procedure at most once. If the connection breaks before the answer, fail with wamp.error.canceled.
  call(procedure, ...args) {
    return this.#request((link) => link.call(procedure, args), false);
  }

  // Call a procedure that is safe to run twice. If the connection breaks before the answer, call it at the next node.
  callRepeatable(procedure, ...args) {
    return this.#request((link) => link.call(procedure, args), true);
  }

  #request(send, repeatable) {
    return new Promise((resolve, reject) => {
      const request = { send, repeatable, resolve, reject };
      this.#requests.add(request);
      if (this.#closed) this.#reject(() => true, this.#closed);
      else if (this.#link?.joined) this.#send(request);
    });
  }

  #send(request) {
    request.sent = true;
    request.send(this.#link).then(request.resolve, request.reject).finally(() => this.#requests.delete(request));
  }

  #reject(chosen, message) {
    for (const request of [...this.#requests].filter(chosen)) {
      this.#requests.delete(request);
      request.reject(wampError("wamp.error.canceled", [message]));
    }
  }

  async #joined(onJoin, [link, session, details]) {
    for (const feed of this.#feeds) feed.attach(link).catch(link.end);
    for (const request of this.#requests) this.#send(request);
    link.watch((now) => this.#feeds.forEach((feed) => feed.advance(link, now)));
    await onJoin?.(session, details);
  }
}

// A followed topic, and the place in its history up to which the application has all events.
class Feed {
  #live = null; // the link on which this feed has caught up

  constructor(options, { position = null, epoch = null } = {}) {
    Object.assign(this, options, { position, epoch });
  }

  // Subscribe and hold the live events. Deliver the stored ones, page by page, and then the held ones.
  async attach(link) {
    let held = [];
    const onEvent = (event) => (this.#live === link ? this.#deliver(event) : held.push(event));
    const subscription = await link.subscribe(this.topic, this.match, onEvent);
    do held = []; // the next pages include these events
    while (await this.#readPage(link, subscription));
    held.splice(0).forEach((event) => this.#deliver(event));
    this.#live = link;
    this.onLive();
  }

  // Return true if another page must follow.
  async #readPage(link, subscription) {
    const page = await link.call("wampha.history.resume", [subscription, this.position, this.epoch]).catch((error) => {
      if (!TEMPORARY.includes(error.uri)) throw error;
      return sleep(CHECK_MS);
    });
    if (!page) return true;
    const starts = page.missed || this.position === null;
    if (page.missed) queueMicrotask(this.onMissed);
    page.events.forEach((event) => this.#deliver(event));
    [this.position, this.epoch] = [Number(page.position), page.epoch]; // CBOR may give a BigInt
    return page.more || starts;
  }

  // The node sends its position after all earlier events. So a quiet topic keeps up while others fill the history.
  advance(link, { position, epoch }) {
    if (this.#live === link && this.epoch === epoch && position > this.position) this.position = Number(position);
  }

  #deliver({ publication, topic, args, kwargs }) {
    if (publication <= this.position) return;
    this.position = Number(publication);
    const cursor = { position: this.position, epoch: this.epoch };
    const event = { topic: topic ?? this.topic, args: args ?? [], kwargs: kwargs ?? {}, cursor };
    queueMicrotask(() => this.onEvent(event)); // so that an exception there cannot interrupt the catch-up
  }
}

// One connection to one node. After its end, its answers and events never arrive.
class Link {
  joined = false;
  #open = true;
  #timer;
  #wamp;

  constructor(url, library, onJoin) {
    const joined = ({ session, details, ...wamp }) => {
      this.#wamp = wamp;
      this.joined = this.#open;
      // If onJoin fails because the connection is breaking, let that end the link first.
      if (this.joined) onJoin(this, session, details).catch((error) => setTimeout(this.end, RETRY_MS, error));
    };
    const closed = (reason, message) => this.end(REFUSED.test(reason) && wampError(reason, [message]));
    const disconnect = library(url, joined, closed);
    this.ended = new Promise((resolve, reject) => {
      // A lasting error ends the client too. Otherwise it tries the next node.
      this.end = (error) => {
        if (!this.#open) return;
        this.#open = this.joined = false;
        clearTimeout(this.#timer);
        disconnect();
        error && !TEMPORARY.includes(error.uri ?? error.error ?? error.errorUri) ? reject(error) : resolve();
      };
    });
    this.#timer = setTimeout(this.end, TIMEOUT_MS);
  }

  call = (...args) => this.#request("call", ...args);
  publish = (...args) => this.#request("publish", ...args);
  subscribe = (topic, match, handle) =>
    this.#request("subscribe", topic, match, (event) => this.#open && handle(event));

  // A client does not notice that a machine has lost power, so keep asking. An error is an answer too.
  async watch(onPosition) {
    for (; this.#open; await sleep(CHECK_MS)) {
      clearTimeout(this.#timer);
      this.#timer = setTimeout(this.end, TIMEOUT_MS);
      await this.call("wampha.history.position", []).then(onPosition, () => {});
      clearTimeout(this.#timer);
    }
  }

  async #request(kind, ...args) {
    try {
      return await this.#wamp[kind](...args);
    } finally {
      if (!this.#open) await never();
    }
  }
}

// These two functions give both libraries one interface. A request on a closing connection stays unanswered.

// `options` are those of autobahn.Connection, such as `realm`.
export const viaAutobahn = (autobahn, options) => (url, joined, closed) => {
  const connection = new autobahn.Connection({ ...options, url, use_es6_promises: true });
  connection.onopen = (session, details) => {
    const fail = (error) => Promise.reject(wampError(error.error, error.args));
    const ask = (kind, ...args) => (session.isOpen ? session[kind](...args).catch(fail) : never());
    joined({
      session,
      details,
      call: (procedure, args) => ask("call", procedure, args),
      publish: async (topic, args, _key) =>
        (await ask("publish", topic, args, {}, { acknowledge: true, exclude_me: false, _key })).id,
      subscribe: async (topic, match, handle) =>
        (await ask("subscribe", topic, (args, kwargs, event) => handle({ ...event, args, kwargs }), { match })).id,
    });
  };
  connection.onclose = (_, { reason, message }) => (closed(reason, message), true); // true: don't retry the same node
  connection.open();
  return () => connection.isConnected && connection.close();
};

// `options` are those of Wampy, such as `realm`.
export const viaWampy = (Wampy, options) => (url, joined, closed) => {
  const onError = (error) => closed(error.errorUri, error.details?.message);
  const session = new Wampy(url, { ...options, autoReconnect: false, onClose: closed, onError });
  const fail = (error) => {
    if (error.name === "WebsocketError") return never();
    throw error.errorUri ? wampError(error.errorUri, error.argsList) : error;
  };
  const ask = (kind, ...args) => session[kind](...args).catch(fail);
  const wamp = {
    call: async (procedure, argsList) => (await ask("call", procedure, { argsList })).argsList?.[0],
    publish: async (topic, argsList, _key) =>
      Number((await ask("publish", topic, { argsList }, { _exclude_me: false, _key })).publicationId),
    subscribe: async (topic, match, handle) => {
      const onEvent = ({ details, argsList, argsDict }) =>
        handle({ publication: details._publication, topic: details.topic, args: argsList, kwargs: argsDict });
      return (await ask("subscribe", topic, onEvent, { match })).subscriptionId;
    },
  };
  session.connect().then((details) => joined({ session, details, ...wamp }), onError);
  return () => session.disconnect();
};
