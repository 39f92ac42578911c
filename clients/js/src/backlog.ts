import type { Failure } from "./host.js";
import { lostCallees } from "./losses.js";
import { ignore, type Scope } from "./scope.js";

const BACKLOG_MAX = 10_000;
const FULL_PAGES_MAX = 64; // the limit for large events; a node cuts a page at 1 MiB by default
const RETRY_MIN_S = 0.5;
const RETRY_MAX_S = 10;
// The pauses of a handler whose calls lose their callees. The first is short, because another call may be the cause.
const AFTER_LOSSES_S = [5, 60, 300];
const CHECK_S = 0.125; // between two counts of the unfinished handlers
const STALL_CHECKS = 80;
const STALL_FINISHED_MIN = 10; // handlers in that many checks, so one per second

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
  #fullPages = 0; // since it was last empty

  constructor(feed: Scope & { onIdle(): void }) {
    this.#feed = feed;
  }

  get isFull(): boolean {
    return this.#steps.length >= BACKLOG_MAX || this.#fullPages >= FULL_PAGES_MAX;
  }

  /** Count a page of the history that the node has cut. The client does not know the sizes of single events. */
  noteFullPage(): void {
    if (this.#steps.length) this.#fullPages++;
  }

  add(step: Step): void {
    if (this.#steps.length > 1 && this.#steps.at(-1) === step) return; // one reload covers both losses
    if (this.#steps.push(step) === 1) this.#work();
  }

  async #work(): Promise<void> {
    for (; this.#steps.length; this.#steps.shift()) await persist(this.#feed, this.#steps[0]).catch(ignore);
    this.#fullPages = 0;
    this.#feed.onIdle();
  }
}

/** The running handlers of a catch-up without `sequential`. Too many of them pause the catch-up. */
export class Unfinished {
  readonly #handlers = new Set<Promise<unknown>>();
  readonly #feed: Scope & { onIdle(): void };
  #isWaiting = false;

  constructor(feed: Scope & { onIdle(): void }) {
    this.#feed = feed;
  }

  add(handler: Promise<unknown>): void {
    this.#handlers.add(handler);
    handler.then(() => this.#handlers.delete(handler));
  }

  /** Return true if too many handlers are running. In that case, call `onIdle` later. */
  mustPause(): boolean {
    if (this.#handlers.size > BACKLOG_MAX && !this.#isWaiting) {
      this.#isWaiting = true;
      this.#wait().catch(ignore);
    }
    return this.#isWaiting;
  }

  /** Wait until half are left. Stop counting handlers that hardly finish, since they may wait for later events. */
  async #wait(): Promise<void> {
    const handlers = this.#handlers;
    let countBefore = handlers.size;
    for (let checks = 1; handlers.size > BACKLOG_MAX / 2; checks++) {
      await this.#feed.sleep(CHECK_S);
      if (checks % STALL_CHECKS) continue;
      if (countBefore - handlers.size < STALL_FINISHED_MIN) handlers.clear();
      countBefore = handlers.size;
    }
    this.#isWaiting = false;
    this.#feed.onIdle();
  }
}
