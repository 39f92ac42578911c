import { Connection, type ConnectionOptions } from "./connection.js";
import { Race } from "./race.js";
import type { Scope } from "./scope.js";
import { withoutSecrets } from "./urls.js";

const HEAD_START_S = 0.5; // of a connection before the next one in its race
const BROWSER_HEAD_START_S = 1; // it includes the handshakes

/** The additions of node.js to its WebSocket class. */
interface NodeAdditions {
  Rival?: ConnectionOptions["WebSocket"];
  rotation?: { reset(): void; tried(url: string): string[] };
}

function shuffled(urls: string[]): string[] {
  const drawn = [...new Set(urls)].map((url) => ({ url, lot: Math.random() }));
  return drawn.sort((a, b) => a.lot - b.lot).map(({ url }) => url);
}

/**
 * A client's way through its URLs.
 * Without `shuffle`, their order is a preference. A race then stays at one URL, which may only be far away.
 */
export class Dialer {
  /** URL -> the reason for its latest failure, since the last session. */
  readonly failures = new Map<string, string>();
  urls: string[] = [];
  readonly #options: ConnectionOptions;
  readonly #shuffle: boolean;
  #turn = 0; // the index of the next attempt's URL
  #headStartS = HEAD_START_S;
  #race?: Race; // of an unfinished login attempt
  #isFirstAttempt = true;

  constructor(options: ConnectionOptions, shuffle: boolean) {
    this.#options = options;
    this.#shuffle = shuffle;
  }

  /** The URL at which the next attempt begins. */
  get url(): string {
    return this.urls[this.#turn];
  }

  /** All `failures`, for a message. */
  get reasons(): string {
    return [...this.failures].map(([url, reason]) => this.#withTried(url, reason)).join("; ");
  }

  /** The URLs of an unfinished login attempt, for a message. */
  get trying(): string[] {
    return [...new Set(this.#race?.runners.map(({ url }) => this.#withTried(url, withoutSecrets(url))))];
  }

  get #additions(): NodeAdditions {
    return (this.#options.WebSocket ?? {}) as NodeAdditions;
  }

  #withTried(url: string, text: string): string {
    const tried = this.#additions.rotation?.tried(url) ?? [];
    return tried.length ? `${text} (tried ${tried.join(", ")})` : text;
  }

  start(urls: string[]): void {
    this.urls = urls;
    this.reset();
  }

  /** Forget the failures, and shuffle again. Called when a session has begun or moved. */
  reset(): void {
    this.failures.clear();
    this.#race = undefined;
    this.#headStartS = HEAD_START_S;
    this.#additions.rotation?.reset();
    if (this.#shuffle) this.urls = shuffled(this.urls);
  }

  continueAfter(url: string): void {
    if (url !== this.url) this.#turn = this.urls.indexOf(url); // a URL may be listed twice
    this.#turn = (this.#turn + 1) % this.urls.length;
  }

  noteFailure(url: string, reason: string): void {
    const shown = withoutSecrets(url);
    this.failures.set(url, reason.startsWith(shown) ? reason : `${shown}: ${reason}`);
    this.#race = undefined;
  }

  /**
   * Return a connection that a machine has accepted, or else a failed one. Rejects with the error of `scope`.
   * Only with `maySkip` can that connection have another URL than `url`.
   */
  async dial(scope: Scope, maySkip: boolean): Promise<Connection> {
    const race = (this.#race = this.#startRace(this.url, maySkip ? this.#rivalUrls(this.url) : [this.url]));
    const winner = await scope.guard(race.winner).catch((error) => {
      race.abort("The client is closed.");
      throw error;
    });
    for (const { url, error } of race.runners) {
      if (url !== winner.url) this.failures.set(url, error!.message);
    }
    if (winner.url !== this.url) this.#headStartS *= 2; // or a near node that gives no session would always beat a far one
    return winner;
  }

  /** Start an attempt for a session that wants to move away from `old`. */
  dialBeside(old: Connection, url: string): Race {
    const others = this.#rivalUrls(url).filter((each) => each !== old.url);
    return this.#startRace(url, others.length ? others : [url]);
  }

  /** Return the URLs for a race's further connections. The same one may lead to another node each time. */
  #rivalUrls(url: string): string[] {
    if (!this.#shuffle) return [url];
    const after = this.urls.indexOf(url) + 1;
    return [...this.urls.slice(after), ...this.urls.slice(0, after)];
  }

  #startRace(url: string, rivalUrls: string[]): Race {
    const first = new Connection(url, this.#options);
    if (first.stage) return new Race(first, this.#headStartS, this.#connectForever(rivalUrls));
    // To a browser, an overloaded node looks dead. So it never races in a failover, when all clients connect together.
    // It also opens only one connection to an address at a time (RFC 6455, section 4.1).
    const others = this.#isFirstAttempt ? rivalUrls.filter((each) => each !== url) : [];
    this.#isFirstAttempt = false;
    return new Race(first, BROWSER_HEAD_START_S, this.#connectEach(others));
  }

  *#connectEach(urls: string[]): Generator<Connection, void> {
    const Rival = this.#additions.Rival ?? this.#options.WebSocket;
    for (const url of urls) yield new Connection(url, { ...this.#options, WebSocket: Rival });
  }

  *#connectForever(urls: string[]): Generator<Connection, void> {
    while (true) yield* this.#connectEach(urls);
  }
}
