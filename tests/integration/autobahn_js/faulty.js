// Busy publishers whose moves fail. Each fault of the plan spoils one step, and an observer counts the events that arrive.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");

const { autobahn, installLayer, obey, plan, warnings } = require("./library");

const block = (seconds) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, seconds * 1000);

/** Each function gets the HELLO that resumes a session, and returns the text to send. */
const FAULTS = {
  unreachable: (hello) => hello,
  refused: (hello) => hello.replace(/"resume-token":"[^"]*"/, '"resume-token":"wrong"'),
  hanging: () => undefined,
  lost(hello, socket) {
    socket.onmessage = () => socket.terminate();
    return hello;
  },
  blocked_before_hello(hello, socket) {
    if (socket.url.startsWith(plan.urls[1])) block(4);
    return hello;
  },
  blocked_after_hello(hello) {
    setImmediate(block, 6.5);
    return hello;
  },
};

globalThis.WebSocket = class extends globalThis.WebSocket {
  send(payload) {
    const fault = FAULTS[new URL(this.url).searchParams.get("fault")];
    const spoiled = payload.includes("resume-token") ? fault(payload, this) : payload;
    if (spoiled) super.send(spoiled);
  }
};

function join(url, onJoin) {
  const connection = new autobahn.Connection({ url, realm: "realm1", max_retries: -1, max_retry_delay: 0.3 });
  return new Promise((resolve) => {
    connection.onopen = (session) => resolve(Promise.resolve(onJoin(session)).then(() => connection));
    connection.open();
  });
}

const reports = {};
const connections = [];
const timers = [];

async function startPublisher(fault) {
  const report = { sessions: 0, sent: 0, heard: 0, disordered: 0, last: -1, pending: 0 };
  reports[fault] = report;
  const urls = fault === "unreachable" ? [plan.urls[0], plan.closedUrl] : plan.urls;
  const connection = await join(urls.map((url) => `${url}?fault=${fault}`), () => report.sessions++);
  const step = () => {
    if (!connection.isOpen) return;
    connection.session.publish(`${plan.prefix}.tick`, [fault, report.sent++]);
    report.pending++;
    connection.session.call(`${plan.prefix}.echo`).then(null, () => {}).then(() => report.pending--);
  };
  connections.push(connection);
  timers.push(setInterval(step, 40));
}

function hear([fault, number]) {
  const report = reports[fault];
  report.heard++;
  if (number <= report.last) report.disordered++;
  report.last = number;
}

async function start() {
  await join(plan.urls[2], (session) => Promise.all([session.subscribe(`${plan.prefix}.tick`, hear), session.register(`${plan.prefix}.echo`, () => 1)]));
  installLayer();
  await Promise.all(plan.faults.map(startPublisher));
}

async function finish() {
  while (!connections.every((each) => each.isOpen)) await sleep(50);
  timers.forEach(clearInterval);
  // Each answer follows that session's events.
  await Promise.all(connections.map(({ session }) => session.call(`${plan.prefix}.echo`)));
  return { reports, warnings };
}

obey(start, { finish });
