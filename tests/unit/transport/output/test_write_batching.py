"""Large output takes several iterations, keeps its order, and does not delay other clients."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from tests.support.fakerouter import FakeConversation, FakeRouter
from tests.support.rawclients import CONTINUATION, PING, TEXT, raw_frame, ws_frame
from tests.support.transports import Bench, RecordingTransport
from tests.unit.transport.subscribers import Subscriber, event, messages

CROWD = 5000
PORTION = 2000


def crowded(count: int = CROWD) -> tuple[Bench, list[RecordingTransport], list[Any]]:
    """Connect many clients, and return their transports and subscribers."""
    bench = Bench()
    transports = [bench.open_rawsocket() for _ in range(count)]
    bench.turn()
    return bench, transports, [Subscriber(client_handler.client) for client_handler in bench.router.conversations]


def written(transports: list[RecordingTransport]) -> int:
    return sum(bool(transport.writes) for transport in transports)


@pytest.mark.limit("_CLIENTS_MAX", "_FRESH_MAX")
def test_a_large_fan_out_is_written_over_several_turns() -> None:
    bench, transports, receivers = crowded()
    bench.delivery.deliver(receivers, event())
    bench.delivery.flush()
    turns = [written(transports)]
    while turns[-1] < CROWD:
        bench.turn()
        turns.append(written(transports))
    assert turns[0] <= PORTION
    assert all(later - earlier <= PORTION for earlier, later in pairwise(turns))
    assert len(turns) <= CROWD // PORTION + 3
    assert all(messages(transport) == [[36, 1, 7, {}, "[1]"]] for transport in transports)


def test_large_events_are_written_to_few_clients_per_turn() -> None:
    bench, transports, receivers = crowded(100)
    bench.delivery.deliver(receivers, event(b"[%s]" % (b"1" * 4 * 2**20)))
    bench.delivery.flush()
    turns = [written(transports)]
    while turns[-1] < len(transports):
        bench.turn()
        turns.append(written(transports))
    assert max(later - earlier for earlier, later in pairwise([0, *turns])) <= 8, "32 MiB to encrypt"
    assert len(turns) < 20
    assert [len(transport.writes) for transport in transports] == [1] * len(transports)


def test_others_are_served_during_large_writes_and_a_closing_client_gets_everything() -> None:
    bench, transports, receivers = crowded(100)
    bench.delivery.deliver(receivers[1:], event(b"[%s]" % (b"1" * 4 * 2**20)))
    bench.delivery.flush()
    receivers[0].client.send(["a reply to somebody else"])
    receivers[-1].client.send(["behind the event"])
    receivers[-1].client.finish()
    assert [len(message) for message in messages(transports[-1])] == [5, 1]
    bench.delivery.flush()
    bench.turn()
    assert messages(transports[0]) == [["a reply to somebody else"]]
    assert written(transports) < 50


def test_the_chunks_of_one_iteration_share_its_write_limit() -> None:
    bench, transports, receivers = crowded()
    for number in range(5):
        bench.delivery.write_batcher.begin()
        bench.delivery.deliver(receivers[number * 1000 : (number + 1) * 1000], event())
        bench.delivery.flush()
    assert written(transports) <= PORTION
    for _ in range(5):
        bench.turn()
    assert written(transports) == CROWD


def test_later_messages_do_not_overtake_a_postponed_fan_out() -> None:
    bench, transports, receivers = crowded()
    last = transports[-1]
    bench.delivery.deliver(receivers, event(publication=1))
    bench.delivery.flush()
    assert last.writes == []
    bench.delivery.deliver(receivers, event(publication=2))
    receivers[-1].client.send([35, 1])  # UNSUBSCRIBED: no event of that subscription follows it
    bench.delivery.flush()
    while written(transports) < CROWD:
        bench.turn()
    assert [message[2] for message in messages(transports[0])] == [1, 2]
    assert messages(last) == [[36, 1, 1, {}, "[1]"], [36, 1, 2, {}, "[1]"], [35, 1]]


@pytest.mark.limit("_CLIENTS_MAX", "_FRESH_MAX")
def test_others_are_served_between_the_portions() -> None:
    bench, transports, receivers = crowded(CROWD + 1)
    bench.delivery.deliver(receivers[:-1], event())
    bench.delivery.flush()
    receivers[-1].client.send(["a reply to somebody else"])
    bench.delivery.flush()
    bench.turn()
    assert messages(transports[-1]) == [["a reply to somebody else"]]
    assert written(transports) < CROWD


def test_a_client_that_ends_meanwhile_gets_nothing_more() -> None:
    bench, transports, receivers = crowded()
    bench.delivery.deliver(receivers, event())
    bench.delivery.flush()
    receivers[-1].client.finish()
    assert messages(transports[-1]) == [[36, 1, 7, {}, "[1]"]]
    transports[-2].lose()
    for _ in range(5):
        bench.turn()
    assert transports[-1].writes == transports[-2].writes == []
    assert transports[-1].half_closed


# ---- a publisher with a large fan-out is paused until it is written


class Link:
    """Another node's data link."""

    def __init__(self) -> None:
        self.told: list[str] = []

    def stop_flow(self) -> None:
        self.told.append("stop")

    def resume(self) -> None:
        self.told.append("resume")


@pytest.mark.limit("_RECEIVERS_MAX", "_RESUMED_MAX")
def test_a_link_whose_messages_reach_many_is_stopped_until_that_is_written() -> None:
    bench, transports, receivers = crowded()
    link, write_batcher = Link(), bench.delivery.write_batcher
    write_batcher.begin(link)
    for number in range(4):
        bench.delivery.deliver(receivers, event(publication=number))
    assert link.told == []
    for number in range(4, 6):
        bench.delivery.deliver(receivers, event(publication=number))
    assert link.told == ["stop"]
    bench.delivery.flush()
    while "resume" not in link.told:
        assert written(transports) < CROWD
        bench.turn()
    assert written(transports) == CROWD
    assert link.told == ["stop", "resume"]


class Publishing(FakeRouter):
    """Each message of the first client goes to all clients, as an event with the message's number."""

    def __init__(self) -> None:
        super().__init__(self._publish)
        self.bench: Any = None

    def _publish(self, client_handler: FakeConversation, message: Any) -> None:
        if client_handler is self.conversations[0]:
            receivers: list[Any] = [Subscriber(each.client) for each in self.conversations]
            self.bench.delivery.deliver(receivers, event(publication=message[0]))
        else:
            client_handler.client.send(["reply", *message])


def publishing(kind: str, count: int = 15_000) -> tuple[Bench, RecordingTransport, list[RecordingTransport]]:
    router = Publishing()
    router.bench = bench = Bench(router)
    publisher = bench.open_rawsocket() if kind == "rawsocket" else bench.open_websocket()
    transports = [bench.open_rawsocket() for _ in range(count)]
    bench.turn()
    return bench, publisher, transports


def frames(kind: str, numbers: range) -> list[bytes]:
    if kind == "rawsocket":
        return [raw_frame(b"[%d]" % number) for number in numbers]
    if kind == "websocket":
        return [ws_frame(b"[%d]" % number) for number in numbers]
    halves = [(ws_frame(b"[%d" % number, TEXT, fin=False), ws_frame(b"]", CONTINUATION)) for number in numbers]
    return [ws_frame(b"", PING), *(first + second for first, second in halves)]


@pytest.mark.limit("_RECEIVERS_MAX", "_RESUMED_MAX")
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["rawsocket", "websocket", "websocket in fragments"])
def test_a_chunk_full_of_large_fan_outs_is_handled_over_several_turns_and_in_order(kind: str) -> None:
    bench, publisher, transports = publishing(kind)
    handled = bench.router.conversations[0].received
    publisher.protocol.dataReceived(b"".join(frames(kind, range(10))))
    assert len(handled) == 2  # the second one exceeded the limit
    assert not publisher.reading
    publisher.protocol.dataReceived(b"".join(frames(kind, range(10, 12))))  # was on its way already
    transports[0].protocol.dataReceived(raw_frame(b"[99]"))
    bench.turn()
    assert ["reply", 99] in messages(transports[0])  # others are served meanwhile
    turns = 1
    while len(handled) < 12:
        bench.turn()
        turns += 1
        assert turns < 200
    assert handled == [[number] for number in range(12)]
    while not publisher.reading or written(transports) < len(transports):
        bench.turn()
    for _ in range(20):
        bench.turn()
    assert [message[2] for message in messages(transports[-1])] == list(range(12))


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["rawsocket", "websocket"])
def test_a_paused_publisher_that_is_closed_is_read_but_not_routed(kind: str) -> None:
    bench, publisher, _ = publishing(kind)
    publisher.protocol.dataReceived(b"".join(frames(kind, range(10))))
    bench.router.conversations[0].client.finish()
    for _ in range(30):
        bench.turn()
    assert publisher.reading
    assert len(bench.router.conversations[0].received) == 2


@pytest.mark.slow
def test_a_paused_publisher_that_disconnects_is_forgotten() -> None:
    bench, publisher, transports = publishing("rawsocket")
    publisher.protocol.dataReceived(b"".join(frames("rawsocket", range(10))))
    publisher.lose()
    for _ in range(30):
        bench.turn()
    assert written(transports) == len(transports)
    assert len(bench.router.conversations[0].received) == 2


@pytest.mark.slow
def test_resumed_input_checks_the_lease_gate_again() -> None:
    bench, publisher, _ = publishing("rawsocket")
    publisher.protocol.dataReceived(b"".join(frames("rawsocket", range(10))))
    bench.serving = False
    for _ in range(30):
        bench.turn()
    handled = bench.router.conversations[0].received
    assert len(handled) == 2
    bench.serving = True
    bench.lease_gate.changed(True)
    for _ in range(200):
        bench.turn()
    assert handled == [[number] for number in range(10)]


@pytest.mark.slow
def test_silence_does_not_count_while_input_is_paused() -> None:
    publisher = publishing("rawsocket")[1]
    connection = publisher.protocol
    connection.dataReceived(b"".join(frames("rawsocket", range(10))))
    for _ in range(1000):
        connection.tick(False)
    assert not publisher.aborted


class Source:
    """A connection whose input is being handled."""

    def __init__(self) -> None:
        self.flows = True

    def stop_flow(self) -> None:
        self.flows = False

    def resume(self) -> None:
        self.flows = True


def test_a_paused_source_resumes_only_when_released() -> None:
    bench, source = Bench(), Source()
    batcher = bench.delivery.write_batcher
    batcher.begin(source)
    resume = bench.delivery.pause_source()
    bench.delivery.pause_source()()  # it is already paused
    bench.delivery.flush()
    for _ in range(3):
        bench.turn()
    assert not source.flows
    resume()
    assert not source.flows, "within the turn of another"
    bench.turn()
    assert source.flows
