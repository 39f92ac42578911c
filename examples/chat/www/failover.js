// A WAMP connection that fails over between the nodes in nodes.json. Use this file unchanged in your own application.

const CHECK_MS = 4000; // leave a node that has not answered for one such interval
const RETRY_MS = 300;
const CALL_TIMEOUT_MS = 60000;
const LOST = { error: "wamp.error.canceled", args: ["The connection was lost."] };
const TEMPORARY = ["wamp.error.canceled", "wamp.error.no_such_procedure", "wamp.error.unavailable"];
const REFUSED = /auth|no_such|killed/; // reasons that another node would repeat, such as a wrong password

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const asError = (error) => (error.error ? new Error(error.args[0] ?? error.error, { cause: error }) : error);
let loggedIn = false;
let current = null; // { session, lost } while connected

// Log in and stay connected. onJoin(session, { user, role, node }) runs after every login, so subscribe there.
// onLost() runs when a connection ends. The promise rejects if the router refuses the user, or if onJoin fails.
export async function connect(options) {
  const urls = await (await fetch("nodes.json")).json();
  loggedIn = true;
  for (let attempt = 0; ; attempt++) {
    const url = new URL(urls[attempt % urls.length], location.href).href.replace(/^http/, "ws");
    try {
      await runSession(url, options);
    } catch (error) {
      loggedIn = TEMPORARY.includes(error.error);
      if (!loggedIn) throw asError(error);
    }
    options.onLost();
    await sleep(RETRY_MS);
  }
}

// Call a procedure, and retry during a failover. The procedure may therefore run twice.
export async function call(procedure, ...args) {
  for (const deadline = Date.now() + CALL_TIMEOUT_MS; ; await sleep(RETRY_MS)) {
    try {
      if (!current) throw LOST;
      // autobahn-js never ends a call whose connection is lost.
      return await Promise.race([current.session.call(procedure, args), current.lost]);
    } catch (error) {
      if (!loggedIn || !TEMPORARY.includes(error.error) || Date.now() > deadline) throw asError(error);
    }
  }
}

// Run one session at one node, and throw the reason why it ended.
async function runSession(url, { realm, user, password, onJoin }) {
  const login = { authid: user, authmethods: ["ticket"], onchallenge: () => password };
  const connection = new autobahn.Connection({ url, realm, ...login, use_es6_promises: true });
  let end;
  const lost = new Promise((_, reject) => (end = reject));
  connection.onclose = (_, { reason, message }) => {
    end(REFUSED.test(reason) ? { error: reason, args: [message || reason] } : LOST);
    return true; // don't retry the same node
  };

  // A browser does not notice that a machine has lost power, so ping the node. An error is an answer too.
  let answered = true;
  const onAnswer = () => (answered = true);
  const timer = setInterval(() => {
    if (!answered) return end(LOST);
    answered = false;
    current?.session.publish("ping", [], {}, { acknowledge: true }).then(onAnswer, onAnswer);
  }, CHECK_MS);

  connection.onopen = (session, { authid, authrole, authextra }) => {
    onAnswer();
    current = { session, lost };
    (async () => onJoin(session, { user: authid, role: authrole, node: authextra?.x_cb_node ?? url }))().catch(end);
  };
  try {
    connection.open();
    await lost;
  } finally {
    current = connection.onopen = null;
    clearInterval(timer);
    if (connection.isConnected) connection.close();
  }
}
