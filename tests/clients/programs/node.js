// Runs a program in this directory in Node.js.
//
//     node node.js LIBRARY TRANSPORT SERIALIZER URL NAME [TICKET]
//
// LIBRARY is the name of a file in this directory.
"use strict";

const { createInterface } = require("node:readline");
const ws = require("ws");

const [library, transport, serializer, url, name, ticket] = process.argv.slice(2);
const still = new Int32Array(new SharedArrayBuffer(4));
const harness = {
  tell: (...words) => console.log(...words),
  nap: () => Atomics.wait(still, 0, 0, 200),
  onAgain: (again) => createInterface(process.stdin).on("line", again).on("close", () => process.exit()),
};

function libraryOf() {
  if (library === "autobahn") {
    return require("autobahn");
  }
  if (library === "kraftfahrstrasse") return require("@verkehrsministerium/kraftfahrstrasse");
  const { Wampy } = require("wampy");
  const { JsonSerializer } = require("wampy/JsonSerializer.js");
  const { MsgpackSerializer } = require("wampy/MsgpackSerializer.js");
  const { CborSerializer } = require("wampy/CborSerializer.js");
  return { Wampy, ws, serializers: { json: JsonSerializer, msgpack: MsgpackSerializer, cbor: CborSerializer } };
}

require(`./${library}.js`)(libraryOf(), { transport, serializer, url, name, ticket }, harness);
