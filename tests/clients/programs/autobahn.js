// autobahn-js as its documentation shows it, in Node.js and in browsers: a Connection, which reconnects automatically.
"use strict";

function autobahnProgram(autobahn, { transport, serializer, url, name, ticket }, { tell, nap, onAgain }) {
  const { JSONSerializer, MsgpackSerializer, CBORSerializer } = autobahn.serializer;
  const serializers = { json: JSONSerializer, msgpack: MsgpackSerializer, cbor: CBORSerializer };
  const { hostname, port } = new URL(url.replace("rs:", "http:"));
  const ways = {
    websocket: { url, serializers: [new serializers[serializer]()] },
    rawsocket: { host: hostname, port: Number(port) },
    longpoll: { url },
  };
  const connection = new autobahn.Connection({
    realm: "realm1",
    transports: [{ type: transport, ...ways[transport] }],
    ...(ticket ? { authmethods: ["ticket"], authid: name, onchallenge: () => ticket } : {}),
  });

  connection.onopen = async (session) => {
    await session.register(`com.example.double.${name}`, ([number]) => 2 * number);
    await session.subscribe("com.example.tick", (args) => {
      session.call(`com.example.double.${name}`, args).then((twice) => tell("answered", twice / 2), console.warn);
    });
    await session.subscribe("com.example.film", ([number]) => {
      nap();
      tell("read", number);
    });
    tell("joined");
  };

  let again = false;
  connection.onclose = () => {
    if (again) setTimeout(() => connection.open());
    again = false;
  };
  onAgain(() => {
    again = true;
    connection.close();
  });

  connection.open();
}

if (typeof module === "object") module.exports = autobahnProgram;
