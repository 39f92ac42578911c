"""The service's own publisher and authenticator. They reconnect at once."""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections.abc import Sequence
from typing import Final

from tests.chaos.nodes import HostNode
from tests.clients.deployment import AUTHENTICATOR
from tests.support.wampclient import AnsweredError, ConnectionEndedError, Session

TICK: Final = "com.example.tick"
FILM: Final = "com.example.film"
PICTURE: Final = "x" * 100_000
TICK_S: Final = 0.1
AGAIN_S: Final = 0.02
LOST: Final = (OSError, ConnectionEndedError, AnsweredError)  # a time-out is an OSError


class Ticker(threading.Thread):
    """A publisher of ten numbers a second, on a node's own host. It prefers the last running node."""

    def __init__(self, nodes: Sequence[HostNode]) -> None:
        super().__init__(name="ticker", daemon=True)
        self.published: Final[list[float]] = []  # when each number was acknowledged
        self.quiet: Final = threading.Event()  # while it is set, nothing is published
        self._nodes: Final = nodes
        self._ended: Final = threading.Event()

    def show_film(self, pictures: int, over_s: float) -> None:
        """Publish `pictures` events of 100 kB each, evenly over `over_s`."""
        with self._nodes[-1].session() as session:
            began = time.monotonic()
            for number in range(pictures):
                session.publish(FILM, [number, PICTURE])
                time.sleep(max(0.0, began + over_s * (number + 1) / pictures - time.monotonic()))

    def end(self) -> None:
        """Stop the thread and wait for it."""
        self._ended.set()
        self.join()

    def run(self) -> None:
        """Publish until stopped."""
        while not self._ended.is_set():
            for node in reversed(self._nodes):
                try:
                    with node.session() as session:
                        self._publish(session)
                except LOST:
                    pass
            self._ended.wait(AGAIN_S)

    def _publish(self, session: Session) -> None:
        while not self._ended.wait(TICK_S):
            if not self.quiet.is_set():
                session.publish(TICK, [len(self.published)])
                self.published.append(time.monotonic())


class Authenticator(threading.Thread):
    """An authenticator that admits every client with a ticket, while its own session lasts."""

    def __init__(self, node: HostNode) -> None:
        """Connect, and wait until the procedure is registered."""
        super().__init__(name="authenticator", daemon=True)
        self._session: Final = node.session()
        self._session.register(AUTHENTICATOR)
        self.start()

    def run(self) -> None:
        """Answer until the session is lost."""
        with self._session, contextlib.suppress(*LOST):
            while True:
                self._session.answer_invocation(["anonymous"], timeout_s=3600)

    def end(self) -> None:
        """Disconnect without GOODBYE."""
        with contextlib.suppress(OSError):
            self._session.connection.socket.shutdown(socket.SHUT_RDWR)
        self.join()
