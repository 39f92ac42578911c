// Computes rates per second from the counters in two successive reports of a node.
import { sum } from "./format.js";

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

export const rateOf = (node, name) => (node.rates ? node.rates[name] || 0 : null);

export function rateOfAll(nodes, name) {
  const known = nodes.map((node) => rateOf(node, name)).filter((value) => value !== null);
  return known.length ? sum(known) : null;
}
