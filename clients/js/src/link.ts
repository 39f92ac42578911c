// The only module that knows wampy.js. Its version is pinned, because `Wamp` overrides some of its internals.
import { Wampy } from "wampy";

import { ignore, later, Scope } from "./scope.js";
import type { Args, Call, ClientOptions, Cursor, Kwargs, Match, RegisterOptions, Session } from "./types.js";
import { failure, hasUri, Result, UNAVAILABLE, WampError } from "./values.js";

const [ABORT, GOODBYE] = [3, 6];
const TOO_LARGE = 1009; // a WebSocket close code
const SILENT_BEATS_MAX = 3;
const GOODBYE_S = 1;

export interface Payload {
  args: Args;
  kwargs: Kwargs;
}

/** An event in the format of `wampha.history.resume`. */
export interface RawEvent extends Partial<Payload> {
  publication?: number;
  topic?: string;
  details?: Kwargs;
}

/** The error of requests whose connection has ended. */
export class Lost extends Error {}

class Wamp extends Wampy {
  constructor(url: string, options: object) {
    super(url, options);
    Object.assign(this, { _validateURI: () => true }); // it refuses a prefix that ends with a dot; the router checks URIs
  }

  /** Send the options in `raw`. wampy.js drops `retain`, `force_reregister` and a false `exclude_me`. */
  override _extractCustomOptions(options?: Kwargs): Kwargs {
    return options?.raw ?? {};
  }

  /** Send SUBSCRIBE, even for a topic that the session has. `onEvent` then replaces the earlier handler. */
  enterTopic(topic: string, match: Match, onEvent: (event: Kwargs) => void) {
    (this as any)._subscriptionsByKey.clear();
    return this.subscribe(topic, onEvent, { match });
  }

  leaveTopic(id: number): void {
    this.unsubscribe(id).catch(ignore);
    (this as any)._subscriptionsById.delete(id);
  }

  /** Forget the request. wampy.js would throw here for a subscription with options. */
  override async _onUnsubscribedMessage([, request]: [unknown, number]): Promise<void> {
    delete (this as any)._requests[request];
  }
}

/** The handlers that share a subscription, because a session has only one for each topic. */
interface Topic {
  readonly handlers: Set<(event: RawEvent) => void>;
  unanswered: number; // SUBSCRIBE requests
  id?: number;
}

/** A connection to one node. Its end fails all its requests with `Lost`. */
export class Link extends Scope {
  readonly joined: Promise<void>;
  /** Resolves with the reason for the end: the router's own, or else `wamp.error.unavailable`. */
  readonly ended: Promise<WampError>;
  session!: Session;
  /** The publisher for which the router compares keys. An anonymous session has none that lasts. */
  identity?: string;
  expiresInS?: number;
  wasTooLarge = false;
  /** True after a publication or a call of the application. */
  hasSent = false;
  onHeartbeat: () => void = ignore;

  readonly #topics = new Map<string, Topic>(); // by match and topic
  readonly #removals = new Map<string, Promise<unknown>>(); // procedure -> its unfinished UNREGISTER
  readonly #url: string;
  readonly #socket: WebSocket & { terminate?(): void };
  readonly #wamp: Wamp;
  #silentBeats = 1;
  #isLeaving = false;
  #handle = ""; // from WELCOME; older routers send none
  #registering = 0; // unanswered REGISTER requests
  #farewell?: WampError;

  constructor(url: string, options: Required<Pick<ClientOptions, "realm" | "heartbeatS" | "WebSocket">>, login: object) {
    super();
    this.#url = url;
    const socket = (this.#socket = new options.WebSocket(url, ["wamp.2.json"]) as WebSocket);
    socket.addEventListener("error", (event) => this.drop((event as ErrorEvent).message || "The connection failed."));
    socket.addEventListener("close", ({ code, reason }) => {
      this.wasTooLarge = code === TOO_LARGE;
      this.drop(reason || "The connection was closed.");
    });
    const serializer = { protocol: "json", isBinary: false, encode: JSON.stringify, decode: this.#decode };
    const ws = function () {
      return socket;
    };
    this.#wamp = new Wamp(url, { realm: options.realm, autoReconnect: false, serializer, ws, ...login });
    const timer = setInterval(() => this.#beat(), options.heartbeatS * 1000);
    this.ended = this.guard<never>().catch((lost: Lost) => {
      clearInterval(timer);
      return this.#farewell ?? failure(UNAVAILABLE, lost.message);
    });
    // After a failed login, the socket's end gives the reason.
    this.joined = this.guard(new Promise((resolve) => this.#wamp.connect().then(this.#welcome).then(resolve, ignore)));
  }

  /** The handle for the next HELLO. It is empty if nothing that this session has sent could act late. */
  get former(): string {
    return this.hasSent || this.#registering ? this.#handle : "";
  }

  /** Parse a message. wampy.js would hide the reason of a GOODBYE. */
  readonly #decode = (text: string) => {
    const message = JSON.parse(text);
    this.#silentBeats = 0;
    if (message[0] === ABORT || message[0] === GOODBYE) this.#farewell = failure(message[2], message[1]?.message ?? "");
    return message;
  };

  readonly #welcome = ({ authid, authrole, authmethod = "anonymous", authextra, x_handle = "" }: Kwargs) => {
    this.#handle = x_handle;
    this.session = { id: this.#wamp.getSessionId()!, authid, authrole, url: this.#url, node: authextra?.x_cb_node };
    if (authmethod !== "anonymous") this.identity = JSON.stringify([authid, authrole]);
    if (typeof authextra?.expires_in_s === "number") this.expiresInS = authextra.expires_in_s;
  };

  /** Count intervals instead of reading a clock, so that a blocked or throttled program does not blame its node. */
  #beat(): void {
    if (++this.#silentBeats > SILENT_BEATS_MAX) this.drop("The node does not answer.");
    else this.onHeartbeat();
  }

  /** End the connection at once. */
  drop(reason: string): void {
    if (this.error) return;
    this.end(new Lost(`${this.#url}: ${reason}`));
    const socket = this.#socket;
    socket.onopen = socket.onmessage = socket.onclose = null;
    if (socket.terminate) socket.terminate();
    else socket.close();
  }

  /** Say GOODBYE, and wait briefly for the answer. */
  async leave(): Promise<void> {
    this.#isLeaving = true;
    const timer = later(this.session ? GOODBYE_S : 0, () => this.drop("The client is closed."));
    if (this.session && !this.error) this.#wamp.disconnect().catch(ignore);
    await this.ended;
    clearTimeout(timer);
  }

  #ask<T>(request: Promise<T>): Promise<T> {
    return this.guard(request).catch((error) => {
      if (error instanceof Lost) throw error;
      if (error.errorUri) throw new WampError(error.errorUri, error.argsList, error.argsDict);
      throw failure("wamp.error.invalid_argument", error.message);
    });
  }

  /** Send a call. Return its answer, and a function that cancels it. */
  startCall(procedure: string, { args, kwargs }: Payload): [Promise<any>, () => void] {
    const answer = this.#ask(this.#wamp.call(procedure, toWampy(args, kwargs)));
    const { reqId } = this.#wamp.getOpStatus();
    const result = answer.then(({ argsList = [], argsDict = {} }) =>
      argsList.length > 1 || Object.keys(argsDict).length ? new Result(argsList, argsDict) : argsList[0],
    );
    return [result, () => void Promise.resolve().then(() => this.error || this.#wamp.cancel(reqId)).catch(ignore)];
  }

  call(procedure: string, ...args: Args): Promise<any> {
    return this.startCall(procedure, { args, kwargs: {} })[0];
  }

  /**
   * Ask for the position in ordered histories. With a topic, `ordered` says if one of them covers it.
   * After a revoked subscription, the router refuses all such requests. Only a new session helps then.
   */
  position(topic?: string, match: Match = "exact"): Promise<Partial<Cursor> & { ordered?: boolean }> {
    return this.call("wampha.history.position", ...(topic === undefined ? [] : [topic, { match }])).catch((error) => {
      if (hasUri(error, "wamp.error.no_such_subscription")) this.drop("The router has revoked a subscription.");
      throw this.error ?? error;
    });
  }

  async publish(topic: string, { args, kwargs }: Payload, options: Kwargs): Promise<number> {
    const raw = { exclude_me: false, ...options };
    return (await this.#ask(this.#wamp.publish(topic, toWampy(args, kwargs), { raw }))).publicationId;
  }

  /** Add a handler. Return the subscription's id, and a function that removes the handler. */
  subscribe(topic: string, match: Match, handler: (event: RawEvent) => void): [Promise<number>, () => void] {
    const key = `${match} ${topic}`;
    const shared = this.#topics.get(key) ?? { handlers: new Set(), unanswered: 0 };
    this.#topics.set(key, shared);
    shared.handlers.add(handler);
    shared.unanswered++;
    const onEvent = ({ details, argsList: args, argsDict: kwargs }: Kwargs) => {
      for (const each of Array.from(shared.handlers)) {
        each({ publication: details._publication, topic: details.topic, details, args, kwargs });
      }
    };
    const leaveIfUnused = () => {
      if (this.error || shared.handlers.size || shared.unanswered || this.#topics.get(key) !== shared) return;
      this.#topics.delete(key);
      if (shared.id !== undefined) this.#wamp.leaveTopic(shared.id);
    };
    const id = this.#ask(this.#wamp.enterTopic(topic, match, onEvent)).then((answer) => (shared.id = answer.subscriptionId));
    id.catch(ignore).then(() => --shared.unanswered || leaveIfUnused());
    return [id, () => shared.handlers.delete(handler) && leaveIfUnused()];
  }

  /** Register a handler, which may throw only WampError. Return the answer, and a function that unregisters. */
  register(
    procedure: string,
    { match, invoke, replace }: RegisterOptions,
    handler: (call: Call) => Promise<Payload>,
  ): [Promise<unknown>, () => void] {
    const onCall = ({ details, argsList: args = [], argsDict: kwargs = {} }: Kwargs) => {
      if (this.#isLeaving) return new Promise<never>(ignore); // no answer may follow GOODBYE, so don't run the call
      return handler({ procedure: details.procedure ?? procedure, args, kwargs, caller: details.caller_authid }).then(
        (result) => toWampy(result.args, result.kwargs),
        (error: WampError) => Promise.reject({ error: error.uri, ...toWampy(error.args, error.kwargs) }),
      );
    };
    const raw = replace ? { force_reregister: true } : {};
    const send = () => {
      this.#registering++;
      const answer = this.#ask(this.#wamp.register(procedure, onCall, { match, invoke, raw }));
      answer.catch(ignore).then(() => this.error || this.#registering--);
      return answer;
    };
    const registered = this.#removals.get(procedure)?.then(send) ?? send();
    const remove = () => {
      const removal = registered.then(() => this.#unregister(procedure)).catch(ignore);
      this.#removals.set(procedure, removal);
      removal.then(() => this.#removals.get(procedure) === removal && this.#removals.delete(procedure));
    };
    return [registered, remove];
  }

  /** Unregister. After an error, as for a procedure that was taken over, wampy.js would refuse to register it again. */
  #unregister(procedure: string): Promise<unknown> {
    return this.#ask(this.#wamp.unregister(procedure)).catch(() => delete (this.#wamp as any)._rpcRegs[procedure]);
  }
}

const toWampy = (argsList: Args, kwargs: Kwargs) => (Object.keys(kwargs).length ? { argsList, argsDict: kwargs } : { argsList });
