import type { Connection, Listener } from "./connection.js";
import { Flag, ignore } from "./scope.js";

export const FLUSH = "wampha.session.flush";
const WINDOWS_AHEAD = 4; // of one stream, which wait for a flush; that takes up to two round trips, plus the nodes'
const CALL_ERROR = /^\[8, ?48, ?(\d+),/; // finds the request id without decoding each message twice

/** The `Link` methods that a tail calls. */
export interface MovedLink {
  readonly lastRequest: number;
  guard(promise?: Promise<void>): Promise<void>;
  onMessage(text: string, source: Connection): void;
  callNow(procedure: string, how?: { connection: Connection }): Promise<unknown>;
  endCallsOn(old: Connection): void;
}

/**
 * The listener of the connection that a session has moved away from. Only the calls that were running still use it.
 * Each message to or from it waits for a later `flush` on the new connection. So a result follows the events that were
 * published before it (G10).
 */
export class Tail implements Listener {
  readonly connection: Connection;
  readonly isFinished = new Flag();
  readonly #steps: (() => void)[] = []; // each sends or handles a message; oldest first
  readonly #windows = new Map<number, Promise<void>[]>(); // INVOCATION id -> the sending of its last windows
  readonly #pings = new Set<number>(); // the unanswered requests of `pace`
  readonly #link: MovedLink;
  #isFlushing = false;

  constructor(link: MovedLink, connection: Connection) {
    this.#link = link;
    this.connection = connection;
  }

  onMessage(text: string): void {
    const handle = () => this.#link.onMessage(text, this.connection);
    const error = CALL_ERROR.exec(text);
    if (error && this.#pings.delete(Number(error[1]))) handle();
    else this.add(handle);
  }

  onBeat(): void {
    this.#link.callNow(FLUSH, { connection: this.connection }).catch(ignore);
  }

  onLost(): void {
    this.add(() => {
      this.#link.endCallsOn(this.connection);
      this.isFinished.set(true);
    });
  }

  add(step: () => void): void {
    this.#steps.push(step);
    if (!this.#isFlushing) this.#flush();
  }

  /** Wait until a stream may produce its next window. That takes one round trip, as it did before the move. Never rejects. */
  async pace(invocation: number): Promise<void> {
    const windows = this.#windows.get(invocation) ?? [];
    this.#windows.set(invocation, windows);
    windows.push(new Promise((resolve) => this.add(resolve)));
    const ping = this.#link.callNow(FLUSH, { connection: this.connection });
    this.#pings.add(this.#link.lastRequest);
    await ping.catch(ignore); // the old node refuses each call
    if (windows.length >= WINDOWS_AHEAD) await this.#link.guard(windows.shift()).catch(ignore);
  }

  /** Close the connection at the session's end. Discard its results, since earlier parts of them may be lost. */
  abort(): void {
    this.connection.pause();
    this.connection.drop("The session has ended.");
    this.#steps.length = 0;
  }

  async #flush(): Promise<void> {
    this.#isFlushing = true;
    while (this.#steps.length) {
      const count = this.#steps.length;
      await this.#link.callNow(FLUSH).catch(ignore); // a refusal could outlast the old connection (protocol rule 405)
      for (const step of this.#steps.splice(0, count)) step();
    }
    this.#isFlushing = false;
  }
}
