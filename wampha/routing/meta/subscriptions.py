"""`wamp.subscription.*`: inspect subscriptions and their subscribers (advanced profile, "Subscription Meta API").

Any node can describe subscriptions from the replicated tables. Only a subscriber's own node knows its session id.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Any, Final

from wampha.errors import NoSuchSubscription
from wampha.names.timestamps import iso
from wampha.names.uri import is_reserved
from wampha.routing.meta.listing import answer_removal, ids_by_match, match_of
from wampha.routing.meta.publishing import publish_here
from wampha.routing.ports import Ports
from wampha.routing.pubsub.subscription_events import ON_SUBSCRIBE, ON_UNSUBSCRIBE
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.rpc.signature import Signature
from wampha.routing.sessions.session import Session
from wampha.state.changes import RouteAdded, RouteRemoved, SubscriberChanged
from wampha.state.tables import Route

ON_CREATE: Final = "wamp.subscription.on_create"
ON_DELETE: Final = "wamp.subscription.on_delete"


class Subscribers(Question, frozen=True, tag="Subscribers"):
    """Asks a node for the session ids of a subscription's local subscribers."""

    realm: str
    subscription: int


class CountSubscribers(Question, frozen=True, tag="CountSubscribers"):
    """Asks a node for the number of a subscription's local subscribers."""

    realm: str
    subscription: int


class RemoveSubscriber(Question, frozen=True, tag="RemoveSubscriber"):
    """Asks a node to revoke a local session's subscription. The answer is True if it did."""

    realm: str
    subscription: int
    session: int
    reason: str


class SubscriptionApi:
    def __init__(self, ports: Ports, *, realms: Mapping[str, Realm], cluster_queries: ClusterQueries) -> None:
        self._realms: Final = realms
        self._ledger: Final = ports.ledger
        self._cluster_queries: Final = cluster_queries
        self._limits: Final = ports.limits
        cluster_queries.answer(Subscribers, self._own_subscribers, answers=list[int])
        cluster_queries.answer(CountSubscribers, self._own_count, answers=int)
        cluster_queries.answer(RemoveSubscriber, self._remove_own, answers=bool)

    def add_procedures(self, realm: Realm) -> None:
        add = realm.procedures.add
        for name, handler in (
            ("list", self.list_all),
            ("lookup", self.lookup),
            ("match", self.match),
            ("get", self.get),
        ):
            add(f"wamp.subscription.{name}", handler, reads=True)
        add("wamp.subscription.list_subscribers", self.list_subscribers)
        add("wamp.subscription.count_subscribers", self.count_subscribers)
        removal = Signature(ids=("subscription", "subscriber"), arguments=("reason",), is_crossbars=True)
        add(
            "wamp.subscription.remove_subscriber", self.remove_subscriber, changes=True, removes=True, signature=removal
        )

    # ---- answers from the tables

    def list_all(self, call: MetaCall) -> None:
        """Answer with the ids of the realm's subscriptions by match policy.

        Crossbar's format omits subscriptions to the router's own topics. They cause no meta events, so clients that
        update the list from those events would keep them forever.
        """
        realm = call.caller.realm
        routes = self._ledger.tables.routes.get(realm)
        listed = _has_meta_events if self._realms[realm].rules.sessions_like_crossbar else None
        call.answer(ids_by_match(routes, self._limits.meta_list_max, listed))

    def lookup(self, call: MetaCall) -> None:
        """Answer with the id of the subscription that has exactly this URI and match policy, or null."""
        topic = call.text(0, "topic")
        route = self._ledger.tables.route(call.caller.realm, match_of(call), topic)
        call.answer(None if route is None else route.id)

    def match(self, call: MetaCall) -> None:
        """Answer with the ids of all subscriptions that match this topic, or null if there are none."""
        topic = call.text(0, "topic")
        routes = self._ledger.tables.routes.get(call.caller.realm)
        matching = () if routes is None else routes.matching(topic)
        call.answer([route.id for route in matching] or None)

    def get(self, call: MetaCall) -> None:
        route = self._requested(call)
        call.answer(_details(route.id, route.created, route.topic, route.match))

    # ---- answers from the subscribers' nodes

    def list_subscribers(self, call: MetaCall) -> None:
        self._ask_homes(call, Subscribers, lambda answers: [session for each in answers for session in each])

    def count_subscribers(self, call: MetaCall) -> None:
        self._ask_homes(call, CountSubscribers, sum)

    def _ask_homes(
        self, call: MetaCall, kind: type[Subscribers | CountSubscribers], combine: Callable[[Iterable[Any]], Any]
    ) -> None:
        """Ask each node that has subscribers for their ids or count, and answer with `combine` of the results."""
        route = self._requested(call)

        def on_answers(result: QueryResult) -> None:
            found = combine(result.answers.values())
            if found or result.missing:
                call.answer_gathered(result, found)
            else:
                call.read(partial(self._answer_unless_gone, found))

        self._cluster_queries.ask(kind(call.caller.realm, route.id), on_answers, nodes=route.owners)

    def _answer_unless_gone(self, found: Any, call: MetaCall) -> None:
        """Answer with `found`, an empty list or 0. Raise NoSuchSubscription if the subscription is gone by now."""
        self._requested(call)
        call.answer(found)

    def remove_subscriber(self, call: MetaCall) -> None:
        """Revoke a session's subscription, on any node. Notify its client if it supports `subscription_revocation`."""
        route = self._requested(call)
        session = call.id(1, "subscriber")
        reason = call.optional(2, "reason", str, "a string") or ""
        absent = f"Session {session} does not have subscription {route.id}."
        on_answers = partial(answer_removal, call, "these nodes did not answer", absent)
        self._cluster_queries.ask(
            RemoveSubscriber(call.caller.realm, route.id, session, reason), on_answers, nodes=route.owners
        )

    def _requested(self, call: MetaCall) -> Route:
        subscription = call.id(0, "subscription")
        route = self._ledger.tables.subscription(call.caller.realm, subscription)
        if route is None:
            raise NoSuchSubscription(f"There is no subscription {subscription}.")
        return route

    # ---- answering other nodes

    def _own_subscribers(self, question: Subscribers) -> list[int]:
        return [session.id for session in self._subscribers(question.realm, question.subscription)]

    def _own_count(self, question: CountSubscribers) -> int:
        return len(self._subscribers(question.realm, question.subscription))

    def _remove_own(self, question: RemoveSubscriber) -> bool:
        realm = self._realms.get(question.realm)
        return realm is not None and realm.subscriptions.revoke(
            question.subscription, question.session, question.reason
        )

    def _subscribers(self, name: str, subscription: int) -> Collection[Session]:
        realm = self._realms.get(name)
        return () if realm is None else realm.subscriptions.subscribers(subscription)

    # ---- events: each node publishes them to its own clients when it applies the entry

    def route_added(self, change: RouteAdded) -> None:
        """Publish `on_create` if a node's first subscriber of a topic is also the first in the whole cluster."""
        if change.created is not None:
            details = _details(change.subscription, change.created, change.topic, change.match)
            self._publish(change, ON_CREATE, change.subscription, change.session, details)

    def route_removed(self, change: RouteRemoved) -> None:
        """Handle a node's loss of its last subscriber: publish `on_delete` if no other node has subscribers.

        If the node died, first publish `on_unsubscribe` with session id 0, since its subscribers are unknown.
        """
        if not change.session:
            self._publish(change, ON_UNSUBSCRIBE, change.added, 0, change.subscription)
        if change.last:
            self._publish(change, ON_DELETE, change.subscription, change.session, change.subscription)

    def subscriber_changed(self, change: SubscriberChanged) -> None:
        """Publish `on_subscribe` or `on_unsubscribe` to local subscribers, for a session on any node."""
        topic = ON_SUBSCRIBE if change.begins else ON_UNSUBSCRIBE
        realm = self._realms.get(change.realm)
        publish_here(realm, topic, change.number, (change.session, change.subscription))

    def _publish(self, change: RouteAdded | RouteRemoved, topic: str, number: int, *args: Any) -> None:
        if _has_meta_events(change):
            publish_here(self._realms.get(change.realm), topic, number, args)


def _has_meta_events(subscription: Route | RouteAdded | RouteRemoved) -> bool:
    """Return True if the subscription causes meta events. Subscriptions to the router's own topics do not."""
    return not is_reserved(subscription.topic)


def _details(subscription: int, created: int, topic: str, match: str) -> dict[str, Any]:
    return {"id": subscription, "created": iso(created), "uri": topic, "match": match}
