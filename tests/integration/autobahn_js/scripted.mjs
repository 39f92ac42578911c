// Check the layer's rules against scripted nodes. Print each check's name with its error, or with null.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { createRequire } from "node:module";

import { install } from "../../../clients/js/dist/autobahn.js";
import { timers, wait } from "../packages/fake_network.mjs";
import { autobahn, FakeSocket, Scene, sockets, warnings, watch } from "./fake_nodes.mjs";
import { ABORT, CALL, CANCEL, ERROR, EVENT, GOODBYE, INVOCATION, PUBLISH, RESULT, SUBSCRIBED, UNREGISTERED, UNSUBSCRIBED, WELCOME, YIELD } from "./fake_nodes.mjs";

const same = assert.deepEqual;
const [MOVE, STAY, FLUSH, PING] = ["wampha.session.move", "wampha.session.stay", "wampha.session.flush", "wampha.history.position"];
const [CANCELED, TOO_LARGE] = ["wamp.error.canceled", "wamp.error.payload_size_exceeded"];
const [UNCHECKED, DENIED] = ["wamp.error.authorization_failed", "wamp.error.not_authorized"];
const LONG = "ü".repeat(60);
const unhandled = [];
process.on("unhandledRejection", (error) => unhandled.push(error));

const start = (...args) => new Scene(...args).join();
const kindsOf = (socket) => socket.take().map(([kind]) => kind);

/** Check that exactly these warnings were given since the last call. */
function warned(...patterns) {
  const given = warnings.splice(0);
  same(given.length, patterns.length, given.join("\n"));
  patterns.forEach((pattern, index) => assert.match(given[index], pattern));
}

function pretendExit() {
  process.emit("exit");
  process.exitCode = undefined; // Node.js has set 13, because this module still awaits its checks
}

/** Check that the session continues on its first connection, which has got the held event once. */
async function hasStayed(scene) {
  await scene.node.answer(STAY);
  await scene.node.settle();
  same(scene.node.take().map((message) => message[3]), ["held"]);
  same(sockets.filter((each) => !each.isClosed), [scene.node]);
  same(scene.closes, []);
}

/** Let the node revoke a new subscription or registration. Return it. */
async function revoke({ session, node }, kind, reason) {
  const isSubscription = kind === UNSUBSCRIBED;
  const request = watch(isSubscription ? session.subscribe("news", () => {}) : session.register("work", () => {}));
  await wait(0);
  const [[requestKind, id]] = node.take();
  await node.receive(requestKind + 1, id, 5);
  await node.receive(kind, 0, { [isSubscription ? "subscription" : "registration"]: 5, reason });
  return request.outcome;
}

const moves = {
  async "a move keeps the session, and sends the held messages in order"() {
    for (const serializer of ["json", "cbor"]) {
      const scene = await start({}, { serializer });
      const next = await scene.pause();
      const call = watch(scene.session.call("first"));
      scene.session.publish("second");
      await wait(0);
      same([scene.node.take(), next.take()], [[], []]);
      await scene.endOld(await scene.welcome(next));
      same(next.sent.map((message) => message[3]), ["first", "second"]);
      await next.answer("first", 1);
      same([call.outcome, scene.joins, scene.closes, scene.connection.transport.info.url], [1, 1, [], "ws://b"]);
    }
  },

  async "returned calls go first, with their original arguments"() {
    for (const serializer of ["json", "cbor"]) {
      const scene = await start({}, { serializer });
      const args = ["original"];
      const returned = watch(scene.session.call("returned", args));
      const canceled = scene.session.call("canceled");
      watch(canceled);
      const next = await scene.pause();
      canceled.cancel();
      scene.session.publish("held", args);
      args[0] = "changed";
      const repeat = [scene.node.takeCall("returned"), scene.node.takeCall("canceled")];
      await scene.endOld(await scene.welcome(next, { repeat }));
      same(next.sent.map((message) => message.slice(3)), [["returned", ["original"]], ["held", ["original"]]]);
      await next.answer("returned", 1);
      same([returned.outcome, scene.closes], [1, []]);
    }
  },

  async "a slow serializer keeps the order"() {
    const scene = await start();
    const plain = scene.connection.transport.serializer;
    const slowly = (message) => new Promise((resolve) => setTimeout(() => resolve(plain.serialize(message)), 200));
    const serialize = (message) => (message[3] === "slow" ? slowly(message) : plain.serialize(message));
    scene.connection.transport.serializer = Object.create(plain, { serialize: { value: serialize } });
    const next = await scene.offer();
    scene.session.publish("slow");
    await next.open();
    await wait(0.3);
    same(scene.node.take().map((message) => message[3]), ["slow", MOVE]);
  },

  async "a serializer's promise may be of another class than the global one"() {
    const scene = await start(); // zone.js and Bluebird replace `Promise`, but not that of an async function
    const plain = scene.connection.transport.serializer;
    const slowly = (message) => autobahn.when(plain.serialize(message)).delay(200);
    const serialize = (message) => (message[3] === "slow" ? slowly(message) : plain.serialize(message));
    scene.connection.transport.serializer = Object.create(plain, { serialize: { value: serialize } });
    const next = await scene.offer();
    scene.session.publish("slow");
    await next.open();
    await wait(0.5);
    same(scene.node.take().map((message) => message[3]), ["slow", MOVE]);
  },

  async "running calls stay on the old connection, behind a flush"() {
    const scene = await start();
    const invocations = await scene.register();
    await scene.node.receive(INVOCATION, 1, 1, {});
    const call = watch(scene.session.call("running"));
    const killed = scene.session.call("killed");
    watch(killed);
    const old = await scene.move();
    await scene.node.receive(INVOCATION, 2, 1, {});
    await old.answer("running", "late");
    const id = old.takeCall("killed");
    for (const finish of invocations) finish("done");
    killed.cancel({ mode: "kill" });
    await wait(0);
    same([call.outcome, old.take()], ["pending", []]);
    await scene.node.settle();
    same(call.outcome, "late");
    same(old.take(), [[CANCEL, id, { mode: "kill" }], [YIELD, 1, {}, ["done"]]]);
    same(scene.node.take(), [[YIELD, 2, {}, ["done"]]]);
  },

  async "a stream continues across a move"() {
    const scene = await start();
    const call = watch(scene.session.call("stream"));
    await wait(0);
    const id = scene.node.takeCall("stream");
    await scene.node.receive(RESULT, id, { progress: true }, ["part"]);
    const old = await scene.move();
    await old.receive(RESULT, id, {}, ["end"]);
    await scene.node.settle();
    same(call.outcome, "end");
  },

  async "the highest INVOCATION decides which results are for the old connection"() {
    const scene = await start();
    const invocations = await scene.register();
    for (const id of [2, 1]) await scene.node.receive(INVOCATION, id, 1, {});
    const old = await scene.move();
    invocations[0]("done");
    await wait(0);
    await scene.node.settle();
    same([old.take(), scene.node.take()], [[[YIELD, 2, {}, ["done"]]], []]);
  },

  async "another notice starts no move"() {
    const scene = await start();
    await scene.node.receive(RESULT, 0, { x_new_limits: true });
    same([sockets, scene.node.isClosed], [[scene.node], false]);
  },

  async "the result for an ended connection goes to no other"() {
    const scene = await start();
    const invocations = await scene.register();
    await scene.node.receive(INVOCATION, 1, 1, {});
    await scene.endOld(await scene.move());
    const second = await scene.move();
    invocations[0]("late");
    await wait(0);
    await scene.node.settle();
    same([second.take(), scene.node.take()], [[], []]);
  },

  async "GOODBYE follows the results for the old connection"() {
    for (const answers of [true, false]) {
      const scene = await start();
      const invocations = await scene.register();
      await scene.node.receive(INVOCATION, 1, 1, {});
      const old = await scene.move();
      invocations[0]("done");
      await wait(0);
      scene.connection.close();
      await scene.node.settle();
      same([old.sent[0][0], scene.node.take()], [YIELD, []]);
      await (answers ? old.refuse(FLUSH) : wait(2.1));
      await scene.node.settle();
      same(kindsOf(scene.node), [GOODBYE]);
    }
  },

  async "a session that leaves starts no move"() {
    const scene = await start();
    const next = await scene.offer();
    scene.connection.close();
    await next.open();
    same([kindsOf(scene.node), next.take(), next.isClosed], [[GOODBYE], [], true]);
  },

  async "a GOODBYE during a move follows the held messages"() {
    const scene = await start();
    const next = await scene.pause();
    scene.session.publish("held");
    scene.connection.close();
    const old = await scene.welcome(next);
    await next.settle();
    await old.refuse(FLUSH);
    await next.settle();
    same(kindsOf(next), [PUBLISH, GOODBYE]);
    await next.receive(GOODBYE, {}, "wamp.close.goodbye_and_out");
    same([old.isClosed, next.isClosed], [true, true]);
  },

  async "an answered GOODBYE confirms the held messages"() {
    const scene = await start();
    await (await scene.offer()).open();
    scene.session.publish("held");
    scene.connection.close();
    await scene.node.refuse(MOVE);
    await scene.node.receive(GOODBYE, {}, "wamp.close.goodbye_and_out");
    warned();
  },

  async "a GOODBYE or ABORT on the old connection ends only that"() {
    for (const kind of [GOODBYE, ABORT]) {
      const scene = await start();
      const old = await scene.move();
      await old.receive(kind, {}, "wamp.close.system_shutdown");
      await scene.node.settle();
      same([old.isClosed, scene.session.isOpen], [true, true]);
    }
  },

  async "no ping follows the request for a token"() {
    const scene = await start({ heartbeatS: 2 });
    await (await scene.offer()).open();
    await wait(2.1);
    same(scene.node.take().map((message) => message[3]), [MOVE]);
  },

  async "a reconnect begins behind the node that the session has moved to"() {
    const scene = await start();
    await scene.endOld(await scene.move());
    await scene.node.lose();
    await wait(1.6);
    same(sockets.at(-1).url, "ws://c");
  },

  async "a result for a lost session is not sent"() {
    const scene = await start();
    const invocations = await scene.register();
    await scene.node.receive(INVOCATION, 1, 1, {});
    await scene.node.lose();
    scene.node.send = () => assert.fail("not connected");
    invocations[0]("late");
    await wait(0);
  },

  async "a message whose serializer outlasts the connection is not sent"() {
    const scene = await start({}, { serializer: "cbor" });
    scene.node.send = () => assert.fail("not connected");
    scene.session.publish("late");
    await scene.node.lose();
  },

  async "a new session on the connection of a moved one answers its calls"() {
    const scene = await start();
    await scene.register();
    await scene.node.receive(INVOCATION, 1, 1, {});
    await scene.endOld(await scene.move());
    scene.session.onleave = () => scene.session.join("realm1");
    await scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    await scene.node.receive(WELCOME, 8, { agent: "wampha", roles: {} });
    scene.node.take();
    const invocations = await scene.register();
    await scene.node.receive(INVOCATION, 1, 1, {});
    invocations[0]("done");
    await wait(0);
    same(scene.node.take(), [[YIELD, 1, {}, ["done"]]]);
  },

  async "the program reconnects if its authorizer fails after a move"() {
    for (const kind of [UNSUBSCRIBED, UNREGISTERED]) {
      const scene = await start();
      await scene.endOld(await scene.move());
      await revoke(scene, kind, UNCHECKED);
      same([scene.closes, scene.node.isClosed], [["lost"], true]);
      warned(/authorizer has failed/);
      await wait(1.6);
      await scene.join();
      same(scene.joins, 2);
    }
  },

  async "a denial after a move is reported, and keeps the session"() {
    const scene = await start();
    await scene.endOld(await scene.move());
    const { active } = await revoke(scene, UNSUBSCRIBED, DENIED);
    same([active, scene.closes], [false, []]);
    warned(/may no longer use it/);
  },

  async "other revocations only reach AutobahnJS"() {
    const scene = await start();
    const early = await revoke(scene, UNSUBSCRIBED, UNCHECKED);
    await scene.endOld(await scene.move());
    const replaced = await revoke(scene, UNREGISTERED, "wamp.error.unregistered");
    same([early.active, replaced.active, scene.closes], [false, false, []]);
  },

  async "dropped events are reported"() {
    const scene = await start();
    await scene.move({ dropped: 3 });
    warned(/dropped 3 event/);
  },

  async "nothing grows in a day with a move each minute"() {
    const scene = await start({ heartbeatS: 2, failPending: true });
    await scene.register().then((invocations) => (invocations.push = () => {})); // no invocation gets an answer
    let invocation = 0;
    const live = async (minutes) => {
      for (let minute = 0; minute < minutes; minute++) {
        await scene.node.receive(INVOCATION, ++invocation, 1, {});
        const canceled = scene.session.call("canceled");
        watch(canceled);
        canceled.cancel();
        const next = await scene.pause();
        scene.session.publish("held");
        const old = await scene.welcome(next);
        for (const timer of timers) timer.action(); // the old connection's ping stays unanswered
        await scene.endOld(old);
        sockets.length = 0;
      }
      globalThis.gc();
      return process.memoryUsage().heapUsed;
    };
    const before = await live(500);
    const growth = (await live(24 * 60)) - before;
    assert(growth < 24 * 60 * 150, `the heap has grown by ${growth} bytes`);
    same([timers.size, scene.closes], [1, []]);
  },
};

const failedMoves = {
  async "no other node is reachable"() {
    const scene = await start();
    await (await scene.offer()).lose();
    await wait(1.6); // the second one hangs
    await sockets.at(-1).lose();
    same(sockets.map(({ url }) => url), ["ws://a", "ws://b", "ws://c", "ws://a"]);
    scene.session.publish("held");
    await wait(0);
    await hasStayed(scene);
  },

  async "a URL is malformed"() {
    const scene = await start({}, { url: ["ws://a", "b"] });
    await scene.offer();
    scene.session.publish("held");
    await wait(0);
    await hasStayed(scene);
    warned(/cannot move.*Invalid URL/);
  },

  async "a reconnect skips a malformed URL"() {
    const scene = await start({}, { url: ["ws://a", "b", "ws://c"] });
    await scene.node.lose();
    await wait(1.6);
    same([scene.closes, sockets.at(-1).url], [["lost"], "ws://c"]);
    warned(/URL number 2.*Invalid URL/);
  },

  async "AutobahnJS gets the error if no URL is usable"() {
    install(autobahn);
    const thrown = [];
    new autobahn.Connection({ url: ["a", "b"], realm: "realm1", on_internal_error: (error) => thrown.push(error.message) }).open();
    same(thrown, ["Invalid URL"]);
    warned(/URL number 1/);
  },

  async "a node with another serializer is skipped"() {
    const scene = await start();
    const other = await scene.offer();
    await other.open("cbor");
    same([other.isClosed, other.take(), scene.node.sent], [true, [], []]);
    warned(/lacks its serializer, json/);
    const next = sockets.at(-1);
    await next.open();
    await scene.node.answer(MOVE, "token");
    await scene.welcome(next);
    same(scene.connection.transport.info.url, "ws://c");
  },

  async "the old node gives no token"() {
    const scene = await start();
    await (await scene.offer()).open();
    scene.session.publish("held");
    await scene.node.refuse(MOVE);
    await hasStayed(scene);
  },

  async "each new node refuses the token"() {
    const scene = await start();
    let next = await scene.pause();
    scene.session.publish("held");
    for (let tries = 1; tries <= 3; tries++) {
      await next.receive(ABORT, {}, "wamp.error.nonresumable_session");
      next = sockets.at(-1);
      if (tries < 3) await next.open();
    }
    await hasStayed(scene);
  },

  async "a router that opens a new session does not get this one"() {
    const scene = await start();
    const next = await scene.pause();
    await next.receive(WELCOME, 8, { agent: "Crossbar.io", roles: {} });
    same([next.isClosed, sockets.at(-1).url], [true, "ws://c"]);
  },

  async "the new node hangs or dies"() {
    for (const fail of [() => wait(6.3), (next) => next.lose()]) {
      sockets.length = 0;
      const scene = await start();
      const next = await scene.pause();
      scene.session.publish("held");
      await fail(next);
      await hasStayed(scene);
    }
  },

  async "the session is lost on its way, and the program reconnects"() {
    for (const end of [(node) => node.refuse(STAY), (node) => node.lose()]) {
      const scene = await start({ failPending: true });
      const next = await scene.pause();
      scene.session.publish("held");
      const call = watch(scene.session.call("held"));
      await next.lose();
      await end(scene.node);
      same([call.outcome, scene.closes], [CANCELED, ["lost"]]);
      warned(/2 message\(s\) .* may be lost/);
      await wait(1.6);
      await scene.join();
      same([scene.joins, scene.node.url], [2, "ws://b"]);
    }
  },

  async "released messages that may have crossed the close are reported"() {
    for (const isConfirmed of [false, true]) {
      const scene = await start();
      await (await scene.offer()).open();
      scene.session.publish("held");
      await scene.node.refuse(MOVE);
      if (isConfirmed) await scene.node.answer(PING);
      await scene.node.lose();
      warned(...(isConfirmed ? [] : [/1 message\(s\)/]));
    }
  },

  async "held messages are reported unless the program's own GOODBYE is answered"() {
    const kill = (scene) => scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    for (const [leaves, end] of [[false, kill], [true, (scene) => scene.node.lose()]]) {
      const scene = await start();
      await (await scene.offer()).open();
      scene.session.publish("held");
      if (leaves) scene.connection.close();
      await scene.node.refuse(MOVE);
      await end(scene);
      warned(/may be lost/);
    }
  },

  async "an exit reports only the messages that are still held"() {
    pretendExit(); // for the sessions of earlier checks
    warnings.length = 0;
    const [moved, lost, holding] = [async (scene, next) => scene.endOld(await scene.welcome(next)), (scene) => scene.connection.transport.close(), () => {}];
    for (const end of [moved, lost, holding]) {
      const scene = await start();
      const next = await scene.pause();
      scene.session.publish("first");
      scene.session.publish("second");
      await end(scene, next);
      warned(...(end === lost ? [/may be lost/] : []));
      pretendExit();
      warned(...(end === holding ? [/exited during a move, so 2 message/] : []));
      timers.clear();
    }
  },

  async "sessions share one listener for the exit, while any of them holds a message"() {
    pretendExit(); // for the sessions of earlier checks
    warnings.length = 0;
    const others = process.listenerCount("exit");
    const scenes = [await start(), await start()];
    for (const scene of scenes) {
      await scene.pause();
      scene.session.publish("held");
    }
    for (const scene of scenes) {
      same(process.listenerCount("exit"), others + 1);
      scene.connection.transport.close();
      warned(/may be lost/);
    }
    same(process.listenerCount("exit"), others);
  },

  async "a kill during a move ends the session"() {
    const scene = await start();
    const next = await scene.pause();
    await scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    await next.lose();
    same([scene.session.isOpen, scene.node.isClosed], [false, true]);
  },

  async "a kill and the close behind it are reported once"() {
    const scene = await start();
    const next = await scene.pause();
    await scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    await scene.node.lose();
    await next.lose();
    same(scene.closes.length, 1);
  },

  async "a transport takes a new session after one has ended in a move"() {
    const scene = await start();
    const next = await scene.pause();
    scene.session.onleave = () => {};
    await next.receive(ABORT, {}, "wamp.error.nonresumable_session");
    await scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    await wait(5);
    scene.node.take();
    scene.session.join("realm1");
    await wait(0);
    await scene.node.receive(WELCOME, 8, { agent: "wampha", roles: {} });
    same([scene.joins, scene.session.id], [2, 8]);
  },

  async "a socket's error has a listener, as the package ws demands"() {
    const scene = await start();
    same(getEventListeners(await scene.offer(), "error").length, 1);
  },

  async "closing the transport during a move ends both connections"() {
    const scene = await start();
    const next = await scene.pause();
    scene.connection.transport.close();
    await wait(0);
    same([scene.closes, scene.node.isClosed, next.isClosed], [["lost"], true, true]);
  },

  async "a result that a move has paused does not reach the closed session"() {
    const scene = await start();
    const call = watch(scene.session.call("running"));
    await scene.pause();
    await scene.node.answer("running", "late");
    scene.connection.transport.close();
    await wait(0);
    same([call.outcome, scene.closes], [CANCELED, ["lost"]]);
  },

  async "a WELCOME counts that has waited for a blocked event loop"() {
    const scene = await start();
    const next = await scene.pause();
    await wait(6); // the timers run before the sockets are read
    await scene.welcome(next);
    same([next.isClosed, scene.connection.transport.info.url], [false, "ws://b"]);
  },

  async "the old node crashes with a running call"() {
    for (const [failPending, outcome, closes] of [[true, CANCELED, []], [false, "pending", ["lost"]]]) {
      const scene = await start({ failPending });
      const call = watch(scene.session.call("running"));
      await scene.endOld(await scene.move());
      same([call.outcome, scene.closes], [outcome, closes]);
    }
  },

  async "the old node crashes with another request"() {
    const scene = await start({ failPending: true });
    const request = watch(scene.session.publish("news", [], {}, { acknowledge: true }));
    await scene.endOld(await scene.move());
    same([request.outcome, scene.closes], [CANCELED, ["lost"]]);
  },
};

const badMessages = {
  async "a message above the new node's limit fails alone"() {
    for (const serializer of ["json", "cbor"]) {
      const scene = await start({}, { serializer });
      const invocations = await scene.register();
      const next = await scene.pause();
      const held = watch(scene.session.call("large", [LONG]));
      scene.session.publish("large", [LONG]);
      scene.session.publish("small");
      await scene.endOld(await scene.welcome(next, { x_message_bytes_max: 100 }));
      const later = watch(scene.session.call("large", [LONG]));
      await next.receive(INVOCATION, 1, 1, {});
      invocations[0](LONG);
      await wait(0);
      same([held.outcome, later.outcome, scene.closes], [TOO_LARGE, TOO_LARGE, []]);
      same(next.take().map((message) => message.slice(0, 5)), [[PUBLISH, 4, {}, "small"], [ERROR, INVOCATION, 1, {}, TOO_LARGE]]);
      warned(/message for large is too large/, /result is too large/);
    }
  },

  async "a value that the serializer refuses fails at once, as in AutobahnJS"() {
    for (const [serializer, value] of [["json", 1n], ["cbor", Symbol()]]) {
      const scene = await start({}, { serializer });
      scene.session.call("bad", [value]);
      await wait(0);
      same(unhandled.splice(0).length, 1);
      const next = await scene.pause();
      scene.session.publish("good");
      await scene.endOld(await scene.welcome(next));
      same([next.take().map((message) => message[3]), scene.closes], [["good"], []]);
    }
  },

  async "a held message that the socket refuses is reported"() {
    const scene = await start();
    const next = await scene.pause();
    scene.session.publish("held");
    next.send = () => assert.fail("not connected");
    await scene.welcome(next);
    warned(/is lost.*not connected/);
  },

  async "the answer to a canceled call is dropped"() {
    const scene = await start(); // a router that does not recognize AutobahnJS sends it
    const call = scene.session.call("slow");
    watch(call);
    call.cancel();
    await wait(0);
    await scene.node.refuse("slow");
    same(scene.node.isClosed, false);
  },
};

const WAMPHA = "wampha-0.15.0";

/** Lose the connection, and return the former session that the next login names. */
async function namedNext(scene) {
  await scene.node.lose();
  await wait(2);
  await scene.join(WAMPHA, { x_handle: "next" });
  return scene.hello[2].x_former;
}

const formerSessions = {
  async "a login names only a former session that has acted"() {
    for (const [method, argument, former] of [["publish", [], "first"], ["call", [], "first"], ["register", () => {}, "first"], ["subscribe", () => {}, ""]]) {
      const scene = await new Scene().join(WAMPHA, { x_handle: "first" });
      same(scene.hello[2].x_former, "");
      scene.session[method]("uri", argument)?.catch(() => {});
      await wait(10);
      await scene.node.answer(PING); // the layer's own call does not count
      same([await namedNext(scene), await namedNext(scene)], [former, ""]);
    }
  },

  async "a login names the handle of the last move until it succeeds"() {
    const scene = await new Scene().join(WAMPHA, { x_handle: "first" });
    scene.session.publish("news");
    await scene.endOld(await scene.move({ x_handle: "moved" }));
    await scene.node.lose();
    await wait(2);
    scene.node = sockets.at(-1);
    await scene.node.open();
    same(await namedNext(scene), "moved");
  },

  async "the program does not get the handle"() {
    const scene = await new Scene().join(WAMPHA, { x_handle: "secret", x_rate: [1, 1] });
    same(Object.keys(scene.details), ["agent", "roles", "transport"]);
  },
};

const options = {
  async "without options, a silent node is left after 40 s and pending requests fail"() {
    const scene = await start();
    const call = watch(scene.session.call("slow"));
    await wait(39.9);
    same([call.outcome, scene.closes], ["pending", []]);
    await wait(0.2);
    same([call.outcome, scene.closes], [CANCELED, ["lost"]]);
  },

  async "without options, another router's loss fails no request"() {
    const scene = await new Scene().join("Crossbar.io");
    const call = watch(scene.session.call("slow"));
    await wait(90);
    await scene.node.lose();
    same([kindsOf(scene.node), call.outcome], [[CALL], "pending"]);
  },

  async "a request in onclose fails"() {
    const scene = await start();
    let requests;
    scene.connection.onclose = () => {
      const { session } = scene;
      const ignore = () => {};
      session.publish("news");
      requests = [session.call("bye"), session.publish("news", [], {}, { acknowledge: true }), session.subscribe("news", ignore), session.register("work", ignore)].map(watch);
    };
    await scene.node.lose();
    same(requests.map(({ outcome }) => outcome), Array(4).fill(CANCELED));
  },

  async "a request without catch gives an unhandled rejection"() {
    const scene = await start();
    scene.session.call("slow");
    await scene.node.lose();
    same(unhandled.splice(0).map(({ error }) => error), [CANCELED]);
  },

  async "with both options off, a silent node is kept and pending requests wait"() {
    const scene = await start({ heartbeatS: null, failPending: false });
    const call = watch(scene.session.call("slow"));
    await wait(60);
    same([kindsOf(scene.node), scene.closes], [[CALL], []]);
    await scene.node.lose();
    same([call.outcome, scene.closes], ["pending", ["lost"]]);
  },

  async "failPending ends each kind of request"() {
    for (const end of [(node) => node.lose(), (node) => node.receive(GOODBYE, {}, "wamp.close.killed")]) {
      const { session, node } = await start({ failPending: true });
      const subscribed = watch(session.subscribe("old", () => {}));
      await node.receive(SUBSCRIBED, 1, 5);
      const requests = [
        session.call("a"),
        session.publish("a", [], {}, { acknowledge: true }),
        session.subscribe("a", () => {}),
        session.register("a", () => {}),
        subscribed.outcome.unsubscribe(),
      ].map(watch);
      await end(node);
      same(requests.map(({ outcome }) => outcome), Array(5).fill(CANCELED));
    }
  },

  async "a heartbeat leaves a silent node within 10 s, and keeps one that answers"() {
    const scene = await start({ heartbeatS: 2 });
    for (let beat = 0; beat < 10; beat++) {
      await wait(2);
      await scene.node.refuse(PING);
    }
    await wait(6);
    same(scene.closes, []);
    await wait(2.1);
    same([scene.closes, scene.node.isClosed], [["lost"], true]);
    await wait(1.5); // AutobahnJS's delay
    await wait(8.1); // the next node never opens the connection
    same(scene.closes, ["lost", "lost"]);
  },

  async "a long message gets twice the time in the next session"() {
    const scene = await start({ heartbeatS: 2 });
    await wait(9.7);
    await scene.join();
    await wait(12);
    same(scene.closes, ["lost"]);
    await wait(2.1);
    same(scene.closes, ["lost", "lost"]);
  },

  async "the doubled time ends after some minutes of answers"() {
    const scene = await start({ heartbeatS: 2 });
    await wait(9.7);
    await scene.join();
    for (let beat = 0; beat < 60; beat++) {
      await wait(2);
      await scene.node.settle();
    }
    await wait(8.1);
    same(scene.closes, ["lost", "lost"]);
  },

  async "a heartbeat leaves a silent node after a move, without a closing handshake"() {
    const scene = await start({ heartbeatS: 2 });
    await scene.endOld(await scene.move());
    let isTerminated = false;
    scene.node.terminate = () => (isTerminated = true); // as in the package ws
    await wait(8.1);
    same([scene.closes, isTerminated], [["lost"], true]);
  },

  async "a connection without a session gets the time of a login"() {
    const scene = await start({ heartbeatS: 2 });
    scene.session.onleave = () => {};
    await scene.node.receive(GOODBYE, {}, "wamp.close.killed");
    await wait(20);
    same(scene.closes, []);
  },

  async "an upload is a sign of life"() {
    const scene = await start({ heartbeatS: 2 });
    for (scene.node.bufferedAmount = 1e6; scene.node.bufferedAmount; scene.node.bufferedAmount -= 1e5) await wait(2);
    same(scene.closes, []);
  },

  async "a login may take 30 heartbeats"() {
    const scene = new Scene({ heartbeatS: 2 });
    await sockets[0].open();
    await wait(60);
    same(scene.closes, []);
    await wait(2.1);
    same(scene.closes, ["lost"]);
  },

  async "another router gets only another HELLO"() {
    const scene = await new Scene({ heartbeatS: 2, failPending: true }).join("Crossbar.io");
    same(scene.hello[2].roles.caller.features.x_handover, true);
    const call = watch(scene.session.call("slow"));
    await wait(90);
    same([scene.node.take(), scene.closes], [[[CALL, 1, {}, "slow"]], []]);
    await scene.node.lose();
    same(call.outcome, CANCELED);
  },

  async "bad options are reported and ignored"() {
    for (const [bad, pattern] of [[{ heartbeat_s: 2 }, /no option/], [{ heartbeatS: 0 }, /positive/], [{ heartbeatS: Infinity }, /at most/], [2, /object/]]) {
      const scene = await start(bad);
      await wait(10);
      same([scene.node.take().map((message) => message[3]), scene.closes], [[PING], []]);
      warned(pattern);
    }
  },
};

const installation = {
  async "require gives the same layer, and a second install replaces the first"() {
    createRequire(new URL("../../../clients/js/", import.meta.url))("@wampha/client/autobahn").install(autobahn, { heartbeatS: 1 });
    const scene = await start();
    await wait(9);
    same([scene.node.take(), globalThis.WebSocket], [[], FakeSocket]);
  },

  async "a program may change the URL in its options"() {
    const scene = await start({}, { url: "ws://a" });
    Reflect.get(scene.connection, "_transport_factories")[0]._options.url = "ws://b";
    same((await scene.offer()).url, "ws://b");
  },

  async "a missing registry gives one warning"() {
    for (const each of [{}, undefined, { transports: {} }]) same(install(each), each);
    warned(/autobahn.transports is missing/);
    const transports = { get: () => assert.fail("no such transport"), register: assert.fail };
    install({ transports });
    warned(/the transport websocket is missing/);
  },

  async "without a transport's serializer, AutobahnJS runs as it is"() {
    const Registered = autobahn.transports.get("websocket");
    const sent = [];
    const transport = { info: {}, send: (message) => sent.push(message) };
    autobahn.transports.register("websocket", class {
      create = () => transport;
    });
    for (let count = 0; count < 2; count++) {
      const scene = new Scene({ heartbeatS: 2 }, { url: "ws://a" });
      transport.onopen();
      transport.onmessage([2, 1, { agent: "wampha", roles: {} }]);
      const events = [];
      scene.session.subscribe("news", (args) => events.push(args));
      transport.onmessage([SUBSCRIBED, 1, 5]);
      transport.onmessage([EVENT, 5, 1, {}, [1]]);
      await wait(90);
      same([events, scene.closes, sent.length], [[[1]], [], 2]);
      same(sent.splice(0)[0][2].roles.caller.features.x_handover, undefined);
    }
    autobahn.transports.register("websocket", Registered);
    warned(/transport.serializer is missing/);
  },

  async "Vue may wrap the connection"() {
    const deeply = (target) => new Proxy(target, { get: (...args) => wrap(Reflect.get(...args)) });
    const wrap = (value) => (value && typeof value === "object" ? deeply(value) : value);
    install(autobahn);
    const connection = deeply(new autobahn.Connection({ url: "ws://a", realm: "realm1" }));
    connection.open();
    await sockets[0].open();
    await sockets[0].receive(2, 1, { agent: "wampha", roles: {} });
    const call = watch(connection.session.call("add"));
    await wait(0);
    await sockets[0].receive(RESULT, sockets[0].takeCall("add"), {}, [3]);
    same([call.outcome, connection.transport.info.url], [3, "ws://a"]);
  },
};

const errors = {};
for (const [name, check] of Object.entries({ ...moves, ...failedMoves, ...badMessages, ...formerSessions, ...options, ...installation })) {
  timers.clear();
  sockets.length = warnings.length = unhandled.length = 0;
  try {
    await check();
    same([warnings, unhandled], [[], []]);
    errors[name] = null;
  } catch (error) {
    errors[name] = error.stack ?? String(error);
  }
}
console.log(JSON.stringify(errors));
