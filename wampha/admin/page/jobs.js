// Shows the job queues, and their jobs by state.
import { age, badge, bytes, count, element, isolated, joinNames, sum } from "./format.js";
import { errorOf, publisherOf, timeOf } from "./job.js";
import { largestUsersCard } from "./largest.js";
import { login } from "./login.js";
import { tableCard } from "./table.js";
import { currentView, linkTo } from "./views.js";

const SAMPLE = 10; // unfinished jobs of each state, unless the view has only one state
const PROBLEMS = { jobs_without_worker: "no worker", job_queue_stalled: "finishes none", job_queue_full: "nearly full" };

const link = (changes, text) => element("a", { href: linkTo("jobs", { ...currentView().parameters, ...changes }) }, text);
const hasStates = (queue) => Number.isInteger(queue.running);
const oldestMs = (queue) => (hasStates(queue) ? queue.oldest_due_ms : queue.oldest_ms);
const countOf = (queue, state) => (state === "waiting" ? queue.waiting - queue.running - queue.repeating - queue.delayed : queue[state]);

function stateColumn(name, state, hint) {
  function value(queue) {
    if (state !== "failed" && !hasStates(queue)) return state === "waiting" ? `≤ ${count(queue.waiting)}` : "?";
    const number = Math.max(0, countOf(queue, state));
    const shown = number ? link({ state, search: queue.name, realm: queue.realm }, count(number)) : "0";
    return element("span", { class: number && ["failed", "repeating"].includes(state) ? "marked" : undefined }, shown);
  }
  return { name, hint, number: true, value };
}

const REALM = { name: "Realm", value: (row) => isolated(row.realm) };
const QUEUES = [
  { name: "Queue", value: (row) => [isolated(row.name), Object.hasOwn(PROBLEMS, row.problem) ? badge(PROBLEMS[row.problem], "warn") : null] },
  REALM,
  stateColumn("Waiting", "waiting", "The jobs that are due, and wait for a free worker"),
  stateColumn("Delayed", "delayed", "The jobs whose delay has not ended"),
  stateColumn("Running", "running", "The jobs that a worker has now"),
  stateColumn("Repeating", "repeating", "The jobs that wait for a further attempt"),
  stateColumn("Failed", "failed", "The jobs that wait for an operator"),
  { name: "Oldest", number: true, hint: "The longest time for which a job has been due", value: (row) => (oldestMs(row) === null ? "–" : age(oldestMs(row))) },
  { name: "Size", number: true, value: (row) => bytes(row.bytes) },
  { name: "Limit", number: true, value: (row) => (row.bytes_max ? bytes(row.bytes_max) : badge("not configured", "warn")) },
];
const JOB = [
  { name: "Job", class: "id", value: (row) => (login.operator ? link({ job: row.id, queue: row.queue, in: row.realm }, row.id) : String(row.id)) },
  { name: "Queue", value: (row) => [isolated(row.queue), element("small", { class: "key" }, isolated(row.realm))] },
  { name: "Topic", value: (row) => element("code", {}, isolated(row.topic)) },
  { name: "Publisher", value: publisherOf },
];
const ERROR = { name: "Last error", class: "cause", value: errorOf };
const FAILURES = { name: "Failures", number: true, hint: "The attempts that have failed", value: (row) => count(row.attempts) };
const AGE = { name: "Age", number: true, value: (row) => age(row.time_ms) };
const time = (name) => ({ name, number: true, value: timeOf });
const STATES = {
  failed: { title: "Newest failed jobs", columns: [...JOB, ERROR, AGE] },
  repeating: { title: "Repeating jobs", columns: [...JOB, ERROR, FAILURES, time("Due")] },
  running: { title: "Running jobs", columns: [...JOB, ERROR, FAILURES, time("Started")] },
  waiting: { title: "Waiting jobs", columns: [...JOB, AGE] },
  delayed: { title: "Delayed jobs", columns: [...JOB, time("Due")] },
  unknown: { title: "Jobs in an unknown state", columns: [...JOB, AGE] },
};

// Return the card with the jobs in one state, or null if it would be empty and was not asked for.
function jobsCard(found, state) {
  const chosen = currentView().parameters.state;
  const listed = state === "failed" ? found.failed : (found.unfinished ?? []).filter((job) => job.state === state);
  if (!listed.length && state !== chosen) return null;
  const rows = chosen || state === "failed" ? listed : listed.slice(0, SAMPLE);
  const total = sum(found.jobs.map((queue) => (state === "unknown" ? !hasStates(queue) && queue.waiting : (state === "failed" || hasStates(queue)) && countOf(queue, state))));
  const more = total > rows.length ? `These are ${count(rows.length)} of ${count(total)}.` : null;
  return tableCard({ id: `${state}-jobs`, ...STATES[state], rows, none: "None found.", more });
}

function summary(found, shown) {
  const more = found.count > shown ? `; showing ${count(shown)}, use the search to find others` : "";
  const unknown = found.missing.length ? ` Some states are unknown, because ${joinNames(found.missing)} did not answer.` : "";
  return `${count(found.count)} in total${more}.${unknown}`;
}

export const JOBS = {
  title: "Jobs",
  path: "jobs",
  hint: "Search queues",
  rows: (found) => found.jobs,
  summary,
  cards: (found) => [
    tableCard({ id: "job-queues", title: "Queues", columns: QUEUES, rows: found.jobs, none: "No job queues found." }),
    largestUsersCard(found),
    ...Object.keys(STATES).map((state) => jobsCard(found, state)),
  ],
};
