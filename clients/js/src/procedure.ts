import { Attachment } from "./attachment.js";
import { Lost } from "./connection.js";
import type { Host } from "./host.js";
import { Jobs, sizeOf, type Work } from "./jobs.js";
import type { Invocation, Link, Task } from "./link.js";
import { readOptions } from "./options.js";
import { ignore } from "./scope.js";
import type { Data } from "./serializer.js";
import type { IncomingCall, Kwargs, RegisterOptions } from "./types.js";
import { CANCELED, Result, WampError } from "./values.js";

const WINDOW = 256 << 10; // characters of progressive results; the handler then waits until the node has them
const PART_CHARACTERS = 1024; // added for each, so that small ones also let the event loop run
const SAFE_BYTES = 512; // a REGISTER of this size fits any limits
const ENVELOPE_BYTES = 40; // of a REGISTER: its type, its request id, and the name of the option with the claims
const OPTIONS = { match: "string", invoke: "string", replace: "boolean", concurrency: "number", discloseCaller: "boolean" } as const;

/** A handler's mistake. The message has no data of the job, so the router may get it. */
class UnstartedWork extends TypeError {}

const isGenerator = (value: any) => ["Generator", "AsyncGenerator"].includes(value?.[Symbol.toStringTag]);

/** Throw if a job's result, or an item of it, would run only if it were iterated. */
function checkStarted(result: unknown): void {
  const values = result instanceof Result ? result.args : result;
  if ([values].flat().some(isGenerator)) {
    throw new UnstartedWork("The job's handler gave a generator that never ran. Iterate over it, or use `async function*`.");
  }
}

/** A registered procedure. */
export class Procedure extends Attachment {
  readonly #handler: (call: IncomingCall) => unknown;
  readonly #options: Kwargs;
  readonly #jobs: Jobs;
  #wasTooLong = false; // the node has refused the last REGISTER for its size

  constructor(host: Host, procedure: string, handler: (call: IncomingCall) => unknown, options: RegisterOptions) {
    super(host, procedure);
    const { match, invoke, replace, concurrency, discloseCaller } = readOptions(options, OPTIONS, host);
    const all = { match, invoke, concurrency, force_reregister: Boolean(replace), disclose_caller: Boolean(discloseCaller) };
    if (concurrency != null && !(Number.isSafeInteger(concurrency) && concurrency > 0)) {
      host.warn("`concurrency` must be a positive integer. The client ignores it.");
      all.concurrency = undefined;
    }
    this.#handler = handler;
    this.#options = Object.fromEntries(Object.entries(all).filter(([, value]) => value));
    this.#jobs = new Jobs(this, all.concurrency ?? Infinity, this.host.codec, (task) => this.#start(task));
  }

  /** Never register again, but keep answering calls. Return a function that unregisters. */
  retire(reason: Error): () => void {
    const { undo } = this;
    this.undo = ignore;
    this.end(reason);
    return undo;
  }

  protected async setUp(link: Link): Promise<void> {
    const accept = (invocation: Invocation) => (invocation.job ? this.#jobs.accept(invocation) : this.#start(invocation));
    const options = { ...this.#options, _job_runs: this.#jobs.claim(link, this.#roomForClaims(link)) };
    const [registered, undo] = link.register(this.uri, options, accept, () => this.revoked());
    this.undo = undo;
    this.#wasTooLong = false;
    try {
      await registered;
    } catch (error) {
      if (error instanceof Lost) this.#wasTooLong = link.wasTooLarge || (await link.ended).uri === "wamp.error.protocol_violation";
      throw error;
    }
  }

  /** Return the bytes that a REGISTER has left. A listener's limit can be lower than the announced one. */
  #roomForClaims({ registerBytesMax }: Link): number {
    const used = ENVELOPE_BYTES + sizeOf([this.#options, this.uri]);
    if (this.#wasTooLong) return SAFE_BYTES - used;
    return registerBytesMax - used;
  }

  #start(task: Work): void {
    const running: Promise<void> = this.#answer(task).finally(() => this.host.running.delete(running));
    this.host.running.add(running);
  }

  async #answer(task: Work): Promise<void> {
    const { aroundHandler, isolate } = this.host;
    const handle = () => this.#handle(task);
    try {
      const result = await isolate(aroundHandler ? () => aroundHandler(task.call, handle) : handle);
      task.finish(this.#encode(task.call, result));
    } catch (error) {
      this.#fail(task, error);
    }
  }

  async #handle(task: Work): Promise<unknown> {
    const result: any = await this.#handler(task.call);
    const final = result?.[Symbol.asyncIterator] ? await this.#stream(task, result) : result;
    if (task.call.isJob) checkStarted(final);
    return final;
  }

  #fail(task: Task, error: unknown): void {
    // The refusal of a request that the handler made would tell the caller that this procedure did not run.
    if (error instanceof WampError && error.mayHaveRun) {
      try {
        return task.finish(this.#encodeError(error), error.uri);
      } catch (unencodable) {
        error = unencodable;
      }
    }
    const { procedure, caller, signal, isJob } = task.call;
    const name = (error as Error)?.name;
    if (signal.aborted && (error === signal.reason || name === "AbortError")) return task.finish("", CANCELED);
    this.host.report(error, { procedure, caller });
    // The details may be secret. A job's error goes to the operator, who gets the exception's type.
    const cause = isJob && typeof name === "string" ? ` with ${name}` : "";
    const text = error instanceof UnstartedWork ? error.message : `The procedure failed${cause}.`;
    task.finish(this.host.codec.encodePayload([text]), "wamp.error.runtime_error");
  }

  /** Send each item as a progressive result. Return the generator's own result. */
  async #stream({ call, sendPart, flush, jobSignal }: Work, parts: AsyncIterable<unknown>): Promise<unknown> {
    if (!sendPart) throw new WampError("wamp.error.invalid_argument", [`${this.uri} has progressive results. Call it with \`stream\`.`]);
    let [final, unconfirmed]: [unknown, number] = [undefined, 0];
    const items = async function* () {
      final = yield* parts;
    };
    for await (const part of items()) {
      if (call.isJob) checkStarted(part);
      const payload = this.#encode(call, part);
      sendPart(payload);
      unconfirmed += payload.length + PART_CHARACTERS;
      if (unconfirmed > WINDOW) {
        unconfirmed = 0;
        await flush();
      }
      (jobSignal ?? call.signal).throwIfAborted();
    }
    return final;
  }

  #encode(call: IncomingCall, result: unknown): Data {
    if (call.isJob) return ""; // the router drops a job's results, so one that JSON cannot carry must not repeat the job
    if (result instanceof Result) return this.host.codec.encodePayload(result.args, result.kwargs, this.host);
    return result === undefined ? "" : this.host.codec.encodePayload([result], {}, this.host);
  }

  /** Omit a malformed part of an error, so that the caller still gets its URI. */
  #encodeError({ uri, args, kwargs }: WampError): Data {
    const [hasArgs, hasKwargs] = [Array.isArray(args), Object(kwargs) === kwargs && !Array.isArray(kwargs)];
    if (!hasArgs || !hasKwargs) this.host.warn(`Pass the values of ${uri} as an array and an object. The client omits others.`);
    return this.host.codec.encodePayload(hasArgs ? args : [], hasKwargs ? kwargs : {}, this.host);
  }
}
