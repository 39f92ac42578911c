"""Type `longpoll`: WAMP over plain HTTP requests, for browsers behind proxies that let no WebSocket through.

    POST <path>/open            {"protocols": ["wamp.2.json"]}  ->  {"protocol": "wamp.2.json", "transport": "<id>"}
    POST <path>/<id>/send       a message                       ->  204 once it is handled
    POST <path>/<id>/receive                                    ->  200 and a message, or 204 after a while;
                                                                    a browser is sent to `request_marks` before
    POST <path>/<id>/close                                      ->  204

The specification has 202 where nothing is to be said; Autobahn|JS takes any status but 200 and 204 for a failure, and
then gives its session up.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Any, Final

import msgspec
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from wampha.messages.unusual import opening_bytes_max
from wampha.sockets import has_been_closed
from wampha.transport.backpressure import Reactor
from wampha.transport.connection_details import connection_details
from wampha.transport.connection_limits import FULL
from wampha.transport.liveness import tcp_status
from wampha.transport.longpoll import ENDED, LongPollConnection, Mailbox, separator_of
from wampha.transport.message_batching import subprotocols
from wampha.transport.tls import client_certificate
from wampha.web.context import WebContext
from wampha.web.cross_origin import admit_page, answer_question, header_of, page_of
from wampha.web.longpoll_sessions import GONE, UNREACHED
from wampha.web.refusal import Refused
from wampha.web.request_marks import mark_next, mark_of, send_for_mark

_ALLOWED: Final = "POST, OPTIONS"
_ENDS: Final = (ENDED, GONE, UNREACHED)  # sentences about the session, not about the request
_STEPS: Final = ("send", "receive", "close")  # behind the id of a session
_CONTENT_TYPES: Final = {
    "json": b"application/json; charset=utf-8",
    "msgpack": b"application/x-msgpack",
    "cbor": b"application/cbor",
}
_ORIGIN_SHOWN_MAX: Final = 200  # characters of an origin that are repeated
# How often it is looked whether the client's system has taken an answer, and how many times without a sign of it.
_FIRST_LOOK_S: Final = 0.05
_LOOK_S: Final = 1.0
_LOOKS: Final = 5


class _Opening(msgspec.Struct):
    """The body of a request to open a session."""

    protocols: list[str]


_read: Final = msgspec.json.Decoder(_Opening).decode


class LongPoll(Resource):
    """All that is below one path."""

    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, context: WebContext) -> None:
        """The settings are a `config.paths.LongPollPath`, and the service is this path's own."""
        super().__init__()
        self._settings: Final = context.settings
        self._service: Final = context.service
        self._connection_limit: Final = context.connection_limit
        self._descriptors: Final = context.descriptors
        self._subprotocols: Final = subprotocols(context.serializers)
        self._sessions: Final = context.shared.longpoll_sessions()

    @property
    def body_bytes_max(self) -> int:
        """The longest message, or batch; `web.request` sees to it."""
        return self._service.limits.message_bytes_max

    def has_session(self, steps: Sequence[bytes]) -> bool:
        """Whether a request for these steps below the path belongs to an open session, as far as is known here."""
        return (
            len(steps) == 2
            and steps[1].decode("latin-1") in _STEPS
            and self._sessions.find(self._settings.path, steps[0].decode("latin-1")) is not None
        )

    def render(self, request: Any) -> int:
        """Twisted has a whole request."""
        request.setHeader("Cache-Control", "no-store")
        try:
            self._admit(request)
            if request.method == b"OPTIONS":
                answer_question(request, _ALLOWED)
            else:
                self._take(request)
        except Refused as refused:
            request.send_text(refused.status, str(refused))
        return NOT_DONE_YET

    def _admit(self, request: Any) -> None:
        """As for WebSocket, which browsers let any page open as well."""
        try:
            admit_page(request, self._service.origins)
        except Refused as refused:
            self._service.counters.add("origins_refused")
            origin, host = (text[:_ORIGIN_SHOWN_MAX] for text in (page_of(request), header_of(request, "host")))
            page = {"peer": _name(request), "origin": origin, "host": host}
            self._service.audit("origin_refused", {**page, "cause": str(refused)})
            raise

    def _take(self, request: Any) -> None:
        where = f"{self._settings.path.rstrip('/')}/open"
        steps = [step.decode("latin-1") for step in request.postpath if step]
        if request.method != b"POST":
            request.setHeader("Allow", _ALLOWED)
            raise Refused(
                HTTPStatus.METHOD_NOT_ALLOWED,
                f"This is WAMP over HTTP long-poll: its clients send POST requests, the first one to {where}.",
            )
        if steps == ["open"]:
            self._open(request)
            return
        if len(steps) != 2 or steps[1] not in _STEPS:
            raise Refused(HTTPStatus.NOT_FOUND, f"Sessions are opened at {where}; then there are send, receive, close.")
        session = self._sessions.find(self._settings.path, steps[0])
        if steps[1] == "close":
            # If there is none, that is what the client wants; Autobahn|JS would wait for another answer for ever.
            if session is not None:
                session.leave()
            _tell_nothing(request)
        elif session is None:
            raise Refused(HTTPStatus.NOT_FOUND, GONE)
        elif steps[1] == "send":
            body = request.content.read()
            if not body:
                raise Refused(HTTPStatus.BAD_REQUEST, "The body should be a message of WAMP.")
            session.send(body, _Sending(request).sent)
        else:
            mark = mark_of(request)
            if mark is None:
                send_for_mark(request)
                return
            fetch = _Fetch(request, mark, self._service.reactor, session.unreached)
            request.notifyFinish().addErrback(lambda _: session.forget(fetch))
            self._let_wait(request.channel)
            session.fetch(fetch)

    def _let_wait(self, channel: Any) -> None:
        """One request of a session waits at a time: it takes none of the few places for those who are refused."""
        if channel.refusal is not None:
            self._connection_limit.admit(channel.transport.getPeer())
            channel.refusal = None

    # ---- a session begins

    def _open(self, request: Any) -> None:
        name = self._choose(request.content.read())
        service, subprotocol, told = self._service, self._subprotocols[name], request.forwarded_client
        if service.lease_gate.rejecting:
            service.counters.add("connections_refused_suspended")
            raise Refused(HTTPStatus.SERVICE_UNAVAILABLE, "This node does not serve at the moment.")
        self._count(request)
        lines = request.requestHeaders.getAllRawHeaders()
        headers = {each.decode("latin-1").lower(): b", ".join(values).decode("latin-1") for each, values in lines}
        cookie = None
        if service.cookies is not None:
            cookie, given = service.cookies.of(headers, told and told.encrypted)
            for header, value in given.items():
                request.setHeader(header, value)
        transport = request.channel.transport
        mailbox = Mailbox(
            peer=request.getClientAddress(),
            client=told,
            kind=subprotocol.serializer.SERIALIZER_ID,
            separator=separator_of(subprotocol),
            reactor=service.reactor,
            request_timeout_s=self._settings.request_timeout_s,
        )
        details = None
        if service.exposes_requests:
            details = connection_details(
                transport,
                framing=LongPollConnection.TRANSPORT,
                serializer=subprotocol.serializer.SERIALIZER_ID,
                subprotocol=name,
                headers=headers if service.proxies is None else service.proxies.trusted_headers(mailbox, headers),
                cookie=None if cookie is None else cookie.value,
                client=told,
            )
        connection = LongPollConnection(
            mailbox,
            name,
            subprotocol,
            session_timeout_s=self._settings.session_timeout_s,
            certificate=client_certificate(transport) if told is None or told.encrypted is None else None,
            cookie=cookie,
            details=details,
        )
        session = self._sessions.add(self._settings.path, connection)
        connection.left = lambda: self._leave(session)
        self._descriptors.add_session()
        connection.open(service)
        _tell(request, _CONTENT_TYPES["json"], msgspec.json.encode({"protocol": name, "transport": session}))

    def _leave(self, session: str) -> None:
        self._descriptors.remove_session()
        self._sessions.remove(session)

    def _choose(self, body: bytes) -> str:
        """The first subprotocol of the client's list that is spoken here."""
        bytes_max = opening_bytes_max(self._service.limits)
        if len(body) > bytes_max:
            sentence = f"The body has more than {bytes_max} bytes. Send only the list of `protocols`."
            raise Refused(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, sentence)
        try:
            named = _read(body).protocols
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            sentence = f'The body should be {{"protocols": ["wamp.2.json"]}}: {error}.'
            raise Refused(HTTPStatus.BAD_REQUEST, sentence) from None
        for name in named:
            if name in self._subprotocols:
                return name
        spoken = ", ".join(self._subprotocols)
        raise Refused(HTTPStatus.BAD_REQUEST, f"`protocols` has none that is spoken here: {spoken}.")

    def _count(self, request: Any) -> None:
        """A session is one of its client's connections, whether one is there or not."""
        peer = request.getClientAddress()
        refusal = self._connection_limit.enter(peer)
        if refusal is not None:
            self._connection_limit.leave(peer, refused=True)
            raise Refused(HTTPStatus.SERVICE_UNAVAILABLE, refusal or FULL)


class _Sending:
    """A request with a message, which is answered when that is handled."""

    def __init__(self, request: Any) -> None:
        self._request = request  # None once its client is gone: what it holds is not needed any more
        request.notifyFinish().addErrback(self._gone)

    def _gone(self, _: object) -> None:
        self._request = None

    def sent(self, problem: str | None) -> None:
        """The message is handled, or there was a problem with it."""
        if self._request is None:
            return
        if problem is None:
            _tell_nothing(self._request)
        else:
            self._request.send_text(HTTPStatus.NOT_FOUND if problem in _ENDS else HTTPStatus.BAD_REQUEST, problem)


class _Fetch:
    """A request for messages: `transport.longpoll.Fetch`.

    A client notices a connection that fails, and gives its session up. But a browser that has used the connection
    before, and hears nothing of an answer, sends the request once more by another one, and tells nobody: by the mark it
    gets the same answer. Of a request without one it is looked whether the answer has arrived. A connection that is
    reset before that is known has lost it, unless it was there for this request alone: some proxies end each of those
    like that.
    """

    def __init__(self, request: Any, mark: str, reactor: Reactor, unreached: Callable[[], None]) -> None:
        """`unreached` is called if an answer with messages has not arrived, and nobody will ask for it again."""
        self.mark: Final = mark
        self._request: Final = request
        self._reactor: Final = reactor
        self._unreached: Final = unreached

    def answer(self, body: bytes, kind: str, done: Callable[[bool], None]) -> None:
        """Messages, or none for now; nobody is there if the connection is closed, though Twisted does not know yet."""
        channel = self._request.channel
        if has_been_closed(channel.transport):
            done(False)
            return
        if body:
            if self.mark:
                mark_next(self._request)
            else:
                self._reactor.callLater(_FIRST_LOOK_S, self._look, channel, channel.request_line, 0, _LOOKS)
            _tell(self._request, _CONTENT_TYPES[kind], body)
            channel.when_drained(lambda: done(True))
        else:
            _tell_nothing(self._request)
            done(True)

    def end(self, sentence: str) -> None:
        """The client takes this for the loss of its connection."""
        self._request.send_text(HTTPStatus.NOT_FOUND, sentence)

    def _look(self, channel: Any, line: object, segments: int, looks: int) -> None:
        """`segments` had come from the client's system by the last look, and `looks` more may find no others."""
        if channel.request_line is not line or channel.transport is None:
            return  # the client has gone on
        if channel.was_reset and channel.requests_answered > 1:
            self._unreached()
            return
        heard = tcp_status(channel.transport)
        if heard is None or not heard.awaited:
            return  # it has arrived, as far as anybody can know
        looks = _LOOKS if heard.segments != segments else looks - 1
        if looks:
            self._reactor.callLater(_LOOK_S, self._look, channel, line, heard.segments, looks)
        else:
            self._unreached()


def _tell(request: Any, content_type: bytes, body: bytes) -> None:
    request.setHeader(b"Content-Type", content_type)
    request.setHeader(b"Content-Length", b"%d" % len(body))
    request.write(body)
    request.finish()


def _tell_nothing(request: Any) -> None:
    request.setResponseCode(int(HTTPStatus.NO_CONTENT))
    request.finish()


def _name(request: Any) -> str:
    peer = request.getClientAddress()
    return f"{getattr(peer, 'host', 'unix')} {LongPollConnection.TRANSPORT}"
