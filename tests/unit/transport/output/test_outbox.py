"""Output is ordered, written once per iteration, shared between receivers, and limited."""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.support.fakerouter import JsonStandIn
from tests.support.transports import Bench, RecordingTransport, waiting_bytes
from tests.unit.transport.subscribers import KIB, event, messages, subscribers
from wampha.messages.model import Challenge, Error, Invocation, Published, Result, Welcome
from wampha.messages.payload import Payload
from wampha.routing.sessions.end_reasons import EndReason

# ---- one write per client and iteration


def test_the_output_of_one_iteration_is_written_once_and_in_order() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    for number in range(3):
        client.send([number])
    assert transport.writes == []
    bench.clock.advance(0)
    assert len(transport.writes) == 1
    assert messages(transport) == [[0], [1], [2]]


def test_replies_are_written_after_their_chunk_without_a_timer() -> None:
    bench = Bench()
    bench.router.on_message = lambda client_handler, message: client_handler.client.send(message)
    transport = bench.open_rawsocket()
    transport.protocol.dataReceived(b"\x00\x00\x00\x03[1]\x00\x00\x00\x03[2]")
    assert len(transport.writes) == 1
    assert messages(transport) == [[1], [2]]


def test_a_flush_after_a_links_chunk_leaves_nothing_for_the_timer() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    bench.delivery.deliver(subscribers(bench), event())
    bench.delivery.flush()
    assert messages(transport) == [[36, 1, 7, {}, "[1]"]]
    bench.clock.advance(0)
    assert transport.writes == []


def test_autobahns_own_frames_do_not_overtake_messages() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    client = bench.router.conversations[0].client
    client.send([1])
    transport.protocol.sendPing(b"p")
    client.send([2])
    bench.clock.advance(0)
    assert transport.taken() == b"\x81\x03[1]" + b"\x89\x01p" + b"\x81\x03[2]"


# ---- messages that cannot be sent


def big(text: str = "x" * 2000) -> Payload:
    return Payload.of([text])


@pytest.fixture
def small() -> tuple[Bench, RecordingTransport, Any]:
    """A client that accepts 1 KiB, speaking real JSON."""
    from wampha.base.metrics import Counters
    from wampha.limits import Limits
    from wampha.messages.serializers import serializers

    bench = Bench(serializers=serializers(Limits(), Counters()))
    transport = bench.open_rawsocket(0x11)
    return bench, transport, bench.router.conversations[0]


def test_a_result_too_large_for_the_caller_becomes_an_error(small: tuple[Bench, RecordingTransport, Any]) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(Result(5, {}, big()))
    bench.clock.advance(0)
    (message,) = messages(transport)
    assert message[:5] == [8, 48, 5, {}, "wamp.error.payload_size_exceeded"]
    assert bench.counted["messages_unsendable"] == 1


def test_an_oversized_progressive_result_is_reported_to_the_router_at_once(
    small: tuple[Bench, RecordingTransport, Any],
) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(Result(5, {"progress": True}, big()))
    (error,) = client_handler.undeliverable
    assert (error.request_type, error.request, error.error) == (48, 5, "wamp.error.payload_size_exceeded")
    bench.clock.advance(0)
    assert transport.writes == []
    assert bench.counted["messages_unsendable"] == 1


def test_an_invocation_too_large_for_the_callee_is_answered_on_its_behalf(
    small: tuple[Bench, RecordingTransport, Any],
) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(Invocation(9, 1, {}, big()))
    assert client_handler.undeliverable == []  # never inside the dealer's call
    bench.clock.advance(0)
    (error,) = client_handler.undeliverable
    assert isinstance(error, Error)
    assert (error.request_type, error.request, error.error) == (68, 9, "wamp.error.payload_size_exceeded")
    assert transport.writes == []


def test_an_error_too_large_is_sent_without_its_payload(small: tuple[Bench, RecordingTransport, Any]) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(Error(48, 5, {}, "com.example.failed", big()))
    bench.clock.advance(0)
    assert messages(transport) == [[8, 48, 5, {}, "com.example.failed"]]


@pytest.mark.parametrize("message", [Welcome(7, {"authid": "x" * 2000}), Challenge("ticket", {"a": "x" * 2000})])
def test_a_client_whose_limit_is_too_small_for_welcome_gets_abort(
    message: Any, small: tuple[Bench, RecordingTransport, Any]
) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(message)
    bench.clock.advance(0)
    ((code, details, reason),) = messages(transport)
    assert (code, reason) == (3, "wamp.error.payload_size_exceeded")
    assert details["message"].endswith("this client accepts at most 1024")
    assert transport.half_closed


def test_an_unsendable_required_message_closes_the_connection(small: tuple[Bench, RecordingTransport, Any]) -> None:
    bench, transport, client_handler = small
    client_handler.client.send(Error(48, 5, {"why": "x" * 2000}, "com.example.failed"))
    bench.clock.advance(0)
    assert transport.half_closed


@pytest.mark.logs_errors
def test_send_never_raises_and_an_encoding_bug_drops_the_connection() -> None:
    class Broken(JsonStandIn):
        def encode(self, message: Any) -> bytes:
            raise KeyError("ours")

    bench = Bench(serializers=[Broken()])
    transport = bench.open_rawsocket()
    bench.router.conversations[0].client.send(Published(1, 2))
    assert transport.aborted


@pytest.mark.logs_errors
def test_a_write_error_for_one_client_does_not_affect_the_others() -> None:
    bench = Bench()
    broken, other = bench.open_rawsocket(), bench.open_rawsocket()
    broken.write = None  # type: ignore[method-assign,assignment]
    bench.delivery.deliver(subscribers(bench), event())
    bench.delivery.flush()
    assert broken.aborted
    assert len(messages(other)) == 1


# ---- slow clients


@pytest.mark.limit("client_queue_bytes_max")
def test_only_the_slow_client_is_disconnected_when_its_queue_overflows() -> None:
    bench = Bench(client_queue_bytes_max=64 * KIB)
    slow, quick = bench.open_rawsocket(), bench.open_rawsocket()
    slow.full()
    for publication in range(400):
        bench.delivery.deliver(subscribers(bench), event(b" " * KIB, publication))
        bench.delivery.flush()
    bench.clock.advance(0)  # not in the middle of the delivery to many
    assert slow.aborted and not quick.aborted
    assert slow.writes == []
    assert len(messages(quick)) == 400
    assert bench.counted["clients_cut_slow"] == 1
    slow.lose()
    ending = bench.router.conversations[0].ending
    assert ending is not None and ending.cause is EndReason.CUT
    found = re.fullmatch(r"it does not read, and (\d+) bytes are queued for it", ending.message or "")
    assert found and 6 * 64 * KIB < int(found[1]) < 6 * 64 * KIB + 2 * KIB


def test_a_slow_client_gets_everything_in_order_once_it_reads_again() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    client.send([0])
    bench.clock.advance(0)
    transport.full()
    for number in range(1, 4):
        client.send([number])
        bench.clock.advance(0)
    assert messages(transport) == [[0]]
    assert waiting_bytes(client) == 3 * 7
    transport.drained()
    client.send([4])
    bench.clock.advance(0)
    assert messages(transport) == [[1], [2], [3], [4]]
    assert waiting_bytes(client) == 0


def test_the_backlog_is_written_only_until_the_transport_is_full_again() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    transport.full()
    for number in range(3):
        client.send([number])
        bench.clock.advance(0)
    writes: list[bytes] = []
    transport.write = lambda data: (writes.append(data), transport.full())[0]  # type: ignore[method-assign,func-returns-value]
    transport.drained()
    assert len(writes) == 1
    assert waiting_bytes(client) == 2 * 7


# ---- closing


def test_finish_waits_for_the_queue_and_the_backlog() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    transport.full()
    client.send(["last words"])
    client.finish()
    client.finish()
    client.send(["too late"])
    assert not transport.half_closed
    transport.drained()
    assert messages(transport) == [["last words"]]
    assert transport.half_closed and not transport.aborted


def test_a_clean_close_for_reconnect_sends_all_data_and_ends_the_stream() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    client.send(["last"])
    client.close_for_reconnect("Go on elsewhere.", clean=True)
    assert messages(transport) == [["last"]]
    assert transport.half_closed and not transport.aborted


def test_an_unclean_close_for_reconnect_sends_all_data_and_a_reset() -> None:
    bench = Bench()
    transport, busy = bench.open_rawsocket(), bench.open_rawsocket()
    busy.full()
    for client_handler in bench.router.conversations:
        client_handler.client.send(["last"])
        client_handler.client.close_for_reconnect("Not yet.", clean=False)
    assert messages(transport) == [["last"]]
    assert transport.aborted and not transport.half_closed
    bench.pass_time(1.5)
    assert not busy.aborted
    busy.drained()
    assert messages(busy) == [["last"]]
    bench.pass_time(1.5)
    assert busy.aborted
    assert bench.counted == {}


@pytest.mark.limit("goodbye_timeout_s")  # the connection closes
def test_a_client_that_does_not_close_is_dropped_after_the_timeout() -> None:
    bench = Bench(goodbye_timeout_s=2.0)
    transport = bench.open_rawsocket()
    bench.router.conversations[0].client.finish()
    bench.pass_time(1.9)
    assert not transport.aborted
    bench.pass_time(1.0)
    assert transport.aborted
    assert bench.counted == {"close_timeouts": 1}


def test_nothing_is_written_after_the_connection_is_gone() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    client = bench.router.conversations[0].client
    client.send([1])
    transport.lose()
    client.send([2])
    client.finish()
    bench.clock.advance(0)
    assert transport.writes == []
    assert bench.router.conversations[0].losses == 1


def test_repr_shows_the_state_of_a_connection_and_its_outbox() -> None:
    bench = Bench()
    transport = bench.open_rawsocket()
    connection = transport.protocol
    peer = connection.describe()
    assert repr(connection) == f"<RawSocketConnection {peer} OPEN>"
    connection.outbox.write(b"frame")
    assert repr(connection.outbox) == f"<ClientOutbox {peer} frames=1 backlog_bytes=0>"
    connection.stop_flow()
    assert repr(connection) == f"<RawSocketConnection {peer} OPEN paused>"
    transport.lose()
    assert repr(connection) == f"<RawSocketConnection {peer} GONE>"
    assert repr(bench.websocket.protocol()) == "<WebSocketConnection websocket OPENING>"
