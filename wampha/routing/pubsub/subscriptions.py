"""The subscriptions of this node's sessions: SUBSCRIBE and UNSUBSCRIBE in one realm.

Which nodes have subscribers for a topic stands in the replicated routes; publications are the broker's.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from types import MappingProxyType
from typing import Final

from wampha.errors import NoSuchSubscription, Unavailable, WampError
from wampha.messages.model import Subscribe, Subscribed, SubscriptionRevoked, Unsubscribe, Unsubscribed
from wampha.names.uri import EXACT, UriRules, check_match
from wampha.routing import replies
from wampha.routing.access.entitlement import Entitlement
from wampha.routing.pending_requests import Adoption, PendingRequests
from wampha.routing.ports import Ports
from wampha.routing.pubsub.retention import Retention
from wampha.routing.pubsub.subscription_events import SubscriptionEvents
from wampha.routing.reconciler import ROUTES, SUBSCRIBERS, RowKey, Rows
from wampha.routing.replies import revocation
from wampha.routing.resume.session_state import Followed
from wampha.routing.sessions.session import PendingRequest, Session
from wampha.state.commands import Outcome

_NO_POINTS: Final[Mapping[Session, int]] = MappingProxyType({})
_DROPPED_MAX: Final = 500  # subscriptions of a session that ended, per reactor turn: each may be a route to remove


class Wish(PendingRequest):
    """A SUBSCRIBE that waits for its route."""

    __slots__ = ("retained",)

    moves = False

    def __init__(self, session: Session, request: int, subscription: Subscription, *, retained: bool) -> None:
        """`retained`: whether the subscriber wants retained events."""
        PendingRequest.__init__(self, session, replies.SUBSCRIBE, request, subscription.withdraw)
        self.retained: Final = retained


class Subscription:
    """The subscribers that this node has for one (match, topic)."""

    __slots__ = ("_subscriptions", "id", "key", "leaving", "members", "points", "receivers", "waiting")

    def __init__(self, subscriptions: Subscriptions, key: RowKey) -> None:
        self._subscriptions: Final = subscriptions
        self.key: Final = key
        self.id = 0  # unknown until the route first stood
        self.members: Final[dict[Session, None]] = {}  # sessions whose SUBSCRIBED was queued, oldest first
        self.receivers: tuple[Session, ...] | None = None  # the same, made when needed: members may change meanwhile
        self.leaving = 0  # former members whose leaving has not been told
        self.waiting: list[Wish | Adoption] | tuple[()] = ()  # a list while somebody does: it takes memory
        # Who got retained events -> index of the log up to which they stand for every event that was retained.
        self.points: dict[Session, int] | None = None

    def waits(self) -> bool:
        return not self.id or bool(self.waiting)

    def expect(self, pending_request: Wish | Adoption) -> None:
        """One more waits until the route stands."""
        if isinstance(self.waiting, tuple):
            self.waiting = []
        self.waiting.append(pending_request)

    def keep_point(self, session: Session, index: int) -> None:
        """The session has what is retained up to that index."""
        if self.points is None:
            self.points = {}
        self.points[session] = index

    def stands(self, row_id: int) -> None:
        self._subscriptions.acknowledge(self, row_id)

    def refused(self, outcome: Outcome) -> None:
        raise AssertionError("a route has many owners")

    def revoked(self, reason: str) -> None:
        raise AssertionError("nobody takes a route from its owner")

    def withdraw(self, pending_request: PendingRequest) -> None:
        """One that waited waits no longer."""
        self.waiting = [wish for wish in self.waiting if wish is not pending_request]
        if self.points and pending_request.session not in self.members:
            self.points.pop(pending_request.session, None)
        self._subscriptions.drop_if_unused(self, pending_request.session.id)

    def receiving(self, topic: str) -> tuple[Session, ...]:
        """The members that get an event on the topic; remembered, if these are all for whatever topic."""
        members = tuple(self.members)
        if self.key.match != EXACT and self._subscriptions.filtered:
            hearing = {each for each in {session.permissions for session in members} if each.hears(topic)}
            return tuple(session for session in members if session.permissions in hearing)
        self.receivers = members
        return members

    def gain(self, session: Session) -> None:
        """The session is a subscriber from here on."""
        self.members[session] = None
        self.receivers = None

    def lose(self, session: Session) -> None:
        """Nothing is delivered to the session from here on."""
        self.members.pop(session, None)
        if self.points:
            self.points.pop(session, None)
        self.receivers = None


class Subscriptions:
    """What sessions of this node have subscribed to in one realm."""

    def __init__(
        self,
        ports: Ports,
        *,
        realm: str,
        uris: UriRules,
        rows: Rows,
        pending_requests: PendingRequests,
        retention: Retention,
        subscription_events: SubscriptionEvents,
        filtered: bool = False,
    ) -> None:
        """`filtered`: who has subscribed to a pattern may not get all that matches."""
        self._realm: Final = realm
        self._uris: Final = uris
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._outbox: Final = ports.outbox
        self._ledger: Final = ports.ledger
        self._rows: Final = rows
        self._pending_requests: Final = pending_requests
        self._retention: Final = retention
        self._clock: Final = ports.clock
        self._subscription_events: Final = subscription_events
        self._subscriptions: Final[dict[RowKey, Subscription]] = {}  # by its route: local subscribers
        self.standing: Final[dict[int, Subscription]] = {}  # subscription id -> those that stood
        self.filtered = filtered
        # Routes that nobody needs any more, and whose removal waits for what is told before -> how often they ended.
        self._withdrawing: Final[Counter[RowKey]] = Counter()

    def adapt(self, *, filtered: bool) -> None:
        """The other rule holds from now on."""
        if filtered != self.filtered:
            self.filtered = filtered
            for subscription in self._subscriptions.values():
                subscription.receivers = None

    # ---- SUBSCRIBE

    def subscribe(self, session: Session, subscribe: Subscribe) -> None:
        """SUBSCRIBED at once if the route stands (rule 23), else as soon as it does (rule 22)."""
        topic, options = subscribe.topic, subscribe.options
        match, retained = EXACT, False
        if options:
            match, retained = check_match(options.get("match", EXACT)), options.get("get_retained") is True
        self._uris.check_pattern(match, topic)
        session.permissions.require_pattern("subscribe", match, topic, options)
        key = RowKey(ROUTES, self._realm, match, topic)
        subscription = self._subscriptions.get(key)
        is_new = subscription is None
        if subscription is None:
            self._check_bound(session)
            self._check_room(match, topic)
            subscription = self._subscriptions[key] = Subscription(self, key)
            self._rows.want(key, SUBSCRIBERS, subscription, session.id)
            stands = subscription.id != 0  # the ledger of a node alone has decided already
        else:
            stands = subscription.id != 0 and subscription.id == self._rows.standing(subscription.key)
            if not (stands and session in subscription.members):  # who has it is told its id again
                self._check_bound(session)
        if stands:
            session.client.send(Subscribed(subscribe.request, subscription.id))
            self._enrol(session, subscription, retained=retained)
            return
        wish = Wish(session, subscribe.request, subscription, retained=retained)
        subscription.expect(wish)
        if not is_new:
            self._rows.want(subscription.key, SUBSCRIBERS, subscription, session.id)
        self._pending_requests.enter(wish)

    def adopt(self, session: Session, followed: Followed, adoption: Adoption) -> None:
        """The session comes from another node with this subscription; it stands here before it goes there."""
        key = RowKey(ROUTES, self._realm, followed.match, followed.topic)
        subscription = self._subscriptions.get(key)
        if subscription is None:
            subscription = self._subscriptions[key] = Subscription(self, key)
        if followed.point:
            subscription.keep_point(session, followed.point)
        if subscription.id and subscription.id == self._rows.standing(subscription.key):
            adoption.answer(None)
            self._enrol(session, subscription, retained=False, moves=True)
            return
        adoption.begin(subscription.withdraw)
        subscription.expect(adoption)
        self._rows.want(subscription.key, SUBSCRIBERS, subscription, session.id)

    def acknowledge(self, subscription: Subscription, row_id: int) -> None:
        """Answer all who wait: the route stands under this id (rule 22)."""
        if subscription.id != row_id:
            assert not subscription.members, "a route with subscribers keeps its id"
            if subscription.id:
                self.standing.pop(subscription.id, None)
            subscription.id = row_id
            self.standing[row_id] = subscription
        waiting, subscription.waiting = subscription.waiting, ()
        for wish in waiting:
            wish.answer(Subscribed(wish.request, row_id))
            self._enrol(wish.session, subscription, retained=wish.retained, moves=wish.moves)

    def _check_bound(self, session: Session) -> None:
        if len(session.subscriptions) + len(session.pending_requests) >= session.bounds.subscriptions:
            self._counters.add("session_bounds_reached")
            raise Unavailable(f"This session may have {session.bounds.subscriptions} subscriptions.")

    def _check_room(self, match: str, topic: str) -> None:
        """Refuse a topic that is new to the realm, if it has as many as it may; those under way here count."""
        topics_max = self._limits.realm_topics_max
        routes = self._ledger.tables.routes.get(self._realm, ())
        under_way = len(self._subscriptions) - len(self.standing)
        if len(routes) + under_way >= topics_max and self._ledger.tables.route(self._realm, match, topic) is None:
            self._counters.add("realm_bounds_reached")
            raise Unavailable(f"The realm may have {topics_max} topics and patterns that have subscribers.")

    def _enrol(self, session: Session, subscription: Subscription, *, retained: bool, moves: bool = False) -> None:
        known = session in subscription.members
        if not known and not moves:
            self._subscription_events.gained(session.id, subscription.id, subscription.key.uri)
        session.subscriptions[subscription.id] = subscription.key.uri
        subscription.gain(session)
        if retained:
            if not known:  # else the live events of the time before are its own
                subscription.keep_point(session, self._ledger.applied)
            key = subscription.key
            for event in self._retention.retained(session, subscription.id, key.match, key.uri):
                self._counters.add("events_delivered")
                self._outbox.deliver((session,), event)

    # ---- UNSUBSCRIBE, and other ends

    def unsubscribe(self, session: Session, unsubscribe: Unsubscribe) -> None:
        """UNSUBSCRIBED at once: from here on nothing is delivered (rule 22 asks no more)."""
        if unsubscribe.subscription not in session.subscriptions:
            raise NoSuchSubscription(f"Subscription {unsubscribe.subscription} is not one of this session.")
        del session.subscriptions[unsubscribe.subscription]
        self._remove(session, self.standing[unsubscribe.subscription])
        session.client.send(Unsubscribed(unsubscribe.request))

    def revoke(self, subscription: int, session_id: int, reason: str) -> bool:
        """Take a subscription from a session of this node; whether it had it."""
        standing = self.standing.get(subscription)
        session = next((each for each in standing.members if each.id == session_id), None) if standing else None
        if standing is None or session is None:
            return False
        self._take(session, standing, reason)
        return True

    def _take(self, session: Session, subscription: Subscription, reason: str) -> None:
        del session.subscriptions[subscription.id]
        self._remove(session, subscription)
        self._counters.add("subscriptions_revoked")
        if session.features.subscriber_revocable:
            session.client.send(SubscriptionRevoked(0, revocation("subscription", subscription.id, reason)))

    def leave(self, session: Session, *, moves: bool = False) -> None:
        """The session has ended: forget its subscriptions. Routes that nobody needs any more follow in portions.

        `moves`: it has them at another node, so nobody is told.
        """
        if not session.subscriptions:
            return
        left = deque(self._of(session))
        session.subscriptions.clear()
        for subscription in left:
            subscription.lose(session)
            subscription.leaving += 1
        self._drop_some(left, session.id, moves)

    def _drop_some(self, left: deque[Subscription], session_id: int, moves: bool) -> None:
        for _ in range(min(_DROPPED_MAX, len(left))):
            subscription = left.popleft()
            subscription.leaving -= 1
            self._left(subscription, session_id, moves)
        if left:
            self._rows.expect_removal(session_id)
            self._clock.call_later(0, self._drop_some, left, session_id, moves)
        else:
            self._rows.removal_done(session_id)

    def reset(self) -> None:
        """The incarnation is dead: nothing is told any more of the subscriptions that died with it (rule 4)."""
        self._subscriptions.clear()
        self.standing.clear()
        self._withdrawing.clear()

    def _remove(self, session: Session, subscription: Subscription) -> None:
        subscription.lose(session)
        self._left(subscription, session.id)

    def _left(self, subscription: Subscription, session_id: int, moves: bool = False) -> None:
        if self._known(subscription):
            if not moves:
                self._subscription_events.lost(session_id, subscription.id, subscription.key.uri)
            self.drop_if_unused(subscription, session_id)

    def drop_if_unused(self, subscription: Subscription, session_id: int) -> None:
        """Forget a subscription that nobody has and nobody waits for; nothing happens if it is forgotten already.

        That session was the last.
        """
        if subscription.members or subscription.leaving or subscription.waiting or not self._known(subscription):
            return
        self.standing.pop(subscription.id, None)
        del self._subscriptions[subscription.key]
        if not self._subscription_events.heard():
            self._rows.withdraw(subscription.key, session=session_id)
            return
        self._withdrawing[subscription.key] += 1
        self._rows.expect_removal(subscription.key)
        self._subscription_events.then(partial(self._withdraw, subscription.key, session_id))

    def _withdraw(self, key: RowKey, session_id: int) -> None:
        self._withdrawing[key] -= 1
        if self._withdrawing[key]:
            return  # somebody has had it meanwhile, and that is still to be told
        del self._withdrawing[key]
        if key in self._subscriptions:
            self._rows.removal_done(key)  # somebody has subscribed meanwhile
        else:
            self._rows.withdraw(key, session=session_id)

    def _known(self, subscription: Subscription) -> bool:
        return self._subscriptions.get(subscription.key) is subscription

    # ---- who has which

    def _of(self, session: Session) -> list[Subscription]:
        """Those of one session; none of a dead incarnation (`reset`)."""
        return [self.standing[each] for each in session.subscriptions if each in self.standing]

    def followed(self, session: Session) -> list[Followed]:
        """What the session takes along to another node."""
        return [
            Followed(each.key.match, each.key.uri, each.id, (each.points or _NO_POINTS).get(session, 0))
            for each in self._of(session)
        ]

    def hears(self, *topics: str) -> bool:
        """Whether a subscriber of this node would get an event on one of these topics."""
        routes = self._ledger.tables.routes.get(self._realm)
        if routes is not None:
            for topic in topics:
                for route in routes.match(topic):
                    subscription = self.standing.get(route.id)
                    if subscription is not None and subscription.members:
                        return True
        return False

    def subscribers(self, subscription: int) -> Collection[Session]:
        """The sessions of this node that have the subscription, oldest first."""
        standing = self.standing.get(subscription)
        return () if standing is None else standing.members

    @property
    def idle(self) -> bool:
        """Whether nobody has subscriptions here, and no route of former ones is to be removed."""
        return not self._subscriptions and not self._withdrawing

    def entitlements(self, of: Session | None = None) -> Iterator[Entitlement]:
        """What one session, or (None) each of this node, has subscribed to; of all, also what they have asked for.

        It may change while one looks through it.
        """
        if of is not None:
            for subscription in self._of(of):
                yield self._entitlement(of, subscription)
            return
        for subscription in list(self._subscriptions.values()):
            key = subscription.key
            for session in list(subscription.members):
                yield self._entitlement(session, subscription)
            for wish in list(subscription.waiting):
                if not wish.moves:
                    yield Entitlement(wish.session, "subscribe", key.match, key.uri, wish.deny)

    def _entitlement(self, session: Session, subscription: Subscription) -> Entitlement:
        key = subscription.key
        return Entitlement(session, "subscribe", key.match, key.uri, partial(self._deprive, session, subscription))

    def _deprive(self, session: Session, subscription: Subscription, error: WampError) -> None:
        if session in subscription.members:
            self._take(session, subscription, error.uri)
