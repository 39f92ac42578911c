// The entry point for Node.js. Version 20 has no WebSocket, and the later built-in one cannot drop a silent connection.
import "./webpack.js";

import { AsyncResource } from "node:async_hooks";

import WebSocket from "ws";

import { Route, tunnel } from "./proxy.js";
import { Client as BrowserClient } from "./readable.js";

export * from "./readable.js";

const PING_BYTES = 8192;

/** A WebSocket that reports all bytes from the node, so that a message may take longer than the heartbeat allows. */
class Socket extends WebSocket {
  onprogress = null;
  #unpinged = 0; // bytes
  #tcp; // Bun's imitation of `ws` has none, so the client treats it as a browser's WebSocket

  constructor(route, address, protocols) {
    const url = new URL(address);
    const proxy = route.next(url);
    let giveUp;
    super(address, protocols, proxy && { createConnection: (_, done) => void (giveUp = tunnel(proxy, url, done)) });
    this.once("close", () => giveUp?.());
    this.once("open", () => {
      route.worked(proxy);
      this.once("close", () => route.worked(proxy)); // the attempts of a failed move must not change the next way
    });
    this.once("upgrade", ({ socket }) => (this.#tcp = socket));
    this.once("open", () => (this.#tcp ? this.#tcp.on("data", () => this.onprogress?.()) : (this.onprogress = null)));
  }

  /** Send the message in fragments, with pings between them. Their answers show that a slow upload proceeds. */
  send(text) {
    if (!this.#tcp) return super.send(text);
    const data = Buffer.from(text);
    for (let start = 0; start < data.length; start += PING_BYTES) {
      const fragment = data.subarray(start, start + PING_BYTES);
      super.send(fragment, { binary: false, fin: start + PING_BYTES >= data.length });
      this.#unpinged += fragment.length;
      if (this.#unpinged < PING_BYTES) continue;
      this.#unpinged = 0;
      this.ping();
    }
  }
}

export class Client extends BrowserClient {
  #creation = new AsyncResource("WamphaClient");

  constructor(options) {
    const route = new Route(options?.proxy, options?.urls?.length);
    // The base class warns of a `proxy` that has no effect.
    super(options?.WebSocket ? options : { ...options, proxy: undefined, WebSocket: Socket.bind(null, route) });
  }

  /** Give a handler a copy of the context in which the client was created. So its `enterWith` reaches no other handler. */
  runIsolated(action) {
    return this.#creation.runInAsyncScope(() => new AsyncResource("WamphaHandler").runInAsyncScope(action));
  }
}
