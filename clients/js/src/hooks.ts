import type { Hooks } from "./types.js";

/** Runs `proceed` inside the application's hooks. */
export type Around = (subject: any, proceed: () => any) => any;

/** The facts that a span needs beyond its request, call or event. */
export interface Place {
  readonly url?: string; // of the latest connection
  readonly authid?: string;
  readonly pattern?: string; // the URI with which the handler was registered or subscribed
}

/** The key of a subject's `Place`. It is global, because the module for OpenTelemetry is a bundle of its own. */
export const PLACE = Symbol.for("wampha.place");

/** Return hooks that first give their subject its place. */
export function placed(around: Around | undefined, place: () => Place): Around | undefined {
  if (!around) return undefined;
  return (subject, proceed) => {
    Reflect.defineProperty(subject, PLACE, { value: place() }); // a repeated event keeps its first place
    return around(subject, proceed);
  };
}

/** Combine the hooks with this name. The first is the outermost. Return undefined if there is none. */
export function combine(hooks: readonly Hooks[], name: keyof Hooks): Around | undefined {
  const nest = (inner: Around | undefined, each: Hooks): Around | undefined => {
    if (typeof each?.[name] !== "function") return inner;
    return async (subject, proceed) => each[name]!(subject, async () => (inner ? inner(subject, proceed) : proceed()));
  };
  return hooks.reduceRight(nest, undefined);
}
