// Sends requests to the node that serves the dashboard. The login's token stays in this tab, and is never a cookie.
const TIMEOUT_MS = 10000;
const TOKEN = "wampha-token";
let search = new AbortController(); // aborts the latest request for a list

// Return the signal that aborts a request. A new search aborts the previous one, so that the node stops working on it.
function signalFor(parameters) {
  if (!("search" in parameters)) return AbortSignal.timeout(TIMEOUT_MS);
  search.abort();
  const current = (search = new AbortController());
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  timeout.addEventListener("abort", () => current.abort(timeout.reason));
  return current.signal;
}

export const hasToken = () => TOKEN in sessionStorage;

export function setToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
}

// The error for a request that the node has not answered. The request may have reached it anyway.
export class NoAnswer extends Error {
  constructor(method, cause) {
    super(`The node did not answer (${cause}).${method === "POST" ? " The request may still have taken effect." : ""}`);
  }
}

async function exchange(url, options) {
  try {
    const response = await fetch(url, options);
    return { response, text: await response.text() };
  } catch (error) {
    throw new NoAnswer(options.method, error.name === "TimeoutError" ? `after ${TIMEOUT_MS / 1000} s` : "no connection");
  }
}

// Return the response's JSON or text. Throws NoAnswer, or an Error with the node's message and the HTTP `status` if it refuses.
async function request(method, path, parameters, body) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value || value === 0)));
  const token = sessionStorage.getItem(TOKEN);
  // `Authorization` would replace the credentials that the browser sends to a proxy with Basic authentication.
  const headers = { ...(token && { "Wampha-Token": token }), ...(body && { "Content-Type": "application/json" }) };
  const { response, text } = await exchange(query ? `${path}?${query}` : path, { method, headers, body, cache: "no-store", signal: signalFor(parameters) });
  if (response.status === 401) dispatchEvent(new Event("login-ended"));
  const type = response.headers.get("Content-Type") ?? "";
  const isFromProxy = response.status >= 500 && !(text && type.startsWith("text/plain")); // the node's errors are plain text
  if (isFromProxy) throw new NoAnswer(method, `status ${response.status} from a proxy`);
  if (!response.ok) throw Object.assign(new Error(text.trim()), { status: response.status });
  return type === "application/json" ? JSON.parse(text) : text;
}

export const get = (path, parameters = {}) => request("GET", path, parameters);
export const post = (path, parameters = {}, body = undefined) => request("POST", path, parameters, body);

// Call `refresh` now, and again `ms` after each call has finished, but not in a hidden tab. Return a function to stop.
export function repeat(refresh, ms) {
  let timer = null;
  let stopped = false;
  async function run() {
    if (!document.hidden) await refresh(() => stopped);
    if (!stopped) timer = setTimeout(run, ms);
  }
  run();
  return () => {
    stopped = true;
    clearTimeout(timer);
  };
}
