import { onPage, unthrottled } from "./page.js";
import { ignore } from "./scope.js";

const STEP_S = 0.05;
const AHEAD_S = 2 * STEP_S; // of the node, so that the backlog ends no later than without a pacer

/** A session's rate limit. */
type Rate = [perS: number, burst: number];

const nowS = () => performance.now() / 1000;

/**
 * The messages after a login that the node's rate limit would delay anyway. The node reads in order, so they wait here
 * instead, where a catch-up and a token's renewal can overtake them. It holds nothing once that backlog has ended.
 */
export class Pacer<Message> {
  readonly #held: Message[] = [];
  readonly #send: (message: Message) => void;
  #rate?: Rate; // until the backlog has ended
  #due = 0; // when the node's whole allowance is available again
  #room = 0; // the number of further messages that may join the backlog; 0 before it
  #stopTimer = ignore;
  #stopListening = ignore;

  constructor(send: (message: Message) => void) {
    this.#send = send;
  }

  get isBehind(): boolean {
    return this.#held.length > 0;
  }

  /** Start to count messages. Called at the login. */
  start(rate?: Rate): void {
    this.#rate = rate;
  }

  /** Leave the backlog to the session's new node, if that has another rate. */
  onMoved(rate?: Rate): void {
    if (rate?.join() !== this.#rate?.join()) this.finish();
  }

  /** Run the function that sends the backlog, and hold the messages that exceed the allowance. */
  spread(sendBacklog: () => void): void {
    if (!this.#rate) return sendBacklog();
    const [, burst] = this.#rate;
    this.#stopListening = onPage(["pagehide", "freeze"], () => this.finish()); // the page may never run again
    this.#room = Infinity;
    sendBacklog();
    this.#room = 2 * this.#held.length + burst;
    this.#proceed();
  }

  /** Send a message in its turn. Leave a backlog that does not end to the node, whose limit may have changed. */
  send(message: Message): void {
    if (!this.#rate || !this.#room) return this.#pass(message);
    this.#held.push(message);
    if (--this.#room <= 0) this.finish();
  }

  /** Send all held messages at once, and hold no further ones. */
  finish(): void {
    while (this.isBehind) this.#pass(this.#held.shift()!);
    this.discard();
  }

  discard(): void {
    this.#rate = undefined;
    this.#held.length = 0;
    this.#stopTimer();
    this.#stopListening();
  }

  #proceed(): void {
    while (this.isBehind && this.#hasAllowance()) this.#pass(this.#held.shift()!);
    if (this.isBehind) this.#stopTimer = unthrottled(STEP_S, () => this.#proceed());
    else this.finish();
  }

  #hasAllowance(): boolean {
    const [perS, burst] = this.#rate!;
    return this.#due - nowS() <= (burst - 1) / perS + AHEAD_S;
  }

  #pass(message: Message): void {
    if (this.#rate) this.#due = Math.max(this.#due, nowS()) + 1 / this.#rate[0];
    this.#send(message);
  }
}
