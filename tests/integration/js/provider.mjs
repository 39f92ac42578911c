// A real OpenID Connect provider on loopback. It prints its issuer, and rotates its key at each line of standard input.
import { generateKeyPairSync } from "node:crypto";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import Provider from "oidc-provider";

const keys = [];
let handle;
const server = createServer((request, response) => handle(request, response));

function rotate() {
  const issuer = `http://127.0.0.1:${server.address().port}`;
  // In Node.js 20, a later `export()` deadlocks if the garbage collector frees the key's generator meanwhile.
  const encodings = { publicKeyEncoding: { format: "jwk" }, privateKeyEncoding: { format: "jwk" } };
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, ...encodings });
  keys.unshift({ ...privateKey, kid: `key${keys.length}` }); // the first key signs
  const resourceIndicators = {
    enabled: true,
    getResourceServerInfo: () => ({ scope: "chat", audience: "wampha", accessTokenFormat: "jwt" }),
  };
  handle = new Provider(issuer, {
    jwks: { keys },
    clients: [{ client_id: "page", token_endpoint_auth_method: "none", redirect_uris: [`${issuer}/done`] }],
    features: { resourceIndicators },
  }).callback();
  process.stdout.write(`issuer ${issuer}\n`);
}

server.listen(0, "127.0.0.1", rotate);
createInterface({ input: process.stdin }).on("line", rotate).on("close", () => process.exit());
