// MQTT.js devices for test_commands.py. Arguments: the ports, and the devices' names. Each prints what it gets, and answers.
const mqtt = require("mqtt");

const [ports, ...names] = process.argv.slice(2);
const servers = ports.split(",").map((port) => ({ host: "127.0.0.1", port: Number(port) }));
const report = (...fields) => console.log(JSON.stringify([...fields, Date.now() / 1000]));

names.forEach((name, number) => {
  const first = number % servers.length;
  const device = mqtt.connect({
    servers: [...servers.slice(first), ...servers.slice(0, first)],
    protocolVersion: 5,
    clientId: name,
    clean: false,
    reconnectPeriod: 200,
    properties: { sessionExpiryInterval: 600 },
    will: { topic: `device/${name}/status`, payload: "offline", qos: 1, retain: true },
  });
  device.on("error", () => {});
  device.on("connect", () => {
    device.subscribe(`device/${name}/command`, { qos: 1 });
    device.publish(`device/${name}/status`, "online", { qos: 1, retain: true });
  });
  device.on("message", (_, payload, { properties: { responseTopic, correlationData } }) => {
    report(name, payload.toString());
    device.publish(responseTopic, `${name} did ${payload}`, { qos: 1, properties: { correlationData } });
  });
});
