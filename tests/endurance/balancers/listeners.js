// Subscribes with Autobahn|JS and wampy.js, which send no pings, and reports when a connection ends.
// Each line of input is "NUMBER LIBRARY URL". Each line of output is "NUMBER joined" or "NUMBER closed".
"use strict";

const { createInterface } = require("node:readline");
const ws = require("ws");
console.warn = () => {}; // Autobahn|JS warns about each lost connection
const autobahn = require("autobahn");
const { Wampy } = require("wampy");

const libraries = {
  "Autobahn|JS"(url, report) {
    const connection = new autobahn.Connection({ url, realm: "realm1" });
    connection.onopen = (session) => session.subscribe("test.news", () => {}).then(() => report("joined"));
    connection.onclose = () => {
      report("closed");
      return true; // don't reconnect
    };
    connection.open();
  },
  async "wampy.js"(url, report) {
    const client = new Wampy(url, { realm: "realm1", ws, autoReconnect: false, onClose: () => report("closed") });
    await client.connect();
    await client.subscribe("test.news", () => {});
    report("joined");
  },
};

createInterface(process.stdin)
  .on("line", (line) => {
    const [number, library, url] = line.split(" ");
    libraries[library](url, (event) => console.log(number, event));
  })
  .on("close", () => process.exit());
