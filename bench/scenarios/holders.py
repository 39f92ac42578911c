"""Sessions that hold many objects of one kind, to measure the router's memory per object."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any, Final

from bench.rig.errors import BenchError
from tests.support.wampclient import ERROR, PUBLISH, REGISTER, SUBSCRIBE, ConnectionEndedError, Session

BATCH: Final = 500
EACH: Final = 10_000  # objects per session; this is wampha's limit for registrations
ANSWER_S: Final = 60.0

Request = Callable[[int], list[Any]]  # number -> a message without its request id


def subscription(number: int) -> list[Any]:
    """Return a request that subscribes to a unique topic."""
    return [SUBSCRIBE, {}, f"scenario.building{number % 1000}.sensor{number}"]


def wildcard(number: int) -> list[Any]:
    """Return a request that subscribes to a unique pattern: one sensor in all buildings."""
    return [SUBSCRIBE, {"match": "wildcard"}, f"scenario..sensor{number}"]


def registration(number: int) -> list[Any]:
    """Return a request that registers a unique procedure."""
    return [REGISTER, {}, f"scenario.building{number % 1000}.valve{number}"]


def retained(number: int) -> list[Any]:
    """Return a request that publishes a retained event of 100 bytes."""
    return [PUBLISH, {"acknowledge": True, "retain": True}, f"scenario.kept{number}", ["x" * 100]]


class Holders(ExitStack):
    """Sessions on one router, as a context manager that closes them."""

    def __init__(self, port: int) -> None:
        super().__init__()
        self._port: Final = port

    def hold(self, count: int, request: Request) -> None:
        """Send `count` requests in batches, and wait for all replies. Raises BenchError if one is refused."""
        for first in range(0, count, EACH):
            session = self.enter_context(Session(self._port, "rawsocket", "msgpack"))
            for batch in range(first, min(count, first + EACH), BATCH):
                self._ask(session, [request(number) for number in range(batch, min(count, batch + BATCH))])

    def _ask(self, session: Session, messages: list[list[Any]]) -> None:
        for _ in session.pipeline(*messages):
            try:
                answer = session.connection.receive(ANSWER_S)
            except (ConnectionEndedError, TimeoutError) as error:
                raise BenchError(f"after {session.requests} requests: {error}") from error
            if answer[0] == ERROR:
                raise BenchError(f"it refused {messages[0][2]} and the like: {answer[4]} {answer[5:]}")
