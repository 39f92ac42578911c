"""Path type `longpoll`: WAMP over plain HTTP requests, for browsers behind proxies that block WebSocket.

    POST <path>/open            {"protocols": ["wamp.2.json"]}  ->  {"protocol": "wamp.2.json", "transport": "<id>"}
    POST <path>/<id>/send       a message                       ->  204 once it is handled
    POST <path>/<id>/receive                                    ->  200 and a message, or 204 after a timeout;
                                                                    a browser needs a unique token (`request_marks`)
    POST <path>/<id>/close                                      ->  204

The specification uses 202 for an empty response. Autobahn|JS treats any status other than 200 and 204 as a failure, and
drops its session.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Any, Final

import attrs
import msgspec
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET

from wampha.config.paths import LongPollPath
from wampha.extensions.web.context import WebContext
from wampha.extensions.web.cross_origin import answer_preflight, check_origin, header_of, page_origin
from wampha.extensions.web.longpoll_sessions import NO_SESSION, UNREACHABLE, LongPollSession
from wampha.extensions.web.refusal import Refused
from wampha.extensions.web.request_marks import mark_of, redirect_with_mark, set_next_mark
from wampha.messages.fallback_reader import opening_bytes_max
from wampha.system.sockets import has_been_closed
from wampha.transport.backpressure import Reactor
from wampha.transport.connection_details import connection_details
from wampha.transport.connection_limits import FULL, SUSPENDED
from wampha.transport.liveness import tcp_status
from wampha.transport.longpoll import ENDED, LongPollConnection, Mailbox, separator_of
from wampha.transport.oversized import HEAD_BYTES
from wampha.transport.tls import client_certificate
from wampha.transport.websocket.message_batching import subprotocols

_ALLOWED: Final = "POST, OPTIONS"
_SESSION_ERRORS: Final = (ENDED, NO_SESSION, UNREACHABLE)  # these get 404
_ACTIONS: Final = ("send", "receive", "close")  # the path segment after a session id
_CONTENT_TYPES: Final = {
    "json": b"application/json; charset=utf-8",
    "msgpack": b"application/x-msgpack",
    "cbor": b"application/cbor",
}
_ORIGIN_SHOWN_MAX: Final = 200  # characters of the origin and host in the audit log
# When to check that the client's TCP stack has acknowledged a response, and how many checks may see no progress.
_FIRST_CHECK_S: Final = 0.05
_CHECK_S: Final = 1.0
_CHECKS: Final = 5
_CATCH_UP_S: Final = 2.0  # for a session of an unknown member; a node that lags for longer loses its lease
_RETRY_S: Final = 0.1


class _OpenRequest(msgspec.Struct):
    protocols: list[str]


_decode: Final = msgspec.json.Decoder(_OpenRequest).decode


class LongPoll(Resource):
    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, context: WebContext[LongPollPath]) -> None:
        """`context` has this path's configuration and its own connection settings."""
        super().__init__()
        self._context: Final = context
        self._settings: Final = context.settings
        self._service: Final = context.service
        self._subprotocols: Final = subprotocols(context.shared.serializers)
        self._sessions: Final = context.shared.longpoll_sessions

    @property
    def body_bytes_max(self) -> int:
        """The size limit for a message or batch. `Request` enforces it."""
        return self._service.limits.message_bytes_max

    def has_session(self, segments: Sequence[bytes]) -> bool:
        """Return True if the path segments `<id>/<action>` may belong to an open long-poll session.

        The session must exist on this node, or its id must name another live node. That node is not asked.
        """
        return (
            len(segments) == 2
            and segments[1].decode("latin-1") in _ACTIONS
            and self._sessions.find(self._settings.path, segments[0].decode("latin-1")) is not None
        )

    def render(self, request: Any) -> int:
        request.setHeader("Cache-Control", "no-store")
        try:
            self._check_origin(request)
            if request.method == b"OPTIONS":
                answer_preflight(request, _ALLOWED)
            else:
                self._dispatch(request)
        except Refused as refused:
            request.send_text(refused.status, str(refused))
        return NOT_DONE_YET

    def on_oversized(self, request: Any) -> None:
        """Fail the call that an oversized `send` answers. Clients end their session after the status 413."""
        try:
            self._check_origin(request)
        except Refused:
            return
        segments = _segments(request)
        if request.method != b"POST" or segments[1:] != ["send"]:
            return
        session = self._sessions.find(self._settings.path, segments[0])
        if session is not None:
            session.fail_oversized(request.content.read(HEAD_BYTES))

    def _check_origin(self, request: Any) -> None:
        """Check the `Origin` header by the rules for WebSocket, and count and audit a refusal."""
        try:
            check_origin(request, self._service.origins)
        except Refused as refused:
            self._service.counters.add("origins_refused")
            origin, host = (text[:_ORIGIN_SHOWN_MAX] for text in (page_origin(request), header_of(request, "host")))
            peer = f"{getattr(request.getClientAddress(), 'host', 'unix')} {LongPollConnection.TRANSPORT}"
            self._service.audit.record(
                "origin_refused", {"peer": peer, "origin": origin, "host": host, "cause": str(refused)}
            )
            raise

    def _dispatch(self, request: Any) -> None:
        open_path = f"{self._settings.path.rstrip('/')}/open"
        segments = _segments(request)
        if request.method != b"POST":
            request.setHeader("Allow", _ALLOWED)
            raise Refused(
                HTTPStatus.METHOD_NOT_ALLOWED,
                f"This is a WAMP long-poll endpoint. Use POST, and start with {open_path}.",
            )
        if segments == ["open"]:
            self._open(request)
            return
        if len(segments) != 2 or segments[1] not in _ACTIONS:
            raise Refused(HTTPStatus.NOT_FOUND, f"Open a session at {open_path}, then use <id>/send, receive or close.")
        session = self._sessions.find(self._settings.path, segments[0])
        may_wait = self._service.reactor.seconds() < request.started_at + _CATCH_UP_S
        if session is None and may_wait and self._sessions.may_appear(segments[0]):
            self._service.reactor.callLater(_RETRY_S, lambda: request.channel and self.render(request))
        elif segments[1] == "close":
            # Closing an unknown session succeeds too. After an error response, Autobahn|JS would wait forever.
            if session is not None:
                session.leave()
            _send_no_content(request)
        elif session is None:
            raise Refused(HTTPStatus.NOT_FOUND, NO_SESSION)
        elif segments[1] == "send":
            body = request.content.read()
            if not body:
                raise Refused(HTTPStatus.BAD_REQUEST, "The request body must be a WAMP message.")
            session.send(body, _SendRequest(request).sent)
        else:
            mark = mark_of(request)
            if mark is None:
                redirect_with_mark(request)
                return
            fetch = _ReceiveRequest(request, mark, self._service.reactor, session)
            request.notifyFinish().addErrback(lambda _: session.forget(fetch))
            self._exempt_from_limit(request.channel)
            session.fetch(fetch)

    def _exempt_from_limit(self, channel: Any) -> None:
        """Accept a connection that exceeded a connection limit, because it carries an open session's `receive`.

        A session has only one such request at a time. It must not occupy one of the few slots for refused connections.
        """
        if channel.refusal is not None:
            self._context.shared.connection_limit.admit(channel.transport.getPeer())
            channel.refusal = None

    # ---- opening a session

    def _open(self, request: Any) -> None:
        name = self._choose_subprotocol(request.content.read())
        service = self._service
        subprotocol = self._subprotocols[name]
        client = request.forwarded_client
        if service.lease_gate.rejecting:
            service.counters.add("connections_refused_suspended")
            raise Refused(HTTPStatus.SERVICE_UNAVAILABLE, SUSPENDED)
        self._count_connection(request)
        headers = request.joined_headers()
        cookie = None
        if service.cookies is not None:
            cookie, cookie_headers = service.cookies.of(headers, client and client.encrypted)
            for header, value in cookie_headers.items():
                request.setHeader(header, value)
        transport = request.channel.transport
        mailbox = Mailbox(
            peer=request.getClientAddress(),
            client=client,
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
                client=client,
            )
        connection = LongPollConnection(
            mailbox,
            name,
            subprotocol,
            session_timeout_s=self._settings.session_timeout_s,
            certificate=client_certificate(transport) if client is None or client.encrypted is None else None,
            cookie=cookie,
            details=details,
        )
        session = self._sessions.add(self._settings.path, connection)
        connection.left = lambda: self._remove(session)
        self._context.shared.descriptors.add_session()
        connection.open(service)
        request.send(msgspec.json.encode({"protocol": name, "transport": session}), _CONTENT_TYPES["json"])

    def _remove(self, session: str) -> None:
        self._context.shared.descriptors.remove_session()
        self._sessions.remove(session)

    def _choose_subprotocol(self, body: bytes) -> str:
        """Return the first supported subprotocol in the client's list. Raises Refused."""
        bytes_max = opening_bytes_max(self._service.limits)
        if len(body) > bytes_max:
            message = f"The body has more than {bytes_max} bytes. Send only the list of `protocols`."
            raise Refused(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)
        try:
            offered = _decode(body).protocols
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            message = f'The request body must look like {{"protocols": ["wamp.2.json"]}}: {error}.'
            raise Refused(HTTPStatus.BAD_REQUEST, message) from None
        for name in offered:
            if name in self._subprotocols:
                return name
        supported = ", ".join(self._subprotocols)
        raise Refused(HTTPStatus.BAD_REQUEST, f"`protocols` must contain one of: {supported}.")

    def _count_connection(self, request: Any) -> None:
        """Count a new long-poll session as one connection of its client. Raise Refused if that exceeds a limit."""
        peer = request.getClientAddress()
        refusal = self._context.shared.connection_limit.enter(peer)
        if refusal is not None:
            self._context.shared.connection_limit.leave(peer, refused=True)
            raise Refused(HTTPStatus.SERVICE_UNAVAILABLE, refusal or FULL)


class _SendRequest:
    """A `send` request, which gets its response once the router has handled the message."""

    def __init__(self, request: Any) -> None:
        self._request = request  # None after the client disconnects, to free the body
        request.notifyFinish().addErrback(self._on_client_lost)

    def _on_client_lost(self, _: object) -> None:
        self._request = None

    def sent(self, problem: str | None) -> None:
        """Respond with 204, or with an error if `problem` is set."""
        if self._request is None:
            return
        if problem is None:
            _send_no_content(self._request)
        else:
            self._request.send_text(
                HTTPStatus.NOT_FOUND if problem in _SESSION_ERRORS else HTTPStatus.BAD_REQUEST, problem
            )


@attrs.define(eq=False, repr=False)
class _ReceiveRequest:
    """A `receive` request (`transport.longpoll.Fetch`). It ends the session if a response with messages is lost.

    A client normally notices a failed connection and drops its session. But a browser silently retries a request that
    fails on a reused connection. The retry has the same token (`request_marks`), so it gets the same response.

    For a request without a token, this class checks that TCP delivered the response. A reset before that counts as a
    loss, unless the connection carried only this request: some proxies reset every such connection.
    """

    _request: Any
    mark: str
    _reactor: Reactor
    _session: LongPollSession

    def answer(self, body: bytes, kind: str, done: Callable[[bool], None]) -> None:
        """Send messages, or 204 if `body` is empty. Call `done(False)` instead if the socket is already closed."""
        channel = self._request.channel
        if has_been_closed(channel.transport):
            done(False)
            return
        if body:
            if self.mark:
                set_next_mark(self._request)
            else:
                self._reactor.callLater(_FIRST_CHECK_S, self._check_delivery, channel, channel.request_line, 0, _CHECKS)
            self._request.send(body, _CONTENT_TYPES[kind])
            channel.when_drained(lambda: done(True))
        else:
            _send_no_content(self._request)
            done(True)

    def end(self, message: str) -> None:
        """Respond with 404, which the client treats as a lost connection."""
        self._request.send_text(HTTPStatus.NOT_FOUND, message)

    def _check_delivery(self, channel: Any, line: object, segments: int, checks_left: int) -> None:
        """End the session if the response was lost: the connection was reset, or the client's TCP stack stays silent.

        `segments` is the number of TCP segments received by the last check. New segments reset `checks_left`.
        """
        if channel.request_line is not line or channel.transport is None:
            return  # the client has sent its next request
        if channel.was_reset and channel.requests_answered > 1:
            self._session.unreached()
            return
        status = tcp_status(channel.transport)
        if status is None or not status.awaited:
            return  # acknowledged, or the system cannot tell
        checks_left = _CHECKS if status.segments != segments else checks_left - 1
        if checks_left:
            self._reactor.callLater(_CHECK_S, self._check_delivery, channel, line, status.segments, checks_left)
        else:
            self._session.unreached()


def _segments(request: Any) -> list[str]:
    return [segment.decode("latin-1") for segment in request.postpath if segment]


def _send_no_content(request: Any) -> None:
    request.setResponseCode(int(HTTPStatus.NO_CONTENT))
    request.finish()
