"""Lists the cluster's topics and procedures from the replicated tables, and asks the nodes for the subscribers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import attrs
import msgspec

from wampha.admin.lists.rates import Rates
from wampha.admin.lists.searches import ROWS_MAX, ListQuery, Searches, SearchResult, matches, truncate
from wampha.admin.lists.session_list import key_of
from wampha.errors import Unavailable
from wampha.names.patterns import PatternIndex
from wampha.routing.ports import Ledger
from wampha.routing.proposals.singletons import REALM as SINGLETONS
from wampha.routing.pubsub.subscription import Subscription
from wampha.routing.queries.cluster_queries import QueryResult, Question
from wampha.routing.router import Router
from wampha.routing.rpc.call_counts import CallCount, ProcedureKey
from wampha.routing.tracing.traffic_meter import PROCEDURES, TOPICS
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration, Route

_SESSIONS_SHOWN_MAX: Final = 10  # subscribers listed per topic, and callees per procedure
_NO_CALLS: Final = CallCount(("", "", ""))
_SCAN_S: Final = 6e-6  # the time per topic that a busy node gets to search its subscriptions: 3 s for 500,000


class SubscribersOf(Question, frozen=True, tag="SubscribersOf"):
    """Asks a node, for each given subscription, how many of its sessions subscribe, and for the first ten of them."""

    subscriptions: list[tuple[str, int]]  # (realm, id)


class PopularTopics(Question, frozen=True, tag="PopularTopics"):
    """Asks a node for the subscriptions with the most local subscribers, among those that match the search."""

    search: str  # casefolded; empty matches everything
    realm: str | None


class CallsOf(Question, frozen=True, tag="CallsOf"):
    """Asks a node for its running and queued calls, and for the session ids of its unresponsive callees."""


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
    row: Registration


TOPIC_SORTS: Final[Mapping[str, Callable[[Route], Any]]] = {
    "uri": lambda route: route.topic,
    "created": lambda route: -route.created,
    "subscribers": lambda route: -len(route.owners),  # the tables have no subscriber counts; see `_ask_popular`
    "rate": lambda route: route.topic,  # among equal rates
}
PROCEDURE_SORTS: Final[Mapping[str, Callable[[Registration], Any]]] = {
    "uri": lambda registration: registration.procedure,
    "created": lambda registration: -registration.created,
    "callees": lambda registration: -len(registration.callees),
    "rate": lambda registration: registration.procedure,  # among equal rates
    "queued": lambda registration: registration.procedure,  # among equal queues
    "time": lambda registration: registration.procedure,  # among equal times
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
        search = query.search
        busiest = rates.by_kind[TOPICS] if query.sort == "rate" and rates.by_kind else ()
        rank = {route_id: _rank(query, rates, TOPICS, route_id) for route_id in busiest}.get

        def key(route: Route) -> tuple[Any, ...] | None:  # runs for each of a million routes, so it avoids calls
            if search and search not in route.topic.casefold():
                return None
            return (rank(route.id, 0), sort(route), route.id)

        def done(found: SearchResult[Route]) -> None:
            if query.sort == "subscribers" and found.total > 1:
                self._ask_popular(query, found, callback)
            else:
                self._add_subscribers(found, callback)

        def routes() -> Iterator[Route]:
            tables = self._ledger.tables.routes
            return chain.from_iterable(list(tables.get(realm, ())) for realm in self._realms(query.realm))

        self._searches.run(routes, key=key, limit=query.limit, wanted=query.wanted, done=done)

    def _realms(self, only: str | None) -> list[str]:
        return [realm for realm in self._ledger.tables.routes if only in (None, realm)]

    def _scan_s(self, only: str | None) -> float:
        """Return the time that a node gets to search its subscriptions, beyond the usual timeout of a query."""
        return _SCAN_S * sum(len(self._ledger.tables.routes[realm]) for realm in self._realms(only))

    def _add_subscribers(
        self, found: SearchResult[Route], callback: Callable[[dict[str, Any]], None], missing: tuple[str, ...] = ()
    ) -> None:
        """Ask the nodes for the subscribers of the topics in `found`, then call `callback` with the finished list.

        `missing` names nodes that did not answer an earlier query. The list reports them with those that miss this one.
        """
        nodes = dict.fromkeys(owner for route in found.rows for owner in route.owners)
        question = SubscribersOf([(route.realm, route.id) for route in found.rows])
        queries = self._router.cluster_queries
        try:
            queries.ask(
                question, lambda result: callback(_topics_json(self._ledger, found, result, missing)), nodes=nodes
            )
        except Unavailable:  # too many pending queries
            callback(_topics_json(self._ledger, found, QueryResult({}, tuple(owner.name for owner in nodes)), missing))

    def _ask_popular(
        self, query: ListQuery, widest: SearchResult[Route], callback: Callable[[dict[str, Any]], None]
    ) -> None:
        """Ask all nodes for their topics with the most subscribers, and call `callback` with the finished list.

        `widest` has the topics with subscribers on the most nodes. The ranking is approximate, because each node
        returns only its top `ROWS_MAX`. For any other topic, a node that subscribes to it counts as one subscriber.
        """

        def on_result(result: QueryResult) -> None:
            if not query.wanted():
                return
            counts = Counter({route: len(route.owners) for route in widest.rows if len(route.owners) > 1})
            for each in chain.from_iterable(result.answers.values()):
                if (route := self._ledger.tables.subscription(each.realm, each.id)) is not None:
                    counts[route] = counts.get(route, len(route.owners)) + each.count - 1
            routes = [route for route, _ in counts.most_common(query.limit)]
            self._add_subscribers(SearchResult(routes, widest.total), sort_and_return, result.missing)

        def sort_and_return(found: dict[str, Any]) -> None:
            callback({**found, "topics": sorted(found["topics"], key=lambda topic: -topic["count"])})

        question = PopularTopics(query.search, query.realm)
        try:
            self._router.cluster_queries.ask(question, on_result, extra_s=self._scan_s(query.realm))
        except Unavailable:  # too many pending queries
            self._add_subscribers(
                SearchResult([], widest.total), callback, tuple(member.name for member in self._ledger.tables.up)
            )

    def _answer_popular(self, question: PopularTopics, answer: Callable[[list[Popular]], None]) -> None:
        search = question.search

        def key(subscription: Subscription) -> tuple[Any, ...] | None:
            if search and search not in subscription.key.uri.casefold():
                return None
            return (-len(subscription.members), subscription.id) if subscription.members else None

        def done(found: SearchResult[Subscription]) -> None:
            answer([Popular(each.key.realm, each.id, len(each.members)) for each in found.rows])

        def subscriptions() -> Iterator[Subscription]:
            return chain.from_iterable(map(self._router.subscriptions, self._realms(question.realm)))

        wanted = self._searches.within(self._router.cluster_queries.timeout_s + self._scan_s(question.realm))
        self._searches.run(subscriptions, key=key, limit=ROWS_MAX, wanted=wanted, done=done)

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
    _router: Router
    _searches: Searches

    def __attrs_post_init__(self) -> None:
        self._router.cluster_queries.answer_later(CallsOf, self._answer, answers=tuple[list[CallCount], list[int]])

    def _answer(self, _: CallsOf, answer: Callable[[tuple[list[CallCount], list[int]]], None]) -> None:
        self._router.call_counts.ask(lambda counts: answer((counts, self._router.call_counts.unresponsive())))

    def ask(self, query: ListQuery, callback: Callable[[dict[str, Any]], None], rates: Rates) -> None:
        """Call `callback` with the matching procedures, their callees and their calls, at once or later."""
        try:
            self._router.cluster_queries.ask(CallsOf(), partial(self._search, query, callback, rates))
        except Unavailable:  # too many pending queries
            self._search(
                query, callback, rates, QueryResult({}, tuple(member.name for member in self._ledger.tables.up))
            )

    def _search(
        self, query: ListQuery, callback: Callable[[dict[str, Any]], None], rates: Rates, result: QueryResult
    ) -> None:
        sort = PROCEDURE_SORTS[query.sort]
        counts = dict[ProcedureKey, CallCount]()
        silent = {session for _, sessions in result.answers.values() for session in sessions}
        for each in chain.from_iterable(found for found, _ in result.answers.values()):
            each.add_to(counts)
        vacant = [  # calls wait for their backend
            _RealmRow(realm, Registration(0, match, uri, "-", ()))
            for (realm, match, uri), each in counts.items()
            if each.queued and query.realm in (None, realm) and not self._ledger.tables.registration(realm, match, uri)
        ]

        def calls_of(entry: _RealmRow) -> CallCount:
            return counts.get((entry.realm, entry.row.match, entry.row.procedure), _NO_CALLS)

        def key(entry: _RealmRow) -> tuple[Any, ...] | None:
            registration: Registration = entry.row
            if entry.realm == SINGLETONS or not matches(query.search, registration.procedure):
                return None
            rank = -calls_of(entry).queued if query.sort == "queued" else _rank(query, rates, PROCEDURES, entry.row.id)
            return (rank, sort(registration), registration.id)

        def done(found: SearchResult[_RealmRow]) -> None:
            procedures = [self._procedure_json(*each, calls_of(each), silent) for each in found.rows]
            callback({"count": found.total, "procedures": procedures, "missing": list(result.missing)})

        self._searches.run(
            lambda: chain(vacant, _iter_rows(self._ledger.tables.registrations, query.realm)),
            key=key,
            limit=query.limit,
            wanted=query.wanted,
            done=done,
        )

    def _procedure_json(
        self, realm: str, registration: Registration, calls: CallCount, silent: set[int]
    ) -> dict[str, Any]:
        unresponsive = [each for each in registration.callees if each.session in silent]
        return {
            **_common_fields(realm, registration.id, registration.procedure, registration.match, registration.created),
            "policy": registration.policy,
            "count": len(registration.callees),
            "callees": self._callees_json(realm, registration.callees),
            "unresponsive_count": len(unresponsive),
            "unresponsive": self._callees_json(realm, unresponsive),
            "running": calls.running,
            "queued": calls.queued,
            "oldest_queued_s": round(calls.oldest_s, 3) or None,
            "largest_user": _largest_user(calls),
        }

    def _callees_json(self, realm: str, callees: Sequence[Callee]) -> list[dict[str, Any]]:
        return [
            {"session": each.session, "authid": self._authid(realm, each.session), "node": each.owner.name}
            for each in callees[:_SESSIONS_SHOWN_MAX]
        ]

    def _authid(self, realm: str, session: int) -> str:
        row = self._ledger.tables.session_table.get(realm, session)
        return "" if row is None else truncate(row.authid)


def _rank(query: ListQuery, rates: Rates, kind: str, row_id: int) -> float:
    """Return the first part of a topic's or procedure's sort key: its negated rate or mean time, or else 0."""
    if query.sort == "time":
        return -(rates.mean_s(row_id) or 0)
    return -(rates.of(kind, row_id) or 0) if query.sort == "rate" else 0


def _iter_rows(tables: Mapping[str, PatternIndex[Any]], realm: str | None) -> Iterator[_RealmRow]:
    """Yield the registrations of `realm`, or of all realms if it is None.

    Copy a realm's entries only when the iteration reaches that realm.
    """
    names = list(tables) if realm is None else [realm]
    for name in names:
        for row in list(tables.get(name, ())):
            yield _RealmRow(name, row)


def _topics_json(
    ledger: Ledger, found: SearchResult[Route], result: QueryResult, missing: tuple[str, ...]
) -> dict[str, Any]:
    answers: Mapping[Incarnation, list[ListedSubscribers]] = result.answers
    topics = []
    for index, route in enumerate(found.rows):
        by_node = {owner.name: answer[index] for owner, answer in answers.items()}
        topics.append(
            {
                **_common_fields(route.realm, route.id, route.topic, route.match, route.created),
                "nodes": sorted(owner.name for owner in route.owners),
                "count": sum(each.count for each in by_node.values()),
                "subscribers": [
                    _subscriber_json(subscriber, node, key_of(ledger, route.realm, subscriber.session))
                    for node, each in by_node.items()
                    for subscriber in each.first
                ][:_SESSIONS_SHOWN_MAX],
            }
        )
    return {"count": found.total, "topics": topics, "missing": list(dict.fromkeys(missing + result.missing))}


def _subscriber_json(who: Who, node: str, key: str) -> dict[str, Any]:
    return {"session": who.session, "authid": who.authid, "node": node} | (
        {"session_key": truncate(key)} if key else {}
    )


def _common_fields(realm: str, row_id: int, uri: str, match: str, created_ms: int) -> dict[str, Any]:
    return {"id": row_id, "realm": truncate(realm), "uri": truncate(uri), "match": match, "created_ms": created_ms}


def _largest_user(calls: CallCount) -> dict[str, Any] | None:
    if not calls.largest_user_calls:
        return None
    return {"authid": truncate(calls.largest_user), "percent": round(100 * calls.largest_user_calls / calls.queued)}
