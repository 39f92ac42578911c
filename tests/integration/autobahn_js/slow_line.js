// Send a large event to the own session in each style of the plan. Report its length, or the error that ends the wait.
"use strict";

const { autobahn, installLayer, obey, optionsOf, plan } = require("./library");

function echo(style) {
  const connection = new autobahn.Connection({ ...optionsOf(style), max_retries: 0 });
  return new Promise((resolve) => {
    connection.onclose = (reason) => resolve(reason);
    connection.onopen = async (session) => {
      await session.subscribe(style.serializer, ([text]) => resolve(text.length));
      session.publish(style.serializer, ["ü".repeat(plan.length)], {}, { exclude_me: false });
    };
    connection.open();
  });
}

installLayer(plan.options);
const lengths = Promise.all(plan.styles.map(echo));
obey(() => {}, { lengths: () => lengths });
