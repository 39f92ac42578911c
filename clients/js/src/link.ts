import { decode, encodePayload } from "./json.js";
import { metaOf } from "./meta.js";
import type { Method } from "./methods.js";
import { ignore, Scope } from "./scope.js";
import type { Args, ClientOptions, Cursor, IncomingCall, Kwargs, Match, Session } from "./types.js";
import { withoutSecrets } from "./urls.js";
import { failure, hasUri, UNAVAILABLE, valueOf, WampError } from "./values.js";

const [HELLO, WELCOME, ABORT, CHALLENGE, AUTHENTICATE, GOODBYE, ERROR] = [1, 2, 3, 4, 5, 6, 8];
const [PUBLISH, PUBLISHED, SUBSCRIBE, SUBSCRIBED, UNSUBSCRIBE, UNSUBSCRIBED, EVENT] = [16, 17, 32, 33, 34, 35, 36];
const [CALL, CANCEL, RESULT, REGISTER, REGISTERED, UNREGISTER, UNREGISTERED] = [48, 49, 50, 64, 65, 66, 67];
const [INVOCATION, INTERRUPT, YIELD] = [68, 69, 70];
const role = (features: string) => ({ features: Object.fromEntries(features.split(" ").map((name) => [name, true])) });
const ROLES = {
  caller: role("call_canceling progressive_call_results"),
  callee: role("call_canceling progressive_call_results caller_identification pattern_based_registration shared_registration registration_revocation x_job_run"),
  publisher: role("publisher_exclusion subscriber_blackwhite_listing"),
  subscriber: role("publisher_identification pattern_based_subscription subscription_revocation x_gap_notices x_resubscribes"),
};
const DENIALS = ["wamp.error.not_authorized", "wamp.error.authorization_failed"];
const DRAIN = "wampha.session.drain";
const OPEN = 1; // a WebSocket's state
const TOO_LARGE = 1009; // a WebSocket close code
const SILENT_BEATS_MAX = 3;
const PATIENCE_KEPT = 0.98; // at each heartbeat that the node has answered
const UPLOADED_MIN = 2048; // bytes of a long message that leave in one heartbeat, and so count as a sign of life
const GOODBYE_S = 1;

/** An event in the format of `wampha.history.resume`. */
export interface RawEvent {
  publication?: number;
  topic?: string;
  details?: Kwargs;
  args?: Args;
  kwargs?: Kwargs;
}

/** The work for one start of a handler. */
export interface Task {
  readonly call: IncomingCall;
  /** Absent if the caller takes no progressive results. */
  readonly sendPart?: (payload: string) => void;
  /** Wait until the node has all earlier parts, or the connection ends. */
  flush(): Promise<unknown>;
  finish(payload: string, error?: string): void;
}

/** The router's names for a job's call. `job` is the same in all attempts, and `run` in the calls of one attempt. */
export type JobName = [job: string, run: string, ticket: string];

/** A call that this client must answer. */
export interface Invocation extends Task {
  readonly link: Link;
  readonly job?: JobName;
}

export type OnPart = (value: unknown, size: number) => void;
type OnEvent = (event: RawEvent) => void;
export type LinkOptions = Required<Pick<ClientOptions, "realm" | "heartbeatS" | "WebSocket" | "binary">> & { patience: Patience };

/** The error of requests whose connection has ended. */
export class Lost extends Error {}

/** The router's own refusal of a call that no callee has got. */
export class Undelivered extends WampError {}

/**
 * The heartbeats for which a session may be silent. A browser shows nothing of a message until it is complete, so a
 * long one looks like a dead node. Each such end doubles the patience, until the message fits.
 */
export class Patience {
  beats = SILENT_BEATS_MAX;

  /** Stay at twice the silences that end, and return to the default within minutes if there are none. */
  adapt(silentBeats: number): void {
    if (this.beats > SILENT_BEATS_MAX) this.beats = Math.max(this.beats * PATIENCE_KEPT, 2 * silentBeats, SILENT_BEATS_MAX);
  }
}

interface Asked {
  readonly resolve: (value: any) => void;
  readonly reject: (error: Error) => void;
  readonly onPart?: OnPart;
}

/** The handlers that share a subscription, because a session has only one for each topic. */
interface Topic {
  readonly handlers: Map<OnEvent, () => void>; // those whose SUBSCRIBE was answered, each with its `onRevoked`
  users: number; // these, and the unanswered SUBSCRIBE requests
  newest?: OnEvent; // retained events follow its SUBSCRIBED
  id?: number;
}

/** A WAMP session at one node. Its end fails all its requests with `Lost`. */
export class Link extends Scope {
  readonly url: string;
  readonly joined: Promise<void>;
  /** Resolves with the reason for the end: the router's own, or else `wamp.error.unavailable`. */
  readonly ended: Promise<WampError>;
  session!: Session;
  /** The publisher for which the router compares keys. An anonymous session has none that lasts. */
  identity?: string;
  expiresInS?: number;
  wasTooLarge = false;
  /** The largest message that was sent. `request` is 0 for an answer to a call. */
  largest = { bytes: 0, uri: "", request: 0 };
  /** The node knows delayed jobs. */
  keyLifetimeS = 0; // of a finished job's expiring key; 0 if the node lets none expire
  canDelay = false;
  /** A node before 0.12.0 does not announce it. */
  registerBytesMax?: number;
  /** The runs of jobs that have no call in this session, by name. */
  readonly claimedRuns = new Map<string, AbortController>();
  /** The signals of the calls that the node has interrupted for their timeout. */
  readonly timedOut = new WeakSet<AbortSignal>();
  /** True after a publication or a call of the application. */
  hasSent = false;
  /** The node has refused the login because its authenticator crashed. */
  mayRetry = false;
  onHeartbeat: () => void = ignore;
  onGap: () => void = ignore;

  readonly #asked = new Map<number, Asked>(); // by request id
  readonly #topics = new Map<string, Topic>(); // by match and topic
  readonly #subscriptions = new Map<number, Topic>(); // by id
  readonly #registrations = new Map<number, [procedure: string, handler: (invocation: Invocation) => void, onRevoked: () => void]>(); // by id
  readonly #removals = new Map<string, Promise<unknown>>(); // procedure -> its unfinished UNREGISTER
  readonly #invocations = new Map<number, AbortController>(); // the unanswered ones, by id
  readonly #socket: WebSocket & { terminate?(): void; onprogress?: unknown };
  readonly #method: Method;
  readonly #patience: Patience;
  readonly #decode: (text: string) => any;
  #onJoined = ignore;
  #lastId = 0;
  #size = 0; // of the current message
  #silentBeats = 1;
  #buffered = 0; // unsent bytes after the last heartbeat
  #isLeaving = false;
  #handle = ""; // from WELCOME; older routers send none
  #isCallee = false; // it has sent a REGISTER
  #farewell?: WampError;

  constructor(url: string, options: LinkOptions, method: Method) {
    super();
    this.url = url;
    this.#method = method;
    this.#patience = options.patience;
    this.#decode = options.binary === "string" ? JSON.parse : decode;
    const socket = (this.#socket = new options.WebSocket(url, ["wamp.2.json"]) as WebSocket);
    socket.addEventListener("open", () => {
      this.#heard();
      this.#send([HELLO, options.realm, { agent: "wampha-client (JavaScript)", roles: ROLES, ...method.hello }]);
    });
    socket.addEventListener("message", ({ data }) => this.#receive(data));
    socket.addEventListener("error", (event) => {
      const { message, error } = event as ErrorEvent;
      this.drop(message || error?.code || "The connection failed."); // Node.js has no message if several addresses fail
    });
    socket.addEventListener("close", ({ code, reason }) => {
      this.wasTooLarge = code === TOO_LARGE;
      this.drop(reason || "The connection was closed.");
    });
    if ("onprogress" in socket) socket.onprogress = this.#heard; // see node.js
    const timer = setInterval(() => this.#beat(), options.heartbeatS * 1000);
    this.ended = this.guard<never>().catch((lost: Lost) => {
      clearInterval(timer);
      return this.#farewell ?? failure(UNAVAILABLE, lost.message);
    });
    this.joined = this.guard(new Promise<void>((resolve) => (this.#onJoined = resolve)));
  }

  /** The handle for the next HELLO. It is empty if this session can neither act late nor take calls. */
  get former(): string {
    return this.hasSent || this.#isCallee ? this.#handle : "";
  }

  get lastRequest(): number {
    return this.#lastId;
  }

  /** True while a message can still reach the session. */
  get isOpen(): boolean {
    return this.#socket.readyState === OPEN && !this.#isLeaving && !this.error;
  }

  // ---- the connection

  readonly #heard = () => {
    if (this.#silentBeats) this.#patience.adapt(this.#silentBeats);
    this.#silentBeats = 0;
  };

  /** Count intervals instead of reading a clock, so that a blocked or throttled program does not blame its node. */
  #beat(): void {
    const { bufferedAmount, onprogress } = this.#socket;
    const isBlind = this.session && !onprogress;
    if (isBlind && bufferedAmount && bufferedAmount + UPLOADED_MIN < this.#buffered) this.#silentBeats = 0;
    if (++this.#silentBeats <= (isBlind ? this.#patience.beats : SILENT_BEATS_MAX)) {
      this.onHeartbeat();
      this.#buffered = this.#socket.bufferedAmount;
    } else {
      if (isBlind) this.#patience.beats *= 2;
      this.drop("The node does not answer.");
    }
  }

  #send(message: unknown[], payload = "", uri = "", request = 0): void {
    if (!this.isOpen) return;
    const head = JSON.stringify(message);
    const text = payload ? `${head.slice(0, -1)},${payload}]` : head;
    const mayBeLargest = text.length * 3 > this.largest.bytes; // in UTF-8
    const bytes = mayBeLargest && /[^ -~]/.test(text) ? new TextEncoder().encode(text).length : text.length;
    if (bytes > this.largest.bytes) this.largest = { bytes, uri, request };
    this.#socket.send(text);
  }

  /** End the connection at once. */
  drop(reason: string): void {
    if (this.error) return;
    this.end(new Lost(withoutSecrets(`${this.url}: ${reason}`)));
    for (const { reject } of this.#asked.values()) reject(this.error!);
    this.#asked.clear();
    for (const invocation of this.#invocations.values()) invocation.abort();
    if (this.#socket.terminate) this.#socket.terminate();
    else this.#socket.close();
  }

  /** Say GOODBYE, and wait briefly for the connection's end. */
  leave(reason = "wamp.close.normal"): void {
    if (!this.session) return this.drop("The client has left.");
    this.#send([GOODBYE, {}, reason]);
    this.#isLeaving = true;
    this.sleep(GOODBYE_S).then(() => this.drop("The client has left."), ignore);
  }

  // ---- requests

  /** Send a request, and return its answer. `convert` gets that before the next message. */
  #ask(kind: number, fields: unknown[], payload = "", convert = (value: any) => value, onPart?: OnPart): Promise<any> {
    return new Promise((resolve, reject) => {
      if (this.error) throw this.error;
      this.#asked.set(++this.#lastId, { resolve: (value) => resolve(convert(value)), reject, onPart });
      this.#send([kind, this.#lastId, ...fields], payload, `${fields.at(-1)}`, this.#lastId);
    });
  }

  /** Send a call. Return its answer, and a function that cancels it. */
  startCall(procedure: string, payload: string, onPart?: OnPart, meta?: Kwargs): [Promise<any>, (reason?: string) => void] {
    const answer = this.#ask(CALL, [onPart ? { ...meta, receive_progress: true } : (meta ?? {}), procedure], payload, undefined, onPart);
    const request = this.#lastId;
    return [answer, (reason) => this.#asked.delete(request) && this.#send([CANCEL, request, { mode: "killnowait", x_reason: reason }])];
  }

  call(procedure: string, ...args: Args): Promise<any> {
    return this.startCall(procedure, encodePayload(args))[0];
  }

  /**
   * Ask for the position in ordered histories. With a topic, `ordered` says if one of them covers it.
   * After a revoked subscription, a node before 0.10.0 refuses all such requests. Only a new session helps then.
   */
  position(topic?: string, match: Match = "exact"): Promise<Partial<Cursor> & { ordered?: boolean; keys?: boolean }> {
    return this.call("wampha.history.position", ...(topic === undefined ? [] : [topic, { match }])).catch((error) => {
      if (hasUri(error, "wamp.error.no_such_subscription")) this.drop("The router has revoked a subscription.");
      throw this.error ?? error;
    });
  }

  /** Make a round trip. With a topic, the call succeeds even in a realm without ordered histories. */
  ping(): Promise<object> {
    return this.position("wampha.heartbeat");
  }

  publish(topic: string, payload: string, options: Kwargs): Promise<number> {
    return this.#ask(PUBLISH, [{ acknowledge: true, ...options }, topic], payload);
  }

  /** Add a handler. Return the subscription's id, and a function that removes the handler. */
  subscribe(topic: string, options: Kwargs, handler: OnEvent, onRevoked: () => void): [Promise<number>, () => void] {
    const key = `${options.match} ${topic}`;
    const shared: Topic = this.#topics.get(key) ?? { handlers: new Map(), users: 0 };
    this.#topics.set(key, shared);
    shared.users++;
    const subscribed = this.#ask(SUBSCRIBE, [options, topic], "", (id: number) => {
      shared.handlers.set((shared.newest = handler), onRevoked);
      this.#subscriptions.set(id, shared);
      return (shared.id = id);
    });
    const answered = subscribed.catch(ignore);
    const remove = () => {
      shared.handlers.delete(handler);
      if (--shared.users) return;
      this.#topics.delete(key);
      if (this.#subscriptions.delete(shared.id!)) this.#ask(UNSUBSCRIBE, [shared.id]).catch(ignore);
    };
    return [subscribed, () => (shared.handlers.has(handler) ? remove() : answered.then(remove))];
  }

  /** Register a handler. Return the registration's id, and a function that unregisters. */
  register(procedure: string, options: Kwargs, handler: (invocation: Invocation) => void, onRevoked: () => void): [Promise<number>, () => void] {
    const send = () => {
      this.#isCallee = true;
      return this.#ask(REGISTER, [options, procedure], "", (id) => this.#registrations.set(id, [procedure, handler, onRevoked]) && id);
    };
    const registered = this.#removals.get(procedure)?.then(send) ?? send();
    const unregister = (id: number) => this.#ask(UNREGISTER, [id]).finally(() => this.#registrations.delete(id));
    const remove = () => {
      const removal = registered.then(unregister).catch(ignore);
      this.#removals.set(procedure, removal);
      removal.then(() => this.#removals.get(procedure) === removal && this.#removals.delete(procedure));
    };
    return [registered, remove];
  }

  /**
   * Wait until no further call can arrive. If the node cannot drain a session, unregister with `removers`. Never rejects.
   * The session is busy until the `handlers` have ended, because the node cannot see a handler whose caller has left.
   */
  async drain(removers: (() => void)[], timeoutS: number, handlers: Promise<unknown>[]): Promise<void> {
    if (!this.#isCallee) return;
    const busy = handlers.length > 0;
    const finiteS = Math.min(timeoutS, Number.MAX_SAFE_INTEGER); // JSON has no infinity
    try {
      const [drained] = this.startCall(DRAIN, encodePayload([], { timeout_s: finiteS, busy }));
      const isDrained = await Promise.race([drained.then(() => true), Promise.all(handlers).then(() => false)]);
      if (busy && !isDrained) this.call(DRAIN).catch(ignore);
      await drained;
    } catch {
      for (const remove of removers) remove();
      await Promise.all(this.#removals.values());
    }
  }

  // ---- the router's messages

  #receive(text: string): void {
    if (this.error) return;
    this.#heard();
    try {
      const [kind, ...fields] = this.#decode(text);
      this.#size = text.length;
      this.#handlers[kind](...fields);
    } catch (error) {
      this.drop(`Cannot handle a message of the node: ${error}`);
    }
  }

  readonly #handlers: Record<number, (...fields: any[]) => unknown> = {
    [CHALLENGE]: (name, challenge) => this.#authenticate(name, challenge).catch((error) => this.#failLogin(error)),
    [WELCOME]: (session, details) => this.#welcome(session, details),
    [ABORT]: (details, reason) => this.#part(details, reason),
    [GOODBYE]: (details, reason) => {
      this.leave("wamp.close.goodbye_and_out");
      this.#part(details, reason);
    },
    [ERROR]: (_kind, request, details, uri, args, kwargs) =>
      this.#take(request)?.reject(new (details.x_undelivered ? Undelivered : WampError)(uri, args, kwargs)),
    [PUBLISHED]: (request, id) => this.#take(request)?.resolve(id),
    [SUBSCRIBED]: (request, id) => this.#take(request)?.resolve(id),
    [REGISTERED]: (request, id) => this.#take(request)?.resolve(id),
    [UNREGISTERED]: (request, details) => {
      if (request) this.#take(request)?.resolve(undefined);
      else if (DENIALS.includes(details.reason)) this.#registrations.get(details.registration)?.[2](); // a replaced callee stays away
    },
    [UNSUBSCRIBED]: (request, details) => (request ? this.#take(request)?.resolve(undefined) : this.#revoke(details.subscription)),
    [RESULT]: (request, details, args = [], kwargs = {}) => {
      const value = valueOf(args, kwargs);
      if (details.progress) this.#asked.get(request)?.onPart?.(value, this.#size);
      else this.#take(request)?.resolve(value);
    },
    [EVENT]: (subscription, publication, details, args, kwargs) => {
      if (details.x_gap && !subscription) return this.onGap();
      const shared = this.#subscriptions.get(subscription);
      for (const handler of Array.from(shared?.handlers.keys() ?? [])) {
        if (handler === shared!.newest || !details.retained) handler({ publication, topic: details.topic, details, args, kwargs });
      }
    },
    [INVOCATION]: (request, registration, details, args, kwargs) => this.#invoke(request, registration, details, args, kwargs),
    [INTERRUPT]: (request, options) => this.#interrupt(request, options),
  };

  #revoke(subscription: number): void {
    const handlers = this.#subscriptions.get(subscription)?.handlers;
    const listeners = [...(handlers?.values() ?? [])];
    this.#subscriptions.delete(subscription);
    handlers?.clear();
    for (const onRevoked of listeners) onRevoked();
  }

  #take(request: number): Asked | undefined {
    const asked = this.#asked.get(request);
    this.#asked.delete(request);
    return asked;
  }

  async #authenticate(name: string, challenge: Kwargs): Promise<void> {
    if (name !== this.#method.name) throw new Error(`The router asks for the login method ${name}, which the client has not offered.`);
    this.#send([AUTHENTICATE, await this.#method.answer!(challenge), {}]);
  }

  #failLogin({ message }: Error): void {
    this.#farewell = failure("wamp.error.authentication_failed", message);
    this.drop(message);
  }

  #welcome(id: number, details: Kwargs): void {
    try {
      this.#method.check?.(details);
    } catch (error) {
      return this.#failLogin(error as Error);
    }
    const { authid, authrole, authmethod = "anonymous", authextra, x_handle = "" } = details;
    this.#handle = x_handle;
    this.registerBytesMax = details.x_register_bytes_max;
    this.keyLifetimeS = details.x_key_lifetime_s ?? 0;
    this.canDelay = Boolean(details.roles?.broker?.features?.x_job_delay);
    this.session = { id, authid, authrole, url: this.url, node: authextra?.x_cb_node };
    if (authmethod !== "anonymous") this.identity = JSON.stringify([authid, authrole, authmethod]);
    if (typeof authextra?.expires_in_s === "number") this.expiresInS = authextra.expires_in_s;
    this.#onJoined();
  }

  #part(details: Kwargs, reason: string): void {
    this.#farewell = failure(reason, details.message ?? "");
    this.mayRetry = details.x_may_retry === true;
    this.#socket.close(1000);
  }

  #interrupt(request: number, options: Kwargs): void {
    const controller = this.#invocations.get(request) ?? this.claimedRuns.get(options.x_job_run);
    if (!controller) return;
    if (options.reason === "wamp.error.timeout") this.timedOut.add(controller.signal);
    controller.abort();
  }

  readonly #flush = () => this.ping().catch(ignore);

  #invoke(request: number, registration: number, details: Kwargs, args: Args = [], kwargs: Kwargs = {}): void {
    if (!this.isOpen) return; // no answer may follow GOODBYE, so don't run the call
    const [registered, handler] = this.#registrations.get(registration) ?? [];
    const finish = (payload: string, error?: string) => {
      this.#invocations.delete(request);
      this.#send(error === undefined ? [YIELD, request, {}] : [ERROR, INVOCATION, request, {}, error], payload, registered);
    };
    if (!handler) return finish("", "wamp.error.no_such_procedure");
    const controller = new AbortController();
    this.#invocations.set(request, controller);
    const { procedure = registered, caller_authid: caller, caller_authrole: callerRole, receive_progress } = details;
    const sendPart = receive_progress ? (payload: string) => this.#send([YIELD, request, { progress: true }], payload, registered) : undefined;
    const call = { procedure, args, kwargs, caller, callerRole, meta: metaOf(details), signal: controller.signal };
    handler({ call, link: this, job: details.x_job, sendPart, flush: this.#flush, finish });
  }
}
