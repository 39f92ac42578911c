"""Lists the cluster's topics and procedures from the replicated tables, and asks the nodes for the subscribers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from itertools import islice
from typing import Any, Final, NamedTuple

import attrs
import msgspec

from wampha.errors import Unavailable
from wampha.names.patterns import PatternIndex
from wampha.observe.rates import Rates
from wampha.observe.searches import ROWS_MAX, ListQuery, Searches, SearchResult, matches, truncate
from wampha.routing.cluster_queries import QueryResult, Question
from wampha.routing.ports import Ledger
from wampha.routing.router import Router
from wampha.routing.singletons import REALM as SINGLETONS
from wampha.routing.traffic_meter import PROCEDURES, TOPICS
from wampha.state.commands import Owner
from wampha.state.tables import Registration, Route

_SESSIONS_SHOWN_MAX: Final = 10  # subscribers listed per topic, and callees per procedure


class SubscribersOf(Question, frozen=True, tag="SubscribersOf"):
    """Asks a node, for each given subscription, how many of its sessions subscribe, and for the first ten of them."""

    subscriptions: list[tuple[str, int]]  # (realm, id)


class PopularTopics(Question, frozen=True, tag="PopularTopics"):
    """Asks a node for the subscriptions with the most local subscribers, among those that match the search."""

    search: str  # casefolded; empty matches everything
    realm: str | None


class Popular(msgspec.Struct, frozen=True, array_like=True):
    """A subscription and its number of subscribers on one node."""

    realm: str
    id: int
    count: int


class Who(msgspec.Struct, frozen=True, array_like=True):
    """A subscriber's session ID and authid."""

    session: int
    authid: str


class ListedSubscribers(msgspec.Struct, frozen=True, array_like=True):
    count: int
    first: list[Who]


class _RealmRow(NamedTuple):
    realm: str
    row: Any  # Route or Registration


TOPIC_SORTS: Final[Mapping[str, Callable[[Route], Any]]] = {
    "uri": lambda route: route.topic,
    "created": lambda route: -route.created,
    "subscribers": lambda route: 0,  # the tables have no subscriber counts; see `_ask_popular`
    "rate": lambda route: route.topic,  # among equal rates
}
PROCEDURE_SORTS: Final[Mapping[str, Callable[[Registration], Any]]] = {
    "uri": lambda registration: registration.procedure,
    "created": lambda registration: -registration.created,
    "callees": lambda registration: -len(registration.callees),
    "rate": lambda registration: registration.procedure,  # among equal rates
}


@attrs.define(eq=False, repr=False)
class TopicList:
    """Lists the topics and patterns that have subscribers, in all realms."""

    _ledger: Ledger
    _router: Router
    _searches: Searches

    def __attrs_post_init__(self) -> None:
        self._router.cluster_queries.answer(SubscribersOf, self._answer_subscribers, answers=list[ListedSubscribers])
        self._router.cluster_queries.answer_later(PopularTopics, self._answer_popular, answers=list[Popular])

    def ask(self, query: ListQuery, callback: Callable[[dict[str, Any]], None], rates: Rates) -> None:
        """Call `callback` with the matching topics and their subscriber counts, at once or later."""
        sort = TOPIC_SORTS[query.sort]

        def key(entry: _RealmRow) -> tuple[Any, ...] | None:
            route: Route = entry.row
            if not matches(query.search, route.topic):
                return None
            return (_rank(query, rates, TOPICS, route.id), sort(route), route.id)

        def done(found: SearchResult[_RealmRow]) -> None:
            if query.sort == "subscribers" and found.total > 1:
                self._ask_popular(query, found.total, callback)
            else:
                self._add_subscribers(found, callback)

        self._searches.run(
            lambda: _iter_rows(self._ledger.tables.routes, query.realm), key=key, limit=query.limit, done=done
        )

    def _add_subscribers(
        self, found: SearchResult[_RealmRow], callback: Callable[[dict[str, Any]], None], missing: tuple[str, ...] = ()
    ) -> None:
        """Ask the nodes for the subscribers of the topics in `found`, then call `callback` with the finished list.

        `missing` names nodes that did not answer an earlier query. The list reports them with those that miss this one.
        """
        nodes = dict.fromkeys(owner for entry in found.rows for owner in entry.row.owners)
        question = SubscribersOf([(entry.realm, entry.row.id) for entry in found.rows])
        queries = self._router.cluster_queries
        try:
            queries.ask(question, lambda result: callback(_topics_json(found, result, missing)), nodes=nodes)
        except Unavailable:  # too many pending queries
            callback(_topics_json(found, QueryResult({}, tuple(owner.name for owner in nodes)), missing))

    def _ask_popular(self, query: ListQuery, total: int, callback: Callable[[dict[str, Any]], None]) -> None:
        """Ask all nodes for their topics with the most subscribers, and call `callback` with the finished list.

        The ranking is approximate, because each node returns only its top `ROWS_MAX`.
        """

        def on_result(result: QueryResult) -> None:
            counts = Counter[tuple[str, int]]()
            for answer in result.answers.values():
                counts.update({(each.realm, each.id): each.count for each in answer})
            rows = (
                _RealmRow(realm, self._ledger.tables.subscription(realm, subscription))
                for (realm, subscription), _ in counts.most_common(query.limit)
            )
            existing = [entry for entry in rows if entry.row is not None]
            self._add_subscribers(SearchResult(existing, total), callback, result.missing)

        try:
            self._router.cluster_queries.ask(PopularTopics(query.search, query.realm), on_result)
        except Unavailable:  # too many pending queries
            self._add_subscribers(
                SearchResult([], total), callback, tuple(owner.name for owner in self._ledger.tables.up)
            )

    def _answer_popular(self, question: PopularTopics, answer: Callable[[list[Popular]], None]) -> None:
        def key(entry: _RealmRow) -> tuple[Any, ...] | None:
            if not matches(question.search, entry.row.topic):
                return None
            count = len(self._router.subscribers(entry.realm, entry.row.id))
            return (-count, entry.row.id) if count else None

        def done(found: SearchResult[_RealmRow]) -> None:
            answer([Popular(realm, row.id, len(self._router.subscribers(realm, row.id))) for realm, row in found.rows])

        self._searches.run(
            lambda: _iter_rows(self._ledger.tables.routes, question.realm), key=key, limit=ROWS_MAX, done=done
        )

    def _answer_subscribers(self, question: SubscribersOf) -> list[ListedSubscribers]:
        found = (self._router.subscribers(realm, subscription) for realm, subscription in question.subscriptions)
        return [
            ListedSubscribers(
                len(each), [Who(session.id, truncate(session.authid)) for session in islice(each, _SESSIONS_SHOWN_MAX)]
            )
            for each in found
        ]


@attrs.define(eq=False, repr=False)
class ProcedureList:
    """Lists the registered procedures and patterns, in all realms."""

    _ledger: Ledger
    _searches: Searches

    def ask(self, query: ListQuery, callback: Callable[[dict[str, Any]], None], rates: Rates) -> None:
        """Call `callback` with the matching procedures and their callees, at once or later."""
        sort = PROCEDURE_SORTS[query.sort]

        def key(entry: _RealmRow) -> tuple[Any, ...] | None:
            registration: Registration = entry.row
            if entry.realm == SINGLETONS or not matches(query.search, registration.procedure):
                return None
            return (_rank(query, rates, PROCEDURES, registration.id), sort(registration), registration.id)

        def done(found: SearchResult[_RealmRow]) -> None:
            procedures = [self._procedure_json(*each) for each in found.rows]
            callback({"count": found.total, "procedures": procedures, "missing": []})

        self._searches.run(
            lambda: _iter_rows(self._ledger.tables.registrations, query.realm), key=key, limit=query.limit, done=done
        )

    def _procedure_json(self, realm: str, registration: Registration) -> dict[str, Any]:
        return {
            **_common_fields(realm, registration.id, registration.procedure, registration.match, registration.created),
            "policy": registration.policy,
            "count": len(registration.callees),
            "callees": [
                {"session": each.session, "authid": self._authid(realm, each.session), "node": each.owner.name}
                for each in registration.callees[:_SESSIONS_SHOWN_MAX]
            ],
        }

    def _authid(self, realm: str, session: int) -> str:
        row = self._ledger.tables.session_table.get(realm, session)
        return "" if row is None else truncate(row.authid)


def _rank(query: ListQuery, rates: Rates, kind: str, row_id: int) -> float:
    """Return the first part of a topic's or procedure's sort key: its negated rate if sorting by rate, or else 0."""
    return -(rates.of(kind, row_id) or 0) if query.sort == "rate" else 0


def _iter_rows(tables: Mapping[str, PatternIndex[Any]], realm: str | None) -> Iterator[_RealmRow]:
    """Yield the routes or registrations of `realm`, or of all realms if it is None.

    Copy a realm's entries only when the iteration reaches that realm.
    """
    for name in list(tables) if realm is None else (realm,):
        for row in list(tables.get(name, ())):
            yield _RealmRow(name, row)


def _topics_json(found: SearchResult[_RealmRow], result: QueryResult, missing: tuple[str, ...]) -> dict[str, Any]:
    answers: Mapping[Owner, list[ListedSubscribers]] = result.answers
    topics = []
    for index, (realm, route) in enumerate(found.rows):
        by_node = {owner.name: answer[index] for owner, answer in answers.items()}
        topics.append(
            {
                **_common_fields(realm, route.id, route.topic, route.match, route.created),
                "nodes": sorted(owner.name for owner in route.owners),
                "count": sum(each.count for each in by_node.values()),
                "subscribers": [
                    {"session": subscriber.session, "authid": subscriber.authid, "node": node}
                    for node, each in by_node.items()
                    for subscriber in each.first
                ][:_SESSIONS_SHOWN_MAX],
            }
        )
    return {"count": found.total, "topics": topics, "missing": list(dict.fromkeys(missing + result.missing))}


def _common_fields(realm: str, row_id: int, uri: str, match: str, created_ms: int) -> dict[str, Any]:
    return {"id": row_id, "realm": truncate(realm), "uri": truncate(uri), "match": match, "created_ms": created_ms}
