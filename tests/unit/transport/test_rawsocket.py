"""RawSocket: the handshake and its errors, framing, PING and PONG, and size limits in both directions."""

from __future__ import annotations

import io
import json
import random

import pytest

from tests.support.rawclients import RAW_PING, RAW_PONG, raw_frame
from tests.support.transports import Bench, System, received
from wampha.components import run_class

KIB = 1024
MIB = 1024 * KIB


# ---- opening handshake (advanced profile, "RawSocket Transport")


@pytest.mark.parametrize(
    ("message_bytes_max", "announced", "largest"),
    [(16 * MIB - 1, 0xF, 16 * MIB), (512, 0x0, 512), (1023, 0x1, 1024), (10 * MIB, 0xE, 8 * MIB)],
)
def test_the_handshake_response_announces_the_size_limit(message_bytes_max: int, announced: int, largest: int) -> None:
    bench = Bench(message_bytes_max=message_bytes_max)
    transport = bench.connect(bench.rawsocket)
    transport.protocol.dataReceived(b"\x7f\xf2\x00\x00")
    assert transport.taken() == bytes((0x7F, announced << 4 | 2, 0, 0))
    assert transport.protocol._receives_max == largest


@pytest.mark.parametrize(
    ("request_bytes", "error"),
    [
        (b"\x7f\xf0\x00\x00", 1),
        (b"\x7f\xf4\x00\x00", 1),
        (b"\x7f\xf1\x01\x00", 3),
        (b"\x7f\xf1\x00\x80", 3),
    ],
)
def test_a_refused_handshake_gets_its_error_code_and_is_closed(request_bytes: bytes, error: int) -> None:
    bench = Bench()
    transport = bench.connect(bench.rawsocket)
    transport.protocol.dataReceived(request_bytes + raw_frame(b"[1]"))
    bench.clock.advance(0)
    assert transport.taken() == bytes((0x7F, error << 4, 0, 0))
    assert transport.half_closed
    assert bench.router.conversations == []
    assert bench.counted == {"handshakes_refused": 1}


@pytest.mark.limit("opening_timeout_s")
def test_a_handshake_that_is_never_completed_ends() -> None:
    bench = Bench(opening_timeout_s=2.0)
    transport = bench.connect(bench.rawsocket)
    transport.protocol.dataReceived(b"\x7f\xf1\x00")
    bench.pass_time(3.0)
    assert transport.aborted
    assert bench.counted == {"opening_timeouts": 1}


# ---- framing


@pytest.mark.parametrize("step", [1, 2, 3, 5, 1000])
def test_handshake_and_frames_in_pieces(step: int) -> None:
    bench = Bench()
    transport = bench.connect(bench.rawsocket)
    messages = [[1], ["x" * 300], [], [2]]
    stream = b"\x7f\xf1\x00\x00" + b"".join(raw_frame(json.dumps(message).encode()) for message in messages)
    for at in range(0, len(stream), step):
        transport.protocol.dataReceived(stream[at : at + step])
    assert received(bench) == messages


def test_a_large_message_is_collected_without_copying_what_has_arrived() -> None:
    bench = Bench()
    protocol = bench.open_rawsocket().protocol
    message = b'["' + b"x" * (16 * MIB - 5) + b'"]'
    stream = raw_frame(message)
    chunks = [stream[at : at + 64 * KIB] for at in range(0, len(stream), 64 * KIB)]
    for number, chunk in enumerate(chunks[:-1], 1):
        protocol.dataReceived(chunk)
        assert len(protocol._partial) == number
        assert number == 1 or protocol._partial[-1] is chunk
    protocol.dataReceived(chunks[-1])
    bench.turn()
    assert len(received(bench)[0][0]) == len(message) - 4


@pytest.mark.limit("message_bytes_max")
def test_an_oversized_message_is_refused_by_its_prefix_alone() -> None:
    bench = Bench(message_bytes_max=MIB)
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(raw_frame(b"[0]") + (MIB + 1).to_bytes(4, "big"))
    client_handler = bench.router.conversations[0]
    assert client_handler.received == [[0]]
    assert client_handler.violations == [f"the message has {MIB + 1} bytes, this router accepts at most {MIB}"]
    assert bench.counted == {"messages_too_large": 1}
    assert transport.half_closed
    for _ in range(20):
        transport.protocol.dataReceived(b"x" * 64 * KIB)
    assert transport.protocol._partial is None


@pytest.mark.parametrize("first", [0x03, 0x07, 0x08, 0x10, 0xFF])
def test_reserved_kinds_and_bits_are_a_violation(first: int) -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(bytes((first, 0, 0, 3)) + b"[1]")
    client_handler = bench.router.conversations[0]
    assert client_handler.violations == [
        f"unknown frame type 0x{first:02x}; expected 0 (message), 1 (PING) or 2 (PONG)"
    ]
    assert b"wamp.error.protocol_violation" in transport.taken()
    assert transport.half_closed


def test_nothing_is_routed_after_a_violation() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(raw_frame(b"[") + raw_frame(b"[1]"))
    transport.protocol.dataReceived(raw_frame(b"[2]"))
    assert received(bench) == []
    assert len(bench.router.conversations[0].violations) == 1


# ---- PING and PONG


@pytest.mark.parametrize("payload", [b"", b"x", b"y" * 70_000])
def test_a_ping_is_answered_by_one_pong_with_its_payload(payload: bytes) -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(raw_frame(payload, RAW_PING))
    assert transport.taken() == raw_frame(payload, RAW_PONG)


def test_a_ping_whose_pong_the_client_would_not_accept_is_a_violation() -> None:
    bench = Bench()
    transport = bench.open_rawsocket(0x11)
    transport.protocol.dataReceived(raw_frame(b"x" * 1025, RAW_PING))
    assert len(bench.router.conversations[0].violations) == 1


@pytest.mark.parametrize("kind", [RAW_PING, RAW_PONG])
def test_a_silent_client_that_knows_pings_is_pinged_and_cut_when_it_does_not_answer(kind: int) -> None:
    bench = Bench(ping_interval_s=2.0, ping_timeout_s=4.0, goodbye_timeout_s=2.0)
    silent, alive = bench.open_rawsocket(), bench.open_rawsocket()
    for each in (silent, alive):
        each.protocol.dataReceived(raw_frame(b"", kind))
        each.taken()
    for _ in range(16):
        bench.pass_time(0.5)
        if alive.writes:
            assert alive.taken() == raw_frame(b"", RAW_PING)
            alive.protocol.dataReceived(raw_frame(b"", RAW_PONG))
    assert silent.disconnecting and not alive.disconnecting
    assert bench.counted == {"clients_cut_silent": 1}


def test_a_component_that_may_block_answers_pings_but_stays_when_it_does_not() -> None:
    bench = Bench(ping_interval_s=2.0, ping_timeout_s=4.0, busy_timeout_s=2.0)
    component = bench.open_rawsocket()
    assert component.protocol.outbox.ping() is None
    component.protocol.dataReceived(run_class._MAY_BLOCK)
    outbox = component.protocol.outbox
    assert outbox.ping() == 0
    component.lose()
    assert outbox.ping() == 0  # its session may end later than its connection
    bench.pass_time(30.0)
    assert not component.disconnecting


@pytest.mark.parametrize("seed", range(20))
def test_a_component_answers_each_ping_and_keeps_each_message_however_they_are_split(seed: int, monkeypatch) -> None:
    chance, ping, passed = random.Random(seed), raw_frame(b"", RAW_PING), []
    monkeypatch.setattr(run_class.Protocol, "dataReceived", lambda _, data: passed.append(data))
    protocol = run_class.NodeProtocol()
    protocol.transport = io.BytesIO()
    frames = [b"\x7f\xf1\0\0", *(chance.choice((ping, raw_frame(ping * chance.randrange(5)))) for _ in range(200))]
    stream = io.BytesIO(b"".join(frames))
    while data := stream.read(chance.randint(1, 1 + 2 * seed)):
        protocol.dataReceived(data)
    assert b"".join(passed) == b"".join(each for each in frames if each != ping)
    assert protocol.transport.getvalue() == raw_frame(b"", RAW_PONG) * frames.count(ping)


@pytest.mark.limit("ping_timeout_s")
def test_a_silent_client_without_ping_support_stays_while_its_tcp_stack_responds() -> None:
    bench = Bench(busy_timeout_s=2.0)
    idle, lost = bench.open_rawsocket(), bench.open_rawsocket()
    idle.system, lost.system = System(), System()
    lost.system.answers = False
    bench.pass_time(28.0)
    assert not lost.disconnecting
    bench.pass_time(4.0)
    assert lost.disconnecting
    bench.pass_time(60.0)
    assert not idle.disconnecting
    assert idle.writes == lost.writes == []
    assert bench.counted["clients_cut_silent"] == 1


# ---- exactly 16 MiB, for which the length has a 25th bit


def test_a_message_of_exactly_16_mib_is_accepted() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    message = b'["' + b"x" * (16 * MIB - 4) + b'"]'
    transport.protocol.dataReceived(b"\x08\0\0\0" + message + raw_frame(b"[1]"))
    bench.turn()
    assert [len(each[0]) if each != [1] else 1 for each in received(bench)] == [16 * MIB - 4, 1]


@pytest.mark.parametrize(("prefix", "limit"), [(b"\x08\0\0\1", 16 * MIB - 1), (b"\x08\0\0\0", 16 * MIB - 2)])
def test_the_25th_bit_of_another_length_or_beyond_the_limit_is_a_violation(prefix: bytes, limit: int) -> None:
    bench = Bench(message_bytes_max=limit)
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(prefix)
    assert len(bench.router.conversations[0].violations) == 1


# ---- suspension and closing


def test_input_is_held_while_the_node_does_not_serve() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    bench.serving = False
    transport.protocol.dataReceived(raw_frame(b"[1]"))
    assert received(bench) == [] and not transport.reading
    bench.serving = True
    bench.lease_gate.changed(True)
    assert received(bench) == [[1]] and transport.reading


def test_a_held_connection_that_closed_is_not_resumed() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    bench.serving = False
    transport.protocol.dataReceived(raw_frame(b"[1]"))
    transport.lose()
    bench.serving = True
    bench.lease_gate.changed(True)
    assert received(bench) == []
    assert bench.router.conversations[0].losses == 1


def test_final_messages_are_not_lost_because_of_unread_input() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(raw_frame(b"["))
    assert transport.half_closed and not transport.disconnecting


@pytest.mark.limit("_EXTRA_FRAMES_MAX")
@pytest.mark.parametrize("kind", [RAW_PING, RAW_PONG])
def test_other_clients_are_served_during_a_burst_of_pings_or_pongs(kind: int) -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(raw_frame(b"", kind) * 1000 + raw_frame(b"[1]"))
    assert bench.router.conversations[0].received == [] and not transport.reading
    bench.clock.advance(0)
    assert bench.router.conversations[0].received == [[1]] and transport.reading
    assert transport.taken() == (raw_frame(b"", RAW_PONG) * 1000 if kind == RAW_PING else b"")
