// Serve a stream of numbered pieces, and the number of running generators: `streaming.mjs URL REALM PREFIX`.
import { Client } from "../../../clients/js/dist/node.js";

const [url, realm, prefix] = process.argv.slice(2);
const client = new Client({ urls: [url], realm });
let running = 0;

async function* pieces({ args: [count] }) {
  running += 1;
  try {
    for (let number = 0; number < count; number += 1) yield [number, "x".repeat(500_000)];
  } finally {
    running -= 1;
  }
}

await client.register(`${prefix}.file`, pieces).ready();
await client.register(`${prefix}.running`, () => running).ready();
console.log("ready");
