// The order in which Node.js tries the addresses of a name.
import dns from "node:dns";
import net from "node:net";

const PATIENCE = [1, 4, 8]; // multiples of the time that Node.js gives each address but the last

/** One client's used addresses. They come last, because the machine of a hung node still accepts connections. */
export class Rotation {
  #used = new Map(); // URL -> addresses, oldest first
  #tried = new Map(); // URL -> addresses, since the last session
  #attempts = new Map(); // URL -> number of connections, since the last session
  #shuffle;

  constructor(shuffle) {
    this.#shuffle = shuffle;
  }

  /**
   * Forget the used addresses when a session has begun, or clients with the same past would all choose the same one.
   * With `shuffle`, the latest address stays last. Without it, the first address may be the preferred one.
   */
  reset() {
    this.#tried.clear();
    this.#attempts.clear();
    for (const [url, used] of this.#used) this.#used.set(url, this.#shuffle ? used.slice(-1) : []);
  }

  tried(url) {
    return this.#tried.get(url) ?? [];
  }

  noteTried(url, address) {
    this.#tried.set(url, [...new Set([...this.tried(url), address])].sort());
  }

  noteUsed(url, address) {
    const others = (this.#used.get(url) ?? []).filter((each) => each !== address);
    this.#used.set(url, [...others, address]);
  }

  /** Return the next connection's options. Node.js ends one attempt before the next, so a far client needs more time for each address. */
  nextOptions(url) {
    const attempts = this.#attempts.get(url) ?? 0;
    this.#attempts.set(url, attempts + 1);
    const usualMs = net.getDefaultAutoSelectFamilyAttemptTimeout?.() ?? 250;
    return { lookup: this.#lookupFor(url), autoSelectFamilyAttemptTimeout: usualMs * PATIENCE[attempts % PATIENCE.length] };
  }

  /** Return a replacement for `dns.lookup`. */
  #lookupFor(url) {
    return (name, options, done) =>
      dns.lookup(name, options, (error, found, family) => done(error, Array.isArray(found) ? this.#arrange(url, found) : found, family));
  }

  /** Sort the result of a lookup. The system's preference for IPv6 or IPv4 stays. */
  #arrange(url, found) {
    const isCurrent = (each) => found.some(({ address }) => address === each);
    this.#tried.set(url, this.tried(url).filter(isCurrent));
    const used = (this.#used.get(url) ?? []).filter(isCurrent);
    this.#used.set(url, used);
    const ranked = found.map((entry) => ({
      entry,
      family: entry.family === found[0].family ? 0 : 1,
      lastUse: used.indexOf(entry.address),
      lot: this.#shuffle ? Math.random() : 0,
    }));
    ranked.sort((a, b) => a.family - b.family || a.lastUse - b.lastUse || a.lot - b.lot);
    return ranked.map(({ entry }) => entry);
  }
}
