import { type AutobahnConnection, Stage } from "./autobahn_connection.js";
import { cancelAtExit, runAtExit } from "./autobahn_exit.js";
import type { Message, Payload } from "./autobahn_socket.js";
import { type Listener, Lost } from "./connection.js";
import { bytesOf } from "./json.js";
import * as kinds from "./kinds.js";
import { Move, type MoveDialer, type MovingLink } from "./move.js";
import { ignore, Scope } from "./scope.js";
import { FLUSH, type MovedLink, Tail } from "./tail.js";
import { CANCELED, WampError } from "./values.js";

const { ABORT, CALL, CANCEL, ERROR, GOODBYE, HELLO, INVOCATION, PUBLISH, RESULT, WELCOME, YIELD } = kinds;
const REQUESTS = new Set([CALL, kinds.SUBSCRIBE, kinds.UNSUBSCRIBE, kinds.REGISTER, kinds.UNREGISTER]);
const ACTIONS = new Set([PUBLISH, CALL, kinds.REGISTER]);
const ANSWERS = new Set([RESULT, ERROR, kinds.PUBLISHED, kinds.SUBSCRIBED, kinds.UNSUBSCRIBED, kinds.REGISTERED, kinds.UNREGISTERED]);
const OWN_IDS_AFTER = 2 ** 52; // AutobahnJS counts from 1
const LAST_MESSAGES_S = 2; // before the GOODBYE of a session that has moved
const TOO_LARGE = "wamp.error.payload_size_exceeded";
const DENIED = "wamp.error.not_authorized";
const UNCHECKED = "wamp.error.authorization_failed";

/** The transport that owns a link. */
export interface LinkHost {
  readonly dialer: MoveDialer<AutobahnConnection>;
  /** The option, if the program has stated it. */
  readonly failPending?: boolean;
  /** Pass a message to AutobahnJS's session. */
  deliver(message: Message): void;
  warn(text: string): void;
  /** Take the connection back at the session's end, and deliver the router's last message if there is one. */
  onEnded(connection: AutobahnConnection, farewell?: Message): void;
}

/** A message of the application. It is serialized at once, because the application may change its arguments. */
interface Outgoing {
  readonly message: Message;
  readonly payload: Payload | Promise<Payload>;
  /** For a CANCEL, its call. */
  readonly call?: Outgoing;
  /** The connection that it has used. */
  connection?: AutobahnConnection;
}

/** An unanswered call of the layer. */
interface OwnCall {
  readonly connection: AutobahnConnection;
  resolve(value: unknown): void;
  reject(error: Error): void;
}

const isRequest = ([kind, , options]: Message) => REQUESTS.has(kind) || (kind === PUBLISH && options.acknowledge);
const idOf = (message: Message): number => message[message[0] === ERROR ? 2 : 1];
const isRevocation = ([kind, id]: Message) => id === 0 && (kind === kinds.UNSUBSCRIBED || kind === kinds.UNREGISTERED);
const answersInvocation = ([kind]: Message) => kind === YIELD || kind === ERROR;

/** An AutobahnJS session from its WELCOME to its end. The link chooses the connection for each message, and makes moves. */
export class AutobahnLink
  extends Scope
  implements Listener<Message>, MovingLink<Message, AutobahnConnection>, MovedLink<Message, AutobahnConnection>
{
  connection: AutobahnConnection;
  /** Set after a move, until the old connection has ended. */
  tail?: Tail<Message, AutobahnConnection>;
  lastRequest = OWN_IDS_AFTER;

  readonly #requests = new Map<number, Outgoing>(); // request id -> the application's unanswered request
  readonly #ownCalls = new Map<number, OwnCall>(); // by request id
  readonly #host: LinkHost;
  readonly #hello: Message;
  readonly #id: number;
  readonly #isWampha: boolean;
  readonly #failsPending: boolean;
  #handle: string; // from the latest WELCOME, since a move changes it
  #hasActed = false; // the application has published, called or registered
  #held?: Outgoing[]; // during a move
  #unconfirmed = 0; // messages that were held, until a node has answered a later call
  #lastInvocation = 0;
  #hasMoved = false;
  #isLeaving = false; // the application has said GOODBYE
  #hasLeft = false; // and that was sent

  constructor(host: LinkHost, connection: AutobahnConnection, hello: Message, [, id, details]: Message) {
    super();
    this.#host = host;
    this.#hello = hello;
    this.#id = id;
    this.#isWampha = String(details.agent).startsWith("wampha");
    this.#failsPending = host.failPending ?? this.#isWampha;
    this.#handle = details.x_handle ?? "";
    this.connection = connection;
    connection.stage = this.#isWampha ? Stage.Session : Stage.Unwatched;
    connection.invocationsBefore = 0; // an earlier session may have moved to this connection
  }

  /** The handle for the next HELLO (rule 190). It is empty if this session can neither act late nor take calls. */
  get former(): string {
    return this.#hasActed ? this.#handle : "";
  }

  // ---- the application's messages

  send(message: Message): unknown {
    const outgoing = this.#prepare(message);
    if (!outgoing) return this.connection.socket.transport.send(message); // AutobahnJS reports the error in its own way
    const [kind, id, options] = message;
    if (ACTIONS.has(kind)) this.#hasActed = true;
    if (isRequest(message)) this.#await(outgoing);
    else if (kind === CANCEL && options.mode !== "kill") this.#requests.delete(id); // AutobahnJS forgets that call
    else if (kind === GOODBYE) this.#isLeaving = true;
    if (!this.#isWampha) return this.connection.socket.transport.send(message);
    if (!this.#held) return this.#route(outgoing);
    this.#held.push(outgoing);
    runAtExit(this.#warnOfHeld);
    this.#unconfirmed++;
  }

  /** Fail a request that follows the session's end. AutobahnJS takes the session for open until `onclose` has returned. */
  failLate(message: Message): void {
    if (this.#failsPending && isRequest(message)) this.#host.deliver([ERROR, message[0], message[1], {}, CANCELED, ["The session has ended."]]);
  }

  readonly #warnOfHeld = () => {
    this.#host.warn(`The program has exited during a move, so ${this.#held!.length} message(s) are lost. Wait for an acknowledgement before you exit.`);
  };

  /** Return undefined if the serializer refuses the message. */
  #prepare(message: Message): Outgoing | undefined {
    if (!this.#isWampha) return { message, payload: "" };
    try {
      const call = message[0] === CANCEL ? this.#requests.get(message[1]) : undefined;
      return { message, payload: this.connection.socket.serialize(message), call };
    } catch {
      return undefined;
    }
  }

  #await(request: Outgoing): void {
    const id = idOf(request.message);
    this.#requests.set(id, request);
    if (request.payload instanceof Promise) request.payload.catch(() => this.#requests.delete(id)); // it never leaves
  }

  #route(outgoing: Outgoing): unknown {
    const { tail } = this;
    if (tail && outgoing.message[0] === GOODBYE) return this.#leaveBehind(tail, outgoing);
    const connection = this.#connectionFor(outgoing);
    if (connection === this.connection) return this.#write(outgoing, connection);
    // Without its connection, the call has ended, and its caller has got an error.
    if (tail && connection === tail.connection) tail.add(() => this.#writeLate(outgoing, tail.connection));
  }

  #connectionFor({ message, call }: Outgoing): AutobahnConnection | undefined {
    if (!answersInvocation(message)) return call?.connection ?? this.connection;
    const id = idOf(message);
    if (id > this.connection.invocationsBefore) return this.connection;
    const old = this.tail?.connection;
    return old && id > old.invocationsBefore ? old : undefined;
  }

  /** Say GOODBYE once the old node has the earlier messages, because the session's end closes that connection too. */
  #leaveBehind({ connection }: Tail<Message, AutobahnConnection>, goodbye: Outgoing): void {
    const flushed = new Promise((resolve) => this.tail!.add(() => this.callNow(FLUSH, { connection }).then(resolve, resolve)));
    this.guard(flushed, LAST_MESSAGES_S, ignore).then(() => this.#writeLate(goodbye, this.connection), ignore);
  }

  #write(outgoing: Outgoing, connection: AutobahnConnection): unknown {
    const { message } = outgoing;
    outgoing.connection = connection;
    if (message[0] === GOODBYE) this.#hasLeft = true;
    return connection.inTurn(outgoing.payload, (payload) => {
      if (fits(payload, connection.messageBytesMax)) return connection.socket.send(message, payload);
      this.#refuse(message, connection);
    });
  }

  /** Write a message whose sender has returned, and so cannot get an exception. */
  #writeLate(outgoing: Outgoing, connection: AutobahnConnection): void {
    this.#reportFailure(() => this.#write(outgoing, connection));
  }

  async #reportFailure(send: () => unknown): Promise<void> {
    try {
      await send();
    } catch (error) {
      this.#host.warn(`A message that has waited for a move is lost: ${error}`);
    }
  }

  /** Report a message that the session's new node would not take. Over RawSocket, AutobahnJS would drop it silently. */
  #refuse(message: Message, connection: AutobahnConnection): void {
    const id = idOf(message);
    const limit = `The node takes at most ${connection.messageBytesMax} bytes. Send less, or raise \`limits.message_bytes_max\`.`;
    if (answersInvocation(message)) {
      this.#host.warn(`A result is too large, so its caller gets an error. ${limit}`);
      this.#writeOwn([ERROR, INVOCATION, id, {}, TOO_LARGE, [`The result is too large. ${limit}`]], connection);
    } else if (this.#requests.get(id)?.message === message) {
      // AutobahnJS notes some requests only after it has sent them.
      Promise.resolve().then(() => this.#fail([message], TOO_LARGE, `The request is too large. ${limit}`));
    } else {
      this.#host.warn(`A message for ${message[3]} is too large, and is lost. ${limit}`);
    }
  }

  // ---- the layer's own messages

  /** Write a message, and ignore a failure, because the connection's end follows. */
  #writeOwn(message: Message, connection: AutobahnConnection): void {
    const { socket } = connection;
    const write = async () => connection.inTurn(socket.serialize(message), (payload) => socket.send(message, payload));
    write().catch(ignore);
  }

  /** Send a call ahead of all held messages. */
  callNow(procedure: string, how: { connection?: AutobahnConnection; convert?(value: any): unknown; args?: unknown[] } = {}): Promise<unknown> {
    const { connection = this.connection, convert = ignore, args = [] } = how;
    const id = ++this.lastRequest;
    if (this.error || this.#hasLeft) return Promise.reject(new Lost());
    return new Promise((resolve, reject) => {
      this.#ownCalls.set(id, { connection, resolve: (value) => resolve(convert(value)), reject });
      this.#writeOwn([CALL, id, {}, procedure, args], connection);
    });
  }

  /** Make a round trip. Return true if the node has answered, even with an error. */
  #ping(): Promise<boolean> {
    const answer = this.callNow("wampha.history.position", { args: ["wampha.heartbeat"] });
    return answer.then(() => true, (error) => error instanceof WampError);
  }

  onBeat(): void {
    if (!this.#held) this.#ping();
  }

  // ---- the router's messages

  onMessage(message: Message, source = this.connection): void {
    if (this.error) return;
    const [kind] = message;
    if (this.#hasMoved && isRevocation(message)) return this.#onRevoked(message);
    if (ANSWERS.has(kind)) return this.#onAnswer(message);
    if (kind === GOODBYE || kind === ABORT) return this.#onFarewell(message, source);
    if (kind === INVOCATION) this.#lastInvocation = Math.max(this.#lastInvocation, message[1]);
    this.#host.deliver(message);
  }

  #onAnswer(message: Message): void {
    const [kind] = message;
    const id = idOf(message);
    const own = this.#ownCalls.get(id);
    if (own) {
      this.#ownCalls.delete(id);
      return kind === ERROR ? own.reject(new WampError(message[4])) : own.resolve(message[3]?.[0]);
    }
    const answersCall = kind === RESULT || (kind === ERROR && message[1] === CALL);
    // AutobahnJS would close the connection after a notice, or after an answer to a call that it has canceled.
    if (this.#isWampha && answersCall && !this.#requests.has(id)) return this.#onUnrequested(message);
    if (kind !== RESULT || !message[2].progress) this.#requests.delete(id);
    this.#host.deliver(message);
  }

  #onUnrequested([kind, id, details]: Message): void {
    if (kind !== RESULT || id !== 0 || !details.x_handover) return;
    new Move(this, details.x_handover, this.#host.dialer).run().catch((error) => this.#host.warn(`The session cannot move: ${error}`));
  }

  /** Handle the loss of a subscription or registration. The new node checks each again, and AutobahnJS never renews one. */
  #onRevoked(message: Message): void {
    const { reason } = message[2];
    this.#host.deliver(message);
    if (reason === DENIED) {
      this.#host.warn("The node has revoked a subscription or registration, because the session may no longer use it. Check its permissions.");
    } else if (reason === UNCHECKED) {
      this.#host.warn("The node has revoked a subscription or registration after a move, because its authorizer has failed. Reconnecting.");
      this.drop("The authorizer has failed after a move.");
    }
  }

  #onFarewell(message: Message, source: AutobahnConnection): void {
    if (source === this.connection) this.#finish(message);
    else source.drop("The node has ended the connection.");
  }

  /** Answer requests of the application with an error. */
  #fail(requests: Message[], uri: string, text: string): void {
    for (const [kind, id] of requests) {
      if (this.#requests.delete(id)) this.#host.deliver([ERROR, kind, id, {}, uri, [text]]);
    }
  }

  // ---- the end

  /** Close the connection for AutobahnJS. During a move, the session may be on either node, so it ends at once. */
  close(code?: number, reason?: string): void {
    if (this.#held) this.drop("The application has closed the connection.");
    else this.connection.socket.transport.close(code, reason);
  }

  drop(reason: string): void {
    this.connection.unread.length = 0; // earlier parts of these results may have gone to another node
    this.connection.drop(reason);
    this.onLost(); // a paused connection does not call it
  }

  onLost(): void {
    this.#finish();
  }

  #finish(farewell?: Message): void {
    if (this.error) return;
    this.end(new Lost());
    this.tail?.abort();
    this.#rejectOwnCalls(() => true);
    const isOrderly = farewell && this.#hasLeft; // the node has handled all messages before the application's GOODBYE
    if (this.#unconfirmed && !isOrderly) {
      this.#host.warn(`The session has ended during a move. ${this.#unconfirmed} message(s) that have waited for the move may be lost.`);
    }
    if (this.#failsPending) {
      const pending = Array.from(this.#requests.values(), ({ message }) => message);
      this.#fail(pending, CANCELED, "The session has ended. The request may have taken effect.");
    }
    this.#requests.clear();
    this.#held = undefined;
    cancelAtExit(this.#warnOfHeld);
    this.#host.onEnded(this.connection, farewell);
  }

  #rejectOwnCalls(isLost: (call: OwnCall) => boolean): void {
    for (const [id, call] of this.#ownCalls) {
      if (!isLost(call)) continue;
      this.#ownCalls.delete(id);
      call.reject(new Lost());
    }
  }

  // ---- the steps of a move; move.ts has their order

  get url(): string {
    return this.connection.url;
  }

  get mayMove(): boolean {
    return !this.error && !this.#isLeaving;
  }

  decode(message: Message): Message {
    return message;
  }

  failedCall(message: Message): number | undefined {
    return message[0] === ERROR ? message[2] : undefined;
  }

  hold(): void {
    this.#held = [];
  }

  release(): void {
    const held = this.#held;
    this.#held = undefined;
    cancelAtExit(this.#warnOfHeld);
    if (!held?.length) return;
    for (const outgoing of held) this.#reportFailure(() => this.#route(outgoing));
    this.#ping().then((isAnswered) => {
      if (isAnswered) this.#unconfirmed -= held.length;
    });
  }

  askToResume(next: AutobahnConnection, token: string): void {
    const [, realm, { roles }] = this.#hello;
    this.#writeOwn([HELLO, realm, { roles, "resume-session": this.#id, "resume-token": token }], next);
  }

  /** Continue on a connection that has answered `askToResume`. Return false if it has refused. */
  resumeOn(next: AutobahnConnection): boolean {
    const [kind, id, details] = next.unread.shift()!;
    if (kind !== WELCOME || id !== this.#id || this.error) return false;
    const { repeat, dropped } = details.x_handover;
    const old = this.connection;
    next.stage = Stage.Session;
    next.messageBytesMax = details.x_message_bytes_max ?? Infinity;
    next.invocationsBefore = this.#lastInvocation;
    this.connection = next;
    this.#handle = details.x_handle;
    this.#hasMoved = true;
    const tail = new Tail<Message, AutobahnConnection>(this, old);
    this.tail = tail;
    for (const request of repeat) {
      const call = this.#requests.get(request); // it has only waited at the old node
      if (call) this.#writeLate(call, next);
    }
    this.release();
    if (dropped) this.#host.warn(`The router has dropped ${dropped} event(s) during a move, because the session's queue was full.`);
    old.listen(tail);
    next.listen(this);
    return true;
  }

  /** Handle the end of an old connection. A node that stops has answered all requests by then, but one that crashes has not. */
  endCallsOn(old: AutobahnConnection): void {
    this.tail = undefined;
    this.#rejectOwnCalls(({ connection }) => connection === old);
    const unanswered = [...this.#requests.values()].filter(({ connection }) => connection === old).map(({ message }) => message);
    if (!unanswered.length) return;
    // Without `failPending`, only the session's end can show the application that no answer will come.
    const canFailAlone = this.#failsPending && unanswered.every(([kind]) => kind === CALL);
    if (canFailAlone) this.#fail(unanswered, CANCELED, "The call's connection was lost. The call may have run.");
    else this.drop("The session's previous connection has ended too early.");
  }
}

function fits(payload: Payload, bytesMax: number): boolean {
  if (typeof payload !== "string") return !(payload.length > bytesMax);
  return payload.length * 3 <= bytesMax || bytesOf(payload) <= bytesMax; // in UTF-8
}
