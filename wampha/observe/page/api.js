// Sends requests to the node that serves the dashboard.
const TIMEOUT_MS = 10000;

// Fetch a route's JSON. Throws an Error with the node's message if the request fails.
export async function get(path, parameters = {}) {
  const query = String(new URLSearchParams(parameters));
  const response = await fetch(query ? `${path}?${query}` : path, { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(await response.text());
  return response.json();
}
