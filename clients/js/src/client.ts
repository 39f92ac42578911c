import type { Attachment } from "./attachment.js";
import { Feed } from "./feed.js";
import type { Host } from "./host.js";
import { Link } from "./link.js";
import { Login } from "./login.js";
import { Roster } from "./presence.js";
import { Procedure } from "./procedure.js";
import { Requests } from "./requests.js";
import { Flag, ignore, Scope } from "./scope.js";
import type * as types from "./types.js";
import { CANCELED, failure, TIMEOUT, type WampError } from "./values.js";

const RETRY_MIN_S = 0.1;
const ROUND_MAX_S = 2; // the pauses of one round through all URLs, on average; calls wait 10 s for a backend
const TOKEN_RETRY_MAX_S = 10;
const STABLE_MS = 5000; // a session that lasts this long resets the backoff

/** A connection to a Wampha cluster that outlasts its nodes. It starts to connect at once. */
export class Client {
  readonly #attachments = new Set<Attachment>();
  readonly #listeners = new Set<(state: types.State) => unknown>();
  readonly #scope = new Scope();
  readonly #isConnected = new Flag();
  readonly #host: Host;
  readonly #login: Login;
  readonly #requests: Requests;
  readonly #finished: Promise<void>;
  #state: types.State = "connecting";
  #session?: types.Session;
  #error?: Error;
  #link?: Link;

  constructor(options: types.ClientOptions) {
    const { urls, realm, timeoutS = 30, heartbeatS = 2, WebSocket = globalThis.WebSocket } = options;
    if (!Array.isArray(urls) || !urls.length) throw new TypeError("`urls` must be an array with at least one URL.");
    if (!realm || typeof realm !== "string") throw new TypeError("`realm` must be the name of a realm.");
    if (!(timeoutS > 0 && heartbeatS > 0)) throw new TypeError("`timeoutS` and `heartbeatS` must be positive numbers.");
    if (!WebSocket) throw new TypeError("This runtime has no WebSocket. Pass a class as the option `WebSocket`.");
    this.#host = this.#createHost(timeoutS, heartbeatS, options.onError ?? console.error);
    this.#login = new Login(options, this.#host);
    this.#requests = new Requests(this.#host);
    this.#finished = this.#run(urls.map(webSocketUrl), { realm, heartbeatS, WebSocket });
  }

  get state(): types.State {
    return this.#state;
  }

  /** The latest session. It stays while the client reconnects. */
  get session(): types.Session | undefined {
    return this.#session;
  }

  /** The reason why the client is not connected. In the state `closed`, this is the router's refusal, if any. */
  get error(): Error | undefined {
    return this.#error;
  }

  /** Call the listener after each change of `state`. Return a function that removes the listener. */
  readonly onState = (listener: (state: types.State) => unknown): (() => void) => {
    const entry = (state: types.State) => listener(state);
    this.#listeners.add(entry);
    return () => void this.#listeners.delete(entry);
  };

  /** Wait until the client is connected. Rejects if it is closed, or after `timeoutS`. */
  async ready(): Promise<types.Session> {
    await this.#scope.guard(this.#isConnected.wait(), this.#host.timeoutS, () => {
      throw this.#host.timedOut("Connecting");
    });
    return this.#session!;
  }

  /** Call a procedure, at most once unless it is `repeatable`. Return its value, or a `Result` if it has several. */
  call<T = any>(procedure: string, args: types.Args = [], options: types.CallOptions = {}): Promise<T> {
    return this.#requests.call(procedure, args, options);
  }

  /** Publish an event at most once, after this client's earlier events. Return its publication id. */
  publish(topic: string, args: types.Args = [], options: types.PublishOptions = {}): Promise<number> {
    return this.#requests.publish(topic, args, options);
  }

  /** Call `onEvent` for each event, once and in order, or `onMissed` in place of events that may be lost. */
  subscribe(topic: string, onEvent: (event: types.Event) => unknown, options: types.SubscribeOptions = {}): types.Subscription {
    const feed = new Feed(this.#host, topic, checked(onEvent), options);
    return { ready: () => feed.ready(), unsubscribe: this.#add(feed) };
  }

  /** Call `onChange` with the users who subscribe to a topic: once at the start, and after each change. */
  presence(topic: string, onChange: (users: readonly string[], change: types.PresenceChange) => unknown = ignore): types.Presence {
    const roster = new Roster(this.#host, topic, checked(onChange));
    return {
      get users() {
        return roster.users;
      },
      ready: () => roster.ready(),
      unsubscribe: this.#add(roster),
    };
  }

  /** Answer the calls of a procedure with the handler's result. */
  register(procedure: string, handler: (call: types.Call) => unknown, options: types.RegisterOptions = {}): types.Registration {
    if ([...this.#attachments].some((each) => each instanceof Procedure && each.uri === procedure && !each.error)) {
      throw new TypeError(`This client has already registered ${procedure}. Unregister it first.`);
    }
    const registered = new Procedure(this.#host, procedure, checked(handler), options);
    return { ready: () => registered.ready(), unregister: this.#add(registered) };
  }

  /** Leave the router for good, and fail the unanswered requests. No handler runs afterwards. */
  close(): Promise<void> {
    this.#stop();
    return this.#finished;
  }

  /** Wait until the client is closed. Rejects if the router has refused or ended its login for good. */
  async closed(): Promise<void> {
    await this.#finished;
    if (this.#error) throw this.#error;
  }

  #createHost(timeoutS: number, heartbeatS: number, onError: (error: unknown) => unknown): Host {
    const attempt = (handler: () => unknown, failed: (error: unknown) => void) => {
      try {
        Promise.resolve(handler()).catch(failed);
      } catch (error) {
        failed(error);
      }
    };
    const report = (error: unknown) => attempt(() => onError(error), console.error);
    const timedOut = (what: string) =>
      failure(TIMEOUT, `${what} took too long.${this.#error ? ` The client is not connected: ${this.#error.message}` : ""}`);
    return { timeoutS, heartbeatS, report, timedOut, notify: (handler) => attempt(handler, report) };
  }

  /** Keep the attachment in every session. Return a function that removes it. */
  #add(attachment: Attachment): () => void {
    this.#attachments.add(attachment);
    attachment.guard().catch(() => this.#attachments.delete(attachment));
    if (this.#scope.error) attachment.end(this.#scope.error);
    else if (this.#isConnected.isSet) attachAll([attachment], this.#link!);
    return () => attachment.remove(failure(CANCELED, `${attachment.uri} was removed.`));
  }

  /** Connect to one node after the other, until the client is closed. Never rejects. */
  async #run(urls: string[], options: ConstructorParameters<typeof Link>[1]): Promise<void> {
    const scope = this.#scope;
    let former = ""; // the router ends that session before it opens the next one
    for (let attempt = 0, failures = 0; !scope.error; attempt++, failures++) {
      const started = Date.now();
      let pauseMaxS = ROUND_MAX_S / urls.length;
      try {
        const login = await this.#login.prepare(scope);
        if (scope.error) break;
        const link = (this.#link = new Link(urls[attempt % urls.length], options, { ...login, helloCustomDetails: { x_former: former } }));
        if (await this.#serve(link)) pauseMaxS = TOKEN_RETRY_MAX_S;
        if (link.session) former = link.former;
        if (link.session && Date.now() - started > STABLE_MS) failures = 0;
      } catch (error) {
        if (scope.error) break;
        this.#error = error instanceof Error ? error : new Error(String(error));
        this.#host.report(error);
        pauseMaxS = TOKEN_RETRY_MAX_S;
      }
      await scope.sleep(Math.min(RETRY_MIN_S * 2 ** (failures / 2), pauseMaxS) * (0.5 + Math.random())).catch(ignore);
    }
    this.#requests.failAll(scope.error as WampError);
  }

  /** Use the connection until it ends. Return true if the router refused the token, so that the next try needs another. */
  async #serve(link: Link): Promise<boolean> {
    await link.joined.then(() => this.#scope.error || this.#joined(link), ignore);
    const reason = await link.ended;
    this.#isConnected.set(false);
    this.#requests.lost(link);
    for (const attachment of this.#attachments) attachment.lost();
    if (this.#scope.error) return false;
    if (this.#login.isFinal(reason, Boolean(link.session))) {
      this.#stop(reason);
      return false;
    }
    this.#error = reason;
    if (this.#session) this.#setState("reconnecting");
    const isExpired = reason.uri === "wampha.error.token_expired";
    if (isExpired || reason.uri === "wamp.error.protocol_violation") this.#host.report(reason);
    return isExpired;
  }

  #joined(link: Link): void {
    this.#session = link.session;
    this.#error = undefined;
    attachAll([...this.#attachments], link);
    this.#requests.joined(link);
    this.#login.keepAlive(link);
    this.#keepAsking(link);
    this.#isConnected.set(true);
    this.#setState("connected");
  }

  /** Make the node show a sign of life at each heartbeat. An error is an answer too. */
  #keepAsking(link: Link): void {
    let isAsking = false;
    link.onHeartbeat = async () => {
      if (isAsking) return;
      isAsking = true;
      const feeds = [...this.#attachments].filter((each): each is Feed => each instanceof Feed && Boolean(each.cursor));
      // With a topic, the call succeeds even in a realm without ordered histories.
      const now = await link.position(feeds.length ? undefined : "wampha.heartbeat").catch(ignore);
      if (now) for (const feed of feeds) feed.advance(link, now);
      isAsking = false;
    };
  }

  #stop(refusal?: WampError): void {
    if (this.#scope.error) return;
    const reason = refusal ?? failure(CANCELED, "The client is closed.");
    this.#error = refusal;
    this.#scope.end(reason);
    this.#requests.close(reason);
    for (const attachment of this.#attachments) attachment.end(reason);
    this.#link?.leave();
    this.#setState("closed");
    if (refusal) this.#host.report(refusal);
  }

  #setState(state: types.State): void {
    if (state === this.#state) return;
    this.#state = state;
    for (const listener of Array.from(this.#listeners)) {
      if (state === this.#state) this.#host.notify(() => listener(state)); // an earlier listener may have closed the client
    }
  }
}

/** Attach in two passes, so that the router can confirm all subscriptions together. */
function attachAll(attachments: Attachment[], link: Link): void {
  for (const attachment of attachments) attachment.prepare(link);
  for (const attachment of attachments) attachment.attach(link);
}

function checked<T>(handler: T): T {
  if (typeof handler !== "function") throw new TypeError("The handler must be a function.");
  return handler;
}

function webSocketUrl(text: string): string {
  let url = "";
  try {
    url = new URL(text, globalThis.location?.href).href.replace(/^http/, "ws");
  } catch {
    // reported below
  }
  if (!/^wss?:\/\//.test(url)) throw new TypeError(`${text} is no WebSocket URL. Write it like ws://127.0.0.1:8080/ws.`);
  return url;
}
