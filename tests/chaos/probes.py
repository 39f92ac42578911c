"""Threads that repeat one operation during a fault, to measure what stalls and for how long.

Each probe is a context manager. Its results are complete after the `with` block.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, ClassVar, Final, Protocol, Self

from tests.support import wampclient as wamp
from tests.support.wampclient import AnsweredError, ConnectionEndedError, Session

_numbers: Final = itertools.count()
LATE_S: Final = 10.0  # timeout for messages sent before the end
_LOOK_S: Final = 0.05  # a probe notices within this time that it must stop
_ANSWER_S: Final = 12.0  # the cluster commits or refuses within 10 s


class Place(Protocol):
    """A connection target: a node, or one of its workers."""

    name: str

    def session(self, transport: str = ..., serializer: str = ...) -> Session:
        """Open a session."""


class Probe:
    """Threads that work until they are stopped. Leaving the `with` block closes `sessions`, and raises any error."""

    def __init__(self, *sessions: Session) -> None:
        self._sessions: Final = sessions
        self._stopping: Final = threading.Event()
        self._failure: BaseException | None = None
        self._threads: Final = [threading.Thread(target=self._guarded, args=(work,)) for work in self._work()]

    def _work(self) -> list[Any]:
        """Return the function of each thread."""
        return [self._run]

    def _run(self) -> None:
        raise NotImplementedError

    def _guarded(self, work: Any) -> None:
        try:
            work()
        except BaseException as failure:
            self._failure = failure

    def __enter__(self) -> Self:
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
        for session in self._sessions:
            session.close()


@contextlib.contextmanager
def together(*probes: Probe) -> Iterator[None]:
    """Run probes during the block, and stop them all at once."""
    with contextlib.ExitStack() as stack:
        for probe in probes:
            stack.enter_context(probe)
        yield
        for probe in probes:
            probe._stopping.set()


class Loop(Probe):
    """Calls a function at least once, and again after each pause. It records when each call began and ended."""

    def __init__(self, step: Callable[[], object], pause_s: float, *sessions: Session) -> None:
        self.spans: Final[list[tuple[float, float]]] = []
        self._step, self._pause_s = step, pause_s
        super().__init__(*sessions)

    def _run(self) -> None:
        while not (self.spans and self._stopping.wait(self._pause_s)):
            began = time.monotonic()
            self._step()
            self.spans.append((began, time.monotonic()))


class Listener(Probe):
    """A session that records every message. Unless it is `mute`, it answers each INVOCATION with its id."""

    def __init__(self, node: Place, transport: str = "rawsocket", serializer: str = "json", mute: bool = False) -> None:
        self.messages: Final[list[tuple[float, list[Any]]]] = []  # (when, message)
        self.ended: float | None = None  # when the router ended the session
        self._session: Final = node.session(transport, serializer)
        self.id: Final = self._session.id
        self.send: Final = self._session.start
        self._is_mute: Final = mute
        self._news: Final = threading.Condition()
        super().__init__(self._session)

    def ask(self, code: int, *rest: Any) -> list[Any]:
        """Send a request and wait for its answer; raises AnsweredError, ConnectionEndedError or TimeoutError."""
        return self.answer(self.send(code, *rest))

    def answer(self, request: int, within_s: float = _ANSWER_S) -> list[Any]:
        """Wait for the answer to a request. Raises the same errors as `ask`."""
        answer = self.wait_for(lambda message: request_of(message) == request, within_s)
        if answer[0] == wamp.ERROR:
            raise AnsweredError(answer)
        return answer

    def wait_for(self, wanted: Callable[[list[Any]], bool], within_s: float = _ANSWER_S) -> list[Any]:
        """Wait for the first matching message, even an earlier one. Raises ConnectionEndedError or TimeoutError."""
        with self._news:
            if not self._news.wait_for(lambda: self.ended or self.heard(wanted), within_s):
                raise TimeoutError(f"no such message within {within_s} s")
        if not (found := self.heard(wanted)):
            raise ConnectionEndedError(None, "the session has ended")
        return found[0]

    def heard(self, wanted: Callable[[list[Any]], bool]) -> list[list[Any]]:
        """Return all matching messages so far."""
        return [message for _, message in self.messages if wanted(message)]

    def received(self, *codes: int) -> list[tuple[float, list[Any]]]:
        """Return the messages with these codes so far, each with its time."""
        return [each for each in self.messages if each[1][0] in codes]

    def _run(self) -> None:
        try:
            while not self._stopping.is_set():
                with contextlib.suppress(TimeoutError):
                    self._note(self._session.connection.receive(_LOOK_S))
        except (ConnectionEndedError, OSError):
            with self._news:
                self.ended = time.monotonic()
                self._news.notify_all()

    def _note(self, message: list[Any]) -> None:
        with self._news:
            self.messages.append((time.monotonic(), message))
            self._news.notify_all()
        if message[0] == wamp.INVOCATION and not self._is_mute:
            self._session.connection.send([wamp.YIELD, message[1], {}, [self.id]])
        elif message[0] == wamp.GOODBYE:
            self._session.connection.send([wamp.GOODBYE, {}, "wamp.close.goodbye_and_out"])
            raise ConnectionEndedError


class Acknowledgements(Probe):
    """A probe that subscribes to new topics on a node, and waits for each SUBSCRIBED."""

    PAUSE_S: ClassVar = 0.005  # the resolution of the measurement

    def __init__(self, node: Place) -> None:
        self.acknowledged: Final[list[tuple[float, float]]] = []  # (asked, SUBSCRIBED)
        self.ended: float | None = None  # when the router ended the session
        self._session: Final = node.session()
        super().__init__(self._session)

    def _run(self) -> None:
        while not self._stopping.wait(self.PAUSE_S):
            asked = time.monotonic()
            try:
                subscription = self._session.subscribe(f"test.fresh{next(_numbers)}")
            except AnsweredError:
                continue
            except (ConnectionEndedError, OSError):
                self.ended = time.monotonic()
                return
            self.acknowledged.append((asked, time.monotonic()))
            self._session.unsubscribe(subscription)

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
        super().__init__(self._publisher, self._subscriber)

    def _work(self) -> list[Any]:
        return [self._publish, self._hear]

    def _publish(self) -> None:
        send = self._publisher.connection.send_many
        try:
            while not self._stopping.wait(self.PAUSE_S):
                numbers = range(self.published, self.published + self.BATCH)
                send([wamp.PUBLISH, 1 + number, {}, self._topic, [number]] for number in numbers)
                self.published += self.BATCH
            send([[wamp.PUBLISH, 1 + self.published, {}, self._topic, [-1]]])
        except OSError:
            self.ended = True

    def _hear(self) -> None:
        while True:
            try:
                message = self._subscriber.connection.receive(LATE_S)
            except TimeoutError:
                return
            except (ConnectionEndedError, OSError):
                message = [wamp.GOODBYE]
            if message[0] == wamp.GOODBYE:
                self.ended = True
                return
            number = message[4][0]
            if number < 0:
                return
            self.heard.append(number)
            self.times.append(time.monotonic())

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


class Calls(Listener):
    """Calls of a procedure whose callee, on another node, takes them and never answers."""

    def __init__(self, caller: Place, callee: Listener, count: int = 200) -> None:
        """`callee` must be mute."""
        super().__init__(caller)
        callee.ask(wamp.REGISTER, {}, procedure := f"test.silent{next(_numbers)}")
        self._requests: Final = [self.send(wamp.CALL, {}, procedure, [number]) for number in range(count)]
        callee.wait_for(lambda message: message[0] == wamp.INVOCATION and message[4] == [count - 1])

    def __exit__(self, kind: object, *_: object) -> None:
        with self._news:
            self._news.wait_for(lambda: len(self.messages) >= len(self._requests), LATE_S)
        super().__exit__(kind)

    def violations(self) -> list[str]:
        """Describe the calls that did not end exactly once, and the end of the caller's session."""
        answers = [request_of(message) for _, message in self.messages]
        found = [f"P6: {times} answers to a call" for times in map(answers.count, self._requests) if times != 1]
        return found + ["P7: the caller's session was ended"] * bool(self.ended)

    def answered_after_s(self, since: float) -> list[float]:
        """Return the time that each call waited for its answer."""
        return [at - since for at, _ in self.received(wamp.RESULT, wamp.ERROR)]


class Returns(Listener):
    """Consecutive calls to a procedure whose callee fails over to another node."""

    PAUSE_S: ClassVar = 0.01

    def __init__(self, caller: Place, callee: Listener, refuge: Place) -> None:
        self._callee, self._refuge, self._successor = callee, refuge, 0
        self._procedure: Final = f"test.returns{next(_numbers)}"
        callee.ask(wamp.REGISTER, {}, self._procedure)
        super().__init__(caller)

    def _work(self) -> list[Any]:
        return [self._run, self._call, self._fail_over]

    def _call(self) -> None:
        """Call without waiting for the previous answer, because a call may have gone to the dead node."""
        while not self._stopping.wait(self.PAUSE_S):
            self.send(wamp.CALL, {}, self._procedure)

    def _fail_over(self) -> None:
        """Fail over like a client library: connect to another node, and retry REGISTER until it succeeds."""
        while not self._callee.ended:
            if self._stopping.wait(self.PAUSE_S):
                return
        with Listener(self._refuge) as successor:
            self._successor = successor.id
            while not self._stopping.wait(self.PAUSE_S):
                with contextlib.suppress(AnsweredError):
                    successor.ask(wamp.REGISTER, {}, self._procedure)
                    self._stopping.wait()

    def result_after_s(self, since: float) -> float:
        """Return the time until the callee answered a call after its failover."""
        results = (at for at, message in self.received(wamp.RESULT) if message[3] == [self._successor])
        return next(results, float("inf")) - since


class Publishes(Probe):
    """Acknowledged publications on a node, one after the other, until the router ends the session."""

    PAUSE_S: ClassVar = 0.002

    def __init__(self, node: Place) -> None:
        self.times: Final[list[float]] = []  # of each PUBLISHED
        self._session: Final = node.session()
        super().__init__(self._session)

    def _run(self) -> None:
        with contextlib.suppress(ConnectionEndedError, OSError):
            while not self._stopping.wait(self.PAUSE_S):
                if self._session.requests == len(self.times):
                    self._session.start(wamp.PUBLISH, {"acknowledge": True}, "test.minority")
                with contextlib.suppress(TimeoutError):
                    self._session.next(wamp.PUBLISHED, _LOOK_S)
                    self.times.append(time.monotonic())

    def last_before(self, end: float) -> float:
        """Return the time at which the last publication before `end` was acknowledged."""
        return max(at for at in self.times if at < end)


def request_of(message: list[Any]) -> int | None:
    """Return the id of the request that a message answers, if it is an answer."""
    if message[0] == wamp.ERROR:
        return int(message[2])
    return int(message[1]) if message[0] in wamp.REPLIES else None
