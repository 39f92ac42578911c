// Stay logged in, and print each state and error: `crashes.mjs OPTIONS`.
import { Client } from "../../../clients/js/dist/node.js";

const client = new Client({ ...JSON.parse(process.argv[2]), onError: (error) => console.log(error.uri) });
client.onState(console.log);
await client.closed().catch(() => {});
