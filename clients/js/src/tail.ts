import type { Connection, Listener } from "./connection.js";
import { Flag, ignore } from "./scope.js";

export const FLUSH = "wampha.session.flush";

/** The `Link` methods that a tail calls. */
export interface MovedLink {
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
  readonly #link: MovedLink;
  #isFlushing = false;

  constructor(link: MovedLink, connection: Connection) {
    this.#link = link;
    this.connection = connection;
  }

  onMessage(text: string): void {
    this.add(() => this.#link.onMessage(text, this.connection));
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
      await this.#link.callNow(FLUSH).catch(ignore);
      for (const step of this.#steps.splice(0, count)) step();
    }
    this.#isFlushing = false;
  }
}
