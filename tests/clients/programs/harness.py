"""Communication between the Python client programs and the test that starts them.

Each program has the arguments LIBRARY TRANSPORT SERIALIZER URL NAME [TICKET].
"""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

library, transport, serializer, url, name, *ticket = sys.argv[1:]
DOUBLE, TICK, FILM = f"com.example.double.{name}", "com.example.tick", "com.example.film"


def tell(*words: object) -> None:
    """Print one line atomically, from any thread. The test parses only these lines."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def read_slowly(number: int, _picture: str) -> None:
    time.sleep(0.2)
    tell("read", number)


async def use_autobahn(session: Any) -> None:
    """Register and subscribe on a new session of Autobahn|Python."""

    async def tick(number: int) -> None:
        tell("answered", await session.call(DOUBLE, number) // 2)

    await session.register(lambda number: 2 * number, DOUBLE)
    await session.subscribe(tick, TICK)
    await session.subscribe(read_slowly, FILM)
    tell("joined")


def on_again(do: Callable[[], object], end: Callable[[], object] = lambda: os._exit(0)) -> None:
    """In a separate thread, call `do` for each input line `again`, and `end` when standard input closes."""

    def listen() -> None:
        for line in sys.stdin:
            if line.strip() == "again":
                do()
        end()

    threading.Thread(target=listen, daemon=True).start()
