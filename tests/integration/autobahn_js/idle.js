// One session in each style of the plan, with a call that never ends. It reports how its connection has ended.
"use strict";

const { autobahn, installLayer, obey, optionsOf, plan } = require("./library");

const ends = [];

function join([name, style]) {
  const connection = new autobahn.Connection({ ...optionsOf(style), max_retries: 0 });
  const closed = new Promise((resolve) => (connection.onclose = (reason) => resolve(reason)));
  return new Promise((resolve) => {
    connection.onopen = async (session) => {
      const call = plan.hasCall && (await startEndlessCall(session, name));
      ends.push(Promise.all([closed, call?.error]).then(([reason, error]) => [name, { reason, error }]));
      resolve();
    };
    connection.open();
  });
}

/** Resolve when the call runs. */
function startEndlessCall(session, name) {
  return new Promise((resolve) => {
    let error;
    const run = () => new Promise(() => resolve({ error }));
    session.register(name, run).then(() => void (error = session.call(name).then(null, (failure) => failure.error)));
  });
}

installLayer(plan.options);
obey(() => Promise.all(Object.entries(plan.styles).map(join)), { ends: () => Promise.all(ends).then(Object.fromEntries) });
