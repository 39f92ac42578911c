"""WAMP over HTTP long-poll (advanced profile, "HTTP Longpoll Transport"), as far as it is a connection.

A client sends each message by a request, and fetches what waits for it by others, which come by any number of TCP
connections; `wampha/web/longpoll.py` has these. To the core and the outbox it is a client like all others: `Mailbox`
stands where they have their socket, and holds what the next request will fetch.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from itertools import chain, islice
from struct import pack
from typing import Any, Final, NamedTuple, Protocol

from twisted.python.failure import Failure

from wampha.auth.steps import BrowserCookie, Certificate
from wampha.errors import ProtocolViolation
from wampha.messages.headers import Unwanted, read_header
from wampha.routing.sessions.ends import Ending, How
from wampha.transport.connection import ClientConnection, Phase
from wampha.transport.forwarded_client import ForwardedClient
from wampha.transport.frames import Serializer
from wampha.transport.listener_context import Service
from wampha.transport.message_batching import BINARY, SEPARATOR, TEXT, Subprotocol
from wampha.transport.send_order import SendOrder
from wampha.transport.websocket import UNBOUNDED

_PREFIX: Final = 4  # octets of the length before each message on its way from the outbox to the mailbox
_FULL_BYTES: Final = 64 * 1024  # that wait here before the outbox keeps the rest, as with the buffers of a socket
_PORTION_BYTES: Final = 64 * 1024  # of a client's messages that are handled in one turn
_WAITING_BYTES_MAX: Final = 64 * 1024 * 1024  # of them that may wait for it: more than a client sends that waits, too
_REQUEST_BYTES: Final = 1024  # that each takes beside its own
_REPEATED_MAX: Final = 5  # as often a browser gets an answer again; after two or three times it gives up

ENDED: Final = "The session has ended."

Sent = Callable[[str | None], None]  # is told that a message was handled, or what was wrong with it


class _Request(NamedTuple):
    """The unhandled messages of one `send` request."""

    message: bytes
    rest: Iterator[bytes]
    sent: Sent


class Fetch(Protocol):
    """A request for messages."""

    @property
    def mark(self) -> str:
        """What the same request has when a browser repeats it, and no other; empty if nobody would."""

    def answer(self, body: bytes, kind: str, done: Callable[[bool], None]) -> None:
        """Give it messages of this serializer; empty: there are none now, and the client asks again.

        `done` is called once, now or when the client has read them: whether it was still there.
        """

    def end(self, sentence: str) -> None:
        """There is no session any more."""


def prefixed(body: bytes) -> bytes:
    """One message with its length."""
    return pack(">L", len(body)) + body


class Mailbox:
    """What waits for one client, as a transport of Twisted's; it reads one message, or one batch, per request."""

    def __init__(
        self,
        *,
        peer: Any,
        client: ForwardedClient | None,
        kind: str,
        separator: bytes | None,
        reactor: Any,
        request_timeout_s: float,
    ) -> None:
        """`kind`: the serializer.

        `separator`: what stands behind each message of a batch, empty if each has its length before it; None: each
        message is fetched by a request of its own.
        """
        self.forwarded_client: Final = client
        self.reading = True  # whether the client's next message may be handled
        self.lost: Callable[[], None] = _nothing  # called once, when nothing will pass any more
        self.go_on: Callable[[], None] = _nothing  # called whenever `reading` has become true
        self._peer: Final = peer
        self._kind: Final = kind
        self._separator: Final = separator
        self._reactor: Final = reactor
        self._request_timeout_s: Final = request_timeout_s
        self._messages: Final[deque[bytes]] = deque()
        self._bytes = 0
        self._leaving: list[bytes] | None = None  # the messages of an answer, until somebody was there to hear it
        self._given: list[bytes] = []  # those of the last one, until the client asks for the next
        self._again = 0  # how many of the oldest messages are repetitions: the client may have them already
        self._mark = ""  # of the request that has got them
        self.repeated = 0  # times in a row that a client has asked for them again
        self._producer: Any = None
        self._full = False
        self._closed = False
        self._fetch: Fetch | None = None  # the request that waits for messages
        self._deadline: Any = None  # for it to be answered
        self._answering: Any = None  # the call that does so

    # ---- requests

    @property
    def asked(self) -> bool:
        """Whether a request waits for messages, or the client is reading some."""
        return self._fetch is not None or self._leaving is not None

    def fetch(self, request: Fetch) -> None:
        """Answer this request once there are messages, or after a while. One that waits already gets none."""
        self.release()
        self._fetch = request
        self._deadline = self._reactor.callLater(self._request_timeout_s, self.release)
        self._repeat()
        if self._messages or self._closed:
            self._answer_soon()

    def _repeat(self) -> None:
        """Who asks once more by the same request has not got the answer, and gets it again."""
        if self._fetch is None or self._leaving is not None:
            return
        given, self._given = self._given, []
        if self._fetch.mark and self._fetch.mark == self._mark:
            self.repeated += 1
            self._messages.extendleft(reversed(given))
            self._again += len(given)
            self._bytes += sum(map(len, given))
        else:
            self.repeated = 0

    def release(self) -> None:
        """Let the request that waits end without messages."""
        fetch = self._forget()
        if fetch is not None:
            fetch.answer(b"", self._kind, _done)

    def forget(self, request: Fetch) -> None:
        """This request is gone; what waits stays for the next one."""
        if self._fetch is request:
            self._forget()

    def _forget(self) -> Fetch | None:
        fetch, self._fetch = self._fetch, None
        if self._deadline is not None:
            if self._deadline.active():
                self._deadline.cancel()
            self._deadline = None
        return fetch

    def _answer_soon(self) -> None:
        """In a later turn: the core is in the middle of something, and the client's next request may follow at once."""
        if self._answering is None:
            self._answering = self._reactor.callLater(0, self._answer)

    def _answer(self) -> None:
        self._answering = None
        if self._leaving is not None:
            return
        if self._fetch is not None and self._messages:
            fetch = self._forget()
            assert fetch is not None
            self._leaving, self._mark = self._take(), fetch.mark
            fetch.answer(self._joined(self._leaving), self._kind, self._heard)
        elif self._closed and not self._messages:
            fetch = self._forget()
            if fetch is not None:
                fetch.end(ENDED)
            self._producer = None
            lost, self.lost = self.lost, _nothing
            lost()

    def _take(self) -> list[bytes]:
        """What the next answer has room for."""
        messages = [self._messages.popleft()]
        size = len(messages[0])
        while self._separator is not None and self._messages and size < _FULL_BYTES:
            messages.append(self._messages.popleft())
            size += len(messages[-1])
        return messages

    def _joined(self, messages: list[bytes]) -> bytes:
        if self._separator is None:
            return messages[0]
        return b"".join([each + self._separator if self._separator else prefixed(each) for each in messages])

    def _heard(self, there: bool) -> None:
        """The answer has left; or nobody was there to hear it, and the next request gets it."""
        leaving, self._leaving = self._leaving, None
        if leaving is None:
            return
        if there:
            self._bytes -= sum(map(len, leaving))
            self._again = max(0, self._again - len(leaving))
            if self._mark:
                self._given = leaving
                self._repeat()
            self._refill()
        else:
            self._messages.extendleft(reversed(leaving))
        if self._closed or (self._fetch is not None and self._messages):
            self._answer_soon()

    def _refill(self) -> None:
        if self._full and not self._messages:
            self._full = False
            self._producer.resumeProducing()

    def recall(self, unwanted: Unwanted) -> int:
        """Remove the unwanted messages that were in no answer yet. Return their number."""
        before, again = len(self._messages), self._again - len(self._leaving or ())
        for number in range(before):
            message = self._messages.popleft()
            header = read_header(self._kind, partial(_first_bytes, message))
            if number >= again and header is not None and unwanted(header):
                self._bytes -= len(message)
            else:
                self._messages.append(message)
        removed = before - len(self._messages)
        if self._leaving is None:
            self._refill()
        return removed

    # ---- what the outbox needs of a transport

    def write(self, data: bytes) -> None:
        """Messages, each with its length before it."""
        if self._closed:
            return
        at = 0
        while at < len(data):
            begin = at + _PREFIX
            at = begin + int.from_bytes(data[at:begin], "big")
            self._messages.append(data[begin:at])
            self._bytes += at - begin
        if self._bytes > _FULL_BYTES and not self._full and self._producer is not None:
            self._full = True
            self._producer.pauseProducing()
        if self._fetch is not None:
            self._answer_soon()

    def registerProducer(self, producer: Any, streaming: bool) -> None:  # noqa: N802 - Twisted's name
        """`producer` is told when it is too much."""
        self._producer = producer

    def unregisterProducer(self) -> None:  # noqa: N802 - Twisted's name
        """It needs to know no more."""
        self._producer, self._full = None, False

    def loseWriteConnection(self) -> None:  # noqa: N802 - Twisted's name
        """End, behind what waits."""
        self._closed = True
        self._answer_soon()

    def loseConnection(self) -> None:  # noqa: N802 - Twisted's name
        """Likewise."""
        self.loseWriteConnection()

    def abortConnection(self) -> None:  # noqa: N802 - Twisted's name
        """End at once."""
        self._messages.clear()
        self._leaving, self._given = None, []
        self.loseWriteConnection()

    def pauseProducing(self) -> None:  # noqa: N802 - Twisted's name
        """No further message of the client may be handled."""
        self.reading = False

    def resumeProducing(self) -> None:  # noqa: N802 - Twisted's name
        """It goes on, in a later turn."""
        self.reading = True
        self.go_on()

    def getPeer(self) -> Any:  # noqa: N802 - Twisted's name
        """The client's address, by which it has opened the session."""
        return self._peer


class LongPollConnection(ClientConnection):
    """One client; it is open from the beginning."""

    TRANSPORT = "longpoll"

    def __init__(
        self,
        mailbox: Mailbox,
        name: str,
        subprotocol: Subprotocol,
        *,
        session_timeout_s: float,
        certificate: Certificate | None = None,
        cookie: BrowserCookie | None = None,
        details: Mapping[str, Any] | None = None,
    ) -> None:
        """`name`: that of `subprotocol`. The others are what is known of the request that has opened it."""
        self.transport = mailbox
        self._name: Final = name
        self._subprotocol: Final = subprotocol
        self._session_timeout_s: Final = session_timeout_s
        self._shown: Final = certificate
        self._cookie: Final = cookie
        self._details = details
        self._waiting: Final[deque[_Request]] = deque()
        self._waiting_bytes = 0  # of all requests that are not answered, whether their client is still there or not
        self._handled: list[Sent] = []  # whom to tell as soon as the next message may come
        self._problem: str | None = None  # with the message in hand
        self._going_on: Any = None
        self._order: SendOrder | None = None  # of binary formats nobody sends several at once
        self.left: Callable[[], None] = _nothing  # called when it is gone

    def open(self, service: Service) -> None:
        """The request that opens it was granted."""
        self.begin(service, 0)
        self.transport.lost, self.transport.go_on = self.gone, self._go_on_later
        serializer: Serializer = self._subprotocol.serializer
        if not serializer.BINARY:
            self._order = SendOrder(service.reactor, self._take_in, self._tell_repeated)
        self.opened(serializer, prefixed, UNBOUNDED)

    # ---- requests

    def send(self, body: bytes, sent: Sent) -> None:
        """A message of the client, or a batch; `sent` is called once, later than this returns."""
        sent = self._count(len(body) + _REQUEST_BYTES, sent)
        batching = BINARY if self._subprotocol.serializer.BINARY else TEXT
        messages = iter((body,)) if self._subprotocol.batching is None else batching.split(body)
        try:
            first, *second = islice(messages, 2)  # the others are split off in portions: there may be millions
        except ProtocolViolation as violation:
            self.service.reactor.callLater(0, sent, str(violation))
            self.violated(str(violation))
            return
        request = _Request(first, chain(second, messages), sent)
        if self._order is not None and not second:
            self._order.add(body, request)
        else:
            self._take_in(request)

    def _count(self, size: int, sent: Sent) -> Sent:
        """So much waits more, until what this returns is called; too much ends the session."""

        def count_off(problem: str | None) -> None:
            self._waiting_bytes -= size
            sent(problem)

        self._waiting_bytes += size
        if self._waiting_bytes > _WAITING_BYTES_MAX:
            self.cut(f"{self._waiting_bytes} bytes that it has sent wait to be handled")
        return count_off

    def _take_in(self, request: _Request) -> None:
        self._waiting.append(request)
        self._go_on_later()

    def _tell_repeated(self, request: _Request) -> None:
        self.service.reactor.callLater(0, request.sent, None)

    def _go_on_later(self) -> None:
        if self._going_on is None:
            self._going_on = self.service.reactor.callLater(0, self._go_on)

    def _go_on(self) -> None:
        """Handle what has come, until the core wants no more of it for now, and answer the requests."""
        self._going_on = None
        self._tell_handled()
        handled = 0
        while self._waiting and self.transport.reading:
            if handled > _PORTION_BYTES:
                self._go_on_later()
                return
            message, rest, sent = self._waiting.popleft()
            handled += len(message) + _PREFIX
            self._problem = following = None
            if self.phase is not Phase.OPEN:
                self._problem = ENDED
            else:
                self.dataReceived(message)
                following = self._next_message(rest)
            if following is not None:
                self._waiting.appendleft(_Request(following, rest, sent))
            elif self._problem is None:
                self._handled.append(sent)
            else:
                sent(self._problem)
            self._tell_handled()

    def _next_message(self, rest: Iterator[bytes]) -> bytes | None:
        try:
            return next(rest, None)
        except ProtocolViolation as violation:
            self._problem = str(violation)
            self.violated(self._problem)
            return None

    def _tell_handled(self) -> None:
        if self.transport.reading:
            handled, self._handled = self._handled, []
            for sent in handled:
                sent(None)

    def fetch(self, fetch: Fetch) -> None:
        """Answer this request once there are messages, or after a while."""
        if self.phase is Phase.OPEN:  # to close takes no longer because the client asks
            self._age = 0
        self.transport.fetch(fetch)
        if self.transport.repeated > _REPEATED_MAX and self.phase is not Phase.GONE:
            self.cut(f"it has asked {self.transport.repeated} times for the same messages")

    def forget(self, fetch: Fetch) -> None:
        """This request is gone."""
        self.transport.forget(fetch)

    def unreached(self) -> None:
        """Messages were lost on their way to the client, and it does not know."""
        if self.phase is not Phase.GONE:
            self.cut("an answer with messages has not arrived")

    def leave(self) -> None:
        """The client closes."""
        if self.phase is Phase.OPEN:
            self.ending = Ending(How.LOST, message="It closed the connection")
        self.closing()
        self.transport.release()
        self.outbox.drop()
        self.transport.abortConnection()

    # ---- what all connections have

    def consume(self, data: bytes) -> None:
        """Handle a message; without one, the core has taken what it had put off."""
        if data and self.phase is Phase.OPEN:
            self.route(data)
        if not self.flowing:
            self.put_off(b"")

    def unframed(self, frame: bytes, bytes_max: int) -> bytes:
        """Return the first bytes behind the length."""
        return frame[_PREFIX : _PREFIX + bytes_max]

    def recall_written(self, unwanted: Unwanted) -> int:
        """Remove unwanted messages from the mailbox. Return their number."""
        removed: int = self.transport.recall(unwanted)
        return removed

    def unreadable(self, body: bytes) -> None:
        """The request that has brought it is told."""
        self._problem = "This is no message of WAMP; the session ends."

    def ping(self) -> bool:
        """Nobody knows what that is; the client's requests show that it is there."""
        return False

    def tick(self, frozen: bool) -> None:
        """Who asks for no messages for a while is gone."""
        if self.phase is not Phase.OPEN:
            super().tick(frozen)
        elif self.transport.asked:
            self._age = 0
        else:
            self._age += 1
            deadlines = self.service.deadlines
            if self._age * deadlines.tick_s > self._session_timeout_s and deadlines.may_cut():
                self._cut_for("clients_cut_silent", f"it has asked for nothing for {self._session_timeout_s:g} s")

    def probe(self, callback: Callable[[bool], None]) -> None:
        """Nobody can ask it: until the session times out it counts as being there."""
        if self.phase is not Phase.OPEN:
            self.ended()
        callback(self.phase is Phase.OPEN)

    def close_politely(self) -> None:
        """The client fetches what waits, and then hears that there is no session any more."""
        self.outbox.close()

    def close_for_now(self, sentence: str) -> None:
        """Likewise: to client libraries that is a loss, and they connect again."""
        self.outbox.close()

    def close_like_a_loss(self) -> None:
        """Likewise."""
        self.outbox.close()

    def gone(self, reason: Failure | None = None) -> None:
        """Nothing will pass any more: whoever waits is told."""
        super().gone(reason)
        if self._order is not None:
            self._order.stop()
            self._order = None
        waiting = [*self._handled, *(request.sent for request in self._waiting)]
        self._handled.clear()
        self._waiting.clear()
        for sent in waiting:
            sent(ENDED)
        self.transport.reading, self.transport.go_on = True, _nothing  # what comes late is answered, too
        left, self.left = self.left, _nothing
        left()

    def subprotocol(self) -> str:
        """The one that was chosen."""
        return self._name

    def certificate(self) -> Certificate | None:
        """What was shown by the connection that has opened the session."""
        return self._shown

    def cookie(self) -> BrowserCookie | None:
        """The cookie of the browser, where the path lets browsers in by cookies."""
        cookies = self.service.cookies
        return self._cookie if cookies is not None and cookies.let_in else None

    def connection_details(self) -> Mapping[str, Any]:
        """With a framing that Autobahn|Python can read, which knows of no other transports than two."""
        return {**super().connection_details(), "channel_framing": "null"}

    def tracked(self) -> str | None:
        """The value of the cookie, whatever it is good for."""
        return None if self._cookie is None else self._cookie.value


def separator_of(subprotocol: Subprotocol) -> bytes | None:
    """What a `Mailbox` puts behind each message of a batch."""
    if subprotocol.batching is None:
        return None
    return b"" if subprotocol.serializer.BINARY else SEPARATOR


def _first_bytes(message: bytes, count: int) -> bytes:
    return message[:count]


def _done(_: bool) -> None:
    """There were no messages."""


def _nothing() -> None:
    """Nobody waits for it."""
