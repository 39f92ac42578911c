import { isHidden, unthrottled } from "./page.js";
import { ignore } from "./scope.js";

const REST_TICKS = 4; // by default below the node's ping interval, so these heartbeats replace its pings
const TICK = 0.9; // of an interval, because a hidden page's timers wait for the next whole second

/** The connection that a heartbeat checks. */
interface Checked {
  /** True if the node has sent nothing since the last beat. */
  readonly isSilent: boolean;
  beat(): void;
}

/**
 * The timers of a connection's heartbeat. If a browser throttles the interval of a hidden page, a second timer takes over.
 * That timer beats less often while the node answers, to spare the battery.
 */
export class Heartbeat {
  readonly #intervalS: number;
  readonly #connection: Checked;
  #interval?: ReturnType<typeof setInterval>;
  #stopTick = ignore;
  #ticks = 0; // since the last beat
  #isThrottled = false;

  constructor(intervalS: number, connection: Checked) {
    this.#intervalS = intervalS;
    this.#connection = connection;
    this.restart();
  }

  restart(): void {
    this.stop();
    this.#ticks = 0;
    this.#isThrottled = false;
    this.#interval = setInterval(() => this.#beat(), this.#intervalS * 1000);
    if (globalThis.document) this.#awaitTick();
  }

  stop(): void {
    clearInterval(this.#interval);
    this.#stopTick();
  }

  #awaitTick(): void {
    this.#stopTick = unthrottled(this.#intervalS * TICK, () => this.#tick());
  }

  #tick(): void {
    this.#awaitTick();
    const hasRested = ++this.#ticks >= REST_TICKS;
    if (hasRested && isHidden()) {
      this.#isThrottled = true;
      clearInterval(this.#interval);
    }
    if (this.#isThrottled && (hasRested || this.#connection.isSilent)) this.#beat();
  }

  #beat(): void {
    this.#ticks = 0;
    this.#connection.beat();
  }
}
