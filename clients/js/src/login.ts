import { Lost } from "./connection.js";
import type { Host } from "./host.js";
import { encodePayload } from "./json.js";
import type { Link } from "./link.js";
import { anonymous, cryptosign, type Method, scram, ticket, wampCra } from "./methods.js";
import type { Scope } from "./scope.js";
import type { ClientOptions, Kwargs } from "./types.js";
import { hasUri, TIMEOUT, UNAVAILABLE, type WampError } from "./values.js";

const EXPIRED = "wampha.error.token_expired";
const TEMPORARY = [UNAVAILABLE, TIMEOUT, "wamp.close.system_shutdown", "wamp.error.system_shutdown", "wamp.error.protocol_violation"];
const RENEW_AFTER = 0.75; // of a token's time, counted from its first use
const PAUSE_MIN_S = 0.5;
const RETRY_MAX_S = 10;
const TOKEN_HANGS_S = 60; // only then may `token` run again before it has returned
const METHODS = { token: ticket, ticket, secret: wampCra, password: scram, privateKey: cryptosign };

const nowS = () => Date.now() / 1000;

type Kind = keyof typeof METHODS;

function problemOf(kind: Kind, options: ClientOptions): string | undefined {
  if (options[kind] === null) return `\`${kind}\` must be a string.`;
  if (kind === "password" && !options.authid) return "`password` needs an `authid`.";
  if (kind === "privateKey" && !/^[\da-f]{64}$/i.test(options[kind]!)) return "`privateKey` must be an Ed25519 key of 64 hexadecimal digits.";
}

/** Return a copy of the option in WAMP's JSON, or warn and return undefined if it is unusable. */
function readAuthextra({ authextra }: ClientOptions, host: Host): Kwargs | undefined {
  if (!authextra) return undefined;
  try {
    const [, copy] = JSON.parse(`[${encodePayload([], authextra, host)}]`);
    return copy;
  } catch {
    host.warn("`authextra` must be an object that JSON can carry. The client ignores it.");
    return undefined;
  }
}

/** The client's credentials. It keeps the last accepted token, so that a failover does not need the provider. */
export class Login {
  readonly #options: ClientOptions;
  readonly #host: Host;
  readonly #kind?: Kind;
  #accepted?: { token: string; renewAt: number; expiresAt: number };
  #asking?: { token: Promise<string>; hangsAt: number };
  #offered = ""; // in the current connection
  #isFresh = false; // the offered token has just come from the application

  constructor(options: ClientOptions, host: Host) {
    const { token, authid } = options;
    if (token !== undefined && typeof token !== "function") {
      throw new TypeError("`token` must be a function that returns a token. Pass a fixed string as `ticket`.");
    }
    if (options.ticket !== undefined && typeof options.ticket !== "string") throw new TypeError("`ticket` must be a string.");
    if (token && options.ticket !== undefined) throw new TypeError("Pass `token` or `ticket`, not both.");
    for (const kind of (Object.keys(METHODS) as Kind[]).filter((name) => options[name] !== undefined)) {
      const problem = this.#kind ? `Pass \`${this.#kind}\` or \`${kind}\`, not both.` : problemOf(kind, options);
      if (problem) host.warn(`${problem} The client ignores \`${kind}\`.`);
      else this.#kind = kind;
    }
    const authmethods = options.authmethods?.filter((name) => name === "cookie" || name === "tls");
    if (authmethods?.length !== options.authmethods?.length) {
      host.warn('`authmethods` can only have "cookie" and "tls". The other methods follow from their options.');
    }
    if (authid && !this.#kind && !authmethods?.length) {
      throw new TypeError("`authid` needs a usable `token`, `ticket`, `secret`, `password` or `privateKey`.");
    }
    if (this.#kind && METHODS[this.#kind] !== ticket && !globalThis.crypto?.subtle) {
      throw new TypeError(`\`${this.#kind}\` needs a page that was loaded by HTTPS, or a polyfill of \`crypto.subtle\`.`);
    }
    this.#options = { ...options, authmethods, authextra: readAuthextra(options, host) };
    this.#host = host;
  }

  /** Return the login for a new connection. Rejects if the application gives no token. */
  async prepare(scope: Scope): Promise<Method> {
    const [kind, { authid, authmethods, authextra }] = [this.#kind, this.#options];
    const kept = this.#accepted && this.#accepted.expiresAt > nowS() ? this.#accepted.token : undefined;
    if (kind) this.#offered = kind === "token" ? (kept ?? (await this.#fetch(scope))) : this.#options[kind]!;
    this.#isFresh = kept === undefined;
    const method = await (kind ? METHODS[kind] : anonymous)(this.#offered, authid || undefined);
    const offered = [...(authmethods ?? []), ...(method.name ? [method.name] : [])];
    if (offered.length) method.hello.authmethods = offered;
    if (authextra) method.hello.authextra = { ...authextra, ...method.hello.authextra };
    return method;
  }

  /** Return true if another attempt at that node is useless after a connection has ended for this reason. */
  isFinal(reason: WampError, hadSession: boolean): boolean {
    if (TEMPORARY.includes(reason.uri) || reason.uri.startsWith("wampha.close.")) return false;
    this.#accepted = undefined;
    if (!this.#options.token) return true;
    return reason.uri !== EXPIRED && (hadSession || this.#isFresh); // a kept token may have lost its signing key
  }

  /** Renew the session's token before each expiry, until the connection ends. */
  async keepAlive(link: Link): Promise<void> {
    if (!this.#options.token || link.expiresInS === undefined) return;
    let accepted = this.#isFresh ? this.#accept(this.#offered, link.expiresInS) : this.#accepted!;
    let pauseS = Math.min(accepted.renewAt - nowS(), link.expiresInS * RENEW_AFTER);
    for (let pauseMinS = this.#isFresh ? PAUSE_MIN_S : 0; ; pauseMinS = PAUSE_MIN_S) {
      try {
        await link.sleep(Math.max(pauseS, pauseMinS));
        const token = await this.#fetch(link);
        const renewed = await link.upkeep("wampha.session.renew", [token]).catch((error) => this.#refused(link, error));
        accepted = this.#accept(token, renewed.expires_in_s);
        pauseS = accepted.renewAt - nowS();
      } catch (error) {
        if (error instanceof Lost) return;
        this.#host.report(error);
        pauseS = Math.min((accepted.expiresAt - nowS()) / 4, RETRY_MAX_S) * (0.5 + Math.random());
      }
    }
  }

  #accept(token: string, remainingS: number) {
    return (this.#accepted = { token, renewAt: nowS() + remainingS * RENEW_AFTER, expiresAt: nowS() + remainingS });
  }

  /** Let a new login decide about a token that is invalid, or that has another name or role. */
  #refused(link: Link, error: unknown): never {
    if (hasUri(error, "wamp.error.not_authorized")) {
      this.#accepted = undefined;
      link.drop("The new token needs a new login.");
    }
    throw link.error ?? error;
  }

  /** Run `token`, or join its unfinished run. Two runs at once could use a rotating refresh token twice. */
  #ask(): Promise<string> {
    if (this.#asking && this.#asking.hangsAt > nowS()) return this.#asking.token;
    const token: Promise<string> = Promise.resolve(this.#options.token!()).finally(() => {
      if (this.#asking?.token === token) this.#asking = undefined;
    });
    this.#asking = { token, hangsAt: nowS() + Math.max(TOKEN_HANGS_S, this.#host.timeoutS) };
    return token;
  }

  async #fetch(scope: Scope): Promise<string> {
    // A client that is closed at once, as under React's StrictMode, must not use up a refresh token.
    const asked = Promise.resolve().then(() => (scope.error ? "" : this.#ask()));
    const token = await scope.guard(asked, this.#host.timeoutS, () => {
      throw this.#host.timedOut("The token function");
    });
    if (typeof token !== "string" || !token) throw new TypeError("The token function must return a string that is not empty.");
    return token;
  }
}
