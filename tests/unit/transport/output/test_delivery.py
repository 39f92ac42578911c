"""Events are encoded once per format, and skipped for clients that cannot receive them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.logger import formatEvent, globalLogPublisher

from tests.support.fakerouter import JsonStandIn, MsgpackStandIn, UnwritableError
from tests.support.kept_errors import keeping_no_frames
from tests.support.transports import Bench
from tests.unit.transport.subscribers import event, messages, subscribers
from wampha.base.shared_bytes import SharedBytes
from wampha.routing.resume.session_outbox import SessionOutbox
from wampha.routing.rules.slow_policy import SlowPolicy


def test_an_event_is_encoded_once_for_all_receivers_of_a_kind() -> None:
    serializers = [JsonStandIn(), MsgpackStandIn()]
    bench = Bench(serializers=serializers)
    raw = [bench.open_rawsocket() for _ in range(3)]
    web = [bench.open_websocket() for _ in range(3)]
    bench.delivery.deliver(subscribers(bench), event())
    bench.delivery.flush()
    assert serializers[0].encoded == 2
    assert serializers[1].encoded == 0
    assert len({id(transport.writes[0]) for transport in raw}) == 1
    assert [messages(transport) for transport in raw] == [[[36, 1, 7, {}, "[1]"]]] * 3
    assert len({transport.taken() for transport in web}) == 1


def test_an_event_too_large_for_one_client_is_skipped_for_it_and_counted() -> None:
    bench = Bench()
    small, large = bench.open_rawsocket(0x11), bench.open_rawsocket(0xF1)
    with keeping_no_frames():
        bench.delivery.deliver(subscribers(bench), event(b"[" + b" " * 2000 + b"]"))
    bench.delivery.deliver(subscribers(bench), event(publication=8))
    bench.delivery.flush()
    assert [message[2] for message in messages(small)] == [8]
    assert [message[2] for message in messages(large)] == [7, 8]
    assert bench.counted["events_undeliverable"] == 1


def test_a_payload_that_one_serializer_cannot_write_reaches_the_others() -> None:
    class Refusing(MsgpackStandIn):
        def encode(self, message: Any) -> bytes:
            raise UnwritableError("an integer of 70 bits")

    bench = Bench(serializers=[JsonStandIn(), Refusing()])
    json_client, msgpack_client = bench.open_rawsocket(0xF1), bench.open_rawsocket(0xF2)
    bench.delivery.deliver(subscribers(bench), event())
    bench.delivery.flush()
    assert len(messages(json_client)) == 1
    assert msgpack_client.writes == []
    assert bench.counted["events_undeliverable"] == 1


@pytest.mark.parametrize("formats", [(0xF1, 0xF1), (0xF1, 0xF2), (0x11, 0x11), (0x11, 0xF1), (0xF1, None)])
def test_events_that_are_delivered_together_arrive_like_single_ones(formats: tuple[int | None, ...]) -> None:
    def outcome(*, together: bool) -> object:
        bench = Bench()
        transports = [bench.open_rawsocket(each or 0xF1) for each in formats]
        receivers = subscribers(bench)
        if formats[-1] is None:
            transports[-1].protocol.force_close()
        events = [event(), event(b"[" + b" " * 2000 + b"]", publication=8), event(publication=9)]
        if together:
            bench.delivery.deliver_all(receivers, events)
        else:
            for each in events:
                bench.delivery.deliver(receivers, each)
        bench.delivery.flush()
        assert transports[0].writes
        return [transport.taken() for transport in transports], bench.counted

    assert outcome(together=True) == outcome(together=False)


def test_events_that_are_delivered_together_reach_a_resumable_session_and_are_counted() -> None:
    bench = Bench()
    transports = [bench.open_rawsocket() for _ in range(2)]
    plain, other = subscribers(bench)
    outbox = SessionOutbox(
        client=other.client, policy=SlowPolicy.DISCONNECT, owner=None, clock=None, work=None, shared=SharedBytes()
    )
    bench.delivery.deliver_all([plain, SimpleNamespace(client=outbox)], [event(), event(publication=8)])
    bench.delivery.flush()
    assert [[message[2] for message in messages(each)] for each in transports] == [[7, 8]] * 2
    assert outbox.sent == 2


@pytest.fixture
def lines() -> Iterator[list[str]]:
    """Collect the log lines of a test."""
    told: list[str] = []
    observer = lambda logged: told.append(formatEvent(logged))  # noqa: E731
    globalLogPublisher.addObserver(observer)
    yield told
    globalLogPublisher.removeObserver(observer)


def test_the_log_names_topic_and_session_of_a_skipped_event(lines: list[str]) -> None:
    bench = Bench()
    for _ in range(3):
        bench.open_rawsocket(0x11)
    bench.delivery.deliver(subscribers(bench), event(b"[" + b" " * 2000 + b"]"))
    [line] = lines
    assert re.match(
        "an event of a.topic was not delivered to session 4711 of joe at .* and 2 others: the message has", line
    )
    assert bench.counted["events_undeliverable"] == 3


def test_a_skipped_event_for_a_single_client_is_logged_too(lines: list[str]) -> None:
    bench = Bench()
    bench.open_rawsocket(0x11)
    [client_handler] = bench.router.conversations
    client_handler.client.send(event(b"[" + b" " * 2000 + b"]"))
    assert lines == []
    [client_handler.session] = subscribers(bench)
    client_handler.client.send(event(b"[" + b" " * 2000 + b"]"))
    assert "an event of a.topic was not delivered to session 4711" in lines[0]
    assert bench.counted["events_undeliverable"] == 2


def test_a_client_that_is_closing_gets_no_events_and_is_not_counted() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    bench.router.conversations[0].client.finish()
    bench.delivery.deliver(subscribers(bench), event())
    bench.clock.advance(0)
    assert transport.writes == []
    assert "events_undeliverable" not in bench.counted
