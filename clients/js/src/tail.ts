import type { Listener } from "./connection.js";
import type { MovingConnection } from "./move.js";
import { Flag, ignore } from "./scope.js";

export const FLUSH = "wampha.session.flush";
const WINDOWS_AHEAD = 4; // of one stream, which wait for a flush; that takes up to two round trips, plus the nodes'

/** The methods of a session that its tail calls. */
export interface MovedLink<Message, Connection> {
  readonly lastRequest: number;
  guard(promise?: Promise<void>): Promise<void>;
  onMessage(message: Message, source: Connection): void;
  /** Return the request id if the message is a call's ERROR. */
  failedCall(message: Message): number | undefined;
  callNow(procedure: string, how?: { connection: Connection }): Promise<unknown>;
  endCallsOn(old: Connection): void;
}

/**
 * The listener of the connection that a session has moved away from. Only the calls that were running still use it.
 * Each message to or from it waits for a later `flush` on the new connection. So a result follows the events that were
 * published before it (G10).
 */
export class Tail<Message, Connection extends MovingConnection<Message>> implements Listener<Message> {
  readonly connection: Connection;
  readonly isFinished = new Flag();
  readonly #steps: (() => void)[] = []; // each sends or handles a message; oldest first
  readonly #windows = new Map<number, Promise<void>[]>(); // INVOCATION id -> the sending of its last windows
  readonly #pings = new Set<number>(); // the unanswered requests of `pace`
  readonly #link: MovedLink<Message, Connection>;
  #isFlushing = false;

  constructor(link: MovedLink<Message, Connection>, connection: Connection) {
    this.#link = link;
    this.connection = connection;
  }

  onMessage(message: Message): void {
    const handle = () => this.#link.onMessage(message, this.connection);
    const failed = this.#link.failedCall(message);
    if (failed && this.#pings.delete(failed)) handle();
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
