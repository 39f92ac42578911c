"""Threads that repeat one operation during a fault, to measure what stalls and for how long.

Each probe is a context manager. Its results are complete after the `with` block.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from typing import Any, ClassVar, Final, Protocol

from tests.support.wampclient import (
    CALL,
    ERROR,
    GOODBYE,
    INVOCATION,
    PUBLISH,
    PUBLISHED,
    RESULT,
    SUBSCRIBED,
    AnsweredError,
    ConnectionEndedError,
    Session,
)

_numbers: Final = itertools.count()
LATE_S: Final = 10.0  # timeout for messages sent before the end


class Place(Protocol):
    """A connection target: a node, or one of its workers."""

    name: str

    def session(self, transport: str = ..., serializer: str = ...) -> Session:
        """Open a session."""


class Probe:
    """A thread that works until it is stopped. Leaving the `with` block raises any error from the thread."""

    def __init__(self) -> None:
        self._stopping: Final = threading.Event()
        self._failure: BaseException | None = None
        self._threads: Final = [threading.Thread(target=self._guarded, args=(work,)) for work in self._work()]

    def _work(self) -> list[Any]:
        raise NotImplementedError

    def _guarded(self, work: Any) -> None:
        try:
            work()
        except BaseException as failure:
            self._failure = failure

    def __enter__(self) -> Any:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()
        self._close()
        if self._failure and kind is None:
            raise self._failure

    def _close(self) -> None:
        raise NotImplementedError


class Acknowledgements(Probe):
    """A probe that subscribes to new topics on a node, and waits for each SUBSCRIBED."""

    PAUSE_S: ClassVar = 0.005  # the resolution of the measurement

    def __init__(self, node: Place) -> None:
        self.acknowledged: Final[list[tuple[float, float]]] = []  # (asked, SUBSCRIBED)
        self.refused: Final[list[tuple[float, float, str]]] = []  # (asked, answered, URI)
        self.ended: float | None = None  # when the router ended the session
        self._session: Final = node.session()
        self._stem: Final = f"test.fresh{next(_numbers)}"
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._subscribe]

    def _subscribe(self) -> None:
        for number in itertools.count():
            if self._stopping.wait(self.PAUSE_S):
                return
            asked = time.monotonic()
            try:
                message = self._session.ask(32, {}, f"{self._stem}.{number}")
            except AnsweredError as refusal:
                self.refused.append((asked, time.monotonic(), refusal.uri))
            except (ConnectionEndedError, OSError):
                self.ended = time.monotonic()
                return
            else:
                assert message[0] == SUBSCRIBED
                self.acknowledged.append((asked, time.monotonic()))
                self._session.unsubscribe(message[2])

    def _close(self) -> None:
        self._session.close()

    def stall_s(self, since: float) -> float:
        """Return the longest time that a subscription waited after `since`."""
        return max((end - max(asked, since) for asked, end in self.acknowledged if end > since), default=float("inf"))

    def last_before_stall(self, since: float) -> float:
        """Return the time at which the longest wait after `since` ended."""
        return max((end - max(asked, since), end) for asked, end in self.acknowledged if end > since)[1]


class Stream(Probe):
    """Numbered events from a client of one node to a client of another, some 2,000 a second."""

    BATCH: Final = 20
    PAUSE_S: ClassVar = 0.01

    def __init__(self, publishes: Place, hears: Place) -> None:
        self.published = 0
        self.ended = False  # True if the router ended one of its sessions
        self.heard: Final[list[int]] = []
        self.times: Final[list[float]] = []
        self._topic: Final = f"test.stream{next(_numbers)}"
        self._publisher: Final = publishes.session("rawsocket", "msgpack")
        self._subscriber: Final = hears.session("rawsocket", "msgpack")
        self._subscriber.subscribe(self._topic)
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._publish, self._hear]

    def _publish(self) -> None:
        send = self._publisher.connection.send_many
        try:
            while not self._stopping.wait(self.PAUSE_S):
                numbers = range(self.published, self.published + self.BATCH)
                send([PUBLISH, 1 + number, {}, self._topic, [number]] for number in numbers)
                self.published += self.BATCH
            send([[PUBLISH, 1 + self.published, {}, self._topic, [-1]]])
        except OSError:
            self.ended = True

    def _hear(self) -> None:
        while True:
            try:
                message = self._subscriber.connection.receive(LATE_S)
            except TimeoutError:
                return
            except (ConnectionEndedError, OSError):
                message = [GOODBYE]
            if message[0] == GOODBYE:
                self.ended = True
                return
            number = message[4][0]
            if number < 0:
                return
            self.heard.append(number)
            self.times.append(time.monotonic())

    def _close(self) -> None:
        self._publisher.close()
        self._subscriber.close()

    def pause_s(self, since: float) -> float:
        """Return the longest time without an event after `since`."""
        times = [since, *(at for at in self.times if at > since)]
        return max((after - before for before, after in itertools.pairwise(times)), default=float("inf"))

    @property
    def lost(self) -> int:
        """Return the number of events that did not arrive."""
        return self.published - len(set(self.heard))

    @property
    def missing(self) -> list[range]:
        """Return the ranges of event numbers that did not arrive."""
        known = [-1, *sorted(set(self.heard)), self.published]
        return [range(before + 1, after) for before, after in itertools.pairwise(known) if after > before + 1]

    @property
    def wrong(self) -> int:
        """Return the number of duplicate or out-of-order events."""
        return sum(after <= before for before, after in itertools.pairwise(self.heard))


class Calls(Probe):
    """Calls of procedures whose callees, on another node, take them and never answer."""

    def __init__(self, caller: Place, callee: Place, count: int = 200) -> None:
        self.answered: Final[dict[int, list[tuple[float, list[Any]]]]] = {}  # request -> (when, RESULT or ERROR)
        self._callee: Final = callee.session()
        self._caller: Final = caller.session()
        procedure = f"test.silent{next(_numbers)}"
        self._callee.register(procedure)
        self.requests: Final = [self._caller.start(CALL, {}, procedure, [number]) for number in range(count)]
        for _ in self.requests:
            self._callee.next(INVOCATION)
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._wait, self._go_when_told]

    def _go_when_told(self) -> None:
        """Close the callee's session when the router asks it to leave."""
        while not self._stopping.is_set():
            try:
                message = self._callee.connection.receive(0.05)
            except TimeoutError:
                continue
            except (ConnectionEndedError, OSError):
                return
            if message[0] == GOODBYE:
                self._callee.close()
                return

    def _wait(self) -> None:
        deadline: float | None = None
        while deadline is None or time.monotonic() < deadline:
            if deadline is None and self._stopping.is_set():
                deadline = time.monotonic() + (0.0 if self.complete else LATE_S)
            try:
                message = self._caller.connection.receive(0.05)
            except TimeoutError:
                if self.complete and self._stopping.is_set():
                    return
                continue
            request = message[2] if message[0] == ERROR else message[1]
            self.answered.setdefault(request, []).append((time.monotonic(), message))

    @property
    def complete(self) -> bool:
        """Return True if every call was answered."""
        return len(self.answered) == len(self.requests)

    def violations(self) -> list[str]:
        """Describe the calls that did not end exactly once."""
        ended = [len(self.answered.get(request, ())) for request in self.requests]
        return [f"P6: {times} answers to a call" for times in ended if times != 1]

    def answered_after_s(self, since: float) -> list[float]:
        """Return the time that each call waited for its answer."""
        return [answers[0][0] - since for answers in self.answered.values()]

    def _close(self) -> None:
        self._callee.close()
        self._caller.close()


class Returns(Probe):
    """Consecutive calls to a procedure whose callee fails over to another node."""

    PAUSE_S: ClassVar = 0.01

    def __init__(self, caller: Place, callee: Place, refuge: Place) -> None:
        self.results: Final[list[tuple[float, str]]] = []  # (time, node of the callee that answered)
        self._refuge: Final = refuge
        self._at = callee
        self._procedure: Final = f"test.returns{next(_numbers)}"
        self._caller: Final = caller.session()
        self._callee = callee.session()
        self._callee.register(self._procedure)
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._call, self._offer]

    def _call(self) -> None:
        """Call without waiting for the previous answer, because a call may have gone to the dead node."""
        while not self._stopping.is_set():
            self._caller.start(CALL, {}, self._procedure)
            again = time.monotonic() + self.PAUSE_S
            with contextlib.suppress(TimeoutError):
                while (left_s := again - time.monotonic()) > 0:
                    message = self._caller.connection.receive(left_s)
                    if message[0] == RESULT:
                        self.results.append((time.monotonic(), message[3][0]))

    def _offer(self) -> None:
        while not self._stopping.is_set():
            try:
                self._callee.answer_invocation([self._at.name], timeout_s=0.05)
            except TimeoutError:
                if any(message[0] == GOODBYE for message in self._callee.inbox):
                    self._come_back()
            except (ConnectionEndedError, OSError):
                self._come_back()

    def _come_back(self) -> None:
        """Fail over like a client library: connect to another node, and retry REGISTER until it succeeds."""
        self._callee.close()
        self._at, self._callee = self._refuge, self._refuge.session()
        while not self._stopping.wait(self.PAUSE_S):
            with contextlib.suppress(AnsweredError):
                self._callee.register(self._procedure)
                return

    def result_after_s(self, since: float) -> float:
        """Return the time until the callee answered a call after its failover."""
        return min((at - since for at, name in self.results if name == self._refuge.name), default=float("inf"))

    def _close(self) -> None:
        self._callee.close()
        self._caller.close()


class Publishes(Probe):
    """Acknowledged publications on a node, one after the other."""

    PAUSE_S: ClassVar = 0.002

    def __init__(self, node: Place, pause_s: float | None = None) -> None:
        self.times: Final[list[float]] = []  # of each PUBLISHED
        self.ended: float | None = None
        self._pause_s: Final = self.PAUSE_S if pause_s is None else pause_s
        self._session: Final[Session] = node.session()
        super().__init__()

    def _work(self) -> list[Any]:
        return [self._publish]

    def _publish(self) -> None:
        waiting = None
        while not self._stopping.wait(self._pause_s):
            try:
                if waiting is None:
                    waiting = self._session.start(PUBLISH, {"acknowledge": True}, "test.minority")
                message = self._session.connection.receive(0.1)
            except TimeoutError:
                continue
            except (ConnectionEndedError, OSError):
                self.ended = time.monotonic()
                return
            if message[0] == PUBLISHED:
                self.times.append(time.monotonic())
                waiting = None

    def _close(self) -> None:
        self._session.close()

    def last_before(self, end: float) -> float:
        """Return the time at which the last publication before `end` was acknowledged."""
        return max(at for at in self.times if at < end)
