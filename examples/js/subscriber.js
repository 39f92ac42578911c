// Prints every event of a topic.    node subscriber.js [ws://127.0.0.1:8081/ws]

// Node.js before 22 has no WebSocket.
globalThis.WebSocket ??= class extends require("websocket").w3cwebsocket {
  send(data) {
    if (this.readyState === 1) super.send(data); // sending on a closed socket would end the program
  }
};

const autobahn = require("autobahn");

const connection = new autobahn.Connection({ url: process.argv[2] ?? "ws://127.0.0.1:8081/ws", realm: "realm1" });

connection.onopen = async (session) => {
  await session.subscribe("com.example.hello", (args, kwargs) => console.log("event:", args, kwargs));
  console.log("subscribed");
};

connection.open();
