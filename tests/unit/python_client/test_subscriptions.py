"""A subscription continues after a failover, or reports what it has missed."""

from __future__ import annotations

from typing import Any, Final

import pytest
from twisted.internet.defer import Deferred

from tests.support.wampclient import CALL, EVENT, SUBSCRIBE, UNSUBSCRIBE, UNSUBSCRIBED
from tests.unit.python_client.network import DENIED, POSITION, UNAVAILABLE, Line, Network
from wampha_client import Cursor, Event

SUBSCRIPTION: Final = 5
NOW: Final = {"position": 10, "epoch": "e", "ordered": True}


class Reader:
    """A subscriber of the topic `news`. It records each event's number, and each call of `on_missed`."""

    def __init__(self, network: Network, **options: Any) -> None:
        self.got: Final[list[int | str]] = []
        self.handled: Deferred | None = None  # the result of its handler
        self.feed: Final = network.client.subscribe("news", self._on_event, on_missed=self._on_missed, **options)

    def _on_event(self, event: Event) -> Deferred | None:
        self.got.extend(event.args)
        return self.handled

    def _on_missed(self) -> None:
        self.got.append("missed")


def subscribe(line: Line, **position: Any) -> None:
    line.answer(POSITION, position)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)


def publish(line: Line, *numbers: int, **details: Any) -> None:
    for number in numbers:
        line.send(EVENT, SUBSCRIPTION, number, details, [number])


def send_page(line: Line, asked: int, numbers: list[int], **flags: object) -> None:
    """Answer a request for stored events, which must name the position `asked`."""
    events = [{"publication": each, "topic": None, "details": {}, "args": [each]} for each in numbers]
    page = {"events": events, "position": max([asked, *numbers]), "epoch": "e", "more": False, "missed": False}
    assert line.answer("wampha.history.resume", page | flags)[4][:3] == [SUBSCRIPTION, asked, "e"]


def ordered_reader(network: Network, line: Line, **options: Any) -> Reader:
    reader = Reader(network, **options)
    subscribe(line, **NOW)
    send_page(line, 10, [])
    return reader


def test_a_plain_subscription_reports_each_failover_and_gap(network: Network) -> None:
    line = network.connect()
    reader = Reader(network)
    subscribe(line)
    publish(line, 9)
    line = network.fail_over(line)
    subscribe(line)
    publish(line, 2)
    line.send(EVENT, 0, 0, {"x_gap": True})
    assert reader.got == [9, "missed", 2, "missed"]


def test_an_ordered_subscription_gets_each_event_once_and_in_order(network: Network) -> None:
    line = network.connect()
    reader = ordered_reader(network, line)
    publish(line, 11)
    line.send(EVENT, 0, 0, {"x_gap": True})
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, 11, [12], more=True)
    publish(line, 14, 15)
    send_page(line, 12, [13, 14])
    assert reader.got == [11, 12, 13, 14, 15]


def test_a_loss_in_the_history_is_reported_before_the_remaining_events(network: Network) -> None:
    line = network.connect()
    reader = Reader(network, cursor=Cursor(3, "e"), remaining=True)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, 3, [8], missed=True)
    send_page(line, 8, [9])
    assert reader.got == ["missed", 8, 9]


@pytest.mark.parametrize(
    ("options", "remaining"),
    [({}, None), ({"on_missed": print}, False), ({"remaining": False}, False), ({"remaining": True}, True)],
)
def test_a_catch_up_names_the_last_stored_event(network: Network, options: dict[str, Any], remaining: Any) -> None:
    line = network.connect()
    network.client.subscribe("news", lambda _: None, **options)
    subscribe(line, **NOW)
    send_page(line, 10, [], last=7)
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    assert line.unread[0][5] == {"last": 7, "remaining": remaining}
    send_page(line, 10, [], last=7)
    publish(line, 11)
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    assert line.unread[0][5] == {"last": 11, "remaining": remaining}


@pytest.mark.parametrize(
    ("losses", "expected"),
    [("aab", ["missed", 4, 5, "missed", 6]), ([None, None], ["missed", 4, "missed", 5])],
    ids=["named", "unnamed"],
)
def test_each_loss_is_reported_once(network: Network, losses: Any, expected: list[object]) -> None:
    line = network.connect()
    reader = Reader(network, cursor=Cursor(3, "e"), remaining=True)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    for position, loss in enumerate(losses, 3):
        send_page(line, position, [position + 1], missed=True, loss=loss)
    assert reader.got == expected


def test_a_removed_history_is_reported_and_plain_events_follow(network: Network) -> None:
    line = network.connect()
    reader = Reader(network, cursor=Cursor(3, "e"))
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    publish(line, 1)
    line.refuse(CALL, "wamp.error.history_unavailable")
    assert reader.got == ["missed", 1]


@pytest.mark.parametrize(("epoch", "position"), [("e", 50), ("another", 10)])
def test_a_heartbeat_advances_a_quiet_subscription_within_its_epoch(
    network: Network, epoch: str, position: int
) -> None:
    line = network.connect(heartbeat_s=1)
    ordered_reader(network, line)
    network.wait(1)
    line.answer(POSITION, {"position": 50, "epoch": epoch})
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, position, [])


def test_a_revoked_subscription_resumes_before_the_heartbeats(network: Network) -> None:
    line = network.connect(heartbeat_s=1)
    reader = ordered_reader(network, line)
    network.wait(1)
    line.answer(POSITION, NOW | {"position": 50})
    line.send(UNSUBSCRIBED, 0, {"subscription": SUBSCRIPTION})
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, 10, [20])
    assert reader.got == [20]


def test_rewind_and_earlier_go_back_without_a_gap(network: Network) -> None:
    line = network.connect()
    reader = Reader(network, rewind=3)
    subscribe(line, **NOW)
    send_page(line, 10, [9, 10])
    send_page(line, 8, [8])
    send_page(line, 10, [11])
    assert reader.got == [8, 9, 10, 11]
    for last in (7, 5):
        earlier = reader.feed.earlier(2)
        send_page(line, last, [last - 1, last])
        assert [each.cursor.position for each in earlier.result] == [last - 1, last]


def test_earlier_goes_on_after_the_end_of_its_session_has_canceled_it(network: Network) -> None:
    line = network.connect()
    earlier = ordered_reader(network, line).feed.earlier(2)
    line.refuse(CALL, "wamp.error.canceled")
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, 10, [])
    send_page(line, 10, [9, 10])
    assert [each.cursor.position for each in earlier.result] == [9, 10]


def test_a_retained_event_that_the_history_brings_arrives_once(network: Network) -> None:
    line = network.connect()
    reader = Reader(network, get_retained=True)
    subscribe(line, **NOW)
    publish(line, 10, retained=True, _publication=10)
    publish(line, 11, retained=True, _publication=11)
    publish(line, 99, retained=True, _publication="the publisher's own")
    send_page(line, 10, [11])
    assert reader.got == [10, 99, 11]


def test_a_sequential_handler_repeats_a_failed_event_before_the_next(network: Network) -> None:
    line = network.connect()
    reader = ordered_reader(network, line, sequential=True)
    reader.handled = Deferred()
    publish(line, 11, 12)
    reader.handled.errback(ValueError("no database"))
    reader.handled = None
    network.wait(0.5)
    assert reader.got == [11, 11, 12]
    assert str(network.errors.pop()) == "no database"


def test_a_slow_handler_fetches_the_events_that_its_backlog_dropped(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("wampha_client._backlog._BACKLOG_MAX", 2)
    line = network.connect(heartbeat_s=1)
    reader = ordered_reader(network, line, sequential=True)
    first = Deferred()
    reader.handled = first
    publish(line, 11, 12, 13)
    network.wait(1)
    line.answer(POSITION, NOW | {"position": 13})
    reader.handled = None
    first.callback(None)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    send_page(line, 12, [13])
    assert reader.got == [11, 12, 13]


def test_two_handlers_share_a_subscription_until_both_have_left(network: Network) -> None:
    line = network.connect()
    first = Reader(network)
    subscribe(line)
    second = Reader(network, get_retained=True)
    subscribe(line)
    publish(line, 1, retained=True)
    publish(line, 2)
    first.feed.unsubscribe()
    publish(line, 3)
    assert line.unread == []
    second.feed.unsubscribe()
    line.take(UNSUBSCRIBE)
    assert first.got == [2]
    assert second.got == [1, 2, 3]


def test_only_a_temporary_refusal_is_tried_again(network: Network) -> None:
    line = network.connect(heartbeat_s=4)
    Reader(network)
    for error in (UNAVAILABLE, DENIED):
        line.answer(POSITION, {})
        line.refuse(SUBSCRIBE, error)
        assert network.errors.pop().uri == error
        network.wait(2)
    assert network.fail_over(line).unread == []


def test_presence_keeps_its_list_until_the_next_one_is_complete(network: Network) -> None:
    def report(**change: Any) -> None:
        line.send(EVENT, SUBSCRIPTION, 1, {}, [{"reset": False, "more": False, "joined": [], "left": [], **change}])

    line = network.connect()
    lists: list[tuple[str, ...]] = []
    network.client.presence("room", lambda users, _: lists.append(users))
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    report(joined=["early"])
    report(reset=True, joined=["bob", "ann"])
    line = network.fail_over(line)
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    report(reset=True, joined=["cy"], more=True)
    report(joined=["ann"])
    report(left=["cy"])
    assert lists == [("ann", "bob"), ("ann", "cy"), ("ann",)]


def test_presence_reports_an_empty_room_once(network: Network) -> None:
    line = network.connect()
    lists: list[tuple[str, ...]] = []
    network.client.presence("room", lambda users, _: lists.append(users))
    line.confirm(SUBSCRIBE, SUBSCRIPTION)
    for _ in range(2):
        line.send(EVENT, SUBSCRIPTION, 1, {}, [{"reset": True, "more": False, "joined": [], "left": []}])
    assert lists == [()]
