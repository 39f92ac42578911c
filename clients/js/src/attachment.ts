import { Lost } from "./connection.js";
import type { Host } from "./host.js";
import type { Link } from "./link.js";
import { Flag, ignore, Scope } from "./scope.js";
import { CANCELED, hasUri, UNAVAILABLE, WampError } from "./values.js";

// A router cancels the open calls of a session just before it ends that session. A procedure may belong to this
// client's previous session, or to another backend that will stop.
const TEMPORARY = [UNAVAILABLE, CANCELED, "wamp.error.authorization_failed", "wamp.error.procedure_already_exists"];

/** Something that the client sets up again in each session. Its scope ends when it is removed or refused. */
export abstract class Attachment extends Scope {
  readonly uri: string;
  protected readonly host: Host;
  /** Removes it from the current session. */
  protected undo: () => void = ignore;
  /** Gets the router's final refusal in place of `onError`. */
  protected onRefused?: (error: WampError) => unknown;
  protected link?: Link;
  readonly #isLive = new Flag();
  #isRevoked = false; // since the start of `setUp`

  constructor(host: Host, uri: string) {
    super();
    if (typeof uri !== "string") throw new TypeError("The URI must be a string.");
    this.host = host;
    this.uri = uri;
  }

  /** Send the requests that must precede `setUp`. */
  prepare(_link: Link): void {}

  /** Set it up. The first request goes out before any `await`, so that it precedes the application's next one. */
  protected abstract setUp(link: Link): Promise<void>;

  /** Set it up in this session, and try again after temporary errors. Never rejects. */
  async attach(link: Link): Promise<void> {
    this.link = link;
    for (let attempt = 0; !this.error && !link.error; attempt++) {
      try {
        if (attempt) this.prepare(link);
        this.#isRevoked = false;
        await this.setUp(link);
        return this.#isRevoked ? this.revoked(true) : this.#isLive.set(!link.error);
      } catch (error) {
        if (error instanceof Lost || this.error) return;
        if (this.#isRevoked) return this.revoked(true);
        if (!hasUri(error, ...TEMPORARY)) return this.#refused(error as Error);
        this.#detach();
        if (!attempt) this.host.report(this.#named(error));
        await link.sleep(this.host.heartbeatS / 2).catch(ignore);
      }
    }
  }

  /** Ask for it again, now or after a running `setUp`. The router then refuses it, or it continues as after a reconnect. */
  protected revoked(isSetUp = this.#isLive.isSet): void {
    this.#isRevoked = true;
    if (!isSetUp || this.error) return;
    this.#detach();
    this.lost();
    this.prepare(this.link!);
    this.attach(this.link!);
  }

  /** Set it up again in the current session, if any. The router keeps it meanwhile, so presence does not change. */
  protected refresh(): void {
    if (!this.#isLive.isSet || this.error) return;
    const { undo } = this;
    this.lost();
    this.prepare(this.link!);
    this.attach(this.link!);
    undo();
  }

  isLiveOn(link: Link): boolean {
    return this.#isLive.isSet && this.link === link;
  }

  lost(): void {
    this.#isLive.set(false);
    this.undo = ignore;
  }

  ready(timeoutS = this.host.timeoutS): Promise<void> {
    return this.guard(this.#isLive.wait(), timeoutS, () => {
      throw this.host.timedOut(`Setting up ${this.uri}`);
    });
  }

  remove(reason: Error): void {
    this.end(reason);
    this.#detach();
  }

  #detach(): void {
    this.undo();
    this.undo = ignore;
  }

  #refused(error: Error): void {
    this.remove(this.#named(error));
    const { onRefused, error: reason } = this;
    if (onRefused && reason instanceof WampError) this.host.notify(() => onRefused(reason));
    else this.host.report(reason);
  }

  #named(error: Error): Error {
    return error instanceof WampError ? new WampError(error.uri, [`${this.uri}: ${error.message}`], error.kwargs, false) : error;
  }
}
