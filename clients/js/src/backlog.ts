import type { Failure } from "./host.js";
import { lostCallees } from "./losses.js";
import { ignore, type Scope } from "./scope.js";

const BACKLOG_MAX = 10_000;
const RETRY_MIN_S = 0.5;
const RETRY_MAX_S = 10;
// The pauses of a handler whose calls lose their callees. The first is short, because another call may be the cause.
const AFTER_LOSSES_S = [5, 60, 300];

/** Runs a handler once, and reports its exception. */
type Step = () => Promise<Failure | undefined>;

/** Run a handler with backoff until it succeeds, or is no longer needed. Rejects if the scope ends in a pause. */
export async function persist(scope: Scope, handler: Step, isNeeded = () => true): Promise<void> {
  let pauseS = RETRY_MIN_S;
  const longPausesS = [...AFTER_LOSSES_S];
  while (!scope.error && isNeeded()) {
    const failure = await handler();
    if (!failure) return;
    if (lostCallees(failure.error)) pauseS = longPausesS.shift() ?? AFTER_LOSSES_S.at(-1)!;
    await scope.sleep(pauseS * (0.5 + Math.random()));
    pauseS = Math.min(2 * pauseS, RETRY_MAX_S);
  }
}

/** The queued handlers of a `sequential` subscription. Each starts after the one before it has succeeded. */
export class Backlog {
  readonly #steps: Step[] = []; // the first one is running
  readonly #feed: Scope & { onIdle(): void };

  constructor(feed: Scope & { onIdle(): void }) {
    this.#feed = feed;
  }

  get isFull(): boolean {
    return this.#steps.length >= BACKLOG_MAX;
  }

  add(step: Step): void {
    if (this.#steps.length > 1 && this.#steps.at(-1) === step) return; // one reload covers both losses
    if (this.#steps.push(step) === 1) this.#work();
  }

  async #work(): Promise<void> {
    for (; this.#steps.length; this.#steps.shift()) await persist(this.#feed, this.#steps[0]).catch(ignore);
    this.#feed.onIdle();
  }
}
