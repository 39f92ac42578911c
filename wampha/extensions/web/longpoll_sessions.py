"""Find a long-poll session in the cluster, and forward requests to the node that holds it.

A client's requests use several connections, so a load balancer or the kernel can send each to a different node or
worker. A session id starts with the identity (incarnation) of the node that holds the session.

    node that got the request                             node that holds the session
    ---------------------------------------------------------------------------------
    LongPollRequest (a step such as send or receive)  -->
                                                      <-- True if the session exists
                                                      <-- LongPollReply, once it is ready
    True if the client was still connected            -->

No step waits for a client, so each cluster query ends within its timeout. If the client has disconnected, the session
keeps the messages for its next request.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Any, Final, Protocol

import attrs

from wampha.errors import Unavailable
from wampha.routing.ports import Ledger, Outbox
from wampha.routing.queries.cluster_queries import LINK_DECIDED_S, QueryResult, Question
from wampha.routing.router import Router
from wampha.state.commands import Incarnation
from wampha.transport.backpressure import Reactor
from wampha.transport.longpoll import Fetch, Sent

_ID_BYTES: Final = 24  # random; the id is the only credential for a session
_RETRY_S: Final = 0.1  # before retrying a query to a node that is backlogged
_QUERY_TRIES: Final = 50
_REPLY_TRIES: Final = 5  # for a reply without messages that may have been lost
_CHECK_S: Final = 1.0  # between checks that the nodes with pending requests are alive
NO_SESSION: Final = "This session does not exist or has ended. Open a new session."
UNREACHABLE: Final = "The node that holds this session cannot be reached. Open a new session."


class LongPollSession(Protocol):
    """A long-poll session on this node or another: the equivalent of a WebSocket connection, not a WAMP session."""

    def send(self, body: bytes, sent: Sent) -> None:
        """Handle a message or batch from the client, then call `sent` once."""

    def fail_oversized(self, head: bytes) -> None:
        """Fail the call that a refused message answers, so that nothing repeats it. `head` is the message's start."""

    def fetch(self, fetch: Fetch) -> None:
        """Answer a `receive` request when messages are available, or after a timeout."""

    def forget(self, fetch: Fetch) -> None:
        """Drop a `receive` request whose client has disconnected."""

    def unreached(self) -> None:
        """Close the long-poll session because a response with messages may be lost, unless its retry waits."""

    def leave(self) -> None:
        """Close the long-poll session at the client's request."""


class LongPollRequest(Question, frozen=True, tag="LongPollRequest"):
    """An HTTP request, forwarded to the node with its long-poll session.

    That node answers True if the session exists.
    """

    asker: Incarnation
    number: int  # unique for the asking node
    path: str  # the configured path
    session: str
    step: str
    body: bytes = b""  # the messages for `send`, their start for `oversized`, or the mark for `receive`


class LongPollReply(Question, frozen=True, tag="LongPollReply"):
    """The reply to a `LongPollRequest`, sent back to the node that forwarded the request.

    It travels as a cluster query. That node answers True if the HTTP client was still connected.
    """

    number: int
    problem: str | None = None
    body: bytes = b""  # messages
    kind: str = ""  # their serializer


# Gets the reply, and a function to call with True if the client was still connected.
_OnReply = Callable[[LongPollReply, Callable[[bool], None]], None]


class LongPollSessions:
    """This node's long-poll sessions, and its pending requests for sessions on other nodes."""

    def __init__(self, *, ledger: Ledger, router: Router, outbox: Outbox, reactor: Reactor) -> None:
        self._ledger: Final = ledger
        self._cluster_queries = router.cluster_queries
        self._unlinked = router.gaps.unlinked
        self._outbox: Final = outbox
        self._reactor: Final = reactor
        self._sessions: Final[dict[str, tuple[str, LongPollSession]]] = {}  # by id, with their path
        self._number = 0  # of the last forwarded request
        self._requests: Final[dict[int, _ForwardedRequest]] = {}  # unanswered, by number
        self._timer: Any = None
        router.cluster_queries.answer_later(LongPollRequest, self._on_request, answers=bool)
        router.cluster_queries.answer_later(LongPollReply, self._on_reply, answers=bool)

    def add(self, path: str, session: LongPollSession) -> str:
        session_id = f"{self._ledger.incarnation.id}-{secrets.token_urlsafe(_ID_BYTES)}"
        self._sessions[session_id] = (path, session)
        return session_id

    def remove(self, session_id: str) -> None:
        del self._sessions[session_id]

    def find(self, path: str, session_id: str) -> LongPollSession | None:
        """Return the long-poll session with this id and path, or None. One on another node may not really exist."""
        local = self._sessions.get(session_id)
        if local is not None:
            return local[1] if local[0] == path else None
        incarnation = session_id.partition("-")[0]
        for peer in self._ledger.tables.up:
            if str(peer.id) == incarnation and peer != self._ledger.incarnation:
                return _RemoteSession(self, peer, path, session_id)
        return None

    def may_appear(self, session_id: str) -> bool:
        """Return True if the id may be from a member that is so new that this node has not applied its `Up` yet."""
        tables = self._ledger.tables
        incarnation = session_id.partition("-")[0]
        known = map(str, (*tables.dead, *(member.id for member in tables.up)))
        return len(tables.up) > 1 and incarnation.isdecimal() and incarnation not in known

    # ---- to other nodes

    def can_send_to(self, peer: Incarnation) -> bool:
        return peer not in self._unlinked and peer not in self._outbox.behind

    def forward(self, request: _ForwardedRequest) -> None:
        """Send a request to the node that holds its session. `request.on_reply` gets the reply or an error."""
        self._number += 1
        request.number = self._number
        request.asker = self._ledger.incarnation
        self._requests[request.number] = request
        self._schedule_check()
        session = request.session
        question = LongPollRequest(
            self._ledger.incarnation, request.number, session.path, session.session_id, request.step, request.body
        )
        request.body = b""

        def on_answer(ok: bool | None) -> None:
            if not ok:
                self._end(request, UNREACHABLE if ok is None else NO_SESSION)

        self.query(session.owner, question, on_answer)

    def forget(self, number: int) -> None:
        """Stop waiting for the reply to a forwarded request."""
        self._requests.pop(number, None)

    def _end(self, request: _ForwardedRequest, problem: str | None) -> None:
        if self._requests.pop(request.number, None) is not None:
            request.on_reply(LongPollReply(request.number, problem), lambda _: None)

    def _schedule_check(self) -> None:
        if self._timer is None and self._requests:
            self._timer = self._reactor.callLater(_CHECK_S, self._fail_orphans)

    def _fail_orphans(self) -> None:
        """End the forwarded requests that can no longer get a reply. A timer calls this while any are pending.

        A request fails if the session's node has died, or if this node has rejoined the cluster since it sent the
        request. If this node has stopped its cluster queries, a `receive` gets an empty response, so that the client
        polls again. Other requests then fail.
        """
        self._timer = None
        for request in list(self._requests.values()):
            if request.session.owner not in self._ledger.tables.up or request.asker != self._ledger.incarnation:
                self._end(request, UNREACHABLE)
            elif self._cluster_queries.stopped:
                self._end(request, None if request.step == "receive" else UNREACHABLE)
        self._schedule_check()

    def query(
        self,
        peer: Incarnation,
        question: Question,
        on_answer: Callable[[bool | None], None],
        tries: int = _QUERY_TRIES,
    ) -> None:
        """Send `question` to the node `peer`, and pass the outcome to `on_answer`.

        The outcome is the node's answer, False if the node is dead, or None if no answer arrived. While the send
        queue to that node is long or too many queries are pending, retry for about 5 s. Then give up, with None.
        A question that was sent waits as long as the link does, because the node may be only paused.
        """

        def on_result(result: QueryResult) -> None:
            on_answer(result.answers.get(peer))

        if self._ledger.tables.is_dead(peer):
            on_answer(False)
            return
        if peer not in self._outbox.behind:
            try:
                self._cluster_queries.ask(question, on_result, nodes=[peer], extra_s=LINK_DECIDED_S)
            except Unavailable:  # too many pending queries
                pass
            else:
                return
        if tries > 1:
            self._reactor.callLater(_RETRY_S, self.query, peer, question, on_answer, tries - 1)
        else:
            on_answer(None)

    def reply(self, asker: Incarnation, reply: LongPollReply, tries: int = _REPLY_TRIES) -> None:
        """Send a reply that has no WAMP messages to `asker`, the node that forwarded the client's request.

        If that node does not answer, try up to five times, because the client's request would otherwise hang.
        """

        def on_answer(delivered: bool | None) -> None:
            if delivered is None and tries > 1:
                self._reactor.callLater(_CHECK_S, self.reply, asker, reply, tries - 1)

        self.query(asker, reply, on_answer)

    def with_timeout(self, answer: Callable[[bool], None]) -> Callable[[bool], None]:
        """Wrap the callback `answer` so that it runs exactly once: when called, or with True after one second.

        The timeout keeps a slow client from delaying a cluster query.
        """
        timer = self._reactor.callLater(_CHECK_S, answer, True)

        def answer_once(ok: bool) -> None:
            if timer.active():
                timer.cancel()
                answer(ok)

        return answer_once

    def _on_reply(self, reply: LongPollReply, answer: Callable[[bool], None]) -> None:
        request = self._requests.pop(reply.number, None)
        if request is None:
            answer(False)
        else:
            request.on_reply(reply, answer)

    # ---- from other nodes

    def _on_request(self, request: LongPollRequest, answer: Callable[[bool], None]) -> None:
        path, session = self._sessions.get(request.session, ("", None))
        answer(session is not None and path == request.path)
        if session is None or path != request.path:
            return
        if request.step == "send":
            session.send(
                request.body, lambda problem: self.reply(request.asker, LongPollReply(request.number, problem))
            )
        elif request.step == "receive":
            session.fetch(_RemoteFetch(self, request, session))
        elif request.step == "oversized":
            session.fail_oversized(request.body)
        elif request.step == "close":
            session.leave()
        elif request.step == "unreached":
            session.unreached()


@attrs.define(eq=False, repr=False)
class _ForwardedRequest:
    """A client's request that waits for the reply of another node."""

    session: _RemoteSession
    step: str
    body: bytes
    on_reply: _OnReply
    number: int = 0
    asker: Incarnation = attrs.field(init=False)  # this node's incarnation when it sent the request


@attrs.define(eq=False, repr=False)
class _RemoteSession:
    """A `LongPollSession` that forwards to another node. Each HTTP request gets a new instance."""

    _sessions: LongPollSessions
    owner: Incarnation
    path: str
    session_id: str
    _pending_fetch: int = 0  # its number; the request itself would form a reference cycle

    def _forward(self, step: str, body: bytes, on_reply: _OnReply) -> int:
        request = _ForwardedRequest(self, step, body, on_reply)
        self._sessions.forward(request)
        return request.number

    def send(self, body: bytes, sent: Sent) -> None:
        def on_reply(reply: LongPollReply, answer: Callable[[bool], None]) -> None:
            answer(True)
            sent(reply.problem)

        self._forward("send", body, on_reply)

    def fail_oversized(self, head: bytes) -> None:
        self._sessions.forget(self._forward("oversized", head, lambda reply, answer: None))

    def fetch(self, fetch: Fetch) -> None:
        def on_reply(reply: LongPollReply, answer: Callable[[bool], None]) -> None:
            if reply.problem is None:
                fetch.answer(reply.body, reply.kind, self._sessions.with_timeout(answer))
            else:
                fetch.end(reply.problem)
                answer(True)

        self._pending_fetch = self._forward("receive", fetch.mark.encode(), on_reply)

    def forget(self, fetch: Fetch) -> None:
        self._sessions.forget(self._pending_fetch)

    def unreached(self) -> None:
        self._sessions.forget(self._forward("unreached", b"", lambda reply, answer: None))

    def leave(self) -> None:
        self._sessions.forget(self._forward("close", b"", lambda reply, answer: None))


@attrs.define(eq=False, repr=False)
class _RemoteFetch:
    """A `receive` request that another node forwarded to this one."""

    _sessions: LongPollSessions
    _request: LongPollRequest
    _session: LongPollSession

    @property
    def mark(self) -> str:
        return self._request.body.decode()

    def answer(self, body: bytes, kind: str, done: Callable[[bool], None]) -> None:
        """Send the messages to the node that has the client's request, or keep them while its link does not work."""
        if not (body and self._sessions.can_send_to(self._request.asker)):
            self._sessions.reply(self._request.asker, LongPollReply(self._request.number))
            done(False)
            return

        def on_answer(delivered: bool | None) -> None:
            if delivered is None:
                self._session.unreached()
                self.end(UNREACHABLE)
            done(delivered is not False)

        self._sessions.query(self._request.asker, LongPollReply(self._request.number, None, body, kind), on_answer)

    def end(self, message: str) -> None:
        self._sessions.reply(self._request.asker, LongPollReply(self._request.number, message))
