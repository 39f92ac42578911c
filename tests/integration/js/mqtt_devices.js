// Runs MQTT.js clients for tests/integration/mqtt/libraries.py. Commands and events are lines of JSON.
const fs = require("fs");
const readline = require("readline");
const mqtt = require("mqtt");

const clients = new Map();

const commands = {
  connect(report, number, { url, ca, ...options }) {
    const client = mqtt.connect(url, { ...options, ca: fs.readFileSync(ca) });
    clients.set(number, client);
    client.on("connect", (connack) => report("connected", connack.sessionPresent));
    client.on("error", (error) => typeof error.code === "number" && report("refused", error.code));
    client.on("message", (topic, payload, { qos, retain }) => report("message", [topic, payload.toString(), qos, retain]));
  },
  subscribe: (report, number, { filter, qos }) => clients.get(number).subscribe(filter, { qos }, (error) => report("done", error?.message)),
  publish: (report, number, { topic, payload, ...options }) => clients.get(number).publish(topic, payload, options, (error) => report("done", error?.message)),
  close: (report, number) => clients.get(number).end(false, () => report("done")),
  vanish: (report, number) => clients.get(number).end(true, () => report("done")),
};

readline
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    const [number, command, options] = JSON.parse(line);
    commands[command]((kind, value) => console.log(JSON.stringify([number, kind, value ?? null])), number, options);
  })
  .on("close", () => process.exit());
