"""Backpressure pauses only the clients that send to a slow node."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.rawclients import TEXT, raw_frame, ws_frame
from tests.support.transports import Bench, RecordingTransport, System
from wampha.errors import NodeBehind
from wampha.state.commands import Incarnation

B, C = Incarnation("b", 2), Incarnation("c", 3)


class Crowded(Bench):
    """A router whose messages name their target nodes. It accepts none for a node in `behind`."""

    def __init__(self) -> None:
        super().__init__()
        self.behind = {"b": B, "c": C}
        self.descriptors = 1000  # messages accepted before all nodes are slow again
        self.taken: list[int] = []
        self.router.on_message = self._on_message

    def _on_message(self, client_handler: Any, message: Any) -> None:
        try:
            for name in message[1:]:
                if name in self.behind:
                    raise NodeBehind(self.behind[name])
        except NodeBehind:
            client_handler.received.pop()
            raise
        self.taken.append(message[0])
        self.descriptors -= len(message) > 1
        if not self.descriptors:
            self.behind = {"b": B, "c": C}

    def unblock(self, peer: Incarnation) -> None:
        self.behind.pop(peer.name, None)
        self.delivery.unblock(peer)


@pytest.fixture
def bench() -> Crowded:
    return Crowded()


def frame(text: str) -> bytes:
    return raw_frame(text.encode())


def send(transport: RecordingTransport, *texts: str) -> None:
    transport.protocol.dataReceived(b"".join(map(frame, texts)))


@pytest.mark.parametrize("kind", ["rawsocket", "websocket", "fragments", "batches"])
def test_a_message_for_a_slow_node_waits_with_all_that_follow_it(bench: Crowded, kind: str) -> None:
    texts = [b"[1]", b'[2, "b"]', b"[3]", b"[4]"]
    if kind == "rawsocket":
        transport, data = bench.open_rawsocket(), b"".join(map(raw_frame, texts))
    elif kind == "batches":
        transport = bench.open_websocket("wamp.2.json.batched")
        data = ws_frame(b"\x1e".join([*texts[:3], b""]), TEXT) + ws_frame(texts[3] + b"\x1e", TEXT)
    elif kind == "fragments":
        transport = bench.open_websocket()
        halves = [(text[:2], text[2:]) for text in texts]
        data = b"".join(ws_frame(one, TEXT, fin=False) + ws_frame(two, 0) for one, two in halves)
    else:
        transport, data = bench.open_websocket(), b"".join(ws_frame(text, TEXT) for text in texts)
    transport.protocol.dataReceived(data)
    assert bench.taken == [1]
    assert not transport.reading
    assert bench.counters["clients_paused"] == 1
    bench.turn(), bench.turn()
    assert bench.taken == [1]
    bench.unblock(B)
    assert bench.taken == [1]  # in a later turn
    bench.turn(), bench.turn()
    assert bench.taken == [1, 2, 3, 4]
    assert transport.reading
    assert bench.counters["clients_paused"] == 1


def test_other_clients_continue(bench: Crowded) -> None:
    feeder, other = bench.open_rawsocket(), bench.open_rawsocket()
    send(feeder, '[1, "b"]')
    send(other, "[2]", '[3, "d"]')
    assert (feeder.reading, other.reading) == (False, True)
    assert bench.taken == [2, 3]


def test_a_message_for_two_slow_nodes_waits_for_both(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    send(transport, '[1, "b", "c"]', "[2]")
    bench.unblock(B)
    bench.turn()
    assert bench.taken == []
    bench.unblock(C)
    bench.turn()
    assert bench.taken == [1, 2]
    assert bench.counters["clients_paused"] == 1


def test_clients_resume_oldest_first_and_in_rotation(bench: Crowded) -> None:
    feeders = [bench.open_rawsocket() for _ in range(3)]
    for number, feeder in enumerate(feeders):
        send(feeder, f'[{number}, "b"]', f'[{10 + number}, "b"]')
    for _ in range(6):
        bench.descriptors = 1
        bench.unblock(B)
        bench.turn(), bench.turn()
    assert bench.taken == [0, 1, 2, 10, 11, 12]
    assert bench.counters["clients_paused"] == 6


def test_an_opening_lease_gate_does_not_end_backpressure(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    send(transport, '[1, "b"]')
    send(transport, "[2]")  # TLS may have read it before
    bench.lease_gate.poll()
    bench.turn()
    assert bench.taken == []
    bench.unblock(B)
    bench.turn()
    assert bench.taken == [1, 2]


def test_a_pending_message_is_not_routed_without_a_lease(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    send(transport, '[1, "b"]', "[2]")
    bench.serving = False
    bench.unblock(B)
    bench.turn()
    assert bench.taken == []  # rule 1
    bench.serving = True
    bench.lease_gate.changed(True)
    assert bench.taken == [1, 2]


def test_a_paused_client_does_not_time_out(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    transport.system = System()
    transport.system.answers = False
    send(transport, '[1, "b"]')
    bench.clock.pump([0.1] * 600)
    assert not transport.aborted
    bench.unblock(B)
    bench.clock.pump([0.1] * 600)
    assert transport.disconnecting
    assert bench.counters["clients_cut_silent"] == 1


def test_a_paused_client_can_close_and_its_pending_message_is_dropped(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    send(transport, '[1, "b"]')
    bench.router.conversations[0].client.finish()
    bench.behind.clear()
    bench.turn()
    assert transport.reading
    assert bench.taken == []


def test_a_closed_connection_is_forgotten(bench: Crowded) -> None:
    transport = bench.open_rawsocket()
    send(transport, '[1, "b"]')
    transport.lose()
    assert not bench.delivery.backpressure._waiting
    assert not bench.delivery.backpressure._awaited
    bench.unblock(B)
    bench.turn()
    assert bench.taken == []
