import type { Host } from "./host.js";
import { type Link, Lost } from "./link.js";
import { ignore, later } from "./scope.js";
import type { Args, CallOptions, Kwargs, PublishOptions } from "./types.js";
import { CANCELED, failure, UNAVAILABLE, WampError } from "./values.js";

const REQUESTS_MAX = 10_000;
const CHARACTERS_MAX = 64 << 20;
const REPEAT_PAUSE_S = 0.5;
// With these errors, the router or the callee declines a call.
const DECLINED = [
  ...["no_such_procedure", "not_authorized", "authorization_failed", "invalid_uri", "no_available_callee"].map(
    (name) => `wamp.error.${name}`,
  ),
  "crossbar.error.max_concurrency_reached",
];

interface Request {
  readonly uri: string;
  readonly payload: string; // JSON, so that a repeat has the original values
  readonly publishOptions?: Kwargs; // a call has none
  readonly repeatable?: boolean;
  readonly resolve: (result: any) => void;
  readonly reject: (error: WampError) => void;
  readonly timer: ReturnType<typeof later>;
  sentOn?: Link; // set while it awaits an answer
  cancel?: () => void;
  mayHaveRun: boolean; // in an earlier attempt
  publisher?: string; // the identity of that attempt
}

/** The unanswered calls and publications. They are sent in order, also after a reconnect. */
export class Requests {
  readonly #pending = new Set<Request>(); // oldest first
  readonly #host: Host;
  #characters = 0;
  #link?: Link;
  #closed?: WampError;

  constructor(host: Host) {
    this.#host = host;
  }

  call(uri: string, args: Args, options: CallOptions): Promise<any> {
    return this.#add(args, options, { uri, repeatable: options.repeatable });
  }

  publish(uri: string, args: Args, options: PublishOptions): Promise<number> {
    const key = options.key || crypto.getRandomValues(new Uint32Array(4)).join("-");
    return this.#add(args, options, { uri, publishOptions: { transaction_hash: key, retain: options.retain || undefined } });
  }

  #add(args: Args, options: CallOptions, fields: Pick<Request, "uri" | "repeatable" | "publishOptions">): Promise<any> {
    return new Promise((resolve, reject) => {
      const { kwargs = {}, timeoutS = this.#host.timeoutS } = options;
      if (typeof fields.uri !== "string") throw new TypeError("The URI must be a string.");
      if (!Array.isArray(args)) throw new TypeError(`Pass the arguments for ${fields.uri} as an array.`);
      if (!kwargs || typeof kwargs !== "object" || Array.isArray(kwargs)) throw new TypeError("`kwargs` must be an object.");
      if (typeof (fields.publishOptions?.transaction_hash ?? "") !== "string") throw new TypeError("`key` must be a string.");
      if (!(timeoutS > 0)) throw new TypeError("`timeoutS` must be a positive number.");
      const payload = JSON.stringify({ args, kwargs });
      if (this.#closed) throw this.#closed;
      if (this.#pending.size >= REQUESTS_MAX || this.#characters + payload.length > CHARACTERS_MAX) {
        throw failure("wampha.error.queue_full", "Too many requests, or too large ones, are unanswered. Wait for answers.");
      }
      const timer = later(timeoutS, () => this.#expire(request));
      const request: Request = { ...fields, payload, resolve, reject, timer, mayHaveRun: false };
      this.#pending.add(request);
      this.#characters += payload.length;
      if (this.#link) this.#send(request, this.#link);
    });
  }

  /** Send the queue on a new connection. Repeat a publication only if the router will recognize its key. */
  async joined(link: Link): Promise<void> {
    const doubtful = [...this.#pending].filter((request) => request.publishOptions && request.mayHaveRun);
    const topics = [...new Set(doubtful.map((request) => request.uri))];
    const answers = topics.length ? await Promise.all(topics.map((topic) => link.position(topic).catch(ignore))) : [];
    if (link.error || this.#closed) return;
    const ordered = new Set(topics.filter((_, index) => answers[index]?.ordered));
    for (const request of doubtful) {
      if (!ordered.has(request.uri) || request.publisher !== link.identity) this.#giveUp(request);
    }
    this.#link = link;
    for (const request of this.#pending) this.#send(request, link);
  }

  /** Fail the requests that were sent on this connection and cannot be repeated. */
  lost(link: Link): void {
    this.#link = undefined;
    const sent = [...this.#pending].filter((request) => request.sentOn === link);
    if (link.wasTooLarge && sent.length) {
      // A repeat would end the next connection too.
      const largest = sent.reduce((one, other) => (other.payload.length > one.payload.length ? other : one));
      const message = `The node closed the connection because a message was too large, probably that for ${largest.uri}.`;
      this.#fail(largest, new WampError("wamp.error.payload_size_exceeded", [message]));
    }
    for (const request of sent) {
      Object.assign(request, { sentOn: undefined, mayHaveRun: true, publisher: link.identity });
      if (!(request.publishOptions ? link.identity : request.repeatable)) this.#giveUp(request);
    }
  }

  /** Refuse new requests. */
  close(error: WampError): void {
    this.#closed = error;
    this.#link = undefined;
  }

  failAll(error: WampError): void {
    for (const request of this.#pending) this.#fail(request, error, Boolean(request.sentOn));
  }

  #send(request: Request, link: Link): void {
    if (link.error) return;
    link.hasSent = true;
    const payload = JSON.parse(request.payload);
    const [answer, cancel] = request.publishOptions
      ? [link.publish(request.uri, payload, request.publishOptions)]
      : link.startCall(request.uri, payload);
    Object.assign(request, { sentOn: link, cancel });
    answer.then(
      (result) => this.#remove(request) && request.resolve(result),
      (error) => error instanceof Lost || this.#refused(request, link, error),
    );
  }

  #refused(request: Request, link: Link, error: WampError): void {
    const isUnavailable = error.uri === UNAVAILABLE;
    // The router's own procedures, and its store, are also unavailable when they cannot learn the outcome.
    const declined = request.publishOptions
      ? !isUnavailable
      : DECLINED.includes(error.uri) || (isUnavailable && !/^wamp(ha)?\./.test(request.uri));
    request.sentOn = undefined;
    request.mayHaveRun ||= error.mayHaveRun && !declined;
    if (request.repeatable && (isUnavailable || (error.uri === CANCELED && error.kwargs.outcome === "unknown"))) {
      link.sleep(REPEAT_PAUSE_S).then(() => this.#pending.has(request) && this.#send(request, link), ignore);
    } else {
      this.#fail(request, error, false);
    }
  }

  #expire(request: Request): void {
    if (request.sentOn) request.cancel?.();
    this.#fail(request, this.#host.timedOut(`The request for ${request.uri}`), Boolean(request.sentOn));
  }

  #giveUp(request: Request): void {
    const doubt = request.publishOptions ? "The event may have been published" : "The call may have run";
    this.#fail(request, new WampError(CANCELED, [`The connection was lost. ${doubt}.`], { outcome: "unknown" }));
  }

  #fail(request: Request, { uri, args, kwargs }: WampError, mayHaveRun = true): void {
    if (this.#remove(request)) request.reject(new WampError(uri, args, kwargs, mayHaveRun || request.mayHaveRun));
  }

  /** Return true if the request was still pending. */
  #remove(request: Request): boolean {
    if (!this.#pending.delete(request)) return false;
    clearTimeout(request.timer);
    this.#characters -= request.payload.length;
    return true;
  }
}
