"""One of Autobahn's connections, in the form that `Move` and `Tail` know."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from wampha_client._channel import Channel
from wampha_client._scope import Outcome
from wampha_client._values import without_secrets
from wampha_client.autobahn import _internals
from wampha_client.autobahn._timers import Timers
from wampha_client.autobahn._txaio import txaio

_PING_BYTES_MIN: Final = 8192  # sent between two WebSocket pings
_PING_BYTES_PER_S: Final = 4096  # of the heartbeat's interval; each fragment costs the node time
_CONTROL_OPCODES_FROM: Final = 8  # RFC 6455, section 5.5


class Leg(Channel[Any]):
    """A connection that Autobahn opens, frames and closes. It delivers Autobahn's message objects."""

    def __init__(self, url: str, session: Any = None) -> None:
        """`url` may also be the name of a component's transport."""
        super().__init__(Timers(), url)
        self.session = session  # the application's; the first connection gets it when it opens
        self.handler: Final = _Handler(self)
        self.protocol: Any = None  # Autobahn's object for the connection
        self.session_closed: Final[Outcome[None]] = Outcome()  # settled only for the session's last connection
        self.has_closed = False  # Autobahn has reported the end, so the layer has not caused it
        self.was_clean = False
        self.node_bytes_max = 0  # the node's limit for a message; 0 if it has announced none
        self._counts_bytes = False

    def __repr__(self) -> str:
        return f"<Leg {self._name}{' ended' if self.error else ''}>"

    @property
    def _name(self) -> str:
        return without_secrets(self.url)

    @property
    def codec(self) -> Any:
        return _internals.codec_of(self.protocol)

    @property
    def own_bytes_max(self) -> int:
        """The size above which Autobahn itself refuses to send a message; 0 if it is unknown or there is none."""
        if not hasattr(self.protocol, "maxMessagePayloadSize"):
            return self.node_bytes_max  # RawSocket's handshake has the same limit
        if self.protocol.websocket_extensions_in_use:
            return 0  # Autobahn measures the compressed message
        limit: int = self.protocol.maxMessagePayloadSize
        return limit

    def _abort(self) -> None:
        stream = getattr(self.protocol, "transport", None)
        if stream is None or self.has_closed:
            return
        for name in ("abortConnection", "abort", "loseConnection"):  # Twisted, asyncio, and a Twisted pipe
            if hasattr(stream, name):
                getattr(stream, name)()
                return

    def follow(self, protocol: Any) -> None:
        """Take a runner's connection before its handshake. Autobahn reports no failed handshake to the handler."""
        self.protocol = protocol
        if self.error:  # the move has not waited for it
            self._abort()

        def on_closed(result: object) -> object:
            if not self.opened.is_done:
                self.on_protocol_close(was_clean=False)
            return result

        txaio.add_callbacks(protocol.is_closed, on_closed, None)

    def on_protocol_open(self, protocol: Any) -> None:
        self.protocol = protocol
        if self.error:
            self._abort()
        else:
            self.on_open()

    def on_protocol_close(self, was_clean: bool) -> None:
        if not self.error:
            self.has_closed = True
            self.was_clean = was_clean
            self.drop("The connection has ended.")

    def start_beats(self, heartbeat_s: float) -> None:
        if not self._counts_bytes:
            self._counts_bytes = True
            self._watch_transfers(heartbeat_s)
        super().start_beats(heartbeat_s)

    def _watch_transfers(self, heartbeat_s: float) -> None:
        """Let a slow download or upload count as a sign of life."""
        if hasattr(self.protocol, "dataReceived"):
            self._count_bytes("dataReceived")
        else:
            self._count_bytes("data_received")
            if self.protocol.transport is not None:
                self.protocol.transport.set_protocol(self.protocol)  # uvloop would keep the former method
        if hasattr(self.protocol, "sendPing"):  # RawSocket cannot interrupt a message
            self._ping_between_frames(max(_PING_BYTES_MIN, int(_PING_BYTES_PER_S * heartbeat_s)))

    def _ping_between_frames(self, ping_bytes: int) -> None:
        """Mix WebSocket pings into the outgoing data, since the heartbeat's own call waits behind all of it."""
        protocol = self.protocol
        protocol.autoFragmentSize = min(protocol.autoFragmentSize or ping_bytes, ping_bytes)
        send_frame: Callable[..., object] = protocol.sendFrame
        unpinged_bytes = 0

        def send_and_ping(opcode: int, payload: bytes = b"", *args: Any, **kwargs: Any) -> None:
            nonlocal unpinged_bytes
            send_frame(opcode, payload, *args, **kwargs)
            unpinged_bytes += len(payload)
            if unpinged_bytes >= ping_bytes and opcode < _CONTROL_OPCODES_FROM:
                unpinged_bytes = 0
                protocol.sendPing()

        protocol.sendFrame = send_and_ping

    def _count_bytes(self, method_name: str) -> None:
        """Wrap the method through which Twisted or asyncio passes bytes, since a large message takes time."""
        receive: Callable[[bytes], object] = getattr(self.protocol, method_name)

        def count(data: bytes) -> object:
            self.on_bytes()
            return receive(data)

        setattr(self.protocol, method_name, count)


class _Handler:
    """The object that Autobahn's connection takes for its session. Other attributes are those of the real session."""

    def __init__(self, leg: Leg) -> None:
        self._leg: Final = leg

    def __getattr__(self, name: str) -> Any:
        return getattr(self._leg.session, name)

    def onOpen(self, protocol: Any) -> None:
        self._leg.on_protocol_open(protocol)

    def onMessage(self, message: Any) -> None:
        self._leg.on_bytes()  # WELCOME comes before `_count_bytes`
        self._leg.on_message(message)

    def onClose(self, was_clean: bool) -> None:
        self._leg.on_protocol_close(was_clean)


class Dialed:
    """An `Attempt` with one connection. Autobahn's endpoints choose among the addresses of a name."""

    def __init__(self, leg: Leg) -> None:
        self.winner: Final[Outcome[Leg]] = Outcome()
        self.winner.settle(leg)
        self._leg: Final = leg

    def abort(self, reason: str) -> None:
        self._leg.drop(reason)
