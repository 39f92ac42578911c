import { Command, type Replies } from "./commands.js";
import { Lost } from "./connection.js";
import type { Host } from "./host.js";
import { type Link, type OnPart, tooLarge, Undelivered } from "./link.js";
import { LOST_CALLEES_MAX, lostCallees, tooManyLosses } from "./losses.js";
import { optionsOf } from "./meta.js";
import { inSnakeCase, readOptions } from "./options.js";
import { randomKey } from "./random.js";
import { Flag, ignore, later } from "./scope.js";
import type { Data } from "./serializer.js";
import type { Args, CallOptions, Kwargs, PublishOptions, RequestOptions, StreamOptions } from "./types.js";
import { CANCELED, failure, TIMEOUT, UNAVAILABLE, unknownOutcome, WampError } from "./values.js";

const REQUESTS_MAX = 10_000;
const CHARACTERS_MAX = 64 << 20;
const PART_CHARACTERS = 256; // the memory of an unread progressive result, apart from its payload
const QUEUE_FULL = "wampha.error.queue_full";
const DROPPED = 0; // in place of a volatile publication's id
const REPEAT_PAUSE_S = 0.5;
const DELAY_MAX_S = 366 * 86_400;
const OTHER_LOGIN = "The session ended before its node took the request, which was not meant for the next login.";
const ROUTER_PROCEDURE = /^wamp(ha)?\./; // an ignored option may be meant to limit a deletion
const STREAM_OPTIONS = { kwargs: "any", meta: "object", signal: "signal", timeoutS: "number" } as const;
const CALL_OPTIONS = { ...STREAM_OPTIONS, repeatable: "boolean" } as const;
const PUBLISH_OPTIONS = {
  kwargs: "any",
  meta: "object",
  timeoutS: "number",
  key: "any",
  delayS: "number",
  retain: "boolean",
  volatile: "boolean",
  excludeMe: "boolean",
  eligible: "number[]",
  eligibleAuthid: "string[]",
  eligibleAuthrole: "string[]",
  exclude: "number[]",
  excludeAuthid: "string[]",
  excludeAuthrole: "string[]",
} as const;
// With these errors, the router or the callee declines a call.
const DECLINED = [
  ...["no_such_procedure", "not_authorized", "authorization_failed", "invalid_uri", "no_available_callee"].map(
    (name) => `wamp.error.${name}`,
  ),
  "crossbar.error.max_concurrency_reached",
];

const canceled = (kwargs?: Kwargs) => new WampError(CANCELED, ["The request was canceled."], kwargs);

interface Request {
  readonly uri: string;
  readonly payload: Data; // serialized, so that a repeat has the original values
  readonly meta?: Kwargs;
  readonly publishOptions?: Kwargs; // a call has none
  readonly command?: Command; // makes a publication wait for a device's reply
  readonly hasRandomKey?: boolean;
  readonly isPatient?: boolean; // its timer runs only while a node has it
  readonly volatile?: boolean;
  readonly repeatable?: boolean;
  readonly onPart?: (request: Request, ...part: Parameters<OnPart>) => void;
  readonly timeoutS: number;
  readonly resolve: (result: any) => void;
  readonly reject: (error: WampError) => void;
  readonly release: () => void; // removes its listener from the signal
  stopListening?: () => void; // for a command's reply
  timer?: ReturnType<typeof later>;
  refusal?: WampError; // the reason for the latest repeat
  lostCallees?: number; // in all its repeats
  sentOn?: Link; // set while it awaits an answer
  id?: number; // on that link
  cancel?: (reason?: string) => void;
  mayHaveRun: boolean; // in an earlier attempt
  publisher?: string; // the identity of that attempt
  user?: string; // of a session that ended before its node took the request
  keyKnownUntilMs?: number; // by the wall clock, which also runs while the machine sleeps
}

type Fields = Pick<Request, "uri" | "isPatient" | "volatile" | "repeatable" | "publishOptions" | "hasRandomKey" | "command" | "onPart">;

/** Return the option that lets a job queue forget a random key, if the request times out long before that. */
function keyExpiry(request: Request, link: Link): Kwargs | undefined {
  const knownS = link.keyLifetimeS / 2; // a repeat may take the other half to arrive
  if (!request.hasRandomKey || request.timeoutS > knownS) return;
  request.keyKnownUntilMs ??= Date.now() + 1000 * knownS;
  return { x_key_expires: true };
}

/** Return true if the next session may send an untaken request. Programs add their testaments at each login. */
const suits = ({ repeatable, user, uri }: Request, link: Link) => repeatable || (user === link.user && uri !== "wamp.session.add_testament");

/** The unanswered calls and publications. They are sent in order, also after a reconnect. */
export class Requests {
  readonly #pending = new Set<Request>(); // oldest first
  readonly #paused = new Set<string>(); // procedures whose calls wait for the repeat of an undelivered one
  readonly #host: Host;
  readonly #replies: Replies;
  #characters = 0;
  #link?: Link;
  #closed?: WampError;

  constructor(host: Host, replies: Replies) {
    this.#host = host;
    this.#replies = replies;
  }

  call(uri: string, args: Args, given: CallOptions): Promise<any> {
    const options = readOptions(given, CALL_OPTIONS, this.#host, ROUTER_PROCEDURE.test(uri));
    return this.#add(args, options, { uri, repeatable: options.repeatable });
  }

  /** Yield a call's progressive results, and its final result if that has a value. */
  async *stream(uri: string, args: Args, given: StreamOptions): AsyncGenerator<any, void> {
    const options = readOptions(given, STREAM_OPTIONS, this.#host, ROUTER_PROCEDURE.test(uri));
    const parts: [value: unknown, size: number][] = [];
    const hasNews = new Flag();
    let [unread, isDone] = [0, false];
    let running: Request | undefined;
    const onPart = (request: Request, value: unknown, size: number) => {
      this.#startTimer((running = request));
      unread += size + PART_CHARACTERS;
      if (unread > CHARACTERS_MAX) this.#abandon(request, failure(QUEUE_FULL, `Too many results of ${uri} are unread. Read faster.`));
      else parts.push([value, size]);
      hasNews.set(true);
    };
    const answer = this.#add(args, options, { uri, onPart });
    answer.catch(ignore).then(() => hasNews.set((isDone = true)));
    try {
      while (parts.length || !isDone) {
        await hasNews.wait();
        hasNews.set(isDone);
        for (const [value, size] of parts.splice(0)) {
          if (options.signal?.aborted) throw canceled();
          unread -= size + PART_CHARACTERS;
          yield value;
        }
      }
    } finally {
      if (running) this.#abandon(running, canceled({ outcome: "left" })); // only hooks see this error
    }
    const final = await answer;
    if (final !== undefined) yield final;
  }

  publish(uri: string, args: Args, options: PublishOptions): Promise<number> {
    const { kwargs, meta, timeoutS, key, delayS, volatile, ...others } = readOptions(options, PUBLISH_OPTIONS, this.#host);
    if (key && typeof key !== "string") throw new TypeError("`key` must be a string.");
    const hash = key || randomKey();
    const publishOptions = { exclude_me: false, transaction_hash: hash, _delay_s: this.#usableDelay(delayS), ...inSnakeCase(others) };
    const isPatient = timeoutS === undefined && !this.#host.hasStatedTimeout;
    return this.#add(args, { kwargs, meta, timeoutS }, { uri, publishOptions, isPatient, volatile, hasRandomKey: !key });
  }

  request(uri: string, args: Args, given: RequestOptions): Promise<any> {
    const options = readOptions(given, { ...STREAM_OPTIONS, replyTo: "string" }, this.#host);
    const command = new Command(uri, options.replyTo ?? `${uri}.reply`, options.timeoutS ?? this.#host.timeoutS);
    return this.#add(args, options, { uri, command, hasRandomKey: true, publishOptions: { exclude_me: false, transaction_hash: randomKey() } });
  }

  /** Warn of a wrong delay. The router keeps a job with a longer one as failed, so it never starts early. */
  #usableDelay(delayS?: number): number | undefined {
    if (delayS == null) return;
    if (!(delayS >= 0)) return void this.#host.warn("`delayS` must be a number of seconds, from 0. The client ignores it.");
    if (delayS > DELAY_MAX_S) this.#host.warn("`delayS` must be at most 366 days. Such a job fails.");
    return Math.min(delayS, Number.MAX_SAFE_INTEGER); // JSON has no infinity
  }

  #add(args: Args, options: StreamOptions, fields: Fields): Promise<any> {
    const { aroundRequest } = this.#host;
    if (!aroundRequest) return this.#queue(args, options, fields, options.meta);
    const kind = fields.command ? "request" : fields.publishOptions ? "publish" : "call";
    const outgoing = { kind, uri: fields.uri, meta: { ...options.meta } };
    return aroundRequest(outgoing, () => this.#queue(args, options, fields, outgoing.meta));
  }

  #queue(args: Args, options: StreamOptions, fields: Fields, givenMeta?: Kwargs): Promise<any> {
    return new Promise((resolve, reject) => {
      const { kwargs = {}, signal, timeoutS = this.#host.timeoutS } = options;
      if (typeof fields.uri !== "string") throw new TypeError("The URI must be a string.");
      if (!(timeoutS > 0)) throw new TypeError("`timeoutS` must be a positive number.");
      const payload = this.#host.codec.encodePayload(args, kwargs, this.#host);
      const meta = givenMeta && optionsOf(givenMeta, this.#host);
      if (this.#closed) throw this.#closed;
      if (signal?.aborted) throw failure(CANCELED, canceled().message);
      if (fields.volatile && (!this.#link?.isOpen || this.#link.pacer.isBehind)) return resolve(DROPPED);
      if (this.#pending.size >= REQUESTS_MAX || this.#characters + payload.length > CHARACTERS_MAX) {
        throw failure(QUEUE_FULL, "Too many requests, or too large ones, are unanswered. Wait for answers.");
      }
      const abort = () => this.#abandon(request, canceled());
      signal?.addEventListener("abort", abort);
      const release = () => signal?.removeEventListener("abort", abort);
      const request: Request = { payload, meta, timeoutS, resolve, reject, release, mayHaveRun: false, ...fields }; // V8 is slow after a spread
      if (!request.isPatient) this.#startTimer(request);
      this.#pending.add(request);
      this.#characters += payload.length;
      if (request.command) this.#awaitReply(request, request.command);
      else if (this.#link) this.#send(request, this.#link);
    });
  }

  /** Subscribe to the reply, and only then send the command. */
  #awaitReply(request: Request, command: Command): void {
    request.stopListening = this.#replies.expect(command, {
      onLive: () => {
        command.isHeld = false;
        if (this.#link) this.#send(request, this.#link);
      },
      onReply: (value) => this.#remove(request) && request.resolve(value),
      onEnd: (error) => this.#abandon(request, error),
    });
  }

  #startTimer(request: Request, seconds = request.timeoutS): void {
    clearTimeout(request.timer);
    if (seconds === Infinity) return;
    request.timer = later(seconds, () => {
      const { command, refusal, sentOn, mayHaveRun } = request;
      const message = this.#host.timedOut(`The request for ${request.uri}`).message + (refusal ? ` The last answer was: ${refusal.message}` : "");
      const mayArrive = command && !command.isConfirmed && (sentOn || mayHaveRun);
      if (mayArrive) this.#fail(request, new WampError(CANCELED, [`${message} The command may still arrive.`], { outcome: "unknown" }));
      else this.#abandon(request, failure(TIMEOUT, message));
    });
  }

  /** Send the queue on a new connection. Repeat a publication only if the router will recognize its key. */
  async joined(link: Link): Promise<void> {
    const doubtful = [...this.#pending].filter((request) => request.publishOptions && request.mayHaveRun && !request.command?.isHeld);
    const topics = [...new Set(doubtful.map((request) => request.uri))];
    const answers = topics.length ? await Promise.all(topics.map((topic) => link.position(topic).catch(ignore))) : [];
    if (link.error || this.#closed) return;
    const answersByTopic = new Map(topics.map((topic, index) => [topic, answers[index]]));
    for (const request of doubtful) {
      const answer = answersByTopic.get(request.uri);
      const isKnownJob = answer?.keys && Date.now() < (request.keyKnownUntilMs ?? Infinity);
      if (!(answer?.ordered || isKnownJob) || request.publisher !== link.identity) this.#giveUp(request);
    }
    this.#link = link;
    link.pacer.spread(() => this.#pending.forEach((request) => this.#send(request, link)));
  }

  /** Fail the requests that may have taken effect in this session, and cannot be repeated. */
  lost(link: Link): void {
    this.#link = undefined;
    this.#paused.clear();
    const sent = [...this.#pending].filter((request) => request.sentOn === link);
    if (link.wasTooLarge && !link.largest.isReported) {
      const { bytes, uri, request } = link.largest;
      const message = `The node closed the connection because the ${request ? "request for" : "result of"} ${uri} was too large: ${bytes} bytes.`;
      const error = tooLarge(message);
      const cause = sent.find(({ id }) => id === request);
      if (cause) this.#fail(cause, error); // a repeat would end the next connection too
      else this.#host.report(error);
    }
    for (const request of sent) {
      if (request.volatile) {
        if (this.#remove(request)) request.resolve(DROPPED);
        continue;
      }
      if (request.isPatient) clearTimeout(request.timer);
      if (link.untaken.has(request.id!)) {
        Object.assign(request, { sentOn: undefined, user: link.user });
        continue;
      }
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
    const { uri, payload, meta, publishOptions, command, onPart } = request;
    if (!link.isOpen || request.sentOn || command?.isHeld || (!publishOptions && this.#paused.has(uri))) return;
    if (request.user !== undefined && !suits(request, link)) return this.#fail(request, failure(CANCELED, OTHER_LOGIN), false);
    link.hasSent = true;
    const onWritten = () => this.#onWritten(request);
    const [answer, cancel] = publishOptions
      ? [link.publish(uri, payload, { ...meta, ...publishOptions, ...keyExpiry(request, link), ...command?.options(meta?._mqtt) }, onWritten)]
      : link.startCall(uri, payload, onPart?.bind(undefined, request), meta);
    Object.assign(request, { sentOn: link, id: link.lastRequest, cancel });
    answer.then(
      (result) => (command ? this.#confirmed(request, command) : this.#remove(request) && request.resolve(result)),
      (error) => error instanceof Lost || this.#refused(request, link, error),
    );
  }

  #onWritten(request: Request): void {
    if (request.isPatient && this.#pending.has(request)) this.#startTimer(request);
  }

  /** Wait for the reply at least until the command has expired, which counts from its arrival at the router. */
  #confirmed(request: Request, command: Command): void {
    Object.assign(request, { sentOn: undefined, mayHaveRun: true });
    command.isHeld = command.isConfirmed = true;
    if (this.#pending.has(request)) this.#startTimer(request, Math.max(command.leftS, command.expiryS));
  }

  #refused(request: Request, link: Link, error: WampError): void {
    const isUnavailable = error.uri === UNAVAILABLE;
    // The router's own procedures, and its store, are also unavailable when they cannot learn the outcome.
    const declined = request.publishOptions
      ? !isUnavailable && error.kwargs.outcome !== "published"
      : DECLINED.includes(error.uri) || (isUnavailable && !/^wamp(ha)?\./.test(request.uri));
    request.sentOn = undefined;
    request.mayHaveRun ||= error.mayHaveRun && !declined;
    request.refusal = error;
    request.lostCallees = (request.lostCallees ?? 0) + lostCallees(error);
    if (request.lostCallees >= LOST_CALLEES_MAX) {
      this.#fail(request, tooManyLosses(request.uri, request.lostCallees));
    } else if (declined && error instanceof Undelivered) {
      this.#pause(request.uri, link);
    } else if (request.repeatable && (isUnavailable || (error.uri === CANCELED && error.kwargs.outcome === "unknown"))) {
      link.sleep(REPEAT_PAUSE_S).then(() => this.#pending.has(request) && this.#send(request, link), ignore);
    } else if (request.command && request.mayHaveRun) {
      this.#giveUp(request);
    } else {
      this.#fail(request, error, false);
    }
  }

  /** Send the procedure's undelivered calls again after a pause, and only then its new ones. */
  async #pause(procedure: string, link: Link): Promise<void> {
    if (this.#paused.has(procedure)) return;
    this.#paused.add(procedure);
    const calls = [...this.#pending].filter((request) => request.uri === procedure && !request.publishOptions);
    await link.sleep(REPEAT_PAUSE_S).catch(ignore);
    this.#failOvertaken(calls);
    this.#paused.delete(procedure);
    for (const request of this.#pending) if (request.uri === procedure) this.#send(request, link);
  }

  /** Fail each undelivered call that would run after a later one of these calls, unless it is repeatable. */
  #failOvertaken(calls: Request[]): void {
    let isOvertaken = false;
    for (const call of calls.reverse()) {
      if (call.sentOn || call.mayHaveRun) isOvertaken = true;
      else if (isOvertaken && call.refusal && !call.repeatable) this.#fail(call, call.refusal, false);
    }
  }

  /** Fail the request, and cancel it at the router if it is a running call. */
  #abandon(request: Request, error: WampError): void {
    if (request.sentOn) request.cancel?.(error.uri === TIMEOUT ? TIMEOUT : undefined);
    this.#fail(request, error, Boolean(request.sentOn));
  }

  /** Never send it again, since its outcome is unknown. A command's reply may still arrive. */
  #giveUp(request: Request): void {
    if (request.command) {
      request.command.isHeld = true;
      return;
    }
    const doubt = request.publishOptions ? "The event may have been published" : "The call may have run";
    this.#fail(request, unknownOutcome(doubt));
  }

  #fail(request: Request, { uri, args, kwargs }: WampError, mayHaveRun = true): void {
    if (this.#remove(request)) request.reject(new WampError(uri, args, kwargs, mayHaveRun || request.mayHaveRun));
  }

  /** Return true if the request was still pending. */
  #remove(request: Request): boolean {
    if (!this.#pending.delete(request)) return false;
    clearTimeout(request.timer);
    request.release();
    request.stopListening?.();
    this.#characters -= request.payload.length;
    return true;
  }
}
