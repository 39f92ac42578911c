"""Fuzz WebSocket opening handshakes. The response must be valid and the same however the request is split.

An input either modifies the lines of a valid request or is a whole request itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tests.fuzz.framing import BENCH, CORE, FITTING, HEAD, copies, cut
from tests.fuzz.seats import masked_frame
from tests.support.transports import websocket_request
from wampha.transport.connection import OPENING

SPEAKING: Final = 0x80  # flag: the client does not wait for the answer
_SAID: Final = masked_frame(1, b"=a") + masked_frame(9, b"ping") + masked_frame(2, b"=b")
_LINES: Final = (
    *websocket_request("wamp.2.json, wamp.2.msgpack").split(b"\r\n")[:-2],
    b"Origin: https://localhost:8080",
    b"Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits",
)
_REFUSALS: Final = (b"400", b"403", b"404", b"405", b"426", b"431", b"505")
_REFUSAL: Final = [b"Content-Type", b"Content-Length", b"Connection", b"Cache-Control", b"X-Content-Type-Options"]
_OPTIONAL: Final = (b"Upgrade", b"Allow", b"Sec-WebSocket-Version")
_TEXTS: Final = (b"8", b", x", b"Host", b"A: b", b"", b"xe", b"", b"")
_OPENED: Final = [b"Server", b"Upgrade", b"Connection", b"Sec-WebSocket-Protocol", b"Sec-WebSocket-Accept"]
_BEGIN: Final = copies(BENCH.connect(BENCH.websocket).protocol)


def changed(data: bytes) -> bytes:
    """Apply edits to a valid request. Each edit has one byte for line and operation, one for length, then text."""
    lines = list(_LINES)
    while len(data) > 1:
        what, text, data = data[0], data[2 : 2 + data[1]], data[2 + data[1] :]
        at = what % 16 % len(lines)
        name, colon, value = lines[at].partition(b": ")
        lines[at : at + 1] = (
            [name + colon + text],
            [lines[at] + text],
            [text + colon + value],
            [text, lines[at]],
            [lines[at], lines[at] + text],
            [text[:1].join(lines[at].split(text[1:2] or b" "))],
            [lines[at].swapcase()],
            [] if len(lines) > 1 else lines,
        )[what >> 4 & 7]
    return b"\r\n".join([*lines, b"", b""])


def request(data: bytes) -> bool:
    """Fuzz an opening request, whole and in chunks."""
    if len(data) <= HEAD:
        return False
    stream = changed(data[HEAD:]) if data[0] & FITTING else data[HEAD:]
    if data[0] & SPEAKING:
        stream += _SAID
    answer = _answer(iter((stream,)))
    assert answer or b"\r\n\r\n" not in stream, "no answer to a whole request"
    if data[1]:
        assert _answer(cut(stream, data[1], data[2])) == answer, "another answer to the same request in pieces"
    return answer[:12] == b"HTTP/1.1 101"


def _answer(pieces: Iterator[bytes]) -> bytes:
    CORE.memory = None
    line = _BEGIN()
    protocol = line.protocol
    for piece in pieces:
        protocol.dataReceived(piece)
    if len(BENCH.clock.calls) > 1:
        BENCH.clock.advance(0)
    answer, phase = line.taken(), protocol.phase
    protocol.on_closed()
    if phase is OPENING:
        assert not answer, "an answer to half a request"
    else:
        _judge(answer, CORE.memory is not None)
    return answer


def _judge(answer: bytes, opened: bool) -> None:
    """Check that the response headers reflect nothing from the request except a supported subprotocol."""
    head, _, body = answer.partition(b"\r\n\r\n")
    first, *lines = head.split(b"\r\n")
    names = [line.partition(b": ")[0] for line in lines]
    if opened:
        assert first == b"HTTP/1.1 101 Switching Protocols" and names == _OPENED, "no answer that opens"
        return
    assert first[:9] == b"HTTP/1.1 " and first[9:12] in _REFUSALS, "no refusal"
    assert [name for name in names if name not in _OPTIONAL] == _REFUSAL, "other heads than those of a refusal"
    assert b"Content-Length: %d" % len(body) in lines, "a refusal of another length"


def request_seeds() -> list[bytes]:
    """Return valid requests, requests with one fault each, and non-requests."""
    seeds = [
        bytes((FITTING, 0, 0, at | how << 4, len(text))) + text for at in range(9) for how, text in enumerate(_TEXTS)
    ]
    seeds += [b"\0\0\0GET / HTTP/1.1\r\n\r\n", b"\0\x09\x09GET / HTTP/1.1\r\nHost: x\r\n\r\n"]
    seeds += [bytes((FITTING | SPEAKING, size, 9)) + b"\x66\x08wamp.2.b" for size in (0, 40, 255)]
    return [*seeds, *(bytes((FITTING | SPEAKING, size, 255, 1, 1)) for size in (0, 1, 99))]
