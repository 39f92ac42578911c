import type { RawEvent } from "./link.js";
import type { Cursor } from "./types.js";

export const POSITION_MIN = 2 ** 52; // precedes all events
const KEPT_MAX = 10_000; // events
const FULL_PAGES_MAX = 64; // the limit for large events; a node cuts a page at 1 MiB by default
const WANTED_MAX = 2 ** 31 - 1; // an integer in every serializer

/** A result of `wampha.history.resume`. */
export type Page = Cursor & { events: RawEvent[]; more: boolean; missed: boolean; loss?: string; last?: number };

/**
 * A search backwards through an ordered history, which continues after a reconnect.
 *
 * A short search keeps all its events. A long one keeps only the oldest, and the subscription reads the rest forwards.
 */
export class Rewind {
  readonly #count: number;
  #keptMax = KEPT_MAX;
  #fullPages: number[] = []; // the numbers of events in the latest pages that the node has cut
  missing: number;
  events: RawEvent[] = []; // oldest first
  nextEnd = 0; // the position at which the next page ends; 0 before the first page
  keptEnd = 0; // the position at which `events` end; 0 if they include the newest event
  wanted?: number; // lets the node skip to its oldest events, if it has no more than this
  formerLoss?: string; // the node's name for the losses before a long search; undefined in a short one

  constructor(count: number) {
    this.#count = count;
    this.missing = count;
  }

  get mustBecomeLong(): boolean {
    return this.formerLoss === undefined && this.events.length > this.#keptMax;
  }

  /** Start again, because the history may have dropped events between the pages so far and `formerLoss`. */
  becomeLong(formerLoss: string): void {
    this.missing = this.#count;
    this.events = [];
    this.nextEnd = 0;
    this.wanted = Math.min(this.#count, WANTED_MAX);
    this.formerLoss = formerLoss;
  }

  /** Take the answer to a request for the events up to the position `askedEnd`. */
  add({ events, missed, more, position }: Page, askedEnd: number): void {
    const hasSkipped = !missed && position < askedEnd;
    if (hasSkipped) {
      this.events = [];
      this.keptEnd = position;
      this.wanted = undefined;
    }
    if (!events.length) {
      this.missing = 0;
      return;
    }
    this.missing -= events.length;
    this.events = events.concat(this.events);
    this.nextEnd = events[0].publication! - 1;
    if (more) this.#noteFullPage(events.length);
    if (this.formerLoss !== undefined && this.events.length > this.#keptMax) {
      this.events.length = this.#keptMax;
      this.keptEnd = this.events.at(-1)!.publication!;
    }
  }

  /** Keep fewer events if they are large. */
  #noteFullPage(count: number): void {
    if (this.#fullPages.push(count) < FULL_PAGES_MAX) return;
    const total = this.#fullPages.splice(0).reduce((sum, each) => sum + each);
    this.#keptMax = Math.min(this.#keptMax, total);
  }
}
