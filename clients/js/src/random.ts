// Random values, also for a runtime without the Web Crypto API, such as React Native.

let weakKeys = 0;

/** Return a key for a publication. It must be unique, but is no secret: the router compares only one publisher's keys. */
export function randomKey(): string {
  const words = globalThis.crypto?.getRandomValues?.(new Uint32Array(4));
  if (words) return words.join("-");
  return [Date.now(), ++weakKeys, Math.random(), Math.random()].map((each) => each.toString(36)).join("-");
}

/** Return a command's correlation data. A device that could guess it could answer in place of another. */
export function randomCorrelation(): Uint8Array {
  const bytes = globalThis.crypto?.getRandomValues?.(new Uint8Array(16));
  if (!bytes) throw new TypeError("`request` needs `crypto.getRandomValues`. Install a polyfill.");
  return bytes;
}
