"""Communication between the Python client programs and the test that starts them."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable


def tell(*words: object) -> None:
    """Print one line atomically, from any thread. The test parses only these lines."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def on_again(do: Callable[[], object], end: Callable[[], object] = lambda: os._exit(0)) -> None:
    """In a separate thread, call `do` for each input line `again`, and `end` when standard input closes."""

    def listen() -> None:
        for line in sys.stdin:
            if line.strip() == "again":
                do()
        end()

    threading.Thread(target=listen, daemon=True).start()
