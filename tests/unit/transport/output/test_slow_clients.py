"""Slow clients: the policies, the node's total limit, and the reports."""

from __future__ import annotations

import socket
import sys
from contextlib import suppress
from itertools import pairwise
from typing import Any

import pytest
from msgspec.structs import replace
from twisted.internet import unix
from twisted.logger import LogLevel, globalLogPublisher

from tests.support.transports import Bench, RecordingTransport, waiting_bytes
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.routing.rules.slow_policy import ON_EVENTS_DROPPED, ON_SLOW, SlowPolicy
from wampha.transport.output.outbox import ClientOutbox

MIB = 1024 * KIB
ROOM = 6 * 64 * KIB  # for events under the policy `disconnect`, with a limit of 64 KiB
DROPPING = [SlowPolicy.DROP_NEWEST, SlowPolicy.DROP_OLDEST]


def open_bench(policy: SlowPolicy, **limits: Any) -> Bench:
    bench = Bench(**limits)
    bench.router.slow_clients = policy
    return bench


def publish(bench: Bench, *publications: int, bytes_each: int = KIB) -> None:
    """Publish events to all connected clients, one per iteration."""
    for publication in publications:
        bench.delivery.deliver(subscribers(bench), event(b" " * bytes_each, publication))
        bench.delivery.flush()


def heard(transport: RecordingTransport) -> list[Any]:
    """Return the publication ids of the received events, and other messages unchanged."""
    return [message[2] if message[0] == 36 else message for message in messages(transport)]


@pytest.mark.limit("client_queue_bytes_max")
@pytest.mark.parametrize("policy", DROPPING)
def test_a_client_that_does_not_read_loses_events_and_stays(policy: SlowPolicy) -> None:
    counter = "events_dropped_newest" if policy is SlowPolicy.DROP_NEWEST else "events_dropped_oldest"
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    slow, quick = bench.open_rawsocket(), bench.open_rawsocket()
    slow.full()
    publish(bench, *range(1000))
    bench.clock.advance(0)
    assert len(heard(quick)) == 1000
    assert bench.slow.total_bytes <= 64 * KIB
    slow.drained()
    publish(bench, 1000)
    kept = heard(slow)
    assert not slow.aborted
    assert len(kept) > 50
    first, last = (0, len(kept) - 2) if policy is SlowPolicy.DROP_NEWEST else (1001 - len(kept), 999)
    assert kept == [*range(first, last + 1), 1000]
    assert bench.counted[counter] == 1001 - len(kept)
    assert bench.slow.total_bytes == 0
    assert len(bench.slow) == 0


@pytest.mark.parametrize("policy", DROPPING)
def test_an_ordered_event_is_never_dropped_and_disconnects_instead(policy: SlowPolicy) -> None:
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()

    def publish_ordered(publication: int) -> None:
        ordered = replace(event(b" " * KIB, publication), details={"_publication": publication})
        bench.delivery.deliver(subscribers(bench), ordered)

    transport.full()
    for number in range(1000, 1020):
        publish(bench, *range(20))
        publish_ordered(number)
    transport.drained()
    assert [each for each in heard(transport) if each >= 1000] == list(range(1000, 1020))
    transport.full()
    for number in range(100):
        publish_ordered(number)
    bench.clock.advance(0)
    assert transport.aborted


@pytest.mark.parametrize("policy", DROPPING)
def test_only_events_are_dropped(policy: SlowPolicy) -> None:
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    transport.full()
    for number in range(200):
        publish(bench, number)
        client.send([50, number])
        bench.clock.advance(0)
    assert not transport.aborted
    assert bench.slow.total_bytes <= 64 * KIB
    transport.drained()
    assert [each for each in heard(transport) if isinstance(each, list)] == [[50, number] for number in range(200)]


@pytest.mark.parametrize("policy", [*DROPPING, SlowPolicy.DISCONNECT])
def test_too_many_required_messages_disconnect_under_every_policy(policy: SlowPolicy) -> None:
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    transport.full()
    for _ in range(100):
        client.send([50, "x" * KIB])
        bench.clock.advance(0)
    assert transport.aborted
    assert bench.counted["clients_cut_slow"] == 1
    assert bench.slow.total_bytes == 0


@pytest.mark.parametrize("policy", [*DROPPING, SlowPolicy.DISCONNECT])
def test_a_reply_keeps_its_place_among_the_events_of_its_turn(policy: SlowPolicy) -> None:
    bench = open_bench(policy)
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    transport.full()
    bench.delivery.deliver(subscribers(bench), event(publication=1))
    client.send(["reply"])
    bench.delivery.deliver(subscribers(bench), event(publication=2))
    bench.delivery.flush()
    transport.drained()
    assert heard(transport) == [1, ["reply"], 2]


@pytest.mark.parametrize("policy", [*DROPPING, SlowPolicy.DISCONNECT])
def test_events_of_a_session_that_can_be_resumed_count_as_well(policy: SlowPolicy) -> None:
    """These events come from `SessionOutbox`, not from `Delivery`."""
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    frame = client.group.frame(event(b" " * KIB))
    transport.full()
    most = 0
    for _ in range(200):
        client.send_frames([frame, frame])
        most = max(most, bench.slow.total_bytes)
    bench.clock.advance(0)
    room = ROOM if policy is SlowPolicy.DISCONNECT else 64 * KIB
    assert room - 4 * KIB < most < room + 4 * KIB
    assert transport.aborted == (policy is SlowPolicy.DISCONNECT)
    if not transport.aborted:
        transport.drained()
    assert bench.slow.total_bytes == 0


def test_what_was_queued_when_the_transport_became_full_is_not_dropped() -> None:
    bench = open_bench(SlowPolicy.DROP_OLDEST, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    bench.router.conversations[0].client.send(["reply"])
    transport.full()
    publish(bench, *range(100))
    transport.drained()
    assert heard(transport)[0] == ["reply"]


@pytest.mark.parametrize("policy", DROPPING)
def test_dropping_an_event_costs_few_calls_and_no_write(policy: SlowPolicy) -> None:
    bench = open_bench(policy, client_queue_bytes_max=64 * KIB)
    bench.open_rawsocket()
    publish(bench, *range(100))

    def calls_for_an_event() -> int:
        calls = 0

        def count(_frame: Any, what: str, _argument: Any) -> None:
            nonlocal calls
            calls += what == "call"

        sys.setprofile(count)
        publish(bench, 100)
        sys.setprofile(None)
        return calls

    quick = calls_for_an_event()
    slow = crowd(bench, 100)
    publish(bench, *range(200))
    # One call creates the subscriber, one adds the event, and at most three count the loss. None queues or flushes.
    assert (calls_for_an_event() - quick) // 100 <= 5
    assert not any(transport.writes for transport in slow)


def test_a_smaller_event_that_still_fits_is_queued_in_order() -> None:
    bench = open_bench(SlowPolicy.DROP_NEWEST, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    transport.full()
    publish(bench, 1, bytes_each=50 * KIB)
    publish(bench, 2, bytes_each=20 * KIB)
    publish(bench, 3, bytes_each=5 * KIB)
    transport.drained()
    assert heard(transport) == [1, 3]


def test_without_dropping_only_one_event_may_exceed_the_limit() -> None:
    bench = open_bench(SlowPolicy.DISCONNECT, client_queue_bytes_max=64 * KIB)
    transports = crowd(bench, 2)
    publish(bench, 1, bytes_each=ROOM)
    bench.clock.advance(0)
    transports[0].drained()
    assert heard(transports[0]) == [1]
    publish(bench, 2)
    bench.clock.advance(0)
    assert [transport.aborted for transport in transports] == [False, True]
    assert heard(transports[0]) == [2]


def test_many_overflowing_clients_are_freed_at_once_and_closed_over_several_iterations() -> None:
    bench = open_bench(SlowPolicy.DISCONNECT, client_queue_bytes_max=64 * KIB)
    transports = crowd(bench, 250)
    publish(bench, 1, 2, bytes_each=ROOM)
    assert (bench.counted["clients_cut_slow"], bench.slow.total_bytes) == (250, 0)
    ended = [0]
    while ended[-1] < 250:
        bench.turn()
        ended.append(sum(transport.aborted for transport in transports))
        assert len(ended) < 10
    assert all(later - earlier <= 100 for earlier, later in pairwise(ended))


# ---- the node's limit


def crowd(bench: Bench, count: int) -> list[RecordingTransport]:
    transports = [bench.open_rawsocket() for _ in range(count)]
    for transport in transports:
        transport.full()
    return transports


@pytest.mark.limit("clients_queue_bytes_max")
def test_above_the_node_limit_the_largest_backlogs_are_disconnected() -> None:
    bench = Bench(clients_queue_bytes_max=MIB)
    little, *_ = crowd(bench, 21)
    for publication in range(60):
        receivers = subscribers(bench)[0 if publication < 10 else 1 :]
        bench.delivery.deliver(receivers, event(b" " * KIB, publication))
        bench.delivery.flush()
        assert bench.slow.total_bytes <= MIB
    bench.clock.advance(0)
    cut = bench.counted["clients_cut_crowded"]
    assert 0 < cut < 20
    assert bench.counted["clients_queue_full"] >= 1
    assert not little.aborted
    assert sum(each.aborted for each in _) == cut
    little.drained()
    assert heard(little) == list(range(10))


@pytest.mark.limit("clients_queue_bytes_max")
@pytest.mark.parametrize("policy", DROPPING)
def test_above_the_node_limit_the_largest_backlogs_drop_events_if_allowed(policy: SlowPolicy) -> None:
    names = {SlowPolicy.DROP_NEWEST: "events_dropped_newest", SlowPolicy.DROP_OLDEST: "events_dropped_oldest"}
    bench = open_bench(policy, clients_queue_bytes_max=MIB)
    transports = crowd(bench, 20)
    for publication in range(500):
        publish(bench, publication)
        assert bench.slow.total_bytes <= MIB
    assert not any(transport.aborted for transport in transports)
    assert "clients_cut_crowded" not in bench.counted
    assert bench.counted[names[policy]] > 1000
    for transport in transports:
        transport.drained()
        kept = heard(transport)
        assert kept == sorted(set(kept))
        assert kept
    assert bench.slow.total_bytes == 0


def test_shared_events_above_the_node_limit_are_dropped_in_one_pass() -> None:
    """Their memory is free only after the last client's drop. A nested pass for each client would end the stack."""
    bench = open_bench(SlowPolicy.DROP_OLDEST, clients_queue_bytes_max=MIB)
    crowd(bench, 20)
    publish(bench, 1, 2, 3, 4, bytes_each=300 * KIB)
    assert bench.slow.total_bytes <= MIB
    assert bench.counted["clients_queue_full"] == 1


@pytest.mark.limit("_ABORTS_MAX")
def test_many_disconnects_are_spread_over_several_iterations() -> None:
    bench = Bench(clients_queue_bytes_max=MIB)
    transports = crowd(bench, 1000)
    publish(bench, 1, 2, 3, bytes_each=600)
    ended = [0]
    while len(ended) < 30:
        bench.turn()
        ended.append(sum(transport.aborted for transport in transports))
    assert ended[-1] == bench.counted["clients_cut_crowded"] > 200
    assert all(later - earlier <= 100 for earlier, later in pairwise(ended))


def test_the_node_limit_is_logged_once_in_ten_seconds() -> None:
    bench = open_bench(SlowPolicy.DROP_OLDEST, clients_queue_bytes_max=MIB)
    lines: list[Any] = []
    observer = lambda logged: lines.append(logged) if logged["log_level"] is LogLevel.warn else None  # noqa: E731
    globalLogPublisher.addObserver(observer)
    crowd(bench, 20)
    for publication in range(100):
        publish(bench, *range(publication * 10, publication * 10 + 10))
        bench.pass_time(0.1)
    globalLogPublisher.removeObserver(observer)
    assert bench.counted["clients_queue_full"] > 20
    assert 1 <= len(lines) <= 2
    bench.pass_time(30)
    assert not bench.clock.getDelayedCalls() or all(
        call.getTime() < bench.clock.seconds() + 1 for call in bench.clock.getDelayedCalls()
    )


# ---- reports


def test_dropped_events_are_reported_once_a_second_with_their_count() -> None:
    bench = open_bench(SlowPolicy.DROP_OLDEST, client_queue_bytes_max=64 * KIB)
    bench.open_rawsocket().full()
    client_handler = bench.router.conversations[0]
    publish(bench, *range(100))
    assert client_handler.told == []
    bench.pass_time(1.1)
    dropped = bench.counted["events_dropped_oldest"]
    assert client_handler.told == [(ON_EVENTS_DROPPED, {"count": dropped})]
    publish(bench, *range(100, 110))
    publish(bench, *range(110, 120))
    bench.pass_time(5)
    assert client_handler.told == [(ON_EVENTS_DROPPED, {"count": dropped}), (ON_EVENTS_DROPPED, {"count": 20})]


def test_drops_before_and_after_catching_up_share_one_report() -> None:
    bench = open_bench(SlowPolicy.DROP_NEWEST, client_queue_bytes_max=64 * KIB)
    transport = bench.open_rawsocket()
    for _ in range(2):
        transport.full()
        publish(bench, *range(100))
        transport.drained()
    bench.pass_time(1.1)
    dropped = bench.counted["events_dropped_newest"]
    assert bench.router.conversations[0].told == [(ON_EVENTS_DROPPED, {"count": dropped})]


def test_a_slow_disconnect_is_reported_with_its_limit() -> None:
    bench = open_bench(SlowPolicy.DISCONNECT, client_queue_bytes_max=64 * KIB)
    bench.open_rawsocket().full()
    publish(bench, *range(400))
    bench.clock.advance(0)
    ((topic, what),) = bench.router.conversations[0].told
    assert topic == ON_SLOW
    assert what["limit"] == "client_queue_bytes_max"
    assert ROOM < what["waiting"] < ROOM + 2 * KIB


@pytest.mark.limit("_REPORTS_MAX")  # the other reports of dropped events follow in later iterations
def test_many_drop_reports_are_spread_over_several_iterations() -> None:
    bench = open_bench(SlowPolicy.DROP_OLDEST, client_queue_bytes_max=64 * KIB)
    crowd(bench, 25)
    publish(bench, 1, 2, 3, bytes_each=40 * KIB)
    bench.clock.rightNow += 1.0  # no turn yet
    told = []
    for _ in range(3):
        bench.turn()
        told.append(sum(len(client_handler.told) for client_handler in bench.router.conversations))
    assert told == [10, 20, 25]


# ---- the transport's buffer


@pytest.mark.parametrize("policy", DROPPING)
def test_the_transports_buffer_counts_toward_the_limit(policy: SlowPolicy) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        bench = open_bench(policy, client_queue_bytes_max=MIB)
        connection = bench.open_rawsocket().protocol
        transport = SocketTransport(ours)
        outbox = ClientOutbox(
            connection=connection, transport=transport, write_batcher=bench.delivery.write_batcher, slow=bench.slow
        )
        transport.dataBuffer = b"x" * (128 * KIB)
        outbox.pauseProducing()
        for _ in range(1000):
            outbox.queue.append(b"e" * KIB)
        assert 980 * KIB > waiting_bytes(outbox) > 960 * KIB
        assert bench.slow.total_bytes <= MIB + KIB
        outbox.drop()
        assert bench.slow.total_bytes == 0


# ---- progress of a slow client


class SocketTransport(unix.Server):
    """The part of a socket transport that an outbox uses."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self.connected = True
        self.dataBuffer = b""
        self.offset = 0
        self._tempDataLen = 0

    def registerProducer(self, producer: Any, streaming: bool) -> None:  # noqa: N802 - Twisted's name
        pass


def test_a_slow_client_makes_progress_only_when_bytes_are_acknowledged() -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        with suppress(BlockingIOError):
            while True:
                ours.send(b"x" * 4096)
        bench = Bench()
        connection = bench.open_rawsocket().protocol
        outbox = ClientOutbox(
            connection=connection,
            transport=SocketTransport(ours),
            write_batcher=bench.delivery.write_batcher,
            slow=bench.slow,
        )
        assert not outbox.made_progress()
        outbox.pauseProducing()
        assert not outbox.made_progress()
        theirs.recv(65536)
        assert outbox.made_progress()
        assert not outbox.made_progress()
