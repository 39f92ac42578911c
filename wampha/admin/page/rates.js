// Computes rates per second from the counters in two successive reports of a node.
import { sum } from "./format.js";

const FAILING_SHARE = 0.05; // as in the alert WamphaCallsFailing
const FAILING_CALLS = 3; // fewer failures never cause a warning
const FAILING_WINDOW_S = 30;

const callCounts = new Map(); // node name -> its [uptime, calls, failed calls] in the window, oldest first
const previous = new Map(); // node name -> its last report and the rates computed for it

export function ratesOf(report) {
  const before = previous.get(report.name);
  const fresh = { report, rates: null };
  if (before) {
    const seconds = report.uptime_s - before.report.uptime_s;
    if (report.started_s === before.report.started_s && seconds < 0.2) return before.rates; // the same report again
    if (report.started_s === before.report.started_s) {
      const names = new Set([...Object.keys(report.counters), ...Object.keys(before.report.counters)]);
      fresh.rates = { busy: (report.turns.total_s - before.report.turns.total_s) / seconds };
      for (const name of names) {
        fresh.rates[name] = ((report.counters[name] || 0) - (before.report.counters[name] || 0)) / seconds;
      }
    }
  }
  previous.set(report.name, fresh);
  return fresh.rates;
}

// Return the share of the calls that failed in the last 30 seconds, or 0 if it is too small for a warning.
export function failingShare(nodes) {
  let [calls, failed] = [0, 0];
  for (const node of nodes) {
    if (!node.received) continue;
    const now = [node.uptime_s, node.received.CALL || 0, node.counters.calls_failed || 0];
    const earlier = (callCounts.get(node.name) ?? []).filter((each) => each.every((value, index) => value <= now[index])); // none after a restart
    const kept = earlier.filter(([at], index) => at > now[0] - FAILING_WINDOW_S || index === earlier.length - 1);
    callCounts.set(node.name, [...kept, now]);
    calls += now[1] - (kept[0] ?? now)[1];
    failed += now[2] - (kept[0] ?? now)[2];
  }
  return failed >= FAILING_CALLS && failed > calls * FAILING_SHARE ? Math.min(1, failed / calls) : 0;
}

export const rateOf = (node, name) => (node.rates ? node.rates[name] || 0 : null);

export function rateOfAll(nodes, name) {
  const known = nodes.map((node) => rateOf(node, name)).filter((value) => value !== null);
  return known.length ? sum(known) : null;
}
