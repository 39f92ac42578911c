// Calls a procedure twice; the first call fails.    node caller.js [ws://127.0.0.1:8081/ws]

const autobahn = require("autobahn");
require("@wampha/client/autobahn").install(autobahn);

const connection = new autobahn.Connection({ url: process.argv[2] ?? "ws://127.0.0.1:8081/ws", realm: "realm1" });

connection.onopen = async (session) => {
  try {
    await session.call("com.example.divide", [1, 0]);
  } catch (error) {
    console.log("error:", error.error, error.args, error.kwargs);
  }
  console.log("result:", await session.call("com.example.divide", [1, 4]));
  connection.close();
};

connection.open();
