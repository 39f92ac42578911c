import { AutobahnConnection, Stage } from "./autobahn_connection.js";
import { AutobahnLink, type LinkHost } from "./autobahn_link.js";
import type { Factory, Message, Socket, Transport } from "./autobahn_socket.js";
import { type Listener, Patience } from "./connection.js";
import { HELLO, WELCOME } from "./kinds.js";
import type { Attempt, MoveDialer } from "./move.js";
import { ignore } from "./scope.js";

// The details that `x_former` adds to WELCOME. A program may log its details, and the handle is a secret.
const LAYER_DETAILS = new Set(["x_handle", "x_register_bytes_max", "x_message_bytes_max", "x_rate", "x_key_lifetime_s"]);

/** The layer's options, and its ways to report a problem. */
export interface Settings {
  readonly heartbeatS?: number;
  readonly failPending?: boolean;
  warn(text: string): void;
  /** Warn, once for each name, that the layer is off because this name is missing. */
  warnOfMissing(name: string): void;
}

/** The URLs of one `autobahn.Connection`. It outlasts that connection's transports. */
export class AutobahnDialer {
  readonly urls: string[];
  /** For HELLO: the router ends that session before it opens the next one. */
  former = "";
  readonly #factories: Map<string, Factory>; // by URL
  readonly #open: (factory: Factory) => Socket;
  readonly #settings: Settings;
  readonly #patience = new Patience();
  #turn = 0; // the index of the next transport's URL

  constructor(factories: Map<string, Factory>, open: (factory: Factory) => Socket, settings: Settings) {
    this.urls = [...factories.keys()];
    this.#factories = factories;
    this.#open = open;
    this.#settings = settings;
  }

  createTransport(): Transport {
    return new MovingTransport(this, this.#dialNext(), this.#settings).facade;
  }

  /** Throws only if no URL is usable, because AutobahnJS stops reconnecting after an exception. */
  #dialNext(): AutobahnConnection {
    for (let tries = 1; ; tries++) {
      const url = this.urls[this.#turn];
      this.continueAfter(url);
      try {
        return this.dial(url);
      } catch (error) {
        if (tries === this.urls.length) throw error;
        this.#settings.warn(`Skipping URL number ${this.urls.indexOf(url) + 1}, because it is unusable: ${error}`);
      }
    }
  }

  continueAfter(url: string): void {
    this.#turn = (this.urls.indexOf(url) + 1) % this.urls.length;
  }

  dial(url: string): AutobahnConnection {
    const socket = this.#open(this.#factories.get(url)!);
    return new AutobahnConnection(socket, url, this.#patience, this.#settings.heartbeatS);
  }
}

/** The transport of an AutobahnJS session. It passes the login through, and then gives its connection to a link. */
class MovingTransport implements Listener<Message>, LinkHost {
  /** The object that AutobahnJS gets. It has no private fields, so Vue may wrap it in a Proxy. */
  readonly facade: Transport;
  readonly dialer: MoveDialer<AutobahnConnection>;
  readonly failPending?: boolean;
  readonly warn: (text: string) => void;
  readonly #nodes: AutobahnDialer;
  readonly #settings: Settings;
  #connection: AutobahnConnection; // while there is no link
  #link?: AutobahnLink;
  #endedLink?: AutobahnLink;
  #hello?: Message; // absent if the layer is off
  #isClosed = false;

  constructor(nodes: AutobahnDialer, connection: AutobahnConnection, settings: Settings) {
    this.#nodes = nodes;
    this.#settings = settings;
    this.#connection = connection;
    this.failPending = settings.failPending;
    this.warn = settings.warn;
    this.dialer = { urls: nodes.urls, dialBeside: (old, url) => this.#dialBeside(old, url) };
    this.facade = this.#createFacade();
    connection.onOpen = () => this.facade.onopen();
    connection.listen(this);
  }

  get #current(): Transport {
    return (this.#link?.connection ?? this.#connection).socket.transport;
  }

  /** Return a transport whose other properties, such as `info`, are those of the current connection. */
  #createFacade(): Transport {
    const facade: Transport = {
      send: (message) => this.#send(message),
      close: (code, reason) => (this.#link ?? this.#current).close(code, reason),
      onopen: ignore,
      onmessage: ignore,
      onclose: ignore,
    };
    for (const name of Object.keys(this.#current).filter((each) => !(each in facade))) {
      const get = () => Reflect.get(this.#current, name);
      const set = (value: unknown) => Reflect.set(this.#current, name, value);
      Object.defineProperty(facade, name, { get, set, enumerable: true, configurable: true });
    }
    return facade;
  }

  #send(message: Message): unknown {
    if (this.#link) return this.#link.send(message);
    if (this.#connection.error) return this.#endedLink?.failLate(message);
    return this.#current.send(message[0] === HELLO ? this.#announceMoves(message) : message);
  }

  #announceMoves(hello: Message): Message {
    const { missingName } = this.#connection.socket;
    if (missingName) {
      this.#settings.warnOfMissing(missingName);
      this.#connection.stage = Stage.Unwatched;
      return hello;
    }
    const [, realm, details] = hello;
    const caller = { features: { ...details.roles.caller?.features, x_handover: true } };
    this.#hello = [HELLO, realm, { ...details, roles: { ...details.roles, caller }, x_former: this.#nodes.former }];
    return this.#hello;
  }

  /** Start an attempt for a move. It fails if the node chooses another serializer, which would change the session's values. */
  #dialBeside(old: AutobahnConnection, url: string): Attempt<AutobahnConnection> {
    const next = this.#nodes.dial(url);
    const opened = next.guard(new Promise<void>((resolve) => (next.onOpen = resolve)));
    const checked = opened.then(() => {
      if (next.socket.serializerId === old.socket.serializerId) return;
      this.warn(`The session cannot move to a node that lacks its serializer, ${old.socket.serializerId}. Give all nodes the same \`serializers\`.`);
      next.drop("The node has chosen another serializer.");
    });
    return { winner: checked.catch(ignore).then(() => next), runners: [next], abort: (reason) => next.drop(reason) };
  }

  deliver(message: Message): void {
    this.facade.onmessage(message);
  }

  onMessage(message: Message): void {
    if (message[0] !== WELCOME || !this.#hello) return this.deliver(message);
    this.#link = new AutobahnLink(this, this.#connection, this.#hello, message);
    this.#connection.listen(this.#link);
    const [, id, details] = message;
    const plainDetails = Object.entries(details).filter(([name]) => !LAYER_DETAILS.has(name));
    this.deliver([WELCOME, id, Object.fromEntries(plainDetails)]);
  }

  onBeat(): void {} // only a session can make a call

  onEnded(connection: AutobahnConnection, farewell?: Message): void {
    this.#nodes.former = this.#link!.former;
    this.#endedLink = this.#link;
    this.#link = undefined;
    this.#connection = connection;
    if (connection.stage === Stage.Session) connection.stage = Stage.Login;
    if (farewell) this.deliver(farewell);
    connection.listen(this);
  }

  onLost(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#nodes.continueAfter(this.#connection.url);
    this.facade.onclose(this.#connection.closing!);
  }
}
