"""The meta API, wired: which part of it stands where."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from operator import attrgetter
from typing import Any, Final

from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.cluster_queries import ClusterQueries
from wampha.routing.config_check import ConfigurationCheck
from wampha.routing.meta import registrations, subscriptions
from wampha.routing.meta.authorizers import AuthorizerApi
from wampha.routing.meta.cluster import ClusterApi
from wampha.routing.meta.event_fence import EventFence
from wampha.routing.meta.events import GET_EVENTS, HistoryApi, RetainedApi
from wampha.routing.meta.registrations import RegistrationApi
from wampha.routing.meta.sessions import SessionApi
from wampha.routing.meta.subscriptions import SubscriptionApi
from wampha.routing.meta.testaments import TestamentApi
from wampha.routing.ports import Ports
from wampha.routing.pubsub.subscription_events import ON_SUBSCRIBE, ON_UNSUBSCRIBE
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.state.changes import (
    NodeGone,
    NodeUp,
    RegistrationAdded,
    RegistrationRemoved,
    RouteAdded,
    RouteRemoved,
    SessionJoined,
    SessionLeft,
    SubscriberChanged,
    TestamentsDue,
)
from wampha.state.commands import Owner

# Of what there may be very much at once: the topics by which it is told. What nobody hears is not even queued.
_TOPICS: Final[Mapping[type, tuple[str, ...]]] = {
    RouteAdded: (subscriptions.ON_CREATE,),
    RouteRemoved: (ON_UNSUBSCRIBE, subscriptions.ON_DELETE),
    SubscriberChanged: (ON_SUBSCRIBE, ON_UNSUBSCRIBE),
    RegistrationAdded: (registrations.ON_CREATE, registrations.ON_REGISTER),
    RegistrationRemoved: (registrations.ON_UNREGISTER, registrations.ON_DELETE),
}
_REALM: Final = attrgetter("realm")  # all these changes have one
ON_GAP: Final = "wampha.meta.on_gap"
_TOLD_MAX: Final = 200  # changes that are told of in one turn: with a subscriber each, some 5 ms


class MetaApis:
    """The meta API of every realm of one node."""

    def __init__(
        self,
        ports: Ports,
        *,
        realms: Realms,
        cluster_queries: ClusterQueries,
        session_updates: SessionUpdates,
        configuration_check: ConfigurationCheck,
        policy_reload: PolicyReload,
    ) -> None:
        self._realms: Final = realms
        self._ports: Final = ports
        self._clock: Final = ports.clock
        self._cluster: Final = ClusterApi(
            ports, realms=realms, cluster_queries=cluster_queries, configuration_check=configuration_check
        )
        self._subscriptions: Final = SubscriptionApi(ports, realms=realms.by_name, cluster_queries=cluster_queries)
        self._registrations: Final = RegistrationApi(ports, realms=realms.by_name, cluster_queries=cluster_queries)
        self._sessions: Final = SessionApi(ports, realms=realms.by_name, session_updates=session_updates)
        self._authorizers: Final = AuthorizerApi(
            realms=realms.by_name, cluster_queries=cluster_queries, policy_reload=policy_reload
        )
        self._testaments: Final = TestamentApi(ports, realms=realms.by_name, session_updates=session_updates)
        self._event_fence: Final = EventFence(ports, publisher=self)
        self._untold: Final[deque[Any]] = deque()  # changes, in the order of the log
        self._going_on = False  # in a later turn
        self._stopped = False
        self._events: Final[Mapping[type, Callable[[Any], None]]] = {
            NodeUp: self._cluster.node_up,
            NodeGone: self._gone,
            SessionJoined: self._sessions.joined,
            SessionLeft: self._left,
            TestamentsDue: self._testaments.due,
            RouteAdded: self._subscriptions.route_added,
            RouteRemoved: self._subscriptions.route_removed,
            SubscriberChanged: self._subscriptions.subscriber_changed,
            RegistrationAdded: self._registrations.registered,
            RegistrationRemoved: self._registrations.unregistered,
        }

    def offer(self, realm: Realm) -> None:
        """Answer in one more realm."""
        self._cluster.offer(realm.procedures)
        history = HistoryApi(self._ports, realm=realm)
        realm.procedures.add(GET_EVENTS, history.get_events)
        RetainedApi(self._ports, realm=realm).offer()
        for api in (self._subscriptions, self._registrations, self._sessions, self._testaments, self._authorizers):
            api.offer(realm)

    def applied(self, changes: Sequence[Any]) -> None:
        """Tell this node's clients of what the log has changed, in its order; the other nodes tell theirs.

        What is too much for one turn, as when a node with many sessions dies, follows in the next ones.
        """
        if self._stopped:
            return
        kinds = frozenset(map(type, changes))
        if kinds <= _TOPICS.keys():
            realms = frozenset(map(_REALM, changes))
            if not any(self._heard(realm, _TOPICS[kind]) for kind in kinds for realm in realms):
                changes = ()
        like = heard = None  # the last one that was looked at, and whether somebody hears of such
        for change in changes:
            kind = type(change)
            topics = _TOPICS.get(kind)
            if topics is not None:
                if like is None or type(like) is not kind or like.realm != change.realm:
                    like, heard = change, self._heard(change.realm, topics)
                if heard:
                    self._untold.append(change)
            elif kind in self._events:
                self._untold.append(change)
        if self._untold:
            self.publish_pending()

    def marked(self, source: Owner, number: int) -> None:
        """The events of that node have come that belong before its report of this number."""
        self._event_fence.came(source, number)

    def installed(self) -> None:
        """A snapshot replaced the tables: what came and went meanwhile is told nobody, but that it is so (P5)."""
        for name, realm in self._realms.by_name.items():
            if any(realm.subscriptions.hears(*topics) for topics in _TOPICS.values()):
                self._realms.announce(ON_GAP, [], realm=name)

    def reset(self) -> None:
        """Nobody is left to be told."""
        self._untold.clear()
        self._event_fence.reset()

    def stop(self) -> None:
        """The node stops: what the log still changes is told nobody."""
        self._stopped = True
        self.reset()

    def _heard(self, name: str, topics: Sequence[str]) -> bool:
        realm = self._realms.by_name.get(name)
        return realm is not None and realm.subscriptions.hears(*topics)

    def publish_pending(self) -> None:
        if not self._going_on:
            self._tell_some()

    def _tell_some(self) -> None:
        self._going_on = False
        for _ in range(min(_TOLD_MAX, len(self._untold))):
            if self._event_fence.holds(self._untold[0]):
                return
            change = self._untold.popleft()
            self._events[type(change)](change)
        self._going_on = bool(self._untold)
        if self._going_on:
            self._clock.call_later(0, self._tell_some)

    def _gone(self, change: NodeGone) -> None:
        self._event_fence.gone(change.owner)
        self._cluster.node_gone(change)

    def _left(self, change: SessionLeft) -> None:
        """A session's last words come first: what follows its on_leave is not of it any more."""
        self._testaments.due(change)
        self._sessions.left(change)
