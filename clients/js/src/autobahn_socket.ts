// All that the layer knows about the inside of AutobahnJS: its transport factories, and the sockets that they open.
import { pingBetweenFragments, type PingingSocket } from "./autobahn_pings.js";

/** A decoded WAMP message. */
export type Message = any[];
/** A serialized message. */
export type Payload = string | { readonly length: number };

export interface Closing {
  readonly code: number;
  readonly reason: string;
  readonly wasClean: boolean;
}

interface Serializer {
  readonly SERIALIZER_ID: string;
  readonly BINARY: boolean;
  /** The newer CBOR serializer returns a promise. */
  serialize(message: Message): Payload | PromiseLike<Payload>;
}

/** A connection, as AutobahnJS's session uses it. */
export interface Transport {
  serializer?: Serializer;
  /** Newer versions return a promise, which rejects where older ones throw. */
  send(message: Message): unknown;
  close(code?: number, reason?: string): void;
  onopen(): void;
  onmessage(message: Message): void;
  onclose(closing: Closing): void;
}

export interface Factory {
  readonly _options?: { protocols?: unknown };
  create(): Transport;
}

export type FactoryClass = new (options: { url?: unknown }) => Factory;

/** The object `autobahn.transports`. */
export interface Registry {
  get(type: string): FactoryClass;
  register(type: string, factory: FactoryClass): void;
}

/** A transport of AutobahnJS, with the operations that it lacks. */
export interface Socket {
  readonly transport: Transport;
  /** A missing name without which no session can move. A WebSocket knows that only once it is open. */
  readonly missingName: string | undefined;
  readonly serializerId: string | undefined;
  serialize(message: Message): Payload | Promise<Payload>;
  /** Send the result of `serialize`, even if the application has changed the message since. */
  send(message: Message, payload: Payload): unknown;
  /** Return true if a part of a long message has passed since the last call. */
  hasProgressed(): boolean;
  /** End the connection in any state, without waiting for the node. */
  destroy(): void;
}

export const ABNORMAL = 1006; // a WebSocket close code
const UPLOADED_MIN = 2048; // bytes of a long message that leave in one heartbeat, and so count as a sign of life
const FRAME_HEADER_BYTES = 4; // of RawSocket
const NEW_STREAMS = "net.client.socket"; // a diagnostics channel of Node.js

const isPromiseLike = (payload: unknown): payload is PromiseLike<Payload> => typeof (payload as PromiseLike<Payload>)?.then === "function";

/** The transport types that can move. */
export const OPENERS: Record<string, (factory: Factory) => Socket> = {
  websocket: (factory) => new AutobahnWebSocket(factory),
  rawsocket: (factory) => new AutobahnRawSocket(factory),
};

/**
 * Create a transport of an AutobahnJS that loads the package `ws` itself, and let `ws` get the subprotocols as an array.
 * AutobahnJS would join them with commas, which `ws` 8 refuses. Installing this library can bring that version.
 */
function createWithProtocolList(factory: Factory): Transport {
  const options = factory._options;
  const protocols = options?.protocols;
  if (!options || !Array.isArray(protocols)) return factory.create();
  options.protocols = Object.assign([...protocols], { join: () => protocols });
  try {
    return factory.create();
  } finally {
    options.protocols = protocols;
  }
}

/** A WebSocket, with the further methods of the package `ws`. */
type NativeSocket = WebSocket & {
  terminate?(): void;
  once?(event: "upgrade", listener: (response: { socket: Stream }) => void): void;
};

class AutobahnWebSocket implements Socket {
  readonly transport: Transport;
  #native?: NativeSocket; // absent if an old AutobahnJS loads the package `ws` itself
  #stream?: Stream; // only the package `ws` shows it
  #hasPings = false;
  #buffered = 0;
  #bytesRead = 0;

  constructor(factory: Factory) {
    const Native = globalThis.WebSocket;
    if (typeof Native !== "function") {
      this.transport = createWithProtocolList(factory);
      return;
    }
    const construct = (_: unknown, args: unknown[]) => (this.#native = Reflect.construct(Native, args) as WebSocket);
    Reflect.set(globalThis, "WebSocket", new Proxy(Native, { construct }));
    try {
      this.transport = factory.create();
    } finally {
      Reflect.set(globalThis, "WebSocket", Native);
    }
    // With the package `ws`, a failed attempt to move would otherwise end the program.
    this.#native?.addEventListener?.("error", () => {});
    this.#native?.once?.("upgrade", ({ socket }) => (this.#stream = socket));
  }

  get missingName(): string | undefined {
    return typeof this.transport.serializer?.serialize === "function" ? undefined : "transport.serializer";
  }

  get serializerId(): string | undefined {
    return this.transport.serializer?.SERIALIZER_ID;
  }

  serialize(message: Message): Payload | Promise<Payload> {
    const payload = this.transport.serializer!.serialize(message);
    return isPromiseLike(payload) ? Promise.resolve(payload) : payload; // zone.js and Bluebird replace the global class
  }

  send(message: Message, payload: Payload): unknown {
    if (this.#stream && !this.#hasPings) {
      this.#hasPings = true; // only now, because another router's messages never pass here
      pingBetweenFragments(this.#native as unknown as PingingSocket);
    }
    const { transport } = this;
    const serializer = transport.serializer!;
    transport.serializer = { SERIALIZER_ID: serializer.SERIALIZER_ID, BINARY: serializer.BINARY, serialize: () => payload };
    try {
      return transport.send(message);
    } finally {
      transport.serializer = serializer;
    }
  }

  hasProgressed(): boolean {
    const bufferedBefore = this.#buffered;
    const readBefore = this.#bytesRead;
    this.#buffered = this.#native?.bufferedAmount ?? 0;
    this.#bytesRead = this.#stream?.bytesRead ?? 0;
    return this.#buffered + UPLOADED_MIN < bufferedBefore || this.#bytesRead > readBefore;
  }

  destroy(): void {
    if (this.#native?.terminate) this.#native.terminate();
    else this.transport.close();
  }
}

/** The used members of Node.js's `net.Socket`. */
interface Stream {
  readonly bytesRead: number;
  readonly writableEnded: boolean;
  on(event: "end", listener: () => void): void;
  once(event: "data", listener: (bytes: Uint8Array) => void): void;
  write(bytes: Uint8Array): void;
  destroy(error?: Error): void;
}

/** It needs the stream, because AutobahnJS's own `close` ends the program if the stream connects or gets data afterwards. */
class AutobahnRawSocket implements Socket {
  readonly transport: Transport;
  readonly serializerId = "json";
  #stream?: Stream;
  #bytesRead = 0;
  #frameBytesMax = 0; // from the node's handshake

  constructor(factory: Factory) {
    const channels = (globalThis as any).process?.getBuiltinModule?.("node:diagnostics_channel");
    const onStream = ({ socket }: { socket: Stream }) => (this.#stream = socket);
    channels?.subscribe(NEW_STREAMS, onStream);
    try {
      this.transport = factory.create();
    } finally {
      channels?.unsubscribe(NEW_STREAMS, onStream);
    }
    this.#stream?.on("end", () => this.#onEnd());
    this.#stream?.once("data", ([, limits = 0]) => (this.#frameBytesMax = 2 ** (9 + (limits >> 4))));
  }

  get missingName(): string | undefined {
    return this.#stream ? undefined : "process.getBuiltinModule";
  }

  serialize(message: Message): Payload {
    return JSON.stringify(message);
  }

  /** Write the frame, because AutobahnJS would serialize the message again. Leave one that may be too long to AutobahnJS. */
  send(_message: Message, payload: Payload): unknown {
    const { Buffer } = globalThis as any;
    const length = Buffer.byteLength(payload);
    if (length >= this.#frameBytesMax) return this.transport.send(JSON.parse(payload as string));
    const frame = Buffer.allocUnsafe(FRAME_HEADER_BYTES + length);
    frame.writeUInt32BE(length); // its first byte is the frame's type, which is 0
    frame.write(payload, FRAME_HEADER_BYTES);
    return this.#stream!.write(frame);
  }

  hasProgressed(): boolean {
    const before = this.#bytesRead;
    this.#bytesRead = this.#stream?.bytesRead ?? 0;
    return this.#bytesRead > before;
  }

  destroy(): void {
    this.#stream?.destroy();
  }

  /**
   * Close a stream that the node has ended, because AutobahnJS would keep it half open.
   * A node that recognizes AutobahnJS resets it instead, but a proxy or another router may not.
   */
  #onEnd(): void {
    if (!this.#stream!.writableEnded) this.#stream!.destroy(new Error("The node has closed the connection."));
  }
}
