// The panel with the details of one session, and the button that ends it.
import { get, post, repeat } from "./api.js";
import { confirmAction } from "./dialogs.js";
import { $, address, age, badge, bytes, count, element, fact, isolated, patch, rate, setText, sum } from "./format.js";
import { mayActIn } from "./login.js";
import { changeView, currentView } from "./views.js";

const REFRESH_MS = 2000;
let stop = () => {};
let shown = null; // the last details

function uris(title, rows, total, unit) {
  const line = (row) =>
    element("tr", {}, element("th", { scope: "row" }, element("code", {}, isolated(row.uri)), ["exact", ""].includes(row.match) ? null : badge(row.match, "")), element("td", { class: "number" }, rate(row.per_s), element("small", {}, ` ${unit} / s`)));
  return [
    element("h3", {}, `${title} `, badge(count(total), "")),
    rows.length ? element("table", {}, element("tbody", {}, ...rows.map(line))) : element("p", { class: "none" }, "None."),
    total > rows.length ? element("p", { class: "none" }, `${count(total - rows.length)} more are not shown.`) : null,
  ];
}

function details(session) {
  const known = session.topics.every((topic) => topic.per_s !== null);
  return [
    element(
      "dl",
      { class: "facts" },
      fact("Session", session.session),
      session.session_key ? fact("Client ID", isolated(session.session_key)) : null,
      fact("Role", isolated(session.authrole)),
      fact("Realm", isolated(session.realm)),
      fact("Login", `${session.authmethod}${session.resumable ? ", resumable" : ""}`),
      fact("Address", isolated(address(session.peer))),
      fact("Transport", `${session.transport} ${session.serializer}`),
      fact("Library", isolated(session.library || "unknown")),
      fact("Node", session.node),
      fact("Age", age(session.since_ms)),
      fact("Queued", bytes(session.waiting_bytes)),
      Number.isInteger(session.waiting_messages) ? fact("Queued messages", count(session.waiting_messages)) : null,
    ),
    element("h3", {}, "Traffic"),
    element(
      "dl",
      { class: "facts" },
      fact("Publications / s", rate(session.publications_per_s)),
      fact("Events / s on its topics", rate(known ? sum(session.topics.map((topic) => topic.per_s)) : null)),
      fact("Calls / s", rate(session.calls_per_s)),
      fact("Pending calls", count(session.pending_calls)),
      fact("Invocations", count(session.invocations)),
      fact("Pending invocations", count(session.pending_invocations)),
    ),
    ...uris("Subscriptions", session.topics, session.subscriptions, "events"),
    ...uris("Procedures", session.procedures, session.registrations, "calls"),
  ];
}

async function refresh(id, isStopped) {
  let note = "";
  try {
    const { sessions: [session], missing } = await get("session", { session: id });
    if (isStopped()) return;
    if (session) {
      shown = session;
      setText($("session-title"), session.authid);
      patch($("session-details"), ...details(session));
    } else {
      note = missing.length ? `No details: ${missing.join(", ")} did not answer.` : "This session has ended.";
    }
    $("session-end").hidden = !mayActIn(session?.realm) || !(session || missing.length);
  } catch (error) {
    note = `Refresh failed: ${error.message}`;
  }
  if (!isStopped()) setText($("session-note"), note);
}

// Open the panel for a session ID, or close it if there is none.
export function showSession(id) {
  stop();
  if (!id) return $("session").close();
  if (String(shown?.session) !== id) {
    shown = null;
    $("session-title").textContent = `Session ${id}`;
    $("session-end").hidden = true;
    for (const part of ["session-details", "session-note"]) $(part).replaceChildren();
  }
  if (!$("session").open) $("session").showModal();
  stop = repeat((isStopped) => refresh(id, isStopped), REFRESH_MS);
}

$("session").addEventListener("close", () => currentView().parameters.session && !$("session").open && changeView({ session: null }));
$("session").addEventListener("click", ({ target }) => (target === $("session") || target === $("session-close")) && $("session").close());
$("session-end").addEventListener("click", () => {
  const { session } = currentView().parameters;
  const loss = shown?.waiting_messages ? `, and loses ${count(shown.waiting_messages)} queued message(s)` : "";
  confirmAction({
    title: "End this session?",
    lines: [element("p", {}, `Session ${session}`, ...(shown ? [" of ", isolated(shown.authid)] : []), ` ends at once${loss}.`), "The client may reconnect. To keep it out, change the configuration."],
    field: "Message for the client (optional)",
    button: "End session",
    async run(message) {
      const result = await post("kill", { session, message });
      if (currentView().parameters.session === session) $("session").close();
      return result;
    },
  });
});
