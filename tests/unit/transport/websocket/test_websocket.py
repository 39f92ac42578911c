"""WebSocket: handshakes, partial frames, violations and closing."""

from __future__ import annotations

import struct
import sys
from typing import Any

import pytest

from tests.support.fakerouter import LISTENER_AUTH, FakeRouter
from tests.support.rawclients import BINARY, CLOSE, CONTINUATION, PING, PONG, TEXT, ws_frame
from tests.support.transports import Bench, RecordingTransport, received, websocket_request
from wampha.routing.sessions.end_reasons import Ending, EndReason

KIB = 1024
MIB = 1024 * KIB


def close_code(transport: RecordingTransport) -> int:
    """Return the code of the close frame, which must be the last frame written."""
    data = transport.taken()
    at = data.rindex(b"\x88")
    assert len(data) == at + 2 + data[at + 1]
    return int(struct.unpack(">H", data[at + 2 : at + 4])[0])


# ---- opening handshake


@pytest.mark.parametrize("path", ["/ws", "/ws/", "/"])
def test_both_default_paths_accept_the_first_supported_subprotocol(path: str) -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request("wamp.2.flatbuffers, wamp.2.msgpack, wamp.2.json", path))
    assert b"\r\nSec-WebSocket-Protocol: wamp.2.msgpack\r\n" in transport.taken()
    assert bench.router.listener_auths == [LISTENER_AUTH]


def test_the_handshake_may_arrive_octet_by_octet_with_a_message_behind_it() -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    for octet in websocket_request() + ws_frame(b"[1]"):
        transport.protocol.dataReceived(bytes([octet]))
    assert received(bench) == [[1]]


def test_a_usual_connection_has_no_table_of_attribute_names_of_its_own() -> None:
    """If this fails, add the new attribute to `share_names`."""
    bench = Bench()
    for _ in range(2):  # Autobahn parses the first request
        connection = bench.connect(bench.websocket).protocol
        for data in (websocket_request(), ws_frame(b"[1]")[:3], ws_frame(b"[1]")[3:], ws_frame(b"", PONG)):
            connection.dataReceived(data)
    assert sys.getsizeof(vars(connection)) < 400


def test_messages_right_behind_the_handshake_are_routed() -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request() + ws_frame(b"[1]") + ws_frame(b"[2]"))
    transport.protocol.dataReceived(ws_frame(b"[3]"))
    assert received(bench) == [[1], [2], [3]]


@pytest.mark.limit("undecided_bytes_max")  # HTTP 431, and the connection closes
@pytest.mark.parametrize(
    ("request_bytes", "status", "sentence"),
    [
        (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", 426, "This is a WAMP router"),
        (b"GET /?redirect=http%3A%2F%2Fevil.example%2F HTTP/1.1\r\nHost: a\r\n\r\n", 426, "This is a WAMP router"),
        (b"GET /elsewhere HTTP/1.1\r\nHost: a\r\n\r\n", 404, "Nothing is at this path"),
        (b"POST / HTTP/1.1\r\nHost: a\r\n\r\n", 405, "POST"),
        (
            websocket_request().replace(b"HTTP/1.1", b"HTTP/1.0"),
            505,
            "nginx in between needs `proxy_http_version 1.1;`",
        ),
        (b"nonsense\r\n\r\n", 400, "Bad HTTP request"),
        (websocket_request(None), 400, "Ask for a WAMP subprotocol"),
        (websocket_request("wamp.2.ubjson"), 400, "supported: wamp.2.json, wamp.2.msgpack"),
        (websocket_request(path="/elsewhere"), 404, "connect to /ws"),
        (websocket_request().replace(b"Version: 13", b"Version: 99"), 400, "99"),
        (b"GET / HTTP/1.1\r\n" + b"X-Long: " + b"x" * 9000, 431, "longer than 8192"),
    ],
)
def test_an_invalid_handshake_gets_a_message_and_is_closed(request_bytes: bytes, status: int, sentence: str) -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(request_bytes)
    bench.clock.advance(0)
    head, _, body = transport.taken().partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 %d " % status)
    assert b"Location" not in head
    assert b"Content-Length: %d" % len(body) in head
    assert sentence in body.decode()
    assert transport.half_closed
    assert bench.router.conversations == []
    assert bench.counted == {"handshakes_refused": 1}


@pytest.mark.parametrize(
    ("subprotocols", "path", "cause"),
    [
        (None, "/ws", "Ask for a WAMP subprotocol"),
        ("wamp", "/ws", "Ask for a WAMP subprotocol"),  # WAMP 1
        ("wamp.2.json", "/socket", "Nothing is at this path; connect to /ws."),
    ],
)
def test_the_log_says_why_a_handshake_was_refused(subprotocols: str | None, path: str, cause: str) -> None:
    bench = Bench()
    bench.connect(bench.websocket).protocol.dataReceived(websocket_request(subprotocols, path))
    [(kind, fields)] = bench.audit
    assert (kind, fields["subprotocols"], fields["path"]) == ("handshake_refused", subprotocols or "", path)
    assert fields["cause"].startswith(cause) and fields["peer"].startswith("tcp4:192.168.1.1:")


@pytest.mark.parametrize(
    ("whole", "forwarded", "cause"),
    [
        (b"Upgrade: websocket\r\n", b"", "must pass on the headers Upgrade and Connection."),
        (b"HTTP/1.1", b"HTTP/1.0", "needs `proxy_http_version 1.1;`."),
    ],
)
def test_the_log_reports_a_handshake_that_a_proxy_has_broken(whole: bytes, forwarded: bytes, cause: str) -> None:
    bench, request = Bench(), websocket_request()
    assert whole in request
    bench.connect(bench.websocket).protocol.dataReceived(request.replace(whole, forwarded))
    [(kind, fields)] = bench.audit
    assert (kind, fields["path"]) == ("handshake_refused", "/ws") and fields["cause"].endswith(cause)


def test_a_client_without_a_subprotocol_gets_the_listeners_default() -> None:
    bench = Bench(unnamed_subprotocol="wamp.2.msgpack")
    for _ in range(2):  # the second request is cached
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(websocket_request(None))
        answer = transport.taken()
        assert answer.startswith(b"HTTP/1.1 101 ") and answer.endswith(b"\r\n\r\n")
        assert b"Sec-WebSocket-Protocol" not in answer  # browsers would hang up: they did not ask for it
        assert transport.protocol.subprotocol() == "wamp.2.msgpack"
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request("wamp.2.ubjson"))
    assert transport.taken().startswith(b"HTTP/1.1 400 ")


@pytest.mark.parametrize("method", [b"GET", b"HEAD"])
@pytest.mark.parametrize(("status", "refused"), [(426, {"handshakes_refused": 1}), (200, {})])
@pytest.mark.parametrize("target", [b"/ws?a=b", b"http://a/ws"])
def test_health_checks_get_the_configured_status(
    method: bytes, status: int, refused: dict[str, int], target: bytes
) -> None:
    bench = Bench(get_status=status)
    for path, code in ((target, status), (b"/elsewhere", 404)):
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(method + b" " + path + b" HTTP/1.1\r\nHost: a\r\n\r\n")
        bench.clock.advance(0)
        head, _, body = transport.taken().partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 %d " % code)
        assert (b"\r\nContent-Length: " in head, body == b"") == (True, method == b"HEAD")
        assert transport.half_closed
        if code != 404:
            assert bench.counted == refused


@pytest.mark.parametrize("request_line", [b"OPTIONS /ws HTTP/1.0", b"GET /ws HTTP/1.0", b"OPTIONS /ws HTTP/1.1"])
def test_haproxys_health_check_succeeds(request_line: bytes) -> None:
    def answered(status: int, headers: bytes = b"") -> bytes:
        bench = Bench(get_status=status)
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(request_line + b"\r\n" + headers + b"\r\n")
        bench.clock.advance(0)
        return transport.taken()

    assert answered(200).startswith(b"HTTP/1.1 200 ")
    assert answered(426).startswith((b"HTTP/1.1 405 ", b"HTTP/1.1 505 "))
    assert not answered(200, b"Upgrade: websocket\r\n").startswith(b"HTTP/1.1 200 ")


def test_bytes_behind_a_refused_request_are_not_kept() -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    for _ in range(100):
        transport.protocol.dataReceived(b"POST / HTTP/1.1\r\nHost: a\r\n\r\n" + b"x" * 60 * KIB)
    assert len(transport.protocol.data) < 100 * KIB


@pytest.mark.limit("opening_timeout_s")  # the connection closes
def test_an_opening_handshake_that_is_never_completed_ends() -> None:
    bench = Bench(opening_timeout_s=2.0)
    transport = bench.connect(bench.websocket)
    for octet in websocket_request()[:60]:
        transport.protocol.dataReceived(bytes([octet]))  # activity does not help
        bench.pass_time(0.05)
    assert transport.aborted
    assert bench.counted == {"opening_timeouts": 1}


def test_compression_is_not_negotiated_by_default() -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(
        websocket_request("wamp.2.json", "/ws", "Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits")
    )
    assert b"Extensions" not in transport.taken()


@pytest.mark.parametrize(
    "offers",
    [
        ("Sec-WebSocket-Extensions: permessage-deflate", "Sec-WebSocket-Extensions: x-other; a=1, permessage-bzip2"),
        ("sec-websocket-extensions:permessage-deflate", "X-More: 1", "SEC-WEBSOCKET-EXTENSIONS : x-other"),
        ("Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits=99; of_tomorrow",),
    ],
)
def test_extensions_are_declined_however_they_are_offered(offers: tuple[str, ...]) -> None:
    bench = Bench()
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request("wamp.2.json", "/ws", *offers) + ws_frame(b"[1]"))
    answer = transport.taken()
    assert answer.startswith(b"HTTP/1.1 101 ") and b"Extensions" not in answer
    assert received(bench) == [[1]]


# ---- fragments and partial frames


def test_many_frames_in_one_chunk() -> None:
    bench = Bench()
    bench.open_websocket().protocol.dataReceived(b"".join(ws_frame(b"[%d]" % number) for number in range(500)))
    assert received(bench) == [[number] for number in range(500)]


@pytest.mark.parametrize("step", [1, 2, 3, 7, 200])
@pytest.mark.parametrize("length", [1, 124, 125, 126, 65535 - 2, 65536, 70000])
def test_frames_of_all_lengths_in_pieces(length: int, step: int) -> None:
    bench = Bench()
    transport = bench.open_websocket()
    text = "x" * length
    stream = ws_frame(b'["%b"]' % text.encode()) + ws_frame(b"[2]")
    step = step if length < 1000 else step * 1000 + 1
    for at in range(0, len(stream), step):
        transport.protocol.dataReceived(stream[at : at + step])
    assert received(bench) == [[text], [2]]


def test_fragments_with_a_ping_between_them_then_an_ordinary_message() -> None:
    stream = (
        ws_frame(b"[1,", fin=False)
        + ws_frame(b"hello", PING)
        + ws_frame(b"2", CONTINUATION, fin=False)
        + ws_frame(b"]", CONTINUATION)
        + ws_frame(b"[3]")
    )
    for step in (1, 5, len(stream)):
        bench = Bench()
        transport = bench.open_websocket()
        for at in range(0, len(stream), step):
            transport.protocol.dataReceived(stream[at : at + step])
        transport.protocol.dataReceived(ws_frame(b"[4]"))
        assert received(bench) == [[1, 2], [3], [4]]
        assert transport.taken() == b"\x8a\x05hello"


@pytest.mark.slow
def test_a_large_message_is_collected_without_copying_what_has_arrived() -> None:
    bench = Bench(message_bytes_max=16 * MIB - 1)
    protocol = bench.open_websocket().protocol
    message = b'["' + b"x" * (16 * MIB - 10) + b'"]'
    stream = ws_frame(message)
    chunks = [stream[at : at + 64 * KIB] for at in range(0, len(stream), 64 * KIB)]
    for number, chunk in enumerate(chunks[:-1], 1):
        protocol.dataReceived(chunk)
        assert len(protocol._partial) == number
        assert number == 1 or protocol._partial[-1] is chunk
        assert protocol.data == b""
    protocol.dataReceived(chunks[-1])
    assert protocol._partial is None
    bench.turn()
    assert len(received(bench)[0][0]) == len(message) - 4


# ---- violations


@pytest.mark.parametrize(
    ("frame", "code"),
    [
        (ws_frame(b"[1]", mask=None), 1002),
        (b"\xc1" + ws_frame(b"[1]")[1:], 1002),  # a reserved bit
        (ws_frame(b"[1]", 3), 1002),  # a reserved opcode
        (ws_frame(b"[1]", CONTINUATION), 1002),
        (ws_frame(b"[1]", fin=False) + ws_frame(b"[1]"), 1002),
        (ws_frame(b"x" * 126, PING), 1002),
        (ws_frame(b"x", PING, fin=False), 1002),
        (b"\x81\xfe\x00\x05aaaa12345", 1002),  # not the shortest form of the length
        (b"\x81\xff\x00\x00\x00\x00\x00\x00\x00\x05aaaa12345", 1002),
        (ws_frame(b"\x03", CLOSE), 1002),
        (ws_frame(struct.pack(">H", 1005), CLOSE), 1002),
        (ws_frame(struct.pack(">H", 1000) + b"\xff", CLOSE), 1007),
        (ws_frame(b"", TEXT)[:1] + b"\xff" + struct.pack(">Q", 17 * MIB) + b"mask", 1009),
        (ws_frame(b"", TEXT)[:1] + b"\xff" + struct.pack(">Q", 2**62) + b"mask", 1009),
    ],
)
def test_a_violation_of_websocket_ends_with_its_code_and_the_session_is_over(frame: bytes, code: int) -> None:
    bench = Bench()
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(b"[0]") + frame + ws_frame(b"[1]"))
    assert close_code(transport) == code
    assert received(bench) == [[0]]
    assert bench.router.conversations[0].losses == 1


@pytest.mark.limit("message_bytes_max")  # the header alone triggers close code 1009, or ABORT
def test_an_oversized_message_is_refused_by_its_header_alone_and_counted() -> None:
    bench = Bench(message_bytes_max=MIB)
    transport = bench.open_websocket()
    transport.protocol.dataReceived(b"\x81\xff" + struct.pack(">Q", MIB + 1) + b"mask" + b"x" * 100)
    assert close_code(transport) == 1009
    assert bench.counted["messages_too_large"] == 1
    for _ in range(20):
        transport.protocol.dataReceived(b"x" * 64 * KIB)
    assert len(transport.protocol.data) < 100 and transport.protocol._partial is None


def test_fragments_that_exceed_the_size_limit_are_refused() -> None:
    bench = Bench(message_bytes_max=MIB)
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(b"x" * (MIB // 2 + 1), fin=False))
    transport.protocol.dataReceived(ws_frame(b"x" * (MIB // 2), CONTINUATION))
    assert close_code(transport) == 1009


@pytest.mark.parametrize("fin", [True, False])
def test_text_in_the_place_of_binary_is_a_violation(fin: bool) -> None:
    bench = Bench()
    transport = bench.open_websocket("wamp.2.msgpack")
    transport.protocol.dataReceived(ws_frame(b"[1]", TEXT, fin=fin) + (b"" if fin else ws_frame(b"", CONTINUATION)))
    assert bench.router.conversations[0].violations == ["the subprotocol wamp.2.msgpack uses binary messages only"]
    assert received(bench) == []


def test_json_may_come_in_binary_messages_and_in_both_kinds() -> None:
    bench = Bench()
    transport = bench.open_websocket("wamp.2.json")
    kinds = (TEXT, BINARY, BINARY, TEXT, BINARY)
    for number, opcode in enumerate(kinds):
        transport.protocol.dataReceived(ws_frame(b"[%d]" % number, opcode))
    halves = ws_frame(b"[", BINARY, fin=False) + ws_frame(b"5]", CONTINUATION)
    transport.protocol.dataReceived(halves + ws_frame(b"[6]", TEXT))
    assert received(bench) == [[number] for number in range(7)]
    assert not bench.router.conversations[0].violations


def test_a_message_that_cannot_be_read_ends_in_abort_and_then_the_close() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(b"[1") + ws_frame(b"[2]"))
    written = transport.writes[0]
    assert b"wamp.error.protocol_violation" in written
    assert close_code(transport) == 1000
    assert received(bench) == []


def test_text_that_is_not_utf8_is_a_violation_in_one_piece_or_in_fragments() -> None:
    for stream in (ws_frame(b'["\xff"]'), ws_frame(b'["', fin=False) + ws_frame(b'\xff"]', CONTINUATION)):
        bench = Bench()
        transport = bench.open_websocket()
        transport.protocol.dataReceived(stream)
        assert len(bench.router.conversations[0].violations) == 1
        assert close_code(transport) == 1007


@pytest.mark.logs_errors
@pytest.mark.parametrize("stream", [ws_frame(b"[1]"), ws_frame(b"[1", fin=False) + ws_frame(b"]", CONTINUATION)])
def test_an_internal_error_while_routing_drops_only_that_client(stream: bytes) -> None:
    def fail(client_handler: Any, message: Any) -> None:
        raise RuntimeError("ours")

    bench = Bench(FakeRouter(fail))
    transport, other = bench.open_websocket(), bench.open_websocket()
    transport.protocol.dataReceived(stream)
    assert transport.aborted and not other.aborted
    transport.lose()
    assert bench.router.conversations[0].losses == 1


@pytest.mark.logs_errors
def test_an_internal_error_after_the_handshake_is_not_lost_in_a_deferred() -> None:
    def fail(client_handler: Any, message: Any) -> None:
        raise RuntimeError("ours")

    bench = Bench(FakeRouter(fail))
    transport = bench.connect(bench.websocket)
    transport.protocol.dataReceived(websocket_request() + ws_frame(b"[1]"))
    assert transport.aborted


# ---- closing


@pytest.mark.parametrize(
    ("frame", "how"), [(struct.pack(">H", 1000) + b"enough", "with code 1000: enough"), (b"", "without a code")]
)
def test_a_clients_close_is_answered_and_reported_to_the_router_at_once(frame: bytes, how: str) -> None:
    bench = Bench()
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(frame, CLOSE))
    assert close_code(transport) == 1000
    assert transport.half_closed and not transport.aborted
    assert bench.router.conversations[0].losses == 1
    assert bench.router.conversations[0].ending == Ending(EndReason.LOST, message=f"It closed the WebSocket {how}")
    transport.lose()
    assert bench.router.conversations[0].losses == 1


@pytest.mark.parametrize(("subprotocol", "first"), [("wamp.2.json", b"\x81"), ("wamp.2.msgpack", b"\x82")])
def test_clients_of_netty_get_a_long_message_in_one_frame(subprotocol: str, first: bytes) -> None:
    """autobahn-java reads each frame as a message."""
    bench = Bench()
    offer = "sec-websocket-extensions: permessage-deflate;client_max_window_bits,deflate-frame,x-webkit-deflate-frame"
    for _ in range(2):  # the second request is cached
        transport = bench.connect(bench.websocket)
        transport.protocol.dataReceived(websocket_request(subprotocol, "/ws", offer))
        transport.taken()
        bench.router.conversations[-1].client.send(["x" * 3 * MIB])
        bench.clock.advance(0)
        sent = transport.taken()
        assert sent[:2] == first + b"\x7f"
        assert len(sent) == 10 + int.from_bytes(sent[2:10], "big") > 3 * MIB


@pytest.mark.limit("_CLOSE_REASON_MAX")
def test_a_clean_close_for_reconnect_sends_all_data_and_code_1012() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    client = bench.router.conversations[0].client
    client.send(["last"])
    client.close_for_reconnect("Ä" * 100, clean=True)
    client.finish()
    bench.clock.advance(0)
    (written,) = transport.writes
    assert written[:10] == b'\x81\x08["last"]'
    assert written[10:14] == b"\x88\x7c\x03\xf4" and str(written[14:], "utf8") == "Ä" * 61
    assert not transport.half_closed
    transport.protocol.dataReceived(ws_frame(struct.pack(">H", 1012), CLOSE))
    assert transport.half_closed and not transport.aborted


def test_an_unclean_close_for_reconnect_sends_no_close_frame() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    bench.router.conversations[0].client.close_for_reconnect("Not yet.", clean=False)
    assert transport.writes == [], "to Autobahn|Python a clean end before WELCOME means that all is done"
    assert transport.half_closed and not transport.aborted


def test_finish_closes_with_1000_and_ends_the_stream_when_the_client_agrees() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    client = bench.router.conversations[0].client
    client.send(["goodbye"])
    client.finish()
    bench.clock.advance(0)
    assert transport.writes == [b'\x81\x0b["goodbye"]\x88\x02\x03\xe8']
    assert close_code(transport) == 1000
    assert not transport.half_closed
    transport.protocol.dataReceived(ws_frame(b"[1]") + ws_frame(struct.pack(">H", 1000), CLOSE))
    assert transport.half_closed and not transport.aborted
    assert received(bench) == []


@pytest.mark.limit("goodbye_timeout_s")
@pytest.mark.parametrize("answer", [b"", ws_frame(b"[1]"), b"\x81\xff"])
def test_a_client_that_ignores_the_close_is_dropped_after_the_timeout(answer: bytes) -> None:
    bench = Bench(goodbye_timeout_s=2.0)
    transport = bench.open_websocket()
    bench.router.conversations[0].client.finish()
    transport.protocol.dataReceived(answer)
    bench.pass_time(1.5)
    transport.protocol.dataReceived(answer)
    assert not transport.aborted
    bench.pass_time(2.0)
    assert transport.aborted
    assert bench.counted == {"close_timeouts": 1}


def test_a_lost_connection_is_reported_to_the_router_once() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    transport.lose(orderly=False)
    assert bench.router.conversations[0].losses == 1
    assert len(bench.service.deadlines) == 0


# ---- pings


@pytest.mark.limit("ping_interval_s", "ping_timeout_s")
def test_a_silent_client_is_pinged_and_cut_when_it_does_not_answer() -> None:
    bench = Bench(ping_interval_s=2.0, ping_timeout_s=4.0, goodbye_timeout_s=2.0)
    transport = bench.open_websocket()
    bench.pass_time(3.0)
    assert transport.taken() == b"\x89\x00"
    bench.pass_time(2.0)
    assert not transport.disconnecting
    bench.pass_time(3.0)
    assert transport.disconnecting
    assert bench.counted == {"clients_cut_silent": 1}


@pytest.mark.parametrize("life", [ws_frame(b"", PONG), ws_frame(b"[1]"), b"\x81"])
def test_any_traffic_counts_as_a_sign_of_life(life: bytes) -> None:
    bench = Bench(ping_interval_s=2.0, ping_timeout_s=2.0)
    transport = bench.open_websocket()
    for _ in range(10):
        bench.pass_time(1.0)
        transport.protocol.dataReceived(life if life != b"\x81" else ws_frame(b"x", PONG))
    assert transport.writes == []
    assert not transport.aborted


def test_pings_of_the_client_are_answered() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(b"payload", PING))
    assert transport.taken() == b"\x8a\x07payload"


# ---- suspended (protocol rules 1 and 2)


def test_input_is_held_while_the_node_does_not_serve_and_handled_in_order_after() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    bench.serving = False
    transport.protocol.dataReceived(ws_frame(b"[1]") + ws_frame(b"[2]"))
    transport.protocol.dataReceived(ws_frame(b"[3]"))
    assert received(bench) == [] and not transport.reading
    bench.serving = True
    bench.lease_gate.changed(True)
    assert received(bench) == [[1], [2], [3]] and transport.reading


def test_the_lease_gate_is_checked_for_every_chunk() -> None:
    bench = Bench()

    def stop_serving(client_handler: Any, message: Any) -> None:
        bench.serving = False

    bench.router.on_message = stop_serving
    transport = bench.open_websocket()
    transport.protocol.dataReceived(ws_frame(b"[1]") + ws_frame(b"[2]"))
    transport.protocol.dataReceived(ws_frame(b"[3]"))
    assert received(bench) == [[1], [2]]


def test_timeouts_pause_while_nothing_is_read() -> None:
    bench = Bench(ping_interval_s=1.0, ping_timeout_s=1.0, opening_timeout_s=1.0)
    opened, opening = bench.open_websocket(), bench.connect(bench.websocket)
    bench.serving = False
    bench.pass_time(10.0)
    assert not opened.aborted and not opening.aborted
    assert opened.writes == []
    bench.serving = True
    bench.pass_time(10.0)
    assert opened.disconnecting and opening.aborted


def test_a_lease_that_returned_unannounced_is_found_by_the_timer() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    bench.serving = False
    transport.protocol.dataReceived(ws_frame(b"[1]"))
    bench.serving = True
    bench.pass_time(0.3)
    assert received(bench) == [[1]]


def test_a_suspended_client_can_be_closed_and_answers() -> None:
    bench = Bench()
    transport = bench.open_websocket()
    bench.serving = False
    transport.protocol.dataReceived(ws_frame(b"[1]"))
    bench.router.conversations[0].client.finish()
    bench.clock.advance(0)
    assert transport.reading
    assert close_code(transport) == 1000
    transport.protocol.dataReceived(ws_frame(struct.pack(">H", 1000), CLOSE))
    assert transport.half_closed
    assert received(bench) == []


# ---- memory


def test_an_idle_connection_keeps_neither_options_nor_the_request() -> None:
    bench = Bench()
    kept = vars(bench.open_websocket().protocol)
    assert not {"maxMessagePayloadSize", "openHandshakeTimeout", "webStatus"} & kept.keys()
    assert not [name for name in kept if name.startswith("http_") or name == "websocket_protocols"]
    assert sum(len(value) for value in kept.values() if isinstance(value, (bytes, str))) < 200


@pytest.mark.limit("_EXTRA_FRAMES_MAX")
@pytest.mark.parametrize("opcode", [PING, PONG, CONTINUATION])
def test_other_clients_are_served_during_a_burst_of_frames_without_messages(opcode: int) -> None:
    bench = Bench()
    transport = bench.open_websocket()
    burst = ws_frame(b"", opcode, fin=opcode != CONTINUATION) * 1000
    transport.protocol.dataReceived(
        ws_frame(b"[1", fin=False) + burst + ws_frame(b"]", CONTINUATION) + ws_frame(b"[2]")
    )
    assert received(bench) == [] and not transport.reading
    assert transport.protocol.message_data == [b"[1"]  # empty fragments use no memory
    bench.clock.advance(0)
    assert received(bench) == [[1], [2]] and transport.reading
    assert transport.taken() == (b"\x8a\x00" * 1000 if opcode == PING else b"")
