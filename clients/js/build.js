// Write dist/wampha-client.js, one minified file. Node.js gets a readable copy for its stack traces.
// `tsc` adds the types.
import { copyFileSync, readFileSync } from "node:fs";

import { buildSync } from "esbuild";

const { name, version } = JSON.parse(readFileSync("package.json", "utf8"));
const read = (file) => readFileSync(file, "utf8").replaceAll("\r\n", "\n").trim();
const notice = `${name} ${version}\n\n${read("LICENSE")}`;

const options = {
  entryPoints: ["src/index.ts"],
  banner: { js: `/*! ${notice}\n*/` },
  bundle: true,
  format: "esm",
  target: "es2022",
};
buildSync({ ...options, outfile: "dist/wampha-client.js", minify: true });
buildSync({ ...options, outfile: "dist/readable.js" });
buildSync({ ...options, entryPoints: ["src/opentelemetry.ts"], outfile: "dist/opentelemetry.js", packages: "external" });
for (const file of ["node.js", "proxy.js", "rotation.js", "webpack.js"]) copyFileSync(`src/${file}`, `dist/${file}`);
