// Move a session away from a node that stops.
//
// 1. Open a second connection, and keep working on the first.
// 2. Ask the old node for a token, and hold all further messages.
// 3. Resume the session on the second connection, and send the held messages.
//
// If that fails, the session stays, and its node drains it like any other.
import { type Listener, Lost } from "./connection.js";
import { ERROR, GOODBYE, RESULT } from "./kinds.js";
import { type Flag, ignore, type Scope } from "./scope.js";
import { WampError } from "./values.js";

const MOVE = "wampha.session.move";
const STAY = "wampha.session.stay";
const TRIES = 3; // a load balancer may choose another node each time
const READING_S = 0.1;

const nowS = () => performance.now() / 1000;

/** A connection, as a move uses it. Without a listener, it keeps its messages in `unread`. */
export interface MovingConnection<Message> extends Pick<Scope, "guard"> {
  readonly unread: Message[];
  readonly isOpen: boolean;
  onOpen: () => void;
  onUnread: () => void;
  listen(listener: Listener<Message>): void;
  pause(): void;
  drop(reason: string): void;
}

/** A session that can move: that of a `Client`, or one of AutobahnJS. */
export interface MovingLink<Message, Connection> extends Listener<Message>, Pick<Scope, "guard"> {
  readonly connection: Connection;
  readonly url: string;
  readonly tail?: { readonly isFinished: Flag };
  readonly mayMove: boolean;
  /** The request id of the latest `callNow`. */
  readonly lastRequest: number;
  /** Send a call ahead of the held messages. `convert` gets its result before the next message. */
  callNow(procedure: string, how?: { convert(value: any): unknown }): Promise<unknown>;
  decode(message: Message): any[];
  hold(): void;
  release(): void;
  askToResume(next: Connection, token: string): void;
  /** Continue on a connection that has answered `askToResume`. Return false if it has refused. */
  resumeOn(next: Connection): boolean;
  drop(reason: string): void;
}

/** The connections of one attempt to reach another node. */
export interface Attempt<Connection> {
  readonly runners: Connection[];
  readonly winner: Promise<Connection>;
  abort(reason: string): void;
}

export interface MoveDialer<Connection> {
  readonly urls: string[];
  dialBeside(old: Connection, url: string): Attempt<Connection>;
}

/** The answer to one offer of a node. */
export class Move<Message, Connection extends MovingConnection<Message>> {
  readonly #link: MovingLink<Message, Connection>;
  readonly #offerS: number;
  readonly #dialer: MoveDialer<Connection>;
  readonly #old: Connection;
  #expiresAt: number;
  #token = "";
  #refusals = 0;

  /** The node waits `offerS` for the request for a token, and then as long for its use. */
  constructor(link: MovingLink<Message, Connection>, offerS: number, dialer: MoveDialer<Connection>) {
    this.#link = link;
    this.#offerS = offerS;
    this.#dialer = dialer;
    this.#old = link.connection;
    this.#expiresAt = nowS() + offerS;
  }

  async run(): Promise<void> {
    try {
      await this.#tryAll(this.#dialer.urls);
    } catch (error) {
      if (!(error instanceof Lost || error instanceof WampError)) throw error;
    } finally {
      if (this.#link.connection === this.#old) this.#stay();
    }
  }

  async #tryAll(urls: string[]): Promise<void> {
    const link = this.#link;
    if (link.tail) await link.guard(link.tail.isFinished.wait());
    const first = urls.indexOf(link.url) + 1;
    for (let attempt = 0; attempt < Math.max(urls.length, TRIES); attempt++) {
      if (nowS() > this.#expiresAt || this.#refusals === TRIES || !link.mayMove) return;
      const race = this.#dialer.dialBeside(this.#old, urls[(first + attempt) % urls.length]);
      try {
        if (await this.#try(race)) return;
      } finally {
        if (!race.runners.includes(link.connection)) race.abort("The session has not moved.");
      }
    }
  }

  /** Return true if the session has moved. Rejects if no other connection may be tried. */
  async #try(race: Attempt<Connection>): Promise<boolean> {
    const link = this.#link;
    const next = await link.guard(opened(race), this.#offerS / 2, () => undefined); // a hung node leaves time for another
    if (!next?.isOpen || !link.mayMove) return false;
    if (!this.#token) {
      link.hold();
      await link.callNow(MOVE, { convert: (token) => this.#onToken(token) });
    }
    link.askToResume(next, this.#token);
    await link.guard(waitFor(next, "onUnread"), 2 * this.#offerS, ignore);
    // After a blocked event loop, the timer runs before the answer is read.
    if (!next.unread.length) await link.guard(waitFor(next, "onUnread"), READING_S, ignore);
    if (!next.unread.length) throw new Lost();
    if (link.resumeOn(next)) return true;
    this.#refusals++;
    return false;
  }

  #onToken(token: string): void {
    this.#token = token;
    this.#old.pause();
    this.#expiresAt = nowS() + this.#offerS;
  }

  /** Let the drain begin. If the token was used, only the old node knows if it still has the session. */
  #stay(): void {
    const link = this.#link;
    link.callNow(STAY).catch(ignore);
    if (this.#token) this.#old.listen(inDoubt(link, link.lastRequest));
    else link.release();
  }
}

/** Wait for an event of a new connection, or for its end. */
function waitFor(next: MovingConnection<unknown>, event: "onOpen" | "onUnread"): Promise<void> {
  return next.guard(new Promise<void>((resolve) => (next[event] = resolve))).catch(ignore);
}

/** Return the winner when it is open, or has ended. */
async function opened<Connection extends MovingConnection<unknown>>(race: Attempt<Connection>): Promise<Connection> {
  const winner = await race.winner;
  if (!winner.isOpen) await waitFor(winner, "onOpen");
  return winner;
}

/**
 * Return the listener of the old connection, until its node answers the request `stay`.
 * If the session has left, its results must not count, because earlier parts of them may have gone to the other node.
 */
function inDoubt<Message>(link: MovingLink<Message, MovingConnection<Message>>, stay: number): Listener<Message> {
  const messages: Message[] = [];
  const onMessage = (message: Message) => {
    const [kind, ...fields] = link.decode(message);
    const hasStayed = kind === RESULT && [stay, 0].includes(fields[0]); // only a node that has the session sends notices
    messages.push(message);
    if (kind === GOODBYE) {
      link.onMessage(message);
    } else if (kind === ERROR && fields[1] === stay) {
      link.drop("The session was lost on its way to another node.");
    } else if (hasStayed) {
      link.release();
      for (const each of messages) link.onMessage(each);
      link.connection.listen(link);
    }
  };
  return { onMessage, onBeat: ignore, onLost: () => link.onLost() };
}
