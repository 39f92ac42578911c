"""The router on a standalone node's ledger, which decides before `propose` returns."""

from __future__ import annotations

from typing import Any
from unittest.mock import patch

import pytest

from tests.support.core import (
    Peer,
    Reconnect,
    RecorderClient,
    auth_for,
    hello,
)
from tests.unit.routing.standalone import Alone
from wampha.messages.model import Welcome
from wampha.messages.payload import Payload
from wampha.routing.storage.unfinished_publications import UnfinishedPublications
from wampha.state.commands import HistorySpec


def test_everything_is_answered_within_the_request() -> None:
    node = Alone()
    ours, theirs = Peer(node), Peer(node)
    for _ in range(3):
        subscription = ours.subscribed("com.topic")
        theirs.publish("com.topic")
        assert ours.one().subscription == subscription
        ours.unsubscribe(subscription)
        assert len(ours.take()) == 1
        registration = ours.registered("com.procedure")
        theirs.call("com.procedure")
        ours.result(ours.take()[-1].request)
        assert len(theirs.take()) == 1
        ours.unregister(registration)
        assert len(ours.take()) == 1
    assert node.ledger.tables.routes == {}
    assert node.ledger.tables.registrations == {}
    assert node.counters["proposals"] == 12
    assert node.counters["rows_doubted"] == 0


@pytest.mark.limit("_AT_ONCE_MAX")
def test_a_burst_of_stored_events_shares_log_entries_and_ends_with_its_read() -> None:
    node = Alone(HistorySpec("exact", "stored", 100, 250_000))
    publisher, subscriber = Peer(node), Peer(node)
    subscriber.subscribed("stored")
    subscriber.subscribed("plain")
    for _ in range(2):
        node.is_reading, before, topics = True, node.ledger.applied, ["stored"] * 50 + ["plain", "stored"]
        requests = [publisher.publish(each, Payload.of([at]), acknowledge=True) for at, each in enumerate(topics)]
        publisher.subscribe("later")
        assert [each.request for each in publisher.take()] == requests[:4]
        node.is_reading = False
        node.ledger.flush()
        assert [each.request for each in publisher.take()] == requests[4:]
        assert [each.payload for each in subscriber.take()] == [Payload.of([at]) for at in range(len(topics))]
        assert node.ledger.applied - before <= 8
        node.clock.advance(0.1)
        assert publisher.one().request == requests[-1] + 1


def test_a_route_lasts_from_its_first_subscriber_to_its_last() -> None:
    node = Alone()
    first, second = Peer(node), Peer(node)
    subscription = first.subscribed("com.topic")
    assert second.subscribed("com.topic") == subscription
    first.unsubscribe(subscription)
    assert node.ledger.tables.subscription("realm1", subscription) is not None
    second.unsubscribe(subscription)
    assert node.ledger.tables.routes == {}
    assert Peer(node).subscribed("com.topic") > subscription


def test_meta_events_cover_exactly_the_changes_while_their_subscriber_listens() -> None:
    node = Alone()
    client, watcher = Peer(node), Peer(node)
    early = client.subscribed("com.early")
    watching = watcher.subscribed("wamp.subscription.", match="prefix")
    late = client.subscribed("com.late")
    for subscription in (late, early):
        node.clock.advance(1)
        client.unsubscribe(subscription)
    node.clock.advance(1)
    events = [(event.details["topic"].rpartition(".")[2], event.payload.args()[1]) for event in watcher.take()]
    assert events[0][1]["id"] == late
    assert events[1:] == [
        ("on_subscribe", late),
        ("on_unsubscribe", late),
        ("on_delete", late),
        ("on_unsubscribe", early),
        ("on_delete", early),
    ]
    client.take()
    watcher.unsubscribe(watching)
    node.clock.advance(1)
    client.subscribed("com.unwatched")
    assert node.ledger.machine.take_changes() == []


def test_a_read_waits_for_the_removal_of_a_route_that_waits_for_its_meta_events() -> None:
    node = Alone()
    client, watcher = Peer(node), Peer(node)
    watcher.subscribed("wamp.subscription.on_unsubscribe")
    client.unsubscribe(client.subscribed("com.topic"))
    client.take()
    client.call("wamp.subscription.lookup", Payload.of(["com.topic"]))
    node.clock.advance(0.2)
    assert client.one().payload.args() == [None]


def test_welcome_is_sent_before_the_tables_show_the_session() -> None:
    node = Alone()
    shown: list[tuple[type, int]] = []

    class Client(RecorderClient):
        def send(self, message: Any) -> None:
            shown.append((type(message), len(node.ledger.tables.session_table)))

    node.router.connected(Client(), auth_for("user")).receive(hello())
    node.clock.advance(0)
    assert shown == [(Welcome, 0)]
    assert len(node.ledger.tables.session_table) == 1


def test_a_clean_stop_ends_every_connection_and_leaves() -> None:
    node = Alone()
    peer = Peer(node)
    peer.subscribed("com.topic")
    node.clock.advance(0)
    node.router.close()
    node.ledger.leave(lambda: None)
    assert isinstance(peer.one(), Reconnect)
    assert node.ledger.tables.up == {}
    node.ledger.stop()
    assert node.clock.pending() == 0


@pytest.mark.parametrize(
    ("size", "limits", "is_kept"),
    [
        (1_000_000, {}, True),
        (1_000_000, {"retained_bytes_max": 1_500_000}, True),
        (2000, {"kept_event_bytes_max": 1024}, False),
        (100_000, {"kept_event_bytes_max": 65536}, False),
        (200_000, {"kept_event_bytes_max": 131072}, False),
        (300_000, {"kept_event_bytes_max": 300_000}, True),
        (320_000, {"kept_event_bytes_max": 300_000}, False),
        (15 * 1024 * 1024, {}, True),
        (15 * 1024 * 1024 + 16384, {}, False),
    ],
)
def test_large_events_are_delivered_and_retained_if_they_fit(size: int, limits: dict[str, int], is_kept: bool) -> None:
    node = Alone(**limits)
    publisher, early, late = Peer(node), Peer(node), Peer(node)
    early.subscribed("com.topic")
    for text in ("old", "x" * size, "y" * size):
        publisher.publish("com.topic", Payload.of([text]), retain=True)
    assert [event.payload.args()[0][0] for event in early.take()] == ["o", "x", "y"]
    late.subscribe("com.topic", get_retained=True)
    assert [event.payload.args()[0][0] for event in late.take()[1:]] == (["y"] if is_kept else [])
    assert node.counters["events_too_large_to_keep"] == (0 if is_kept else 2)


def test_a_large_event_skips_a_history_that_it_would_empty() -> None:
    node = Alone(HistorySpec("prefix", "com.", 10, 200_000), HistorySpec("exact", "com.topic", 10, 400_000))
    publisher = Peer(node)
    for size in (1, 300_000):
        publisher.publish("com.topic", Payload.of(["x" * size]))
    histories = node.ledger.tables.kept.in_realm("realm1").histories
    assert {match: len(each.events) for (match, _), each in histories.items()} == {"prefix": 1, "exact": 2}


def test_large_and_small_retained_events_each_have_the_realm_s_bytes() -> None:
    node = Alone(retained_bytes_max=250_000)
    publisher = Peer(node)

    def retain(topic: str, size: int) -> str | None:
        publisher.publish(topic, Payload.of(["x" * size]), retain=True, acknowledge=True)
        return getattr(publisher.one(), "error", None)

    full = "wamp.error.unavailable"
    assert retain("large.a", 120_000) is None
    assert [retain(f"small.{each}", 60_000) for each in "abcde"] == [None, None, None, None, full]
    assert [retain(f"large.{each}", 120_000) for each in "bca"] == [None, full, None]
    assert retain("large.a", 16_000_000) == "wamp.error.payload_size_exceeded"
    assert len(node.ledger.tables.kept.in_realm("realm1").retained) == 6
    assert (retain("large.a", 1), retain("large.c", 120_000)) == (None, None)


def test_a_large_event_displaces_only_large_ones_from_a_history() -> None:
    node = Alone(HistorySpec("prefix", "com.", 100, 250_000))
    publisher = Peer(node)

    def kept_after(size: int, names: str) -> str:
        for name in names:
            publisher.publish(f"com.{name}", Payload.of(["x" * size]))
        history = node.ledger.tables.kept.in_realm("realm1").history("prefix", "com.")
        return "".join(each.event.topic[-1] for each in history.events)

    assert kept_after(60_000, "abc") == "abc"
    assert kept_after(100_000, "ABCD") == "abcCD"
    assert kept_after(60_000, "de") == "bcCDde"
    assert kept_after(240_000, "E") == "bcdeE"
    assert kept_after(60_000, "fghijk") == "hijk"


def test_a_plain_event_beside_a_history_is_not_queued() -> None:
    node = Alone(HistorySpec("exact", "stored", 100, 250_000))
    publisher = Peer(node)
    subscriber = Peer(node)
    subscriber.subscribed("plain")
    with patch.object(UnfinishedPublications, "add") as queue:
        publisher.publish("plain", Payload.of([1]))
        publisher.publish("stored")
    assert subscriber.one().payload == Payload.of([1])
    assert [call.args[1].topic for call in queue.call_args_list] == ["stored"]
