// A long `rewind` or catch-up of the JavaScript client keeps few events in memory, and delivers each once and in order.
import assert from "node:assert/strict";

import { run, start, wait } from "./fake_network.mjs";

const [ERROR, SUBSCRIBE, SUBSCRIBED, EVENT, CALL, RESULT] = [8, 32, 33, 36, 48, 50];
const FIRST = 2 ** 52 + 100; // the position of event 0
const [SUBSCRIPTION, STORED, KEPT, PAGE] = [5, 25_000, 10_000, 1000];
const ALL = Number.MAX_SAFE_INTEGER;

delete globalThis.MessageChannel; // its messages don't follow the virtual clock

const range = (length) => Array.from({ length }, (_, number) => number);

function same(got, expected) {
  const at = range(Math.max(got.length, expected.length)).find((index) => got[index] !== expected[index]);
  assert.equal(at, undefined, `item ${at} is ${got[at]}, not ${expected[at]}`);
}

/** A node with an ordered history of numbers, and a subscriber that records its events and losses. */
class Scene {
  stored = range(STORED);
  got = [];
  running = []; // each finishes a handler, if they are slow
  sentCount = 0; // events in pages
  hasHistory = true;
  pageMax = PAGE; // events
  #lost = [];
  #unread = [];
  #count = STORED;
  #isSubscribed = false;

  static async open({ skips = true, isSlow = false, ...options }) {
    const scene = Object.assign(new Scene(), { skips }, await start("ab", { heartbeatS: 10_000, onError: (error) => scene.got.push(error) }));
    await scene.#admit();
    const onEvent = ({ args }) => scene.got.push(args[0]) && isSlow && new Promise((finish) => scene.running.push(finish));
    scene.feed = scene.client.subscribe("news", onEvent, { onMissed: () => scene.got.push("missed"), ...options });
    return scene;
  }

  async #admit() {
    [this.socket] = this.live();
    await this.socket.admit();
    this.socket.sent.shift(); // HELLO
  }

  /** Finish the running handlers, and those that this starts. */
  async finishHandlers() {
    while (this.running.length) {
      for (const finish of this.running.splice(0)) finish();
      await wait(0);
    }
  }

  publish() {
    this.stored.push(this.#count);
    if (this.#isSubscribed) this.socket.receive(EVENT, SUBSCRIPTION, FIRST + this.#count, {}, [this.#count]);
    this.#count++;
  }

  drop(...numbers) {
    this.stored = this.stored.filter((each) => !numbers.includes(each));
    this.#lost.push(...numbers);
  }

  async reconnect() {
    this.#isSubscribed = false;
    this.#unread = [];
    await this.failOver();
    await this.#admit();
  }

  /** Answer the client's requests until it has no more, and return their number. */
  async serve(countMax = Infinity) {
    await wait(0);
    let count = 0;
    for (; this.#unread.push(...this.socket.take()) && count < countMax; count++) {
      this.#answer(...this.#unread.shift());
      await wait(0);
    }
    return count;
  }

  async serveUntilAnEvent() {
    while (!this.got.length) assert(await this.serve(1));
  }

  #answer(kind, request, _options, uri, args, keywords) {
    const { socket } = this;
    if (kind === SUBSCRIBE) {
      this.#isSubscribed = true;
      return socket.receive(SUBSCRIBED, request, SUBSCRIPTION);
    }
    if (uri === "wampha.history.position") return socket.receive(RESULT, request, {}, [{ position: FIRST + this.#count - 1, epoch: "e", ordered: true }]);
    if (!this.hasHistory) return socket.receive(ERROR, CALL, request, {}, "wamp.error.history_unavailable");
    const [, position, , limit, rewinds] = args;
    const read = rewinds ? this.#before : this.#after;
    const { numbers, end, ...flags } = read.call(this, position - FIRST, Math.min(limit, this.pageMax), keywords);
    if (rewinds) flags.more = numbers.length < limit && numbers[0] > this.stored[0];
    this.sentCount += numbers.length;
    const events = numbers.map((each) => ({ publication: FIRST + each, details: {}, args: [each] }));
    socket.receive(RESULT, request, {}, [{ events, position: FIRST + end, epoch: "e", more: false, missed: false, ...flags }]);
  }

  #before(asked, limit, { wanted = 0 }) {
    assert(wanted < 2 ** 31);
    const end = this.skips && wanted >= this.stored.length ? Math.min(asked, this.stored[PAGE - 1]) : asked;
    return { numbers: this.stored.filter((each) => each <= end).slice(-limit), end };
  }

  #after(begin, limit, { remaining }) {
    const numbers = this.stored.filter((each) => each > begin);
    const missed = begin < -1 || this.#lost.some((each) => each > begin);
    if (missed && remaining === false) return { numbers: [], end: this.#count - 1, missed };
    const more = numbers.length > limit;
    return { numbers: numbers.slice(0, limit), end: (more ? numbers[limit] : this.#count) - 1, more, missed, loss: missed ? `[${this.#lost}]` : undefined };
  }
}

/** Return a check that runs with a node that skips to its oldest events, and with one of 0.16.0. */
const withEitherNode = (check) => () => check(true).then(() => check(false));

await run({
  "a slow handler gets the last events, and few wait": withEitherNode(async (skips) => {
    for (const rewind of [17_777, ALL]) {
      const scene = await Scene.open({ skips, rewind, isSlow: true, sequential: true });
      while (await scene.serve()) {
        const countBefore = scene.got.length;
        await scene.finishHandlers();
        assert(scene.got.length - countBefore <= KEPT + PAGE);
      }
      same(scene.got, scene.stored.slice(-rewind));
    }
  }),

  async "fewer events wait if each fills a page"() {
    const scene = await Scene.open({ skips: false, rewind: ALL, isSlow: true, sequential: true });
    scene.pageMax = 1;
    scene.stored = scene.stored.slice(-400);
    while (await scene.serve()) {
      const countBefore = scene.got.length;
      await scene.finishHandlers();
      assert(scene.got.length - countBefore <= 128);
    }
    same(scene.got, scene.stored);
  },

  async "it starts at the oldest event without reading all"() {
    const scene = await Scene.open({ rewind: ALL });
    await scene.serveUntilAnEvent();
    assert.equal(scene.got[0], 0);
    assert(scene.sentCount <= KEPT + 3 * PAGE);
  },

  "reconnects and live events change nothing": withEitherNode(async (skips) => {
    const scene = await Scene.open({ skips, rewind: ALL });
    await scene.serve(2);
    for (let round = 0; round < 20; round++) {
      scene.publish();
      await scene.reconnect();
      await scene.serve(3 + (round % 7));
      scene.publish();
    }
    await scene.serve();
    same(scene.got, scene.stored);
  }),

  "a loss before the subscription is not reported": withEitherNode(async (skips) => {
    const scene = await Scene.open({ skips, rewind: ALL });
    scene.drop(0, 15_000, STORED - 1);
    await scene.serve();
    same(scene.got, scene.stored);
  }),

  "a loss while it reads is reported": withEitherNode(async (skips) => {
    for (const remaining of [true, false]) {
      const scene = await Scene.open({ skips, remaining, rewind: ALL });
      scene.drop(20_000);
      await scene.serveUntilAnEvent();
      const count = scene.got.length;
      scene.drop(15_000);
      await scene.serve();
      same(scene.got, [...range(count), "missed", ...(remaining ? scene.stored.slice(count) : [])]);
    }
  }),

  async "the loss of a live event during the search is reported"() {
    const scene = await Scene.open({ rewind: ALL });
    await scene.serve(2);
    await scene.reconnect();
    scene.publish();
    scene.publish();
    scene.drop(STORED);
    await scene.serve();
    same(scene.got, [...range(STORED), "missed"]);
  },

  async "the removal of the history while it reads is reported"() {
    const scene = await Scene.open({ rewind: ALL });
    await scene.serveUntilAnEvent();
    scene.hasHistory = false;
    await scene.serve();
    same(scene.got, [...range(PAGE), "missed"]);
  },

  async "earlier continues before a long rewind"() {
    const scene = await Scene.open({ rewind: 17_000 });
    await scene.serve();
    const earlier = scene.feed.earlier(2);
    await scene.serve();
    assert.deepEqual((await earlier).map(({ args }) => args[0]), [7998, 7999]);
  },

  async "unfinished handlers pause a catch-up"() {
    for (const options of [{ rewind: ALL }, { cursor: { position: FIRST - 1, epoch: "e" } }]) {
      const scene = await Scene.open({ isSlow: true, ...options });
      await scene.serve();
      await scene.feed.ready();
      do {
        assert(scene.running.length && scene.running.length <= KEPT + PAGE);
        scene.publish();
        await scene.finishHandlers();
        await wait(0.2);
        await scene.serve();
      } while (scene.got.length < scene.stored.length);
      same(scene.got, scene.stored);
    }
  },

  async "a catch-up continues beside handlers that never finish"() {
    const scene = await Scene.open({ isSlow: true, rewind: ALL });
    await scene.serve();
    for (let second = 0; second < 40; second++) {
      scene.running.pop()();
      scene.running.pop()();
      await wait(1);
    }
    assert(!(await scene.serve()));
    for (let round = 0; round < 3; round++) {
      await wait(20);
      await scene.serve();
    }
    same(scene.got, scene.stored);
  },

  async "unfinished handlers of live events pause nothing"() {
    const scene = await Scene.open({ isSlow: true });
    await scene.serve();
    for (let count = 0; count <= KEPT; count++) scene.publish();
    await scene.reconnect();
    scene.publish();
    await scene.serve();
    same(scene.got, scene.stored.slice(STORED));
  },
});
