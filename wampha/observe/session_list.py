"""Which sessions there are: asked of each home node, which alone knows since when they are there and what waits."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from wampha.observe.searches import ROWS_MAX, Found, Searches, Wanted, fits, short
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Clock, Ledger
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_registry import transport_of
from wampha.state.commands import Owner
from wampha.state.session_table import SessionRow


class SessionsOf(Question, frozen=True, tag="SessionsOf"):
    """Which of your sessions are the first of those that are searched for, and how many are there?"""

    search: str  # in small letters; empty: all
    realm: str | None
    sort: str
    limit: int


class Listed(msgspec.Struct, frozen=True, array_like=True):
    """One session, as its home node tells of it, or (None) as the tables know it."""

    id: int
    realm: str
    authid: str
    authrole: str
    peer: str  # empty: it has no connection at the moment
    transport: str
    serializer: str
    since_ms: int | None = None  # since 1970, when it began at that node
    waiting_bytes: int | None = None  # that its client has not read
    subscriptions: int | None = None
    registrations: int | None = None


class ListedSessions(msgspec.Struct, frozen=True, array_like=True):
    """What a home node answers."""

    count: int
    sessions: list[Listed]


class _Placed(NamedTuple):
    node: str
    session: Listed


SORTS: Final[Mapping[str, Callable[[_Placed], Any]]] = {
    "since": lambda placed: -(placed.session.since_ms or 0),
    "waits": lambda placed: -(placed.session.waiting_bytes or 0),
    "authid": lambda placed: placed.session.authid.casefold(),
    "role": lambda placed: placed.session.authrole.casefold(),
    "realm": lambda placed: placed.session.realm.casefold(),
    "node": lambda placed: placed.node,
}
# The same of a node's own sessions: what is to be told of them is made only of those that are told.
_OWN_SORTS: Final[Mapping[str, Callable[[Session], Any]]] = {
    "since": lambda session: -session.since,
    "waits": lambda session: -_waiting_bytes(session),
    "authid": lambda session: session.authid.casefold(),
    "role": lambda session: session.authrole.casefold(),
    "realm": lambda session: session.realm.casefold(),
    "node": lambda session: 0,
}


class SessionList:
    """Answers for this node's sessions, and asks for those of all."""

    def __init__(
        self,
        *,
        ledger: Ledger,
        cluster_queries: ClusterQueries,
        searches: Searches,
        sessions: Callable[[], Sequence[Session]],
        clock: Clock,
    ) -> None:
        """`sessions` gives those of this node as a list that does not change."""
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._searches: Final = searches
        self._sessions: Final = sessions
        self._clock: Final = clock
        cluster_queries.answer_later(SessionsOf, self._own, answers=ListedSessions)

    def ask(self, asked: Wanted, told: Callable[[dict[str, Any]], None]) -> None:
        """Tell the first sessions of the cluster; raises Unavailable if too much is being asked already.

        Of a node that does not answer in time, or is older, the replicated table tells what it knows.
        """

        def query_result(all_of: QueryResult) -> None:
            placed = [_Placed(owner.name, each) for owner, answer in all_of.answers.items() for each in answer.sessions]
            count = sum(answer.count for answer in all_of.answers.values())

            def tell(found: Found[SessionRow]) -> None:
                every = [*placed, *(_Placed(row.owner.name, _of_table(row)) for row in found.rows)]
                first = sorted(every, key=lambda each: (sort(each), each.session.id))[: question.limit]
                told(
                    {
                        "count": count + found.total,
                        "sessions": [_described(each) for each in first],
                        "missing": list(all_of.missing),
                    }
                )

            if all_of.missing:
                self._searches.run(
                    lambda: self._rows_of(all_of.missing, question.realm),
                    key=lambda row: _table_key(row, question, sort),
                    limit=question.limit,
                    done=tell,
                )
            else:
                tell(Found([], 0))

        sort = SORTS[asked.sort]
        question = SessionsOf(*asked)
        self._cluster_queries.ask(question, query_result, nodes=self._homes())

    def _homes(self) -> list[Owner]:
        """This node first: after a fence the tables have its former incarnation, whose sessions have ended."""
        own = self._ledger.owner
        return [own, *(owner for owner in self._ledger.tables.up if owner.name != own.name)]

    def _rows_of(self, nodes: Sequence[str], realm: str | None) -> Iterator[SessionRow]:
        for owner in [owner for owner in self._ledger.tables.up if owner.name in nodes]:
            for row in list(self._ledger.tables.session_table.owned(owner).values()):
                if realm in (None, row.realm):
                    yield row

    # ---- this node's part

    def _own(self, question: SessionsOf, answer: Callable[[ListedSessions], None]) -> None:
        sort = _OWN_SORTS.get(question.sort, _OWN_SORTS["since"])

        def key(session: Session) -> tuple[Any, ...] | None:
            chosen = question.realm in (None, session.realm) and (
                fits(question.search, session.authid, session.authrole, str(session.id))
                or fits(question.search, session.client.describe())
            )
            return (sort(session), session.id) if chosen else None

        def done(found: Found[Session]) -> None:
            answer(ListedSessions(found.total, [self._listed(session) for session in found.rows]))

        self._searches.run(self._sessions, key=key, limit=min(question.limit, ROWS_MAX), done=done)

    def _listed(self, session: Session) -> Listed:
        transport, serializer = session.client.kind
        return Listed(
            id=session.id,
            realm=short(session.realm),
            authid=short(session.authid),
            authrole=short(session.authrole),
            peer=short(transport_of(session.client.describe()).peer) if transport else "",
            transport=transport,
            serializer=serializer,
            since_ms=self._clock.wall_ms() - round((self._clock.now() - session.since) * 1000),
            waiting_bytes=_waiting_bytes(session),
            subscriptions=len(session.subscriptions),
            registrations=len(session.registrations),
        )


def _waiting_bytes(session: Session) -> int:
    """What waits for its client; one that can be resumed has a queue of its own before that of its connection."""
    clients = {session.client, session.connection.client} if session.connection else {session.client}
    return sum(getattr(client, "held_bytes", 0) for client in clients)  # who has no transport holds nothing


def _table_key(row: SessionRow, question: SessionsOf, sort: Callable[[_Placed], Any]) -> tuple[Any, ...] | None:
    if not fits(question.search, row.authid, row.authrole, str(row.id), row.transport.peer):
        return None
    return (sort(_Placed(row.owner.name, _of_table(row))), row.id)


def _of_table(row: SessionRow) -> Listed:
    return Listed(
        id=row.id,
        realm=short(row.realm),
        authid=short(row.authid),
        authrole=short(row.authrole),
        peer=short(row.transport.peer),
        transport=row.transport.type,
        serializer=row.transport.protocol,
    )


def _described(placed: _Placed) -> dict[str, Any]:
    session = msgspec.structs.asdict(placed.session)
    return {"session": session.pop("id"), **session, "node": placed.node}
