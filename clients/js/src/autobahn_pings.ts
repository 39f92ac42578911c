// WebSocket pings within an upload. The heartbeat's own call waits behind all data, so only their answers show progress.

const PING_BYTES = 8192; // sent between two pings

/** The used members of a WebSocket of the package `ws`. */
export interface PingingSocket {
  send(data: string | Uint8Array, options?: { binary: boolean; fin: boolean }): void;
  ping(): void;
}

/** Let the socket send each later message in fragments, with pings between them. */
export function pingBetweenFragments(socket: PingingSocket): void {
  const send = socket.send.bind(socket);
  let unpingedBytes = 0;
  socket.send = (payload) => {
    const binary = typeof payload !== "string";
    const data: Uint8Array = (globalThis as any).Buffer.from(payload);
    for (let start = 0; start < data.length; start += PING_BYTES) {
      const fragment = data.subarray(start, start + PING_BYTES);
      send(fragment, { binary, fin: start + PING_BYTES >= data.length });
      unpingedBytes += fragment.length;
      if (unpingedBytes < PING_BYTES) continue;
      unpingedBytes = 0;
      socket.ping();
    }
  };
}
