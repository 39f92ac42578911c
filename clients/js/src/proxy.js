// HTTP proxies for Node.js, whose version 20 has no support for them.
import http from "node:http";
import { BlockList, isIP } from "node:net";
import tls from "node:tls";
import { urlToHttpOptions } from "node:url";

const LOOPBACK = ["localhost", "127.0.0.0/8", "::1", "::ffff:127.0.0.0/104"];
const variable = (name) => process.env[name] ?? process.env[name.toUpperCase()];

/** Return the options for a request to a proxy, or undefined if this is no HTTP URL. */
function parse(text) {
  try {
    const proxy = urlToHttpOptions(new URL(text.includes("://") ? text : `http://${text}`));
    return proxy.protocol === "http:" ? proxy : undefined;
  } catch {
    return undefined;
  }
}

const withoutBrackets = (host) => host.replace(/^\[|\]$/g, "");
const portOf = (url) => url.port || (url.protocol === "wss:" ? 443 : 80);

/** Return the length of a network's prefix, from a text such as 16 or 255.255.0.0. Return NaN if it is invalid. */
function prefixLength(text) {
  if (isIP(text) !== 4) return /^\d+$/.test(text) ? Number(text) : NaN;
  const bits = text.split(".").map((byte) => Number(byte).toString(2).padStart(8, "0")).join("");
  return /^1*0*$/.test(bits) ? bits.lastIndexOf("1") + 1 : NaN;
}

function isInNetwork(host, network) {
  const version = isIP(host);
  const lengthMax = version === 4 ? 32 : 128;
  const [address, mask] = withoutBrackets(network).split("/");
  const length = mask === undefined ? lengthMax : prefixLength(mask);
  const isComparable = version !== 0 && isIP(address) === version && length <= lengthMax;
  if (!isComparable) return false;
  const list = new BlockList();
  list.addSubnet(address, length, `ipv${version}`);
  return list.check(host, `ipv${version}`);
}

/** Return true if the NO_PROXY entry is the host, its domain, its network, or `*`. */
function matches(entry, host) {
  const name = entry.replace(/^\*?\.*/, "").replace(/\.+$/, "");
  return !name || `.${host}`.endsWith(`.${name}`.replace(/:$/, "")) || isInNetwork(host, entry);
}

/** Return true if the URL's host is a loopback host or matches NO_PROXY. */
function isDirect(url) {
  const host = withoutBrackets(url.hostname).replace(/\.+$/, "");
  const port = new RegExp(`:${portOf(url)}$`);
  const exceptions = (variable("no_proxy") ?? "").toLowerCase().split(/[\s,]+/).filter(Boolean);
  return [...LOOPBACK, ...exceptions].some((entry) => matches(entry, host) || matches(entry.replace(port, ""), host));
}

function fromEnvironment(url) {
  const { protocol } = url;
  if (isDirect(url)) return undefined;
  // A proxy can read a login without TLS. So that needs the same consent as for Node.js's own clients.
  if (protocol === "ws:" && process.env.NODE_USE_ENV_PROXY !== "1") return undefined;
  return parse(variable("https_proxy") || (protocol === "ws:" && variable("http_proxy")));
}

/**
 * One client's choice between a direct connection and a proxy. The environment's proxy may be meant for other servers.
 * So it only gets every second round through the URLs, and none after a direct connection has worked.
 */
export class Route {
  #given;
  #usesEnvironment;
  #round; // attempts
  #attempts = 0;

  constructor(proxy, round) {
    this.#given = parse(proxy);
    this.#usesEnvironment = proxy !== false;
    this.#round = round;
    if (proxy && !this.#given) console.warn("Write `proxy` like http://proxy.example.com:3128. The client ignores it.");
  }

  /** Return the proxy for the next attempt, if any. */
  next(url) {
    const isDue = Math.floor(this.#attempts++ / this.#round) % 2 === 1;
    return this.#given ?? (isDue && this.#usesEnvironment ? fromEnvironment(url) : undefined);
  }

  worked(proxy) {
    this.#usesEnvironment &&= Boolean(proxy);
    this.#attempts = this.#round;
  }
}

/** Connect to a WebSocket URL through a proxy (RFC 9110, section 9.3.6). Return a function that gives up. */
export function tunnel({ hostname, port, auth }, url, done) {
  const isSecure = url.protocol === "wss:";
  const path = `${url.hostname}:${portOf(url)}`;
  const headers = { host: path, ...(auth && { "proxy-authorization": `Basic ${Buffer.from(auth).toString("base64")}` }) };
  const fail = (reason) => done(new Error(`The proxy ${hostname} failed: ${reason}`));
  const request = http.request({ hostname, port, method: "CONNECT", path, headers, agent: false });
  request.on("error", (error) => fail(error.message || error.code));
  request.on("connect", ({ statusCode }, socket) => {
    if (statusCode >= 300) {
      socket.destroy();
      return fail(`HTTP ${statusCode}`);
    }
    const host = withoutBrackets(url.hostname);
    done(null, isSecure ? tls.connect({ socket, host, servername: isIP(host) ? "" : host }) : socket);
  });
  request.end();
  return () => request.destroy();
}
