// An autobahn-js program that subscribes, publishes, registers and calls, and doesn't wait between these steps.
//
//     node autobahn_pipelining.js TIMES own|others PORT...
//
// Each run has a new connection and new URIs, and takes the next port. With `own`, the publisher asks for its own event.
// The last line of the output counts the outcomes.
"use strict";

const { randomUUID } = require("node:crypto");
const autobahn = require("autobahn");

const [times, receivers, ...ports] = process.argv.slice(2);

async function fourSteps(session) {
  const prefix = `com.example.n${randomUUID().replaceAll("-", "")}`;
  const heard = [];
  const subscribed = session.subscribe(`${prefix}.greeting`, ([text]) => heard.push(text));
  session.publish(`${prefix}.greeting`, ["hello"], {}, receivers === "own" ? { exclude_me: false } : {});
  const registered = session.register(`${prefix}.add`, ([one, two]) => one + two);
  const called = session.call(`${prefix}.add`, [2, 3]);
  const [sum] = await Promise.all([called, subscribed, registered]);
  return `sum ${sum}, heard [${heard}]`; // the event was published before the call, so it has arrived by now
}

function run(port) {
  return new Promise((resolve) => {
    const connection = new autobahn.Connection({ url: `ws://127.0.0.1:${port}/ws`, realm: "realm1", max_retries: 0 });
    let outcome = "the connection closed";
    connection.onopen = async (session) => {
      outcome = await fourSteps(session).catch((error) => error.error ?? String(error));
      connection.close();
    };
    connection.onclose = () => {
      resolve(outcome);
      return true;
    };
    connection.open();
  });
}

async function main() {
  const outcomes = {};
  for (let number = 0; number < Number(times); number++) {
    const outcome = await run(ports[number % ports.length]);
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
  }
  console.log(JSON.stringify(outcomes));
  process.exit(0);
}

main();
