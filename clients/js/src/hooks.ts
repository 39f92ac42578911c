import type { Hooks } from "./types.js";

/** Runs `proceed` inside the application's hooks. */
export type Around = (subject: any, proceed: () => any) => any;

/** The key of a subject's latest URL. It is global, because the module for OpenTelemetry is a bundle of its own. */
export const SERVER_URL = Symbol.for("wampha.serverUrl");

/** Return hooks that first give their subject the URL of the latest connection. */
export function withUrl(around: Around | undefined, url: () => string | undefined): Around | undefined {
  if (!around) return undefined;
  return (subject, proceed) => {
    Reflect.defineProperty(subject, SERVER_URL, { value: url() }); // a repeated event keeps its first URL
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
