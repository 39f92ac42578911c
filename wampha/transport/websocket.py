"""WAMP over WebSocket (RFC 6455; basic profile, "Transports"), on Autobahn's protocol.

Autobahn does the opening handshake, control frames, fragments and the closing handshake. Ours is what is done for every
message: complete, masked, unfragmented data frames are read here, and anything else is handed to Autobahn with its
bytes. Everything that leaves goes through the connection's outbox, Autobahn's own frames too.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, ClassVar, Final

import autobahn.twisted.websocket
import autobahn.websocket.protocol
from autobahn.twisted.websocket import WampWebSocketServerProtocol
from autobahn.util import encode_truncate
from autobahn.websocket.types import ConnectionDeny, ConnectionRequest

from wampha.auth.steps import BrowserCookie
from wampha.routing.sessions.ends import Ending, How
from wampha.transport.autobahn_overrides import (
    NOBODY,
    OPTIONS,
    REQUEST_ATTRIBUTES,
    Silent,
    beginning,
    leave_plain,
    untold,
)
from wampha.transport.connection import LONG_MESSAGE, OPEN, OPENING, ClientConnection, Phase
from wampha.transport.forwarded_client import ForwardingError
from wampha.transport.frames import (
    MASKED,
    MASKED_HEADER_MIN,
    WEBSOCKET_BINARY,
    WEBSOCKET_TEXT,
    header_length,
    masked_length,
    websocket_binary,
    websocket_text,
    whole_binary,
    whole_text,
)
from wampha.transport.http_responses import (
    OTHER_HTTP,
    PASS_ON,
    PATHS,
    answer,
    denial,
    greeting,
    has_doubtful_length,
    path_of,
    switching,
)
from wampha.transport.liveness import through_proxy

try:
    from websockets.speedups import apply_mask
except ImportError:  # there is no binary wheel for this machine or Python
    from websockets.utils import apply_mask

UNBOUNDED: Final = 2**63 - 1  # a WebSocket client cannot say how much it accepts
HEADER_END: Final = b"\r\n\r\n"
EXTENSIONS: Final = re.compile(rb"\r\nSec-WebSocket-Extensions[ \t]*:[^\r\n]*", re.IGNORECASE)
# All for which `browsers.may_name_page` is false.
_NO_ORIGIN: Final = re.compile(
    rb"\r\n(?:Sec-WebSocket-)?Origin[ \t]*:(?![^\r\n]*://)(?![ \t]*null[ \t]*(?:\r|\Z))[^\r\n]*", re.IGNORECASE
)
# Netty's clients offer this extension. Some read a message only if it is one frame, as autobahn-java.
_OF_NETTY: Final = b"deflate-frame"
_PING: Final = b"\x89\x00"  # FIN, opcode 9, no payload: the same for all
_ORIGIN_SHOWN_MAX: Final = 200  # characters of an origin that are repeated
_CLOSE_REASON_MAX: Final = 123  # bytes (RFC 6455, section 5.5)
_CONTROL: Final = 0x08  # the bit in the opcode of every control frame (RFC 6455, section 5.5)


leave_plain(autobahn.websocket.protocol, autobahn.twisted.websocket)


class WebSocketConnection(ClientConnection, WampWebSocketServerProtocol):  # type: ignore[misc]  # both name methods of a transport
    """One WebSocket client."""

    TRANSPORT = "websocket"
    batched: ClassVar[type[Any]]  # what becomes of one that may send batches

    log = Silent()

    _partial: list[bytes] | None = None  # an ordinary frame that is not complete yet
    _missing = 0  # bytes that must arrive before looking at it again makes sense
    _first = 0  # first octet of an ordinary frame of this connection
    _cookie: BrowserCookie | None = None
    _named_subprotocol = True
    _framings = websocket_text, websocket_binary
    _close_code = WampWebSocketServerProtocol.CLOSE_STATUS_CODE_NORMAL
    current_frame: Any = None
    inside_message = False
    data: bytes

    def __init__(self) -> None:
        # Not Autobahn's constructor: it makes two Deferreds and a table of listeners that nobody uses.
        self.is_open = self.is_closed = NOBODY

    @staticmethod
    def perMessageCompressionAccept(_: Any) -> None:  # noqa: N802 - Autobahn's name
        """None that Autobahn would know: see `compressed_websocket.py`."""

    @property
    def maxFramePayloadSize(self) -> int:  # noqa: N802 - Autobahn's name
        """Largest frame in bytes."""
        return self.service.limits.message_bytes_max

    @property
    def maxMessagePayloadSize(self) -> int:  # noqa: N802 - Autobahn's name
        """Largest message in bytes."""
        return self.service.limits.message_bytes_max

    # ---- the connection begins and ends

    def connectionMade(self) -> None:  # noqa: N802 - Twisted's name
        """Take over the transport that the listener has accepted."""
        factory = self.factory
        for option in self.CONFIG_ATTRS:  # none, but perhaps of another version
            setattr(self, option, getattr(factory, option))
        self.begin(factory.service, factory.age)

    def connectionLost(self, reason: Any = None) -> None:  # noqa: N802 - Twisted's name
        """The transport is gone."""
        self.state = self.STATE_CLOSED
        self.gone(reason)

    # ---- opening handshake

    def processHandshake(self) -> None:  # noqa: N802 - Autobahn's name
        """Read a request: Autobahn does, unless it has read one like it.

        It does not get to see the extensions that are offered: there are none here. It would refuse a client that names
        them in several lines (RFC 6455, section 9.1, allows it), or with parameters that it does not know. Nor does it
        see an `Origin` that no browser writes, which it would refuse: only a program sends that, and may send none.
        """
        head, end, rest = self.data.partition(HEADER_END)
        if not end:
            return
        if _OF_NETTY in head:
            self._framings = whole_text, whole_binary
        head = _NO_ORIGIN.sub(b"", EXTENSIONS.sub(b"", head)) + end
        request = self.factory.known_requests.like(head)
        if request is None:
            if has_doubtful_length(head):
                self.failHandshake("Transfer-Encoding must be a single `chunked`, without Content-Length.")
                return
            self.data = head + rest
            super().processHandshake()
            for name in REQUEST_ATTRIBUTES:
                vars(self).pop(name, None)
            return
        self.data = rest
        self.websocket_version = request.version
        try:
            chosen = self.admit(request)
        except ConnectionDeny as denied:
            self.failHandshake(denied.reason or "", denied.code)
        else:
            self._open(chosen, request.headers["sec-websocket-key"])

    def onConnect(self, request: ConnectionRequest) -> tuple[str, dict[str, str]]:  # noqa: N802 - Autobahn's name
        """Autobahn has found nothing wrong with the request."""
        chosen = self.admit(request)
        self.factory.known_requests.add(self.http_request_data, request)
        return chosen

    def admit(self, request: ConnectionRequest) -> tuple[str, dict[str, str]]:
        """Choose the subprotocol: the first of the client's list that we speak; returns it with headers for the answer.

        Raises ConnectionDeny.
        """
        if self.refusal is not None:
            raise denial(HTTPStatus.SERVICE_UNAVAILABLE, self.refusal)
        if not self.factory.has(request.path):
            raise self._misled(request, HTTPStatus.NOT_FOUND, f"Nothing is at this path; connect to {PATHS[0]}.")
        self._learn_client(request.headers)
        self._check_origin(request)
        if through_proxy(request.headers):
            self.proxied = True
        if not request.protocols:
            self._named_subprotocol = False
        for name in request.protocols or self.service.unnamed_subprotocols:
            subprotocol = self.factory.by_subprotocol.get(name)
            if subprotocol is not None:
                self._serializer = subprotocol.serializer
                self._remember(request.headers)
                return name, self._track(request.headers)
        spoken = ", ".join(self.factory.by_subprotocol)
        sentence = f"Ask for a WAMP subprotocol in Sec-WebSocket-Protocol; spoken here: {spoken}."
        raise self._misled(request, HTTPStatus.BAD_REQUEST, sentence)

    def _misled(self, request: ConnectionRequest, status: HTTPStatus, sentence: str) -> Exception:
        """The denial of a client that could never get in like this; its library hardly shows the sentence."""
        asked = {"path": request.path, "subprotocols": ", ".join(request.protocols)}
        self.service.audit("handshake_refused", {"peer": self.describe(), **asked, "cause": sentence})
        return denial(status, sentence)

    def _learn_client(self, headers: Mapping[str, str]) -> None:
        """Ask the proxy's headers whose request it is; without them it gets no further."""
        proxies = self.service.proxies
        if proxies is None:
            return
        try:
            client = proxies.client_of(self.transport, headers)
        except ForwardingError as problem:
            raise denial(HTTPStatus.BAD_REQUEST, str(problem)) from None
        refusal = proxies.settle(self.transport, client)
        if refusal is not None:
            raise denial(HTTPStatus.SERVICE_UNAVAILABLE, refusal)

    def _check_origin(self, request: ConnectionRequest) -> None:
        service, client = self.service, self.forwarded_client
        host = (client and client.host) or request.headers.get("host", "")
        origin = request.origin or request.headers.get("origin", "")  # version 8 of the protocol called it otherwise
        if service.origins.allow(origin, host):
            return
        origin = origin[:_ORIGIN_SHOWN_MAX]
        sentence = f"Pages of {origin} may not connect here; `origins` of the listener says which may."
        service.counters.add("origins_refused")
        page = {"origin": origin, "host": host[:_ORIGIN_SHOWN_MAX]}
        service.audit("origin_refused", {"peer": self.describe(), **page, "cause": sentence})
        raise denial(HTTPStatus.FORBIDDEN, sentence)

    def _remember(self, headers: Mapping[str, str]) -> None:
        if self.service.exposes_requests:
            proxies = self.service.proxies
            self._headers = dict(headers) if proxies is None else proxies.trusted_headers(self.transport, headers)

    def _track(self, headers: Mapping[str, str]) -> dict[str, str]:
        cookies = self.service.cookies
        if cookies is None:
            return {}
        client = self.forwarded_client
        self._cookie, given = cookies.of(headers, client and client.encrypted)
        return given

    def subprotocol(self) -> str:
        """The one that was chosen."""
        return str(self.websocket_protocol_in_use)

    def cookie(self) -> BrowserCookie | None:
        """The cookie of the browser, where the listener lets browsers in by cookies."""
        cookies = self.service.cookies
        return self._cookie if cookies is not None and cookies.let_in else None

    def tracked(self) -> str | None:
        """The value of the cookie, whatever it is good for."""
        return None if self._cookie is None else self._cookie.value

    def succeedHandshake(self, res: tuple[str, dict[str, str]]) -> None:  # noqa: N802 - Autobahn's name
        """Autobahn's request was admitted."""
        self._open(res, self._wskey)

    def _open(self, chosen: tuple[str, dict[str, str]], key: str) -> None:
        """Answer that the connection is a WebSocket now, and go on with what stands behind the request."""
        name, headers = chosen
        self.websocket_protocol_in_use = name
        self.outbox.write(switching(name if self._named_subprotocol else None, key, headers))
        self._speak(name)
        if self.data:
            self.consumeData()

    def _speak(self, name: str) -> None:
        """From now on both sides speak that subprotocol."""
        self.state = self.STATE_OPEN
        serializer, batching = self.factory.by_subprotocol[name]
        self._first = WEBSOCKET_BINARY if serializer.BINARY else WEBSOCKET_TEXT
        try:
            self.opened(serializer, self._framings[serializer.BINARY], UNBOUNDED)
            if batching is not None:
                # Only now it is known what it is, and the others shall not ask for each message.
                self.__class__ = self.batched
                self.batched.use(self, batching)
        except Exception:  # would vanish in one of Autobahn's Deferreds
            self.failed()

    def failHandshake(self, reason: str, code: int = 400, responseHeaders: Any = None) -> None:  # noqa: N802, N803 - Autobahn's names
        """Answer a request that is no WebSocket handshake for us with a short text, and close."""
        only_head = code == HTTPStatus.METHOD_NOT_ALLOWED and self.http_status_line.startswith("HEAD ")
        # Both are answered as a GET is, HEAD without the body (RFC 9110, section 9.3.2).
        if only_head or self._is_health_check(code):
            code, self.http_request_path = HTTPStatus.UPGRADE_REQUIRED, path_of(self.http_status_line)
        if code == HTTPStatus.UPGRADE_REQUIRED:
            here, status = self.factory.has(self.http_request_path), self.service.get_status
            code, reason = greeting(here, self.factory.by_subprotocol, status)
            self._tell_stripped(PASS_ON)
        elif code == HTTPStatus.HTTP_VERSION_NOT_SUPPORTED:
            reason = f"{reason}. {OTHER_HTTP}"
            self._tell_stripped(OTHER_HTTP)
        if code != HTTPStatus.OK:
            self.service.counters.add("handshakes_refused")
        whole = answer(code, reason, responseHeaders or ())
        self.sendData(whole[: whole.index(HEADER_END) + len(HEADER_END)] if only_head else whole)
        self.dropConnection(abort=False)

    def _tell_stripped(self, cause: str) -> None:
        """Say in the log what a proxy has made of a handshake: it takes away the upgrade, and leaves the key."""
        if "sec-websocket-key" in self.http_headers:
            asked = {"peer": self.describe(), "path": path_of(self.http_status_line)}
            self.service.audit("handshake_refused", {**asked, "cause": cause})

    def _is_health_check(self, code: int) -> bool:
        """Whether a request that Autobahn refuses by this code may be one: HAProxy asks by OPTIONS and HTTP/1.0."""
        return (
            code in (HTTPStatus.METHOD_NOT_ALLOWED, HTTPStatus.HTTP_VERSION_NOT_SUPPORTED)
            and self.service.get_status == HTTPStatus.OK
            and self.http_status_line.startswith(("GET ", "OPTIONS "))
            and "upgrade" not in self.http_headers  # else it is a client's, and a proxy has made it HTTP/1.0
        )

    # ---- input

    def consume(self, data: bytes) -> None:
        """Route the ordinary frames of a chunk; from the first other one on it is Autobahn's."""
        if self.state == self.STATE_CLOSED:
            return  # it is only waited for the peer's end
        if self._partial is not None:
            whole = self._complete(data)
            if whole is None:
                return
            data = whole
        at = 0
        if self.phase is OPENING:
            self._bound_request(data)
        elif self.phase is OPEN and self.current_frame is None and not self.inside_message and not self.data:
            at = self._route_frames(data)
        if at < len(data) or (self.data and not data):
            self.data += data[at:] if at else data
            self.consumeData()
            if not self.flowing:
                self.put_off(b"")

    def consumeData(self) -> None:  # noqa: N802 - Autobahn's name
        """Autobahn's reading of `data`; it also calls this from inside a Deferred, where an error would vanish."""
        try:
            super().consumeData()
        except Exception:
            self.failed()

    def processData(self) -> bool:  # noqa: N802 - Autobahn's name
        """Autobahn's handling of one frame; False: the others must wait."""
        if not self.flowing and self.phase is Phase.OPEN:
            return False
        more: bool = super().processData()
        return more

    def _bound_request(self, data: bytes) -> None:
        limit = self.service.limits.undecided_bytes_max
        if len(self.data) + len(data) > limit and HEADER_END not in (self.data + data)[:limit]:
            self.data = b""
            self.failHandshake(
                f"The request header is longer than {limit} bytes.", HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE
            )

    def _route_frames(self, data: bytes, at: int = 0) -> int:
        """Route complete ordinary frames from `at` on; returns where the first frame begins that is not one.

        An ordinary frame that is not complete is kept, and everything counts as handled.
        """
        end, first = len(data), self._first
        while end - at >= MASKED_HEADER_MIN and data[at] == first and self.flowing:
            length = data[at + 1] - MASKED
            body = at + MASKED_HEADER_MIN
            masked: bytes | memoryview = data
            if length > 125:  # 126 and 127 announce a longer length
                body, length = masked_length(data, at, end)
                if length > LONG_MESSAGE:
                    masked = memoryview(data)  # a copy takes longer than the mask
            if length < 0 or (length > 125 and length > self.maxMessagePayloadSize):
                return at
            if body + length > end:
                self._keep(data[at:], body + length - end)
                return end
            self.route(apply_mask(masked[body : body + length], data[body - 4 : body]))
            at = body + length
        if not self.flowing:
            if self.phase is not Phase.OPEN:
                return at
            self.put_off(data[at:])
            return end
        if at < end and end - at < MASKED_HEADER_MIN and data[at] == first:
            self._keep(data[at:], 1)
            return end
        return at

    def _keep(self, rest: bytes, missing: int) -> None:
        self._partial = [rest]
        self._missing = missing

    def _complete(self, data: bytes) -> bytes | None:
        """All bytes from the beginning of the kept frame on, once it may be complete. Joined once: linear in size."""
        assert self._partial is not None
        self._partial.append(data)
        self._missing -= len(data)
        if self._missing > 0:
            return None
        whole = b"".join(self._partial)
        self._partial = None
        return whole

    def onMessage(self, payload: bytes, isBinary: bool) -> None:  # noqa: N802, N803 - Autobahn's names
        """A message that came in fragments, or behind a control frame."""
        if self.phase is not Phase.OPEN or self._serializer is None:
            return
        if self._serializer.BINARY and not isBinary:
            self.violated(f"the subprotocol {self.websocket_protocol_in_use} uses binary messages only")
            return
        if isBinary:  # some clients send JSON so, too: go on with what this one does, compressed or not
            self._first = self._first & ~WEBSOCKET_TEXT | WEBSOCKET_BINARY
        self.route(payload)

    def onMessageEnd(self) -> None:  # noqa: N802 - Autobahn's name
        """Autobahn's, less the notification of listeners that do not exist."""
        if not self.failedByMe:
            self.onMessage(b"".join(self.message_data), self.message_is_binary)
        self.message_data = []

    # ---- output

    def sendData(self, data: bytes, sync: bool = False, chopsize: int | None = None) -> None:  # noqa: N802 - Autobahn's name
        """Autobahn's way out, for all frames that it makes itself."""
        self.outbox.write(data)

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return the first bytes of the message in a frame; empty for a control frame."""
        body = header_length(frame)
        return b"" if frame[0] & _CONTROL else frame[body : body + bytes_max]

    def ping(self) -> bool:
        """Queue a ping, which every client knows (RFC 6455, section 5.5.2)."""
        self.outbox.write(_PING)
        return True

    # ---- the end

    def unreadable(self, body: bytes) -> None:
        """Text that is no UTF-8 has a code of its own (RFC 6455, section 8.1)."""
        if self._serializer is not None and not self._serializer.BINARY:
            try:
                str(body, "utf8")
            except UnicodeDecodeError:
                self._close_code = self.CLOSE_STATUS_CODE_INVALID_PAYLOAD

    def close_politely(self) -> None:
        """The closing handshake (RFC 6455, section 7), or the end of the stream before there was an opening one."""
        if self.state == self.STATE_OPEN:
            self.sendCloseFrame(self._close_code)
        else:
            self.dropConnection(abort=False)

    def close_for_now(self, sentence: str) -> None:
        """The closing handshake, with the code that says it: "Service Restart"."""
        if self.state == self.STATE_OPEN:
            reason = encode_truncate(sentence, _CLOSE_REASON_MAX)
            self.sendCloseFrame(self.CLOSE_STATUS_CODE_SERVICE_RESTART, reason)
        else:
            self.dropConnection(abort=False)

    def close_like_a_loss(self) -> None:
        """The end of the stream, without a close frame."""
        self.dropConnection(abort=False)

    def unregisterProducer(self) -> None:  # noqa: N802 - Twisted's name
        """Nothing: the outbox is the producer until the end, since bytes may still be waiting."""

    def _closeConnection(self, abort: bool = False) -> None:  # noqa: N802 - Autobahn's name
        """Autobahn wants the stream closed. After a complete closing handshake there is no reason for a reset."""
        if abort and not self.wasClean:
            self.cut()
        else:
            self.closing()
            self.outbox.close()

    def onCloseFrame(self, code: Any, reasonRaw: bytes) -> bool | None:  # noqa: N802, N803 - Autobahn's names
        """The client closes, or answers our close; `code` is None if it gives none, whatever Autobahn's type says."""
        if self.phase is Phase.OPEN:
            said = str(reasonRaw or b"", "utf8", "replace")
            by = "without a code" if code is None else f"by {code}{said and ': '}{said}"  # as `close()` does in pages
            self.ending = Ending(How.LOST, message=f"It closed the WebSocket {by}")
        self.closing()
        result: bool | None = super().onCloseFrame(code, reasonRaw)
        self.ended()
        return result

    def _max_message_size_exceeded(self, msg_size: int, max_msg_size: int, reason: str) -> None:
        self.service.counters.add("messages_too_large")
        super()._max_message_size_exceeded(msg_size, max_msg_size, reason)

    def _fail_connection(self, code: int = 1001, reason: str = "going away") -> None:
        """Autobahn found a violation of WebSocket: a close frame with its code, and the session is over."""
        if self.phase is Phase.OPEN:
            self.service.counters.add("protocol_violations")
            self.ending = Ending(How.VIOLATION, message=f"WebSocket: {reason}")
        self.closing()
        super()._fail_connection(code, reason)
        self.ended()


for _name, _value in OPTIONS.items():
    setattr(WebSocketConnection, _name, _value)
WebSocketConnection.CONFIG_ATTRS = untold(WebSocketConnection)
for _name, _value in beginning(WebSocketConnection).items():
    setattr(WebSocketConnection, _name, _value)
