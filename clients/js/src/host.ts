import type { Around } from "./hooks.js";
import type { Codec } from "./serializer.js";
import type { Origin } from "./types.js";
import type { WampError } from "./values.js";

/** The call or event that has caused an error. */
export type Source = Omit<Origin, "realm">;

/** The exception or rejection of a handler. */
export interface Failure {
  error: unknown;
}

/** The services of the client for its parts. */
export interface Host {
  readonly timeoutS: number;
  /** The program has chosen `timeoutS`. */
  readonly hasStatedTimeout: boolean;
  readonly heartbeatS: number;
  /** The handlers of calls, also from earlier sessions. */
  readonly running: Set<Promise<unknown>>;
  readonly codec: Codec;
  readonly encoder?: (value: unknown) => unknown;
  readonly aroundRequest?: Around;
  readonly aroundHandler?: Around;
  /** Run a function of the application in a context of its own. */
  isolate<T>(action: () => T): T;
  /** Pass an error to the application's `onError`. */
  report(error: unknown, source?: Source): void;
  /** Log a probable mistake of the application, once for each `subject`. */
  warn(message: string, subject?: string): void;
  /** Run a handler of the application, and report its exception or rejection. Resolves with undefined after a success. */
  notify(handler: () => unknown, source?: Source): Promise<Failure | undefined>;
  /** Build the error for something that took too long. It names the connection's problem, if there is one. */
  timedOut(what: string): WampError;
}
