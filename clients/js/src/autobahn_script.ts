// The file for a <script> tag behind that of AutobahnJS. It takes the options from `data-heartbeat-s` and `data-fail-pending`.
import { install } from "./autobahn.js";

const { heartbeatS, failPending } = document.currentScript?.dataset ?? {};
const { autobahn } = globalThis as { autobahn?: unknown };

if (autobahn) {
  install(autobahn, {
    heartbeatS: heartbeatS === undefined ? undefined : Number(heartbeatS),
    failPending: failPending !== undefined && failPending !== "false",
  });
} else {
  console.warn("Wampha client: Sessions will not move, because the page has no `autobahn` yet. Load AutobahnJS before this file.");
}
