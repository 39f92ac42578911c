// The panel with the details of one job, and the buttons that repeat or delete it.
import { get, post, repeat } from "./api.js";
import { confirmAction } from "./dialogs.js";
import { $, age, bytes, count, duration, element, fact, isolated, patch, setText } from "./format.js";
import { mayActIn } from "./login.js";
import { payload } from "./payload.js";
import { changeView, currentView } from "./views.js";

const REFRESH_MS = 3000;
const REPEATABLE = ["failed", "repeating", "delayed"];
let stop = () => {};
let shown = null; // the last details

export const publisherOf = (job) => (job.publisher ? isolated(job.publisher) : element("small", {}, job.publisher_session ? `session ${job.publisher_session}` : "–"));
export const errorOf = (job) => [job.error ? isolated(job.error) : "–", job.error_hidden ? element("small", {}, "Its text is hidden, because it can quote the arguments.") : null];

// Say when a running job has started, or when another one is due.
export function timeOf({ state_ms: at }) {
  return at > Date.now() ? `in ${duration((at - Date.now()) / 1000)}` : `${age(at)} ago`;
}

function details(job) {
  return [
    element(
      "dl",
      { class: "facts" },
      fact("State", job.state),
      job.state_ms === null ? null : fact(job.state === "running" ? "Started" : "Due", timeOf(job)),
      fact("Queue", isolated(job.queue)),
      fact("Realm", isolated(job.realm)),
      fact("Topic", isolated(job.topic)),
      fact("Publisher", publisherOf(job)),
      fact("Age", age(job.time_ms)),
      fact("Size", bytes(job.bytes)),
      job.attempts === null ? null : fact("Failed attempts", count(job.attempts)),
      job.worker === null ? null : fact("Worker", `session ${job.worker}`),
    ),
    ...(job.error ? [element("h3", {}, "Last error"), element("p", { class: "error" }, ...errorOf(job))] : []),
    element("h3", {}, "Arguments"),
    payload(job),
  ];
}

function showButtons(job) {
  $("job-repeat").hidden = !mayActIn(job?.realm) || !REPEATABLE.includes(job?.state);
  $("job-delete").hidden = !mayActIn(job?.realm) || !job;
}

function showGone() {
  showButtons(null);
  if (shown) patch($("job-details"), ...details({ ...shown, state: "finished or deleted", state_ms: null, worker: null }));
}

async function refresh(parameters, isStopped) {
  try {
    const job = await get("job", parameters);
    if (isStopped()) return;
    shown = job;
    patch($("job-details"), ...details(job));
    showButtons(job);
    setText($("job-note"), "");
  } catch (error) {
    if (isStopped()) return;
    if (error.status === 404) showGone();
    setText($("job-note"), error.status === 404 ? "This job has finished, or was deleted." : `Refresh failed: ${error.message}`);
  }
}

// Open the panel for the job that the view's parameters name, or close it if they name none.
export function showJob({ job, queue, in: realm } = {}) {
  stop();
  if (!job) return $("job").close();
  if (String(shown?.id) !== job || shown.queue !== queue) {
    shown = null;
    $("job-title").textContent = `Job ${job}`;
    showButtons(null);
    for (const part of ["job-details", "job-note"]) $(part).replaceChildren();
  }
  if (!$("job").open) $("job").showModal();
  stop = repeat((isStopped) => refresh({ realm, queue, job }, isStopped), REFRESH_MS);
}

function confirmChange(action, button, effect, success) {
  const { id, queue, realm } = shown;
  confirmAction({
    title: `${button}?`,
    lines: [element("p", {}, `Job ${id} of the queue `, isolated(queue), " in realm ", isolated(realm), ` ${effect}`)],
    button,
    async run() {
      await post(`jobs/${action}`, { realm, queue, jobs: id });
      if (shown?.id === id) $("job").close();
      return `Job ${id} ${success}`;
    },
  });
}

$("job").addEventListener("close", () => currentView().parameters.job && !$("job").open && changeView({ job: null, queue: null, in: null }));
$("job").addEventListener("click", ({ target }) => (target === $("job") || target === $("job-close")) && $("job").close());
$("job-repeat").addEventListener("click", () => confirmChange("repeat", "Run the job now", "becomes due now, and gets all its attempts again.", "is due now."));
$("job-delete").addEventListener("click", () => confirmChange("delete", "Delete the job", "is deleted for good. A worker that has it already is not interrupted.", "was deleted."));
