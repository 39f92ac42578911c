"""Steady events and calls in both directions between real sites, with a record of each outcome."""

from __future__ import annotations

import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import pairwise
from typing import Any, Final, NamedTuple

from tests.support.nodes import START_S, eventually
from tests.support.wampclient import (
    CALL,
    ERROR,
    EVENT,
    INVOCATION,
    PUBLISH,
    PUBLISHED,
    RESULT,
    YIELD,
    AnsweredError,
    ConnectionEndedError,
    Session,
)

PLAIN: Final = "plain"
STORED: Final = "stored"
CALLS: Final = "calls"
OK: Final = "ok"
CALM: Final = "calm"
_PAUSE_S: Final = 0.02
_ACKNOWLEDGE: Final = {"acknowledge": True}

Uris = dict[str, str]  # PLAIN, STORED or CALLS -> a URI
_EDGE_SENDS: Final = {PLAIN: "sensor.n", STORED: "log.n", CALLS: "office.api.n"}
_EDGE_GETS: Final = {PLAIN: "office.news.n", STORED: "orders.n", CALLS: "engine.n"}
_HUB_SENDS: Final = {PLAIN: "office.news.n", STORED: "orders.ship1.n", CALLS: "site.ship1.engine.n"}
_HUB_GETS: Final = {PLAIN: "site.ship1.sensor.n", STORED: "log.ship1.n", CALLS: "office.api.n"}


class Talker:
    """A client that sends numbered events and calls, and serves those of the other site. It rejoins after a loss."""

    def __init__(self, join: Callable[[], Session], sends: Uris, gets: Uris, pause_s: float = _PAUSE_S) -> None:
        self.phases: Final[list[str]] = []  # number -> the phase in which it was sent
        self.outcomes: Final = defaultdict[str, dict[int, str]](dict)  # kind -> number -> OK or an error
        self.got: Final = defaultdict[str, list[int]](list)  # kind -> the numbers in their order of arrival
        self.success_times: Final[list[tuple[float, str]]] = []  # of calls, with the phase at that time
        self.pending: Final[dict[int, tuple[str, int]]] = {}  # request id -> kind and number
        self.phase = CALM
        self.is_sending = True
        self.is_running = True
        self.must_rejoin = False
        self.is_attached: Final = threading.Event()
        self._join: Final = join
        self._sends: Final = sends
        self._gets: Final = gets
        self._pause_s: Final = pause_s  # between two numbers
        self._kinds: dict[int, str] = {}  # by subscription id

    def run(self) -> None:
        while self.is_running:
            with suppress(OSError, ConnectionEndedError, AnsweredError), self._join() as session:
                self._talk(session)
            self.is_attached.clear()
            for kind, number in self.pending.values():
                self.outcomes[kind][number] = "connection lost"
            self.pending.clear()
            time.sleep(_PAUSE_S)

    def _talk(self, session: Session) -> None:
        self._kinds = {session.subscribe(self._gets[kind]): kind for kind in (PLAIN, STORED)}
        session.register(self._gets[CALLS])
        for message in session.inbox:
            self._take(session, message)
        self.must_rejoin = False
        self.is_attached.set()
        while self.is_running and not self.must_rejoin:
            if self.is_sending:
                self._send(session)
            due = time.monotonic() + self._pause_s
            with suppress(TimeoutError):
                while True:
                    self._take(session, session.connection.receive(due - time.monotonic()))

    def _send(self, session: Session) -> None:
        number = len(self.phases)
        self.phases.append(self.phase)
        for kind, uri in self._sends.items():
            code, options = (CALL, {}) if kind == CALLS else (PUBLISH, _ACKNOWLEDGE)
            self.pending[session.start(code, options, uri, [number])] = kind, number

    def _take(self, session: Session, message: list[Any]) -> None:
        code = message[0]
        if code == EVENT:
            self.got[self._kinds[message[1]]].append(message[4][0])
        elif code == INVOCATION:
            self.got[CALLS].append(message[4][0])
            session.connection.send([YIELD, message[1], {}, message[4]])
        elif code == PUBLISHED:
            self._end(message[1], OK)
        elif code == RESULT:
            self.success_times.append((time.monotonic(), self.phase))
            self._end(message[1], OK if message[3] == [self.pending[message[1]][1]] else "wrong result")
        elif code == ERROR:
            self._end(message[2], message[4])

    def _end(self, request: int, outcome: str) -> None:
        kind, number = self.pending.pop(request)
        self.outcomes[kind][number] = outcome

    def acknowledged(self, kind: str) -> list[int]:
        return sorted(number for number, outcome in self.outcomes[kind].copy().items() if outcome == OK)

    def longest_pause_s(self, phase: str) -> float:
        """Return the longest time without a successful call that has ended in this phase."""
        pauses = [end - start for (start, _), (end, during) in pairwise(self.success_times) if during == phase]
        return max(pauses)


class Direction(NamedTuple):
    sender: Talker
    receiver: Talker

    def check(self, *flawless: str) -> None:
        """Check the guarantees for plain events and calls. In the `flawless` phases, none may be lost or fail."""
        sender, receiver = self
        events = receiver.got[PLAIN]
        assert events == sorted(set(events)), "plain events cross at most once, and in order"
        lost = Counter(sender.phases[each] for each in set(sender.acknowledged(PLAIN)) - set(events))
        outcomes = sender.outcomes[CALLS]
        failed = Counter((sender.phases[number], each) for number, each in outcomes.items() if each != OK)
        print(f"{len(sender.phases)} sent; plain events lost: {dict(lost)}; calls failed: {dict(failed)}")
        assert not lost.keys() & set(flawless)
        assert len(receiver.got[CALLS]) == len(set(receiver.got[CALLS])), "no call runs twice"
        assert "wrong result" not in outcomes.values()
        assert [each for each in failed if each[0] in flawless] == []


class Traffic:
    """A talker at each site."""

    def __init__(self, join_edge: Callable[[], Session], join_hub: Callable[[], Session], *, stored: bool) -> None:
        def chosen(uris: Uris) -> Uris:
            return {kind: uri for kind, uri in uris.items() if stored or kind != STORED}

        self.edge: Final = Talker(join_edge, chosen(_EDGE_SENDS), _EDGE_GETS)
        self.hub: Final = Talker(join_hub, chosen(_HUB_SENDS), _HUB_GETS)
        self.up: Final = Direction(self.edge, self.hub)
        self.down: Final = Direction(self.hub, self.edge)

    @contextmanager
    def running(self) -> Iterator[Traffic]:
        """Send during the block, from the time that both talkers listen. Then wait for the last answers."""
        talkers = (self.edge, self.hub)
        with ExitStack() as stack:
            self._set_sending(False)
            for talker in talkers:
                thread = threading.Thread(target=talker.run)
                thread.start()
                stack.callback(thread.join)
                stack.callback(setattr, talker, "is_running", False)
                assert talker.is_attached.wait(START_S)
            self._set_sending(True)
            self.flowing()
            yield self
            self.flowing()
            self._set_sending(False)
            time.sleep(10 * _PAUSE_S)
            eventually(lambda: not any(each.pending for each in talkers), START_S, "an answer for each request")
            for direction in (self.up, self.down):
                self._wait_for(direction, direction.sender.acknowledged(PLAIN)[-1])

    def _set_sending(self, is_sending: bool) -> None:
        self.edge.is_sending = is_sending
        self.hub.is_sending = is_sending

    def begin(self, phase: str) -> None:
        """Start a phase, and wait, so that the messages under way at the next fault count for it."""
        self.edge.phase = phase
        self.hub.phase = phase
        self.flowing()

    def flowing(self) -> float:
        """Wait until new events and calls cross both ways. Return the seconds that this took."""
        began = time.monotonic()
        for direction, number in [(each, len(each.sender.phases) + 10) for each in (self.up, self.down)]:
            self._wait_for(direction, number)
        return time.monotonic() - began

    def _wait_for(self, direction: Direction, number: int) -> None:
        def have_crossed() -> bool:
            events = direction.receiver.got[PLAIN][-1:]
            calls = direction.sender.acknowledged(CALLS)[-1:]
            return events >= [number] and calls >= [number]

        eventually(have_crossed, START_S, f"event and call {number} cross", poll_s=0.05)
