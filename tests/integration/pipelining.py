"""Helpers for tests whose clients send requests without waiting for the answers."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from threading import Event
from typing import Any, Final

from tests.support.nodes import NodeProcess
from tests.support.wampclient import CALL, EVENT, INVOCATION, PUBLISH, REGISTER, SUBSCRIBE, Session

OWN: Final = {"exclude_me": False}
POLL_S: Final = 0.05  # delays only the end of a thread


def fresh() -> str:
    """Return a URI that nothing else uses."""
    return f"test.n{uuid.uuid4().hex}"


def counted(nodes: Iterable[NodeProcess], counter: str) -> int:
    """Return the sum of a counter over these nodes."""
    return sum(node.status()["counters"].get(counter, 0) for node in nodes)


def arrivals(session: Session) -> Iterator[list[Any]]:
    """Yield the session's messages in the order of their arrival. Raises TimeoutError if they stop."""
    while True:
        yield session.inbox.popleft() if session.inbox else session.connection.receive()


def check_four_steps(session: Session) -> None:
    """Subscribe, publish, register and call in one write, and check that the event and the call arrive."""
    uri = fresh()
    subscribe, _, register, call = session.pipeline(
        [SUBSCRIBE, {}, uri], [PUBLISH, OWN, uri, [uri]], [REGISTER, {}, uri], [CALL, {}, uri, [uri]]
    )
    subscription, registration = session.answer(subscribe)[2], session.answer(register)[2]
    event = next(arrivals(session))
    assert (event[0], event[1], event[-1]) == (EVENT, subscription, [uri]), event
    invocation = session.answer_invocation()
    assert (invocation[0], invocation[2]) == (INVOCATION, registration)
    assert session.answer(call)[3] == [uri]


@contextmanager
def reacting(session: Session, react: Callable[[list[Any]], None]) -> Iterator[None]:
    """Pass the session's messages to `react` in a thread, during the `with` block."""
    over = Event()

    def read() -> None:
        while not over.is_set():
            message = None
            with suppress(TimeoutError):
                message = session.inbox.popleft() if session.inbox else session.connection.receive(POLL_S)
            if message is not None:
                react(message)

    with ThreadPoolExecutor(1) as pool:
        reading = pool.submit(read)
        try:
            yield
        finally:
            over.set()
            reading.result()
