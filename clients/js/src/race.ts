// Start further connections while no machine has accepted one.
//
// The first accepted connection wins, and the others end at once. So only one makes the TLS and WebSocket handshakes, and
// an overloaded node gets no further work. A browser shows the acceptance only after those handshakes.
import type { Connection } from "./connection.js";
import { ignore } from "./scope.js";

const RUNNERS_MAX = 8; // at a time
const RIVALS_MAX = 64; // in the process, which may have hundreds of clients and only 1,024 file descriptors
const STEPS = 5; // timers in one head start, so that a busy program does not blame the node

const waitingRivals = new Set<Connection>(); // of all races

/** The connections of one attempt. It listens to them, so each ends if it stays silent. */
export class Race {
  readonly runners: Connection[] = [];
  /** The first connection also wins if it fails before any is accepted. */
  readonly winner: Promise<Connection>;
  readonly #rivals: Iterator<Connection, void>;
  readonly #timer: ReturnType<typeof setInterval>;
  #resolve: (winner: Connection) => void = ignore;
  #steps = 0;

  constructor(first: Connection, headStartS: number, rivals: Iterator<Connection, void>) {
    this.winner = new Promise((resolve) => (this.#resolve = resolve));
    this.#rivals = rivals;
    this.#timer = setInterval(() => this.#step(), (headStartS * 1000) / STEPS);
    this.#enter(first, () => this.#finish(first));
  }

  /** End all connections, including the winner. */
  abort(reason: string): void {
    for (const runner of this.runners) runner.drop(reason);
  }

  #enter(runner: Connection, onLost: () => void): void {
    this.runners.push(runner);
    runner.onAccept = () => this.#finish(runner);
    runner.listen({ onMessage: ignore, onBeat: ignore, onLost });
  }

  #step(): void {
    const running = this.runners.filter((each) => !each.error);
    // Further lookups would only fill the application's thread pool, and a proxy hides the node's answer.
    if (running.some((each) => each.stage === "preparing") || running.length === RUNNERS_MAX) return;
    if (++this.#steps % STEPS || waitingRivals.size >= RIVALS_MAX) return;
    try {
      const rival = this.#rivals.next().value;
      if (!rival) return;
      waitingRivals.add(rival);
      this.#enter(rival, () => waitingRivals.delete(rival));
    } catch {
      // The WebSocket class refuses that URL. The client reports this when an attempt begins there.
    }
  }

  #finish(winner: Connection): void {
    clearInterval(this.#timer);
    for (const runner of this.runners) {
      waitingRivals.delete(runner);
      runner.onAccept = ignore;
      runner.pause();
      if (runner !== winner) runner.drop("The machine has not answered.");
    }
    this.#resolve(winner);
  }
}
