// Stop repeating work that ends the backends that run it.
import { CANCELED, WampError } from "./values.js";

export const LOST_CALLEES_MAX = 3;

/** Return how many callees have failed while they ran a call. It is 0 with `limit_repeats: false`. */
export function lostCallees(error: unknown): number {
  if (!(error instanceof WampError) || error.uri !== CANCELED) return 0;
  const count = error.kwargs.lost_callees;
  return Number.isInteger(count) ? count : 0;
}

export function tooManyLosses(procedure: string, count: number): WampError {
  const text =
    `${count} callees were lost while they ran this call of ${procedure}. ` +
    "Check if the call crashes its callees, or if a deployment ends them without a drain.";
  return new WampError(CANCELED, [text], { outcome: "unknown", lost_callees: count });
}
