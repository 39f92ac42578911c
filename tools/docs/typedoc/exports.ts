// All entry points of the package, so that TypeDoc writes one page.
export * from "../../../clients/js/src/index.js";
export * from "../../../clients/js/src/opentelemetry.js";
export * from "../../../clients/js/src/autobahn.js";
export * from "../../../clients/js/src/cbor.js";
