// Prints every event of a topic.    node subscriber.js [ws://127.0.0.1:8081/ws]

const autobahn = require("autobahn");
require("@wampha/client/autobahn").install(autobahn, { heartbeatS: 2 });

const connection = new autobahn.Connection({ url: process.argv[2] ?? "ws://127.0.0.1:8081/ws", realm: "realm1" });

const TEMPORARY = ["wamp.error.authorization_failed", "wamp.error.unavailable", "wamp.error.procedure_already_exists"];

// Repeat a SUBSCRIBE or REGISTER while its failure is temporary. After a disconnect, the next `onopen` starts again.
async function withRetries(session, request) {
  while (session.isOpen) {
    try {
      return await request();
    } catch (error) {
      if (error.error === "wamp.error.canceled") return; // the session has ended
      if (!TEMPORARY.includes(error.error) || error.kwargs?.lasting) throw error;
      console.log("trying again after", error.error, ...error.args);
      await new Promise((resolve) => setTimeout(resolve, 1000));
    }
  }
}

connection.onopen = async (session) => {
  const onEvent = (args, kwargs) => console.log("event:", args, kwargs);
  const subscription = await withRetries(session, () => session.subscribe("com.example.hello", onEvent));
  if (subscription) console.log("subscribed");
};

connection.open();
