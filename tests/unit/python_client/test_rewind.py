"""A long `rewind` or catch-up keeps few events in memory, and delivers each once and in order."""

from __future__ import annotations

import math
from typing import Any, Final

import pytest
from twisted.internet.defer import Deferred

from tests.support.wampclient import CALL, EVENT, RESULT, SUBSCRIBE, SUBSCRIBED
from tests.unit.python_client.network import POSITION, Message, Network
from wampha_client import Cursor, Event

FIRST: Final = (1 << 52) + 100  # the position of event 0
SUBSCRIPTION: Final = 5
STORED: Final = 120
KEPT: Final = 20
PAGE: Final = 10
ALL: Final = 10**30

either_node = pytest.mark.parametrize("skips", [True, False], ids=["skipping", "0.16.0"])


@pytest.fixture(autouse=True)
def small_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha_client._rewind._KEPT_MAX", KEPT)
    monkeypatch.setattr("wampha_client._backlog._BACKLOG_MAX", KEPT)
    monkeypatch.setattr("wampha_client._backlog._STALL_FINISHED_MIN", 2)


class Scene:
    """A node with an ordered history of numbers, and a subscriber that records its events and losses."""

    def __init__(self, network: Network, *, skips: bool = True, is_slow: bool = False, **options: Any) -> None:
        self.stored: Final = list(range(STORED))
        self.lost: Final[list[int]] = []
        self.got: Final[list[int | str]] = []
        self.running: Final[list[Deferred]] = []  # the results of the handlers, if they are slow
        self.sent_count = 0  # events in pages
        self.has_history = True
        self.page_max = PAGE  # events
        self._network: Final = network
        self._skips: Final = skips
        self._is_slow: Final = is_slow
        self._count = STORED
        self._is_subscribed = False
        self._line = network.connect()
        options.setdefault("on_missed", lambda: self.got.append("missed"))
        self.feed: Final = network.client.subscribe("news", self._on_event, **options)

    def _on_event(self, event: Event) -> Deferred | None:
        self.got.extend(event.args)
        if not self._is_slow:
            return None
        self.running.append(Deferred())
        return self.running[-1]

    def finish_handlers(self) -> None:
        while self.running:
            self.running.pop(0).callback(None)

    def publish(self) -> None:
        self.stored.append(self._count)
        if self._is_subscribed:
            self._line.send(EVENT, SUBSCRIPTION, FIRST + self._count, {}, [self._count])
        self._count += 1

    def drop(self, *numbers: int) -> None:
        for number in numbers:
            self.stored.remove(number)
            self.lost.append(number)

    def fail_over(self) -> None:
        self._is_subscribed = False
        self._line = self._network.fail_over(self._line)

    def serve(self, count_max: float = math.inf) -> int:
        """Answer the client's requests until it has no more, and return their number."""
        count = 0
        while self._line.unread and count < count_max:
            self._answer()
            count += 1
        return count

    def serve_until_an_event(self) -> None:
        while not self.got:
            assert self.serve(1)

    def _answer(self) -> None:
        line = self._line
        request = line.unread[0]
        if request[0] == CALL and request[3] != POSITION and not self.has_history:
            line.refuse(CALL, "wamp.error.history_unavailable")
            return
        line.unread.pop(0)
        if request[0] == SUBSCRIBE:
            self._is_subscribed = True
            line.send(SUBSCRIBED, request[1], SUBSCRIPTION)
        elif request[3] == POSITION:
            line.send(RESULT, request[1], {}, [{"position": FIRST + self._count - 1, "epoch": "e", "ordered": True}])
        else:
            line.send(RESULT, request[1], {}, [self._page(request)])

    def _page(self, request: Message) -> dict[str, Any]:
        _, position, _, limit, rewinds = request[4]
        read = self._before if rewinds else self._after
        numbers, end, flags = read(position - FIRST, min(limit, self.page_max), request[5])
        if rewinds and limit > len(numbers) > 0 and numbers[0] > self.stored[0]:
            flags["more"] = True
        self.sent_count += len(numbers)
        events = [{"publication": FIRST + each, "topic": None, "details": {}, "args": [each]} for each in numbers]
        return {"events": events, "position": FIRST + end, "epoch": "e", "more": False, "missed": False} | flags

    def _before(self, end: int, limit: int, keywords: dict[str, Any]) -> tuple[list[int], int, dict[str, Any]]:
        wanted = keywords.get("wanted", 0)
        assert wanted < 2**31
        if self._skips and wanted >= len(self.stored):
            end = min(end, self.stored[PAGE - 1])
        return [each for each in self.stored if each <= end][-limit:], end, {}

    def _after(self, start: int, limit: int, keywords: dict[str, Any]) -> tuple[list[int], int, dict[str, Any]]:
        numbers = [each for each in self.stored if each > start]
        flags: dict[str, Any] = {"missed": start < -1 or any(each > start for each in self.lost)}
        if flags["missed"] and keywords["remaining"] is False:
            return [], self._count - 1, flags
        if flags["missed"]:
            flags["loss"] = str(self.lost)
        if len(numbers) > limit:
            return numbers[:limit], numbers[limit] - 1, flags | {"more": True}
        return numbers, self._count - 1, flags


@either_node
@pytest.mark.parametrize("rewind", [KEPT, KEPT + PAGE + 1, 77, STORED, ALL])
def test_a_slow_handler_gets_the_last_events_and_few_wait(network: Network, skips: bool, rewind: int) -> None:
    scene = Scene(network, skips=skips, is_slow=True, sequential=True, rewind=rewind)
    while scene.serve():
        count_before = len(scene.got)
        scene.finish_handlers()
        assert len(scene.got) - count_before <= KEPT + PAGE
    assert scene.got == list(range(STORED))[-rewind:]


@either_node
def test_fewer_events_wait_if_each_fills_a_page(network: Network, monkeypatch: pytest.MonkeyPatch, skips: bool) -> None:
    for module in ("_rewind", "_backlog"):
        monkeypatch.setattr(f"wampha_client.{module}._FULL_PAGES_MAX", 3)
    scene = Scene(network, skips=skips, is_slow=True, sequential=True, rewind=ALL)
    scene.page_max = 1
    while scene.serve():
        count_before = len(scene.got)
        scene.finish_handlers()
        assert len(scene.got) - count_before <= 6
    assert scene.got == scene.stored


def test_it_starts_at_the_oldest_event_without_reading_all(network: Network) -> None:
    scene = Scene(network, rewind=ALL)
    scene.serve_until_an_event()
    assert scene.got[0] == 0
    assert scene.sent_count <= KEPT + 3 * PAGE


@either_node
@pytest.mark.parametrize("rewind", [77, ALL])
@pytest.mark.parametrize("answers", [3, 4, 7])
def test_reconnects_and_live_events_change_nothing(network: Network, skips: bool, rewind: int, answers: int) -> None:
    scene = Scene(network, skips=skips, rewind=rewind)
    scene.serve(2)
    for _ in range(60 // answers):
        scene.publish()
        scene.fail_over()
        scene.serve(answers)
        scene.publish()
    scene.serve()
    assert scene.got == list(range(max(0, STORED - rewind), scene.stored[-1] + 1))


@either_node
def test_a_loss_before_the_subscription_is_not_reported(network: Network, skips: bool) -> None:
    scene = Scene(network, skips=skips, rewind=ALL)
    scene.drop(0, 50, STORED - 1)
    scene.serve()
    assert scene.got == scene.stored


@either_node
@pytest.mark.parametrize("former", [[], [100]])
@pytest.mark.parametrize("remaining", [True, False])
def test_a_loss_while_it_reads_is_reported(network: Network, skips: bool, former: list[int], remaining: bool) -> None:
    scene = Scene(network, skips=skips, rewind=ALL, remaining=remaining)
    scene.drop(*former)
    scene.serve_until_an_event()
    count = len(scene.got)
    scene.drop(50)
    scene.serve()
    assert scene.got == [*range(count), "missed", *(scene.stored[count:] if remaining else ())]


def test_the_loss_of_a_live_event_during_the_search_is_reported(network: Network) -> None:
    scene = Scene(network, rewind=ALL)
    scene.serve(2)
    scene.fail_over()
    scene.publish()
    scene.publish()
    scene.drop(STORED)
    scene.serve()
    assert scene.got == [*range(STORED), "missed"]


def test_the_removal_of_the_history_while_it_reads_is_reported(network: Network) -> None:
    scene = Scene(network, rewind=ALL)
    scene.serve_until_an_event()
    scene.has_history = False
    scene.serve()
    assert scene.got == [*range(PAGE), "missed"]


def test_earlier_continues_before_a_long_rewind(network: Network) -> None:
    scene = Scene(network, rewind=77)
    scene.serve()
    earlier = scene.feed.earlier(2)
    scene.serve()
    assert [each.args for each in earlier.result] == [[STORED - 79], [STORED - 78]]


@pytest.mark.parametrize("start", [{"rewind": ALL}, {"cursor": Cursor(FIRST - 1, "e")}], ids=["rewind", "cursor"])
def test_unfinished_handlers_pause_a_catch_up(network: Network, start: dict[str, Any]) -> None:
    scene = Scene(network, is_slow=True, **start)
    scene.serve()
    ready = scene.feed.ready()
    network.wait(0)
    assert ready.called
    for _ in range(STORED // KEPT):
        assert len(scene.running) <= KEPT + PAGE
        scene.publish()
        scene.finish_handlers()
        network.wait(0.125)
        scene.serve()
    assert scene.got == scene.stored


def test_a_catch_up_continues_beside_handlers_that_never_finish(network: Network) -> None:
    scene = Scene(network, is_slow=True, rewind=ALL)
    scene.serve()
    for _ in range(3):
        scene.running.pop().callback(None)
        scene.running.pop().callback(None)
        network.wait(10)
        scene.serve()
        assert len(scene.got) <= KEPT + PAGE
    for _ in range(STORED // KEPT):
        network.wait(10)
        scene.serve()
    assert scene.got == scene.stored


def test_unfinished_handlers_of_live_events_pause_nothing(network: Network) -> None:
    scene = Scene(network, is_slow=True)
    scene.serve()
    for _ in range(2 * KEPT):
        scene.publish()
    scene.fail_over()
    scene.publish()
    scene.serve()
    assert scene.got == scene.stored[STORED:]
