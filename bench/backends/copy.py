"""The process of one copy. It serves HTTP, and has an Autobahn session for each callee in its argument.

One process serves both systems, so a freeze or a busy machine hits them alike. It prints a line when it is ready, and
one for each lost session. It ends with its standard input.
"""

import asyncio
import contextlib
import json
import os
import sys
from typing import Any, Final

from autobahn.asyncio import rawsocket, wamp, websocket
from autobahn.wamp import types

_RESPONSE: Final = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
_FACTORIES: Final[dict[str, Any]] = {
    "websocket": lambda session, port: websocket.WampWebSocketClientFactory(session, url=f"ws://127.0.0.1:{port}/ws"),
    "rawsocket": lambda session, _: rawsocket.WampRawSocketClientFactory(session),
}


class Worker:
    """The capacity that one system may use. It sleeps in place of work, so the event loop stays free."""

    def __init__(self, slowdown: float, slots: int) -> None:
        self._slowdown: Final = slowdown
        self._slots: Final = asyncio.Semaphore(slots)

    async def work(self, seconds: float) -> None:
        async with self._slots:
            await asyncio.sleep(seconds * self._slowdown)

    async def serve_http(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer `GET /SECONDS`. A health check asks for `/`, and waits for no slot, like a ping."""
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            while True:
                if seconds := (await reader.readuntil(b"\r\n\r\n")).split()[1][1:]:
                    await self.work(float(seconds))
                writer.write(_RESPONSE)


async def _register(worker: Worker, realm: str, callee: dict[str, Any]) -> None:
    joined, port = asyncio.Event(), callee["port"]
    session: Any = wamp.ApplicationSession(types.ComponentConfig(realm))
    session.on("join", lambda *_: joined.set())
    session.on("leave", lambda *_: print("lost", flush=True))
    factory = _FACTORIES[callee["transport"]](lambda: session, port)
    await asyncio.get_running_loop().create_connection(factory, "127.0.0.1", port)
    await joined.wait()
    options = types.RegisterOptions(invoke="roundrobin", concurrency=callee["concurrency"])
    await session.register(worker.work, callee["procedure"], options)


async def _main(realm: str, callees: list[dict[str, Any]], slowdown: float, slots: int) -> None:
    server = await asyncio.start_server(Worker(slowdown, slots).serve_http, "127.0.0.1", 0)
    for callee in callees:
        await _register(Worker(slowdown, slots), realm, callee)
    print(server.sockets[0].getsockname()[1], flush=True)
    await asyncio.to_thread(sys.stdin.read)
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(_main(**json.loads(sys.argv[1])))
