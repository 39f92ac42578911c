// Commands for MQTT 5 devices, and the subscriptions that get their replies.
import { Feed } from "./feed.js";
import type { Host } from "./host.js";
import { toBase64 } from "./json.js";
import { randomCorrelation } from "./random.js";
import { ignore } from "./scope.js";
import type { Event, Kwargs } from "./types.js";
import { valueOf, type WampError } from "./values.js";

const EXPIRY_MAX_S = 2 ** 32 - 1;

/** Return binary data as WAMP's string, in which it arrives with `binary: "string"`. */
const asString = (data: unknown) => (data instanceof Uint8Array ? `\0${toBase64(data)}` : data);

/** The parts of a `request` that a publication lacks. */
export class Command {
  readonly replyTo: string;
  readonly correlation = asString(randomCorrelation());
  /** The longest expiry that was sent. */
  expiryS = 0;
  /** It waits for the subscription, or for the reply. */
  isHeld = true;
  /** The router has it, so its expiry runs. */
  isConfirmed = false;
  readonly #responseTopic: string;
  readonly #deadline: number;

  constructor(topic: string, replyTo: string, timeoutS: number) {
    const levels = replyTo.split(".").map((each) => (each === "%" ? "" : each.replace(/(%[\da-f]{2})+/gi, decodeURIComponent)));
    if (replyTo === topic || /[/+#]/.test(levels.join())) throw new TypeError("Replies need a topic of their own, without /, + and #.");
    this.replyTo = replyTo;
    this.#responseTopic = levels.join("/");
    this.#deadline = performance.now() + timeoutS * 1000;
  }

  get leftS(): number {
    return (this.#deadline - performance.now()) / 1000;
  }

  /** Return the options for a publication that is sent now. MQTT counts whole seconds. */
  options(given?: Kwargs): Kwargs {
    const expiryS = Math.floor(Math.min(Math.max(1, this.leftS), EXPIRY_MAX_S));
    this.expiryS = Math.max(this.expiryS, expiryS);
    return { _mqtt: { ...given, qos: 1, message_expiry: expiryS, response_topic: this.#responseTopic, correlation_data: this.correlation } };
  }
}

interface Listener {
  /** The subscription is in effect. */
  onLive(): void;
  onReply(value: unknown): void;
  /** The router has refused the subscription, or the client is closed. */
  onEnd(error: WampError): void;
}

interface Topic {
  readonly feed: Feed;
  readonly listeners: Map<unknown, Listener>; // by correlation data
  readonly held: Set<Listener>; // those that wait for the subscription
  readonly remove: () => void;
  isAwaited?: boolean;
}

/** Wait once for all requests, so that one that ends in an outage leaves nothing behind. */
async function releaseWhenLive(topic: Topic): Promise<void> {
  topic.isAwaited = true;
  await topic.feed.ready(Infinity);
  topic.isAwaited = false;
  for (const listener of topic.held) listener.onLive();
  topic.held.clear();
}

/** One subscription for each reply topic, while a request waits on it. */
export class Replies {
  readonly #topics = new Map<string, Topic>();
  readonly #host: Host;
  readonly #attach: (feed: Feed) => () => void;

  constructor(host: Host, attach: (feed: Feed) => () => void) {
    this.#host = host;
    this.#attach = attach;
  }

  /** Pass on the events that have the command's correlation data. Return a function that removes the listener. */
  expect({ replyTo, correlation }: Command, listener: Listener): () => void {
    const topic = this.#topics.get(replyTo) ?? this.#subscribe(replyTo);
    const { listeners, held, remove } = topic;
    listeners.set(correlation, listener);
    held.add(listener);
    if (!topic.isAwaited) releaseWhenLive(topic).catch(ignore);
    return () => {
      held.delete(listener);
      listeners.delete(correlation);
      if (listeners.size) return;
      this.#topics.delete(replyTo);
      remove();
    };
  }

  #subscribe(uri: string): Topic {
    const listeners = new Map<unknown, Listener>();
    const onEvent = ({ args, kwargs, meta }: Event) => listeners.get(asString(meta._mqtt?.correlation_data))?.onReply(valueOf(args, kwargs));
    const feed = new Feed(this.#host, uri, onEvent, { onMissed: ignore, onRefused: ignore, remaining: true });
    feed.guard().catch((error) => listeners.forEach((each) => each.onEnd(error)));
    const topic = { feed, listeners, held: new Set<Listener>(), remove: this.#attach(feed) };
    this.#topics.set(uri, topic);
    return topic;
  }
}
