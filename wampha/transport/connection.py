"""One client connection: what WebSocket and RawSocket have in common, from the first byte to the close."""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, Final, cast

from twisted.python.failure import Failure

from wampha.auth.steps import BrowserCookie, Certificate
from wampha.errors import InvalidArgument, Later, PayloadSizeExceeded, ProtocolViolation, WamphaError
from wampha.logger import Logger
from wampha.messages.headers import Unwanted, message_type
from wampha.messages.model import Abort, Challenge, Error, Event, Invocation, Result, Welcome
from wampha.messages.payload import NOTHING, Payload
from wampha.messages.unusual import OPENING_BYTES, opening_bytes_max
from wampha.messages.validation import SESSION_FORMS
from wampha.routing.replies import CALL, INVOCATION
from wampha.routing.sessions.ends import LOST, Ending, How
from wampha.routing.sessions.slow_policy import SlowPolicy
from wampha.sockets import address_of, close_system_socket
from wampha.transport.connection_details import connection_details
from wampha.transport.delivery import tell_left_out
from wampha.transport.forwarded_client import ForwardedClient, forwarded_client
from wampha.transport.frames import Serializer, TooLarge
from wampha.transport.listener_context import ClientHandler, Service
from wampha.transport.liveness import SHORTEST_S, Examination, Silence, keep_asking
from wampha.transport.outbox import NO_OUTBOX, ClientOutbox
from wampha.transport.timeouts import Deadlines
from wampha.transport.tls import channel_data, client_certificate


class Phase(enum.Enum):
    """Of a connection's life; it only ever moves down this list."""

    OPENING = 0  # the opening handshake is not complete
    OPEN = 1
    CLOSING = 2  # nothing more is routed; the closing handshake or the peer's end is awaited
    GONE = 3


# For each chunk: to look a member up in its enum costs ten times as much as a name of the module.
OPENING: Final = Phase.OPENING
OPEN: Final = Phase.OPEN
CLOSING: Final = Phase.CLOSING

LONG_MESSAGE: Final = 1024 * 1024  # bytes: to read such a message, and to write it for others, takes a turn each


class ClientConnection:
    """Mixed into the two protocol classes, before Autobahn's class.

    They provide `consume`, `ping`, `close_politely`, `close_for_now`, `close_like_a_loss`, `transport` and `TRANSPORT`.
    """

    TRANSPORT: ClassVar[str]
    transport: Any
    service: Service
    ending = LOST  # how a session ends that ends because of the connection
    refusal: str | None = None  # what its opening handshake is to be answered, since it is one too many
    spoke = 0
    phase = Phase.OPENING
    _age = 0  # ticks: OPEN: since something was heard; else since the phase began
    _silence: Silence | None = None  # the last one that was longer than `ping_interval_s`
    _pinged = -SHORTEST_S  # when it was last pinged since somebody wanted to know
    _curious: list[Callable[[bool], None]] | None = None  # who waits for its examination, while there is one
    proxied = False  # whether the other end of the connection is known to be a proxy, not the client
    flowing = False  # whether the next message may be handled now
    patient = False  # a node that it feeds is behind: `backpressure.py` lets it go on
    _held: tuple[bytes, ...] = ()  # what waits to be handled: chunks that came while the gate was closed, and the like
    _kept: Any = None  # a message that the core did not get or take yet; it comes before all that is held
    _client_handler: ClientHandler | None = None
    _headers: Mapping[str, str] | None = None  # of an HTTP request, if somebody may be told of them
    _details: Mapping[str, Any] | None = None  # what somebody was told
    _serializer: Serializer | None = None
    _log = Logger(namespace="wampha.transport")
    outbox: ClientOutbox

    # ---- from the two protocols

    def consume(self, data: bytes) -> None:
        """Handle received bytes; in CLOSING only what the closing handshake needs."""
        raise NotImplementedError

    def ping(self) -> bool:
        """Queue a ping, if the client knows what that is; whether it does."""
        raise NotImplementedError

    def close_politely(self) -> None:
        """Begin to close, behind what is queued."""
        raise NotImplementedError

    def close_for_now(self, sentence: str) -> None:
        """The same, for a client that shall connect again."""
        raise NotImplementedError

    def close_like_a_loss(self) -> None:
        """The same, for a client to which a clean end means that it is done, or nothing at all."""
        raise NotImplementedError

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return the first bytes of the message in a frame for this client; empty for a control frame."""
        raise NotImplementedError

    def recall_written(self, unwanted: Unwanted) -> int:
        """Return 0: bytes that were written to a socket cannot be recalled."""
        return 0

    def unreadable(self, body: bytes) -> None:
        """A message is none of WAMP's: the session ends, and the transport may have a word for it."""

    # ---- beginning

    @property
    def opening(self) -> bool:
        """Whether the opening handshake is not complete."""
        return self.phase is Phase.OPENING

    def begin(self, service: Service, age: int) -> None:
        """Take over a connected transport; `age`: ticks since it was accepted."""
        self.service = service
        if service.proxies is not None and forwarded_client(self.transport) is not None:
            self.proxied = True
        self._age = age
        self.outbox = ClientOutbox(
            connection=self,
            transport=self.transport,
            write_batcher=service.write_batcher,
            slow=service.slow,
        )
        service.deadlines.add(self)

    def opened(self, serializer: Serializer, framing: Callable[[bytes], bytes], bytes_max: int) -> None:
        """The opening handshake is complete: from here on the core decides."""
        service = self.service
        self.phase = Phase.OPEN
        self.flowing = True
        self._age = 0
        self._serializer = serializer
        self.outbox.group = service.groups.group(serializer, framing, bytes_max)
        self.outbox.kind = (self.TRANSPORT, serializer.SERIALIZER_ID)
        self._client_handler = service.router.connected(self.outbox, service.listener_auth)

    # ---- input

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        """A chunk has arrived. Whether this node may serve is asked now, behind the read (protocol rule 1)."""
        service = self.service
        if self._held or (self.phase is not CLOSING and not service.lease_gate.open()):
            self._hold(data)
            return
        write_batcher = service.write_batcher
        write_batcher.begin(self)
        if self.phase is OPEN:
            self._age = 0
        try:
            if self._kept is None or self._hand_in_again():
                self.consume(data)
            else:
                self.put_off(data)
        except Exception:
            self.failed()
        finally:
            write_batcher.flush()

    def failed(self) -> None:
        """An exception of ours while handling input: where the next message begins is no longer known."""
        self._log.failure("input of {client} could not be handled", client=self.describe())
        self.cut("what it sent could not be handled")

    def _hold(self, data: bytes) -> None:
        self._held += (data,)
        self.service.lease_gate.hold(self)
        self.transport.pauseProducing()

    def resume(self) -> int:
        """Nothing is in the way, or the connection closes: handle what was held, in order, then read on.

        Returns how many bytes that were.
        """
        if self.patient and self.phase is Phase.OPEN:
            return 0
        held, self._held = self._held, ()
        if self.phase is Phase.GONE:
            return 0
        self.flowing = self.phase is Phase.OPEN
        self.transport.resumeProducing()
        for data in held:
            self.dataReceived(data)
        return sum(map(len, held))

    def stop_flow(self) -> None:
        """Enough for this turn: `consume` comes to `put_off` behind the message in hand, and `resume` will follow."""
        self.flowing = False

    def put_off(self, rest: bytes) -> None:
        """Keep what begins with the next message, if the flow was stopped; read no more until `resume`."""
        if self.phase is Phase.OPEN:
            self._held = (rest, *self._held)
            self.transport.pauseProducing()

    def route(self, body: bytes) -> None:
        """Hand one message to the core; a long one in a later turn, so that everybody else has one in between."""
        assert self._client_handler is not None and self._serializer is not None
        if len(body) > OPENING_BYTES and (self._refuses(body) or self._defers(body)):
            return
        try:
            message = self._serializer.parse(body)
        except ProtocolViolation as violation:
            self._malformed(body, violation)
        else:
            try:
                self._client_handler.receive(message)
            except Later as later:
                self._keep_message(message, later)

    def _malformed(self, body: bytes, violation: ProtocolViolation) -> None:
        assert self._client_handler is not None
        self.unreadable(body)
        self._client_handler.violated(violation)

    def _defers(self, body: bytes) -> bool:
        """Parse a long message now and route it in a later iteration. Return False for a shorter one."""
        assert self._serializer is not None
        if len(body) <= LONG_MESSAGE:
            return False
        try:
            self._put_aside(self._serializer.parse(body))
        except ProtocolViolation as violation:
            self._malformed(body, violation)
        else:
            self.stop_flow()
            self.service.write_batcher.let_go(self)
        return True

    def _refuses(self, body: bytes) -> bool:
        """Refuse a session message, or any message outside a session, that is too long to parse. Return True if so."""
        assert self._client_handler is not None and self._serializer is not None
        bytes_max = opening_bytes_max(self.service.limits)
        if len(body) <= bytes_max:
            return False
        name = SESSION_FORMS.get(message_type(self._serializer.SERIALIZER_ID, body) or 0)
        if name is None and self._client_handler.established:
            return False
        self.service.counters.add("messages_too_large")
        sentence = f"{name or 'a message outside a session'} has more than {bytes_max} bytes"
        self._client_handler.violated(ProtocolViolation(sentence))
        return True

    def _put_aside(self, message: Any) -> None:
        """Keep a parsed message until `_hand_in_again`."""
        self._kept = message

    def _keep_message(self, message: Any, later: Later) -> None:
        self._put_aside(message)
        self.service.backpressure.wait(self, later.awaited)

    def _hand_in_again(self) -> bool:
        """Try what was kept; whether what stands behind it may be handled now."""
        message, self._kept = self._kept, None
        if self.phase is Phase.OPEN:
            assert self._client_handler is not None
            try:
                self._client_handler.receive(message)
            except Later as later:
                self._keep_message(message, later)
            else:
                self.service.backpressure.leave(self)
        return self.flowing or self.phase is not Phase.OPEN

    def violated(self, sentence: str) -> None:
        """The client broke the protocol below WAMP's messages, in a way that can still be answered by ABORT."""
        if self._client_handler is not None:
            self._client_handler.violated(ProtocolViolation(sentence))
            self.finish()  # nobody knows where the next message begins

    # ---- output

    def unsendable(self, message: Any, problem: WamphaError) -> None:
        """A message that this client cannot be sent: the session goes on where WAMP has an answer for it.

        EVENT: left out. RESULT: the caller gets an ERROR instead; the dealer is told if it was not the last one.
        INVOCATION: the dealer is told as if the callee had answered with an ERROR. ERROR: sent without its payload.
        Anything else is owed: the connection is closed, in place of WELCOME or CHALLENGE by ABORT.
        """
        counters = self.service.counters
        if isinstance(message, Event):
            counters.add("events_undeliverable")
            if self._client_handler is not None and self._client_handler.session is not None:
                tell_left_out([self._client_handler.session], message, problem)
            return
        counters.add("messages_unsendable")
        if isinstance(message, Result) and "progress" in message.details:
            self._undelivered(_refusal(CALL, message.request, problem))
        elif isinstance(message, Result):
            self.outbox.send(_refusal(CALL, message.request, problem))
        elif isinstance(message, Invocation):
            # In a later turn: the dealer is in the middle of this call.
            self.service.reactor.callLater(0, self._undelivered, _refusal(INVOCATION, message.request, problem))
        elif isinstance(message, Error) and message.payload.count:
            self.outbox.send(Error(message.request_type, message.request, {}, message.error, NOTHING))
        else:
            self._log.warn("closed {client}: {problem}", client=self.describe(), problem=str(problem))
            if isinstance(message, Welcome | Challenge):
                self.outbox.send(Abort({"message": str(problem)}, PayloadSizeExceeded.uri))
            self.finish()

    def _undelivered(self, refusal: Error) -> None:
        if self._client_handler is not None and self.phase is Phase.OPEN:
            self._client_handler.undelivered(refusal)

    # ---- a client that does not read

    def slow_policy(self) -> SlowPolicy:
        """That of the session's realm; who has no session is owed all that waits."""
        return SlowPolicy.DISCONNECT if self._client_handler is None else self._client_handler.slow_policy()

    def slow_teller(self) -> Callable[[str, Mapping[str, Any]], None] | None:
        """Announces something about the session, if there is one."""
        return None if self._client_handler is None else self._client_handler.slow_teller()

    def moved(self) -> None:
        """The client has read much: that counts as being heard."""
        if self.phase is Phase.OPEN:
            self._age = 0

    # ---- deadlines

    def tick(self, frozen: bool) -> None:
        """Count the age of this phase, and act when it is too old. Time does not count while nothing is read."""
        if (frozen or self._held) and self.phase is not Phase.CLOSING:
            return
        self._age += 1
        deadlines = self.service.deadlines
        if self.phase is Phase.OPEN:
            if self._age >= deadlines.ping:
                self._listen(deadlines)
        elif self.phase is Phase.OPENING and self._age > deadlines.opening and deadlines.may_cut():
            self._cut_for("opening_timeouts", None)
        elif self.phase is Phase.CLOSING and self._age == deadlines.closing + 1:
            self._cut_for("close_timeouts", None)

    def _listen(self, deadlines: Deadlines) -> None:
        """Nothing was heard for `ping_interval_s`: ask the client, or its system, and cut it if nobody is there."""
        unheard = self._age - deadlines.ping
        if not unheard or self._silence is None:
            self._silence = Silence(self.transport, deadlines, asked=self.ping(), proxied=self.proxied)
            return
        reason = None if unheard % deadlines.look else self._silence.look(unheard, slow=self.outbox.slow)
        if reason is None:
            return
        if self.outbox.moved():  # it reads, if slowly: our ping may lie behind megabytes
            self._age = deadlines.ping
        elif deadlines.may_cut():
            self._cut_for("clients_cut_silent", reason, heard=False)
        else:
            self._age -= 1  # its turn comes with the next tick

    def probe(self, callback: Callable[[bool], None]) -> None:
        """Tell whether the client's system answers (`liveness.Examination`); if not, the session has ended by then."""
        if self._curious is not None:
            self._curious.append(callback)
        elif self.phase is Phase.OPEN:
            self._curious = [callback]
            now = self.service.reactor.seconds()
            if now - self._pinged >= SHORTEST_S:  # so that nobody can have a client pinged as often as he likes
                self._pinged = now
                self.ping()
            Examination(self.transport, self.service.reactor, self._examined)
        else:
            self.ended()
            callback(False)

    def _examined(self, answers: bool) -> None:
        deadlines = self.service.deadlines
        if self.phase is Phase.OPEN and not answers:
            if not deadlines.may_cut():
                self.service.reactor.callLater(deadlines.turn_s, self._examined, False)
                return
            self._cut_for("clients_cut_silent", "its system does not answer", heard=False)
        curious, self._curious = self._curious or [], None
        if self.phase is Phase.OPEN:
            keep_asking(self.transport, interval_s=deadlines.ping_interval_s, timeout_s=deadlines.ping_timeout_s)
        else:
            self.ended()
        for told in curious:
            told(self.phase is Phase.OPEN)

    def _cut_for(self, counter: str, reason: str | None, *, heard: bool = True) -> None:
        self.service.counters.add(counter)
        if heard or self.outbox.slow:
            self.cut(reason)
            return
        # Its network may come back, and a client that only listens would wait for ever.
        self.ending = Ending(How.CUT, message=reason)
        self.outbox.drop()
        self.closing()
        close_system_socket(self.transport)

    # ---- the end

    def finish(self) -> None:
        """Close behind what is queued. Idempotent; bounded by goodbye_timeout_s."""
        if self.phase.value < Phase.CLOSING.value:
            self.closing()
            self.close_politely()

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Close so that the client's library connects again by itself (decision 34). Idempotent, bounded as well."""
        if self.phase.value < Phase.CLOSING.value:
            self.closing()
            if clean:
                self.close_for_now(message)
            else:
                self.close_like_a_loss()

    def closing(self) -> None:
        """Nothing more is routed, and no message is sent any more."""
        if self.phase.value >= Phase.CLOSING.value:
            return
        self.phase = Phase.CLOSING
        self.flowing = False
        self._age = 0
        self.outbox.group = None
        if self._held:
            self.service.lease_gate.forget(self)
            self.service.reactor.callLater(0, self.resume)

    def cut(self, why: str | None = None) -> None:
        """Drop the connection at once, whatever waits; `why` is what the log says of it."""
        if why is not None:
            self.ending = Ending(How.CUT, message=why)
        self.outbox.drop()
        self.closing()
        self.transport.abortConnection()

    def ended(self) -> None:
        """The core may forget the session: nothing can be exchanged with this client any more."""
        client_handler, self._client_handler = self._client_handler, None
        if client_handler is not None:
            try:
                client_handler.lost(self.ending)
            except Exception:
                self._log.failure("the end of {client} could not be handled", client=self.describe())

    def gone(self, reason: Failure | None = None) -> None:
        """The transport is gone, for the reason that Twisted gives; called once."""
        if reason is not None and self.ending is LOST:
            self.ending = Ending(How.LOST, message=reason.getErrorMessage())
        self.phase = Phase.GONE
        self.flowing = False
        self._held = ()
        self._kept = None
        service = self.service
        service.lease_gate.forget(self)
        service.backpressure.leave(self)
        service.deadlines.discard(self)
        self.outbox.gone()
        service.write_batcher.begin()
        self.ended()
        service.write_batcher.flush()
        service.gone(self)
        self.outbox = cast(ClientOutbox, NO_OUTBOX)

    @property
    def forwarded_client(self) -> ForwardedClient | None:
        """What a trusted proxy has told of the client."""
        return None if self.service.proxies is None else forwarded_client(self.transport)

    def certificate(self) -> Certificate | None:
        """What the client has shown in its TLS handshake; what its proxy shows says nothing of it."""
        client = self.forwarded_client
        return client_certificate(self.transport) if client is None or client.encrypted is None else None

    def channel_data(self, binding: str) -> bytes:
        """What only the two ends of the TLS channel know; raises SessionRefused."""
        return channel_data(self.transport, binding)

    def subprotocol(self) -> str:
        """WAMP's name for what is spoken."""
        return f"wamp.2.{self._serializer.SERIALIZER_ID}" if self._serializer else ""

    def connection_details(self) -> Mapping[str, Any]:
        """What authenticators and authorizers are told of the connection."""
        if self._details is None:
            assert self._serializer is not None, "nobody is asked about a client that has said nothing"
            self._details = connection_details(
                self.transport,
                framing=self.TRANSPORT,
                serializer=self._serializer.SERIALIZER_ID,
                subprotocol=self.subprotocol(),
                headers=self._headers,
                cookie=self.tracked(),
                client=self.forwarded_client,
            )
        return self._details

    def tracked(self) -> str | None:
        """None: only browsers are tracked."""
        return None

    def cookie(self) -> BrowserCookie | None:
        """None: only WebSocket requests have cookies."""
        return None

    def describe(self) -> str:
        """Like `tcp4:192.0.2.1:50000 websocket json`."""
        serializer = self._serializer.SERIALIZER_ID if self._serializer else "opening"
        return f"{address_of(self.transport)} {self.TRANSPORT} {serializer}"


def _refusal(request_type: int, request: int, problem: WamphaError) -> Error:
    uri = PayloadSizeExceeded.uri if isinstance(problem, TooLarge) else InvalidArgument.uri
    return Error(request_type, request, {}, uri, Payload.of([str(problem)]))
