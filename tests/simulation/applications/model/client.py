"""A small WAMP client for coroutines. It checks that each request gets at most one answer."""

from __future__ import annotations

from collections.abc import Awaitable
from itertools import count
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import ClientFactory

from tests.simulation.applications.model.record import Outcome
from tests.simulation.applications.model.site import REALM, Site
from tests.simulation.nodes.reactor import DelayedCall, SimReactor
from tests.simulation.nodes.timeline import Process
from tests.simulation.nodes.wire import ClientProtocol, Speech

HELLO = 1
WELCOME = 2
ABORT = 3
CHALLENGE = 4
AUTHENTICATE = 5
GOODBYE = 6
ERROR = 8
PUBLISH = 16
PUBLISHED = 17
SUBSCRIBE = 32
SUBSCRIBED = 33
CALL = 48
CANCEL = 49
RESULT = 50
REGISTER = 64
REGISTERED = 65
INVOCATION = 68
INTERRUPT = 69
YIELD = 70

PATIENCE_S = 60  # a client waits this long for an answer
_UNREAD_BYTES_MAX = 1_000_000  # the kernel accepts this much for a blocked client
_FIRST_FRAGMENT = b"\x01"  # the first byte of a WebSocket frame
_FURTHER_FRAGMENT = b"\x00"
_LAST_FRAGMENT = b"\x80"
_PING = 0x89
_PONG = b"\x8a\x04"  # the header of the answer to a ping with a request id
_HEADER_BYTES = {126: 4, 127: 10}  # a frame's second byte -> the size of its header, if the length follows
_LOGIN = 0  # stands for the request id that HELLO lacks
_FEATURES = {"features": {"progressive_call_results": True, "call_canceling": True, "shared_registration": True}}
_ROLES = {"publisher": {}, "subscriber": {}, "caller": _FEATURES, "callee": _FEATURES}

Message = list[Any]
spawn = Deferred.fromCoroutine


class Failed(Exception):
    """A request got an error, or no answer."""


class Client:
    """A process on its own machine, with one session at a time. `home` numbers the node that it tries first."""

    def __init__(self, site: Site, name: str, home: int, transport: str = "websocket") -> None:
        site.network.boot(name)
        self.site = site
        self.name = name
        self.speech = Speech(transport, "json")
        self.process = Process(site.timeline, site.chance, name)
        self.reactor = SimReactor(site.network, self.process)
        self.node = ""
        self.session: Session | None = None
        self.is_blocked = False  # a blocked client reads nothing, not even pings
        self._homes = count(home)

    @property
    def is_joined(self) -> bool:
        return self.session is not None and self.session.is_joined

    def sleep(self, seconds: float) -> Deferred[None]:
        woken: Deferred[None] = Deferred()
        self.reactor.callLater(max(seconds, 0), woken.callback, None)
        return woken

    async def join(self, port: int, **details: Any) -> None:
        """Log in at the next node. As with a load balancer, a stopping node is left out."""
        nodes = [name for name, host in self.site.hosts.items() if not host.leaving]
        self.node = nodes[next(self._homes) % len(nodes)]
        self.session = Session(self, details)
        self.reactor.connectTCP(self.node, port, _Factory(self.session))
        try:
            await self.session.answer_to(_LOGIN)
        except Failed:
            self.leave()
            raise

    def leave(self) -> None:
        self.session.end()

    async def ask(self, code: int, *fields: Any, cancel_after_s: float = 0) -> Message:
        """Send a request, and return its answer or raise `Failed`."""
        if not self.is_joined:
            raise Failed("no_session")
        return await self.session.ask(code, *fields, cancel_after_s=cancel_after_s)

    async def ping(self) -> None:
        """Send a WebSocket ping, and wait for its answer or raise `Failed`."""
        if not self.is_joined:
            raise Failed("no_session")
        await self.session.ping()

    async def measure(self, outcome: Outcome, request: Awaitable[object]) -> None:
        began_s = self.site.now()
        outcome.began_s = round(began_s, 3)
        try:
            await request
            outcome.error = None
        except Failed as error:
            outcome.error = str(error)
        outcome.took_s = round(self.site.now() - began_s, 3)

    def on_invocation(self, message: Message) -> None:
        raise AssertionError(f"{self.name} has registered nothing, but got {message}")

    def on_progress(self) -> None:
        raise AssertionError(f"{self.name} follows no stream, but got a progressive result")


class Session(ClientProtocol):
    """One connection of a client, with its requests."""

    def __init__(self, client: Client, details: dict[str, Any]) -> None:
        super().__init__(client.speech, Session._on_open, Session._on_message, Session.end)
        self._awaited: dict[int, tuple[Deferred[Message], DelayedCall]] = {}  # request id -> answer, timeout
        self._unanswered: set[int] = set()  # includes the requests that the client has given up
        self._fragments: list[bytes] = []  # of an unfinished WebSocket message
        self._buffer = bytearray()  # it grows without a copy
        self._ids = count(1)
        self._ping_ids = count(-1, -1)
        self._client = client
        self._details = details
        self.is_joined = False
        self.ended: Deferred[None] = Deferred()

    def ask(self, code: int, *fields: Any, cancel_after_s: float) -> Deferred[Message]:
        request = next(self._ids)
        self.send([code, request, *fields])
        if cancel_after_s:
            self._client.reactor.callLater(cancel_after_s, self._cancel, request)
        return self.answer_to(request)

    def ping(self) -> Deferred[Message]:
        request = next(self._ping_ids)
        self._frame(_PING, request.to_bytes(4, "big", signed=True))
        return self.answer_to(request)

    def _cancel(self, request: int) -> None:
        if request in self._awaited:
            self.send([CANCEL, request, {"mode": "killnowait"}])

    def answer_to(self, request: int) -> Deferred[Message]:
        answer: Deferred[Message] = Deferred()
        timeout = self._client.reactor.callLater(PATIENCE_S, self._settle, request, Failed("no_answer"))
        self._awaited[request] = (answer, timeout)
        self._unanswered.add(request)
        return answer

    def end(self, reason: str = "connection_lost") -> None:
        """Close the connection, and fail its requests."""
        if self.ended.called:
            return
        self.is_joined = False
        if self.connected and not self.closed:
            self.close()
        self.ended.callback(None)
        for request in list(self._awaited):
            self._settle(request, Failed(reason))

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._buffer += data
        self.read_buffer()

    def read_buffer(self) -> None:
        while not self.closed and not self._client.is_blocked and self._read():
            pass
        if self._client.is_blocked and len(self._buffer) > _UNREAD_BYTES_MAX:
            self.transport.pauseProducing()
        else:
            self.transport.resumeProducing()

    def _web(self) -> bool:
        """Read a frame. Note a pong, and join the fragments of a large message, which the base class cannot."""
        if self._buffer.startswith(_PONG) and len(self._buffer) >= 6:
            self._on_pong(int.from_bytes(self._buffer[2:6], "big", signed=True))
        kind = self._buffer[:1]
        if kind not in (_FIRST_FRAGMENT, _FURTHER_FRAGMENT, _LAST_FRAGMENT) or len(self._buffer) < 2:
            return super()._web()
        start = _HEADER_BYTES.get(self._buffer[1], 2)
        length = int.from_bytes(self._buffer[2:start], "big") if start > 2 else self._buffer[1]
        if len(self._buffer) < start + length:
            return False
        self._fragments.append(self._buffer[start : start + length])
        self._buffer = self._buffer[start + length :]
        if kind == _LAST_FRAGMENT:
            body = b"".join(self._fragments)
            self._fragments.clear()
            self._on_message(self._decode(body))
        return True

    def _shake_raw(self) -> bool:
        """Finish RawSocket's handshake without a PING, as Autobahn does. The node then sends no pings."""
        self._buffer = self._buffer[4:]
        self._read = self._raw
        self._on_open()
        return True

    def _on_open(self) -> None:
        self.send([HELLO, REALM, {"roles": _ROLES, **self._details}])

    def _on_message(self, message: Message) -> None:
        _HANDLERS[message[0]](self, message)

    def _on_pong(self, request: int) -> None:
        """Settle this ping and all earlier ones, because a node may answer only the last (RFC 6455, section 5.5.3)."""
        for each in range(request, 0):
            self._settle(each, [])

    def _on_challenge(self, _: Message) -> None:
        self.send([AUTHENTICATE, "ticket", {}])

    def _on_welcome(self, message: Message) -> None:
        self.is_joined = not self.ended.called
        self._answered(_LOGIN, message)

    def _on_end(self, message: Message) -> None:
        self.end(message[2])

    def _on_acknowledgement(self, message: Message) -> None:
        self._answered(message[1], message)

    def _on_result(self, message: Message) -> None:
        if message[2].get("progress"):
            self._check_unanswered(message[1], message)
            self._client.on_progress()
        else:
            self._answered(message[1], message)

    def _on_error(self, message: Message) -> None:
        self._answered(message[2], Failed(message[4]))

    def _on_invocation(self, message: Message) -> None:
        if self.is_joined:
            self._client.on_invocation(message)

    def _on_interrupt(self, _: Message) -> None:
        """Let the handler continue, as one in a thread would."""

    def _answered(self, request: int, result: Message | Failed) -> None:
        self._check_unanswered(request, result)
        self._unanswered.discard(request)
        self._settle(request, result)

    def _check_unanswered(self, request: int, result: Message | Failed) -> None:
        if request not in self._unanswered:
            self._client.site.violated("second answer", f"request {request} of {self._client.name} got {result}")

    def _settle(self, request: int, result: Message | Failed) -> None:
        if request not in self._awaited:
            return
        answer, timeout = self._awaited.pop(request)
        if timeout.active():
            timeout.cancel()
        if isinstance(result, Failed):
            answer.errback(result)
        else:
            answer.callback(result)


_HANDLERS = {
    WELCOME: Session._on_welcome,
    ABORT: Session._on_end,
    CHALLENGE: Session._on_challenge,
    GOODBYE: Session._on_end,
    ERROR: Session._on_error,
    PUBLISHED: Session._on_acknowledgement,
    SUBSCRIBED: Session._on_acknowledgement,
    RESULT: Session._on_result,
    REGISTERED: Session._on_acknowledgement,
    INVOCATION: Session._on_invocation,
    INTERRUPT: Session._on_interrupt,
}


class _Factory(ClientFactory):
    noisy = False

    def __init__(self, session: Session) -> None:
        self._session = session

    def buildProtocol(self, _: object) -> Session:  # noqa: N802 - Twisted's name
        return self._session

    def clientConnectionFailed(self, *_: object) -> None:  # noqa: N802 - Twisted's name
        self._session.end()
