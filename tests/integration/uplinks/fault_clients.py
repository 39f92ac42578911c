"""The clients of the random run: each works in a thread, and logs in again whenever its session ends."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from tests.integration.uplinks.streams import Stream
from tests.support.sites import Site
from tests.support.wampclient import CALL, INVOCATION, PUBLISH, YIELD, AnsweredError, ConnectionEndedError, Session

ANSWER_S: Final = 60.0  # a call without an answer in this time stays unanswered
FILLER: Final = "x" * 300
_PAUSE_S: Final = 0.04
_AT_ONCE: Final = 300  # publications of a burst


class Publisher:
    """Publishes growing numbers on a stream. An event whose answer was lost may or may not exist."""

    def __init__(self, stream: Stream) -> None:
        self.acknowledged: Final[list[int]] = []
        self.refused: Final[dict[int, str]] = {}  # number -> the error's URI
        self.last = 0  # the highest number sent
        self.burst = 0  # events to send without a pause
        self.filler = FILLER  # each event's second argument
        self._topic: Final = stream.topic

    @property
    def answered(self) -> int:
        """The highest number with an answer."""
        return max([0, *self.acknowledged[-1:], *self.refused.copy()])

    def work(self, session: Session) -> None:
        count = min(self.burst, _AT_ONCE) or 1
        self.burst = max(self.burst - count, 0)
        self.send(session, count)
        if not self.burst:
            time.sleep(_PAUSE_S)

    def send(self, session: Session, count: int) -> None:
        numbers = range(self.last + 1, self.last + 1 + count)
        self.last += count
        requests = session.pipeline(*([PUBLISH, {"acknowledge": True}, self._topic, [n, self.filler]] for n in numbers))
        for number, request in zip(numbers, requests, strict=True):
            try:
                session.answer(request, ANSWER_S)
            except AnsweredError as error:
                self.refused[number] = error.uri
            else:
                self.acknowledged.append(number)


class Calls:
    """Numbered calls in one direction, with their callee."""

    def __init__(self, called: str, procedure: str) -> None:
        self.runs: Final = Counter[int]()  # number of a call -> how often it has run
        self.outcomes: Final = Counter[str]()
        self._called: Final = called
        self._procedure: Final = procedure
        self._number = 0

    def call(self, session: Session) -> None:
        self._number += 1
        request = session.start(CALL, {}, self._called, [self._number])
        try:
            result = session.answer(request, ANSWER_S)
            self.outcomes["result" if result[3] == [self._number] else "wrong result"] += 1
        except AnsweredError as error:
            self.outcomes[error.uri] += 1
        except TimeoutError:
            self.outcomes["unanswered"] += 1
        time.sleep(_PAUSE_S)

    def register(self, session: Session) -> None:
        session.register(self._procedure, force_reregister=True)

    def serve(self, session: Session) -> None:
        with suppress(TimeoutError):
            invocation = session.next(INVOCATION, 0.5)
            self.runs[invocation[4][0]] += 1
            time.sleep(_PAUSE_S)  # so that faults meet running calls
            session.connection.send([YIELD, invocation[1], {}, invocation[4]])


@contextmanager
def working(
    site: Site, work: Callable[[Session], None], prepare: Callable[[Session], None] = lambda _: None
) -> Iterator[None]:
    """Repeat `work` during the block. A bug in the thread fails the test through pytest's hook."""
    is_over = threading.Event()

    def run() -> None:
        while not is_over.wait(0.1):
            # IndexError: no node of the site runs.
            with suppress(OSError, ConnectionEndedError, AnsweredError, IndexError), site.session() as session:
                prepare(session)
                while not is_over.is_set():
                    work(session)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
