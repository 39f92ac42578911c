// Payloads are `any`, like the result of JSON.parse, so that an application can name its own types.
export type Args = any[];
export type Kwargs = Record<string, any>;

/** An error from the router, a callee or this client. A procedure can throw one to answer with its `uri`. */
export class WampError extends Error {
  override readonly name = "WampError";
  readonly uri: string;
  readonly args: Args;
  readonly kwargs: Kwargs;
  /** False if the call or publication certainly had no effect. */
  readonly mayHaveRun: boolean;

  constructor(uri: string, args: Args = [], kwargs: Kwargs = {}, mayHaveRun = true) {
    super(typeof args[0] === "string" && args[0] ? args[0] : uri);
    this.uri = uri;
    this.args = args;
    this.kwargs = kwargs;
    this.mayHaveRun = mayHaveRun;
  }
}

/** The result of a call that has several values, or keyword values. */
export class Result {
  readonly args: Args;
  readonly kwargs: Kwargs;

  constructor(args: Args = [], kwargs: Kwargs = {}) {
    this.args = args;
    this.kwargs = kwargs;
  }
}

/** @internal Return an answer's only value, or a `Result` if it has several. */
export const valueOf = (args: Args, kwargs: Kwargs) => (args.length > 1 || Object.keys(kwargs).length ? new Result(args, kwargs) : args[0]);

/** @internal */
export const CANCELED = "wamp.error.canceled";
/** @internal */
export const TIMEOUT = "wamp.error.timeout";
/** @internal */
export const UNAVAILABLE = "wamp.error.unavailable";

/** @internal Build an error for something that had no effect. */
export const failure = (uri: string, message: string) => new WampError(uri, [message], {}, false);

/** @internal Build the error for a request whose answer was lost. */
export const unknownOutcome = (doubt: string) => new WampError(CANCELED, [`The connection was lost. ${doubt}.`], { outcome: "unknown" });

/** @internal */
export const hasUri = (error: unknown, ...uris: string[]): error is WampError =>
  error instanceof WampError && uris.includes(error.uri);
