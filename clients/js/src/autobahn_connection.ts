import { ABNORMAL, type Closing, type Message, type Payload, type Socket } from "./autobahn_socket.js";
import { type Listener, Lost, type Patience, SILENT_BEATS_MAX } from "./connection.js";
import { Heartbeat } from "./heartbeat.js";
import type { MovingConnection } from "./move.js";
import { ignore, Scope } from "./scope.js";

const LOGIN_BEATS_MAX = 30; // an authenticator, or a user who types a password, may take long

/** The stage decides how long the router may be silent. */
export enum Stage {
  Connecting,
  Login,
  Session,
  /** The router gets no pings, so its silence means nothing. */
  Unwatched,
}

/** One of AutobahnJS's connections. Without a listener, it keeps its messages and its end for the next one. */
export class AutobahnConnection extends Scope implements MovingConnection<Message> {
  readonly socket: Socket;
  readonly url: string;
  readonly unread: Message[] = [];
  stage = Stage.Connecting;
  /** The argument for AutobahnJS's `onclose`, after the end. */
  closing?: Closing;
  /** Set only after a move, because the application may not expect the new node's limit. */
  messageBytesMax = Infinity;
  /** The id of the last INVOCATION before the session came here. Later ones have higher ids. */
  invocationsBefore = 0;
  onOpen: () => void = ignore;
  onUnread: () => void = ignore;

  readonly #patience: Patience;
  readonly #heartbeat?: Heartbeat;
  #listener?: Listener<Message>;
  #silentBeats = 0;
  #lastWrite?: Promise<void>; // while a message waits for its serializer

  constructor(socket: Socket, url: string, patience: Patience, heartbeatS?: number) {
    super();
    this.socket = socket;
    this.url = url;
    this.#patience = patience;
    socket.transport.onopen = () => this.#open();
    socket.transport.onmessage = (message) => this.#receive(message);
    socket.transport.onclose = (closing) => this.#finish(closing);
    if (heartbeatS) this.#heartbeat = new Heartbeat(heartbeatS, this);
  }

  get isOpen(): boolean {
    return this.stage !== Stage.Connecting && !this.error;
  }

  get isSilent(): boolean {
    return this.#silentBeats > 0;
  }

  listen(listener: Listener<Message>): void {
    this.#listener = listener;
    while (this.#listener && this.unread.length) this.#listener.onMessage(this.unread.shift()!); // a message may change the listener
    if (this.error) this.#listener?.onLost();
  }

  pause(): void {
    this.#listener = undefined;
  }

  /**
   * Call `write` with the payload once it is ready, behind all earlier payloads. Skip it if the connection has ended by then.
   * Return its result, or a promise that rejects if the serializer or `write` fails.
   */
  inTurn(payload: Payload | Promise<Payload>, write: (payload: Payload) => unknown): unknown {
    const writeIfOpen = (ready: Payload) => (this.isOpen ? write(ready) : undefined);
    if (!this.#lastWrite && !(payload instanceof Promise)) return writeIfOpen(payload);
    const ready = this.#lastWrite ? Promise.allSettled([this.#lastWrite, payload]).then(() => payload) : Promise.resolve(payload);
    const written = ready.then(writeIfOpen);
    const forget = () => {
      if (this.#lastWrite === lastWrite) this.#lastWrite = undefined;
    };
    const lastWrite = written.then(forget, forget);
    this.#lastWrite = lastWrite;
    return written.then(ignore); // a new promise, so that a failure stays unhandled as in AutobahnJS
  }

  /** End the connection at once. */
  drop(reason: string): void {
    if (this.error) return;
    try {
      this.socket.destroy();
    } finally {
      this.#finish({ code: ABNORMAL, reason, wasClean: false });
    }
  }

  /** Count intervals instead of reading a clock, so that a blocked or throttled program does not blame its node. */
  beat(): void {
    if (!this.#listener || this.stage === Stage.Unwatched) return;
    if (this.socket.hasProgressed()) this.#silentBeats = 0;
    this.#silentBeats++;
    if (this.#silentBeats <= this.#silentBeatsMax()) return this.#listener.onBeat();
    if (this.stage === Stage.Session) this.#patience.beats *= 2;
    this.drop("The node does not answer.");
  }

  #silentBeatsMax(): number {
    if (this.stage === Stage.Session) return this.#patience.beats;
    return this.stage === Stage.Login ? LOGIN_BEATS_MAX : SILENT_BEATS_MAX;
  }

  #open(): void {
    if (this.error) return;
    this.stage = Stage.Login;
    this.onOpen();
  }

  #receive(message: Message): void {
    if (this.error) return;
    if (this.#silentBeats) this.#patience.adapt(this.#silentBeats);
    this.#silentBeats = 0;
    if (this.#listener) return this.#listener.onMessage(message);
    this.unread.push(message);
    this.onUnread();
  }

  #finish(closing: Closing): void {
    if (this.error) return;
    this.closing = closing;
    this.#heartbeat?.stop();
    this.end(new Lost("The connection has ended."));
    this.#listener?.onLost();
  }
}
