// The checks of tests/unit/python_client/test_choice.py for JavaScript.
import assert from "node:assert/strict";
import dns from "node:dns";

import { Rotation } from "../../../clients/js/dist/rotation.js";
import { run, start, timers, wait } from "./fake_network.mjs";

const checks = {
  // This comes first, because other checks leave races unfinished.
  async "many clients do not use up the descriptors of their process"() {
    const scenes = await Promise.all(Array.from({ length: 20 }, () => start("a")));
    const count = () => scenes.flatMap(({ live }) => live()).length;
    await wait(4);
    assert.equal(count(), 20 + 64);
    await scenes[0].live().at(-1).admit(); // a winner and a failure free their places too
    scenes[1].live().at(-1).dispatchEvent(new Event("error"));
    await wait(1);
    assert.equal(count(), 20 + 64);
    for (const { client } of scenes) client.close();
  },

  async "clients spread"() {
    const scenes = await Promise.all(Array.from({ length: 60 }, () => start("abc")));
    assert.equal(new Set(scenes.map((each) => each.tried())).size, 3);
  },

  async "a failover follows the list or takes any other node"() {
    for (const shuffle of [false, true]) {
      const { live, failOver, tried } = await start("abac", { shuffle });
      for (let count = 1; count < 400; count++) await live()[0].admit().then(failOver);
      const pairs = [...new Set(tried().match(/../g))].sort();
      assert.equal(pairs.join(" "), shuffle ? "ab ac ba bc ca cb" : "ab ac");
    }
  },

  "clients with the same past spread over the other addresses"() {
    dns.lookup = (_name, _options, done) => done(null, [..."abcd"].map((address) => ({ address, family: 4 })));
    const rotation = new Rotation(true);
    for (const address of "bcd") {
      rotation.noteUsed("url", address);
      rotation.reset();
    }
    const chosen = new Set();
    for (let count = 0; count < 100; count++) rotation.nextOptions("url").lookup("name", {}, (_, found) => chosen.add(found[0].address));
    assert.deepEqual(chosen, new Set("abc"));
  },

  "a far address gets more time in later connections, until a session begins"() {
    const rotation = new Rotation(true);
    const next = () => rotation.nextOptions("url").autoSelectFamilyAttemptTimeout;
    const usual = next();
    assert.deepEqual([next(), next(), next()], [4 * usual, 8 * usual, usual]);
    rotation.reset();
    assert.equal(next(), usual);
  },

  async "a far first URL is still preferred"() {
    const { tried } = await start("abc", { shuffle: false });
    await wait(5);
    assert.equal(tried(), "a".repeat(8));
  },

  async "two answers at once give one session for one token"() {
    const tokens = ["first", "second"];
    const { client, sockets, live } = await start("abc", { token: () => tokens.pop() });
    await wait(1);
    await Promise.all([sockets[1].admit(), sockets[2].admit()]);
    assert.deepEqual(sockets.map(({ sent }) => sent.length), [0, 1, 0]);
    assert.deepEqual([live().length, tokens.length, client.session.url], [1, 1, sockets[1].url]);
  },

  async "handshakes and lookups start no race"() {
    const scenes = [await start("abc"), await start("abc", { stage: "preparing" })];
    scenes[0].sockets[0].onaccept();
    await wait(5);
    assert.deepEqual(scenes.map(({ sockets }) => sockets.length), [1, 1]);
  },

  async "a near node without sessions does not always beat a far one"() {
    const { sockets, live, failOver } = await start("ab");
    await wait(0.8);
    sockets[1].onaccept();
    await failOver();
    await wait(0.8);
    assert.deepEqual(live().map(({ url }) => url), [sockets[0].url]);
  },

  async "after a refusal, a far node gets its own turn"() {
    const { sockets, live } = await start("ab", { ticket: "new" });
    sockets[0].onaccept();
    await wait(0);
    sockets[0].receive(3, {}, "wamp.error.not_authorized");
    sockets[0].dispatchEvent(new Event("close"));
    await wait(2);
    assert(live().length && live().every(({ url }) => url !== sockets[0].url));
  },

  async "a browser races each URL once, and only at its start"() {
    const { sockets, failOver } = await start("abc", { stage: null });
    await wait(5);
    assert.equal(sockets.length, 3);
    await sockets[2].admit().then(failOver);
    await wait(5);
    assert.equal(sockets.length, 4);
  },

  async "errors name all dead URLs, and a close ends the race"() {
    const { client, live } = await start("abca", { timeoutS: 2 });
    const timedOut = client.ready().catch((error) => error);
    await wait(8);
    for (const { message } of [await timedOut, client.error]) assert.deepEqual(message.match(/ws:\S+\//g).sort(), ["ws://a/", "ws://b/", "ws://c/"]);
    assert(live().length > 1);
    await client.close();
    assert.deepEqual([live().length, timers.size], [0, 0]);
  },

  async "a close at the moment of the answer leaves nothing"() {
    const { client, sockets, live } = await start("a");
    await Promise.all([sockets[0].admit(), Promise.resolve().then(() => client.close())]);
    assert.deepEqual([live().length, timers.size, sockets[0].sent.length], [0, 0, 0]);
  },

  async "a move races the other nodes until the session ends"() {
    const { sockets, live, tried } = await start("abc");
    await sockets[0].admit();
    sockets[0].receive(50, 0, { x_handover: 10 });
    await wait(2);
    assert.deepEqual(new Set(tried().slice(1)), new Set("abc".replace(tried()[0], "")));
    sockets[0].dispatchEvent(new Event("error"));
    await wait(0);
    assert.equal(live().length, 0);
  },
};

await run(checks);
