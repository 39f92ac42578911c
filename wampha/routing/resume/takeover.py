"""Taking a session over from another node, because its client came back here (`session_state.py`, `handing_over.py`).

First it is waited for what its client may have had there and is still on its way here, for others: it must find nobody.
Then its subscriptions and registrations are made here before they go there, by the ordinary barrier (rule 22); events
wait meanwhile, as they do at the old home. What waited there comes first, and no publication twice. Then WELCOME.

From the moment at which the old home has cut the session, it belongs here, whatever becomes of the client.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from wampha.errors import SessionRefused, SessionUnavailable, Unavailable
from wampha.routing.access.authentication import Authentication
from wampha.routing.access.revalidation import readmit
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Cancellable, Ports
from wampha.routing.realm import Realm
from wampha.routing.resume.handing_over import FlushBarrier
from wampha.routing.resume.resumption import Resumption, Resumptions, no_such_session
from wampha.routing.resume.session_state import (
    CutSession,
    LeaveSession,
    RestOfSession,
    SessionState,
    TakeSession,
    TakeSessionAnswer,
    WaitingPiece,
    WaitingReader,
)
from wampha.routing.resume.tokens import digest_of, home_of
from wampha.routing.sessions.client_features import ClientFeatures
from wampha.routing.sessions.session import Connection, Session
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.commands import Owner

_ARRIVALS_MAX: Final = 50  # at once; each may hold twice what may wait for a session
_HOPS_MAX: Final = 3  # nodes that are asked one after the other where a session is
_POLL_S: Final = 0.01  # until the old home is asked again
_CUT_MAX_S: Final = 30.0  # for the old home to end what it gave
_TRY_AGAIN: Final = "The session could not be brought here from its node; try again."


class Takeover:
    """One session on its way."""

    __slots__ = (
        "connection",
        "cut",
        "hello",
        "hops",
        "lost",
        "messages",
        "owner",
        "reader",
        "realm",
        "resumption",
        "timer",
        "waiting",
    )

    resumption: Resumption  # with its session, once the old home has described it

    def __init__(self, connection: Connection, hello: Any, realm: Realm, owner: Owner) -> None:
        self.connection: Final = connection
        self.hello: Final = hello
        self.realm: Final = realm
        self.owner = owner  # who is asked
        self.hops = 1
        self.waiting = 0  # rows that do not stand yet
        self.lost: list[int] = []  # registrations that somebody else took meanwhile
        self.cut = False  # whether the old home has been told to end it
        self.reader: Final = WaitingReader()
        self.messages: list[Any] = []  # what waited there
        self.timer: Cancellable | None = None


class Takeovers:
    """All sessions that are on their way to this node."""

    def __init__(
        self,
        ports: Ports,
        *,
        cluster_queries: ClusterQueries,
        flush_barrier: FlushBarrier,
        resumptions: Resumptions,
        decide_timeout_s: float,
        authentication: Authentication,
        landed: Callable[[Takeover, Any], None],
    ) -> None:
        """`landed(takeover, used key)`: the session is one of this node from now on."""
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._flush_barrier: Final = flush_barrier
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._resumptions: Final = resumptions
        self._decide_timeout_s: Final = decide_timeout_s
        self._authentication: Final = authentication
        self._landed: Final = landed
        self._takeovers: Final[dict[int, Takeover]] = {}  # by session id

    def __contains__(self, session: int) -> bool:
        """Whether the session of this id is on its way here."""
        return session in self._takeovers

    def begin(self, connection: Connection, hello: Any, realm: Realm, moved_to: Owner | None) -> None:
        """Look for the session at its node; the conversation is told what came of it, in a later turn.

        Raises SessionRefused if it is known at once that nothing can come of it.
        """
        owner = moved_to or self._living(home_of(hello.resume_token))
        if owner is None or owner == self._ledger.owner:
            self._counters.add("resumptions_refused")
            raise no_such_session()
        if hello.resume_session in self._takeovers or len(self._takeovers) >= _ARRIVALS_MAX:
            raise SessionUnavailable(Unavailable.uri, _TRY_AGAIN)
        takeover = Takeover(connection, hello, realm, owner)
        self._takeovers[hello.resume_session] = takeover
        try:
            self._look_for(takeover)
        except Unavailable as error:
            del self._takeovers[hello.resume_session]
            raise SessionUnavailable(error.uri, error.sentence) from None

    def clear(self) -> None:
        """This node's incarnation has ended, or it stops."""
        for takeover in list(self._takeovers.values()):
            self._drop(takeover)

    def _living(self, name: str) -> Owner | None:
        return next((owner for owner in reversed(self._ledger.tables.up) if owner.name == name), None)

    # ---- asking the old home

    def _look_for(self, takeover: Takeover) -> None:
        hello = takeover.hello
        take = TakeSession(hello.realm, hello.resume_session, digest_of(hello.resume_token), self._ledger.owner)
        self._cluster_queries.ask(
            take, lambda query_result: self._found(takeover, query_result), nodes=(takeover.owner,)
        )

    def _found(self, takeover: Takeover, query_result: QueryResult) -> None:
        answer: TakeSessionAnswer | None = query_result.answers.get(takeover.owner)
        if not self._wanted(takeover):
            return
        if answer is None or answer.busy:
            self._refuse(takeover, SessionUnavailable(Unavailable.uri, _TRY_AGAIN))
        elif answer.session_state is not None:
            # What its client has had may still be on its way here, for others: it must come before the session does.
            takeover.timer = StallTolerantTimer(self._clock, self._decide_timeout_s, self._fail, takeover)
            wanted = partial(self._wanted, takeover)
            self._flush_barrier.wait(wanted, partial(self._settle, takeover, answer.session_state))
        elif answer.elsewhere in (None, self._ledger.owner) or takeover.hops >= _HOPS_MAX:
            self._counters.add("resumptions_refused")
            self._refuse(takeover, no_such_session())
        else:
            assert answer.elsewhere is not None
            takeover.owner = answer.elsewhere
            takeover.hops += 1
            try:
                self._look_for(takeover)
            except Unavailable as error:
                self._refuse(takeover, SessionUnavailable(error.uri, error.sentence))

    def _ask(self, takeover: Takeover, question: Question, then: Callable[[Takeover, Any], None]) -> None:
        """Ask the old home until it answers; it may stand still. If it is dead, the session is lost."""

        def done(query_result: QueryResult) -> None:
            answer = query_result.answers.get(takeover.owner)
            if not self._wanted(takeover):
                return
            if answer is not None:
                then(takeover, answer)
            elif takeover.owner in self._ledger.tables.up:
                self._clock.call_later(_POLL_S, self._ask, takeover, question, then)
            else:
                self._fail(takeover)

        if not self._wanted(takeover):
            return
        try:
            self._cluster_queries.ask(question, done, nodes=(takeover.owner,))
        except Unavailable:
            self._clock.call_later(_POLL_S, self._ask, takeover, question, then)

    # ---- making it a session of this node

    def _settle(self, takeover: Takeover, session_state: SessionState) -> None:
        hello, realm, connection = takeover.hello, takeover.realm, takeover.connection
        try:
            grant, listener_auth = readmit(
                session_state.grant, realm.name, hello.resume_token, session_state.evidence, connection.listener_auth
            )
            permissions = self._authentication.permissions(realm, hello.resume_session, grant, connection.client)
            rules = realm.resumption
            if rules is None:  # the configuration has changed meanwhile
                raise no_such_session()
        except SessionRefused as refused:  # another attempt here would fail too; the old home keeps the session
            self._counters.add("resumptions_refused")
            self._refuse(takeover, refused)
            self._ask_no_more(takeover)
            return
        resumption = self._resumptions.arrive(
            rules, realm.slow_clients, digest_of(hello.resume_token), session_state.sent
        )
        resumption.session = session = Session(
            session_id=hello.resume_session,
            realm=realm.name,
            grant=grant,
            permissions=permissions,
            client=resumption.session_outbox,
            features=ClientFeatures.of(hello.roles, undeclared=realm.undeclared),
            resumable=True,
            listener_auth=listener_auth,
        )
        session.invoked = session_state.invoked
        takeover.resumption = resumption
        takeover.waiting = 1 + len(session_state.subscriptions) + len(session_state.registrations)
        realm.adopt(session, session_state, takeover.owner, partial(self._decided, takeover))
        self._decided(takeover, 0, True)

    def _decided(self, takeover: Takeover, row: int, stands: bool) -> None:
        takeover.waiting -= 1
        if not stands:
            takeover.lost.append(row)
        if not takeover.waiting:
            self._ask(takeover, CutSession(takeover.hello.resume_session), self._cut)

    def _cut(self, takeover: Takeover, known: bool) -> None:
        if not known:
            self._fail(takeover)
            return
        assert takeover.timer is not None, "it runs since the session was described"
        takeover.timer.cancel()
        takeover.timer = StallTolerantTimer(self._clock, _CUT_MAX_S, self._fail, takeover)
        self._fetch(takeover)

    def _fetch(self, takeover: Takeover) -> None:
        self._ask(takeover, RestOfSession(takeover.hello.resume_session, takeover.reader.received), self._fetched)

    def _fetched(self, takeover: Takeover, piece: WaitingPiece) -> None:
        if not piece.ready:
            if piece.last:
                self._fail(takeover)
            else:
                self._clock.call_later(_POLL_S, self._fetch, takeover)
            return
        try:
            takeover.messages += takeover.reader.read(piece.data)
        except (ValueError, RecursionError, LookupError):  # msgspec's errors are ValueErrors
            self._fail(takeover)
            return
        if piece.last:
            # Of what the old home got, copies may still be on their way here.
            wanted = partial(self._wanted, takeover)
            self._flush_barrier.wait(wanted, lambda: self._land(takeover, piece))
        else:
            self._fetch(takeover)

    def _wanted(self, takeover: Takeover) -> bool:
        return self._takeovers.get(takeover.hello.resume_session) is takeover

    def _land(self, takeover: Takeover, piece: WaitingPiece) -> None:
        used, session_outbox = takeover.resumption.former, takeover.resumption.session_outbox
        assert used is not None, "a session arrives by a token"
        session_outbox.precede(takeover.messages)
        if session_outbox.ended:  # too much has waited
            self._fail(takeover)
            return
        takeover.resumption.session.unfinished = dict.fromkeys(piece.unfinished)
        self._forget(takeover)
        self._ask_no_more(takeover)
        self._landed(takeover, used._replace(dropped=-piece.dropped))

    # ---- the end

    def _refuse(self, takeover: Takeover, refused: SessionRefused) -> None:
        self._forget(takeover)
        takeover.connection.refused(refused)

    def _fail(self, takeover: Takeover) -> None:
        """Nothing came of it: the old home keeps the session, if there is one and it has not cut it."""
        self._drop(takeover)
        self._ask_no_more(takeover)

    def _ask_no_more(self, takeover: Takeover) -> None:
        try:
            self._cluster_queries.ask(
                LeaveSession(takeover.hello.resume_session), lambda _: None, nodes=(takeover.owner,)
            )
        except Unavailable:
            return  # it notices the silence

    def _drop(self, takeover: Takeover) -> None:
        self._forget(takeover)
        resumption = getattr(takeover, "resumption", None)
        if resumption is not None:
            resumption.session.open = False
            takeover.realm.leave(resumption.session, moves=True)
            resumption.session_outbox.end()
        takeover.connection.refused(SessionUnavailable(Unavailable.uri, _TRY_AGAIN))

    def _forget(self, takeover: Takeover) -> None:
        del self._takeovers[takeover.hello.resume_session]
        if takeover.timer is not None:
            takeover.timer.cancel()
