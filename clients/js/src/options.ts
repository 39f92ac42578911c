import type { Host } from "./host.js";
import type { Kwargs } from "./types.js";

type Type = "any" | "boolean" | "function" | "number" | "object" | "signal" | "string" | "number[]" | "object[]" | "string[]";

const RECEIVER_LIST = /^(el+[ie]g|exclud(?!e_?me$))/i; // also a misspelt one

/**
 * Return the usable options, and warn of those that are unknown or have another type.
 * Throws a TypeError instead for a publication's receiver list, because ignoring it would expose the event.
 * With `isStrict`, it throws for any such option.
 */
export function readOptions<T extends object>(options: T, types: Record<string, Type>, host: Pick<Host, "warn">, isStrict = false): T {
  const [given, usable]: Kwargs[] = [Object(options), {}];
  const reject = (name: string, problem: string) => {
    if (isStrict || (types.eligible && RECEIVER_LIST.test(name))) throw new TypeError(problem);
    host.warn(`${problem} The client ignores it.`);
  };
  if (typeof options !== "object") reject("", "The argument `options` must be an object.");
  else {
    const unknown = Object.keys(given).filter((name) => !Object.hasOwn(types, name) && given[name] !== undefined);
    for (const name of unknown) reject(name, `\`${name}\` is no option here. Use ${Object.keys(types).join(", ")}.`);
  }
  for (const [name, type] of Object.entries(types)) {
    const value = type === "number" && given[name] != null ? Number(given[name]) : given[name];
    if (hasType(value, type)) usable[name] = value;
    else reject(name, `\`${name}\` must have the type ${type}.`);
  }
  return usable as T;
}

function hasType(value: unknown, type: Type): boolean {
  if (value === undefined || type === "any") return true;
  if (type === "signal") return value === null || typeof (value as AbortSignal).addEventListener === "function";
  if (type.endsWith("[]")) return Array.isArray(value) && value.every((each) => `${typeof each}[]` === type);
  return value === null || type === "boolean" || typeof value === type; // a boolean may be any truthy or falsy value
}

/** Copy checked options under WAMP's names. Each is a list or a boolean. */
export function inSnakeCase(options: object): Kwargs {
  const given = Object.entries(options).filter(([, value]) => value !== undefined);
  const snake = (name: string) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
  return Object.fromEntries(given.map(([name, value]) => [snake(name), Array.isArray(value) ? [...value] : Boolean(value)]));
}
