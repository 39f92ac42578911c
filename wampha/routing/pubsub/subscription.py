"""Hold this node's subscribers for one topic or pattern, and select those that get an event.

`subscriptions.py` adds and removes them.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import chain
from operator import attrgetter
from typing import Final, Protocol

from wampha.errors import WampError
from wampha.names.attributes import AttributeIndex
from wampha.names.filters import REST, FilterIndex
from wampha.names.uri import EXACT, is_reserved
from wampha.routing import replies
from wampha.routing.proposals.reconciler import RowKey
from wampha.routing.sessions.pending_requests import MigratingRequest
from wampha.routing.sessions.receiver_filter import ReceiverFilter
from wampha.routing.sessions.session import PendingRequest, Session
from wampha.state.commands import Outcome

_ALL: Final = (REST,)
_FEW: Final = 16  # members; scanning that many is as fast as an index
_IS_PROTOCOL_CLIENT: Final = attrgetter("features.is_protocol_client")
_AUTHID: Final = attrgetter("authid")


class SubscriptionTable(Protocol):
    """The `Subscriptions` of a realm, as one of its subscriptions needs them."""

    filtered: bool

    def acknowledge(self, subscription: Subscription, row_id: int) -> None: ...

    def drop_if_unused(self, subscription: Subscription, session_id: int) -> None: ...

    def revoke_member(self, session: Session, subscription: Subscription, reason: str) -> None: ...


class Observer(Protocol):
    """An extension's view of this node's subscribers for one topic or pattern."""

    def admit(self, session: Session, /) -> None:
        """Raise WampError to refuse an authorized SUBSCRIBE. Change nothing, since the request may still fail."""

    def added(self, subscription: Subscription, session: Session, is_authorized: bool, /) -> None:
        """React to a subscriber: after each SUBSCRIBED (`is_authorized`), and when it migrates here or is resumed."""

    def removed(self, session: Session, /) -> None: ...


class PendingSubscribe(PendingRequest):
    """A SUBSCRIBE that waits until all serving nodes know that this node subscribes to the topic."""

    __slots__ = ("postponed", "retained", "subscription")

    moves = False

    def __init__(self, session: Session, request: int, subscription: Subscription, *, retained: bool) -> None:
        """`retained` is True if the subscriber asked for retained events."""
        PendingRequest.__init__(self, session, replies.SUBSCRIBE, request, subscription.withdraw)
        self.retained: Final = retained
        self.subscription: Final = subscription
        # Its subscription, while it also waits for the meta events of earlier changes, which it must not get.
        self.postponed: Subscription | None = None


def _permitted(sessions: Collection[Session], topic: str) -> tuple[Session, ...]:
    allowed = {each for each in {session.permissions for session in sessions} if each.may_receive(topic)}
    return tuple(session for session in sessions if session.permissions in allowed)


class Subscription:
    """This node's subscribers for one topic and match policy.

    `Rows` calls `confirmed` once all serving nodes know that they must forward the topic's events to this node.
    """

    __slots__ = (
        "_subscriptions",
        "filters",
        "id",
        "index",
        "key",
        "leaving",
        "members",
        "observer",
        "parked",
        "receivers",
        "retained_indexes",
        "waiting",
    )

    def __init__(self, subscriptions: SubscriptionTable, key: RowKey) -> None:
        self._subscriptions: Final = subscriptions
        self.key: Final = key
        self.id = 0  # 0 until the route is first confirmed
        self.members: Final[dict[Session, Sequence[str]]] = {}  # with SUBSCRIBED queued, oldest first -> its filters
        self.filters: FilterIndex[Session, None] | None = None  # of all members, once one has called `narrow`
        self.index: AttributeIndex[Session] | None = None  # of `members`, once an event has needed it
        self.receivers: tuple[Session, ...] | None = None  # a cached copy of `members`, safe to iterate
        self.observer: Observer | None = None
        self.leaving = 0  # former members whose departure is not yet reported
        self.waiting: (
            list[PendingSubscribe | MigratingRequest] | tuple[()]
        ) = ()  # a list only when needed, to save memory
        self.parked: dict[PendingRequest, None] | None = None  # confirmed; they await their turn or retained events
        # Session -> log index at which it got its retained events. It skips live events retained up to there.
        self.retained_indexes: dict[Session, int] | None = None

    def is_pending(self) -> bool:
        return not self.id or bool(self.waiting)

    def add_pending(self, pending_request: PendingSubscribe | MigratingRequest) -> None:
        if isinstance(self.waiting, tuple):
            self.waiting = []
        self.waiting.append(pending_request)

    def park(self, pending_request: PendingRequest) -> None:
        if self.parked is None:
            self.parked = {}
        self.parked[pending_request] = None

    def record_retained(self, session: Session, index: int) -> None:
        """Note that the session got the retained events up to this log index, so it does not get them again live."""
        if self.retained_indexes is None:
            self.retained_indexes = {}
        self.retained_indexes[session] = index

    def confirmed(self, row_id: int) -> None:
        self._subscriptions.acknowledge(self, row_id)

    def refused(self, outcome: Outcome) -> None:
        raise AssertionError("a route is never refused")

    def revoked(self, reason: str) -> None:
        raise AssertionError("a route is never revoked")

    def withdraw(self, pending_request: PendingRequest) -> None:
        """Remove a pending SUBSCRIBE. Drop the subscription if no subscriber or other request is left."""
        self.waiting = [request for request in self.waiting if request is not pending_request]
        if self.parked:
            self.parked.pop(pending_request, None)
        if self.retained_indexes and pending_request.session not in self.members:
            self.retained_indexes.pop(pending_request.session, None)
        self._subscriptions.drop_if_unused(self, pending_request.session.id)

    def receiving(self, topic: str) -> tuple[Session, ...]:
        """Return the local subscribers that may receive an event on the topic.

        Permissions are checked only for a pattern in a realm with `pattern_subscriptions: filtered`.
        """
        members = tuple(self.members if self.filters is None else dict.fromkeys(chain(*self.filters.match(topic))))
        if self.key.match != EXACT and self._subscriptions.filtered:
            return _permitted(members, topic)
        self.receivers = members if self.filters is None else None
        return members

    def candidates(self, topic: str, wanted: ReceiverFilter) -> tuple[Session, ...]:
        """Like `receiving`, but leave out subscribers that `wanted` rejects, if that needs no scan of all."""
        if self.key.uri[:1] in ("", ".") and is_reserved(topic):
            members = self.listeners()
        elif wanted.white and self.filters is None and len(self.members) > _FEW + len(wanted.white[0][1]):
            members = self._indexed().having(*wanted.white[0])
        else:
            return self.receivers or self.receiving(topic)
        return _permitted(members, topic) if self.key.match != EXACT and self._subscriptions.filtered else (*members,)

    def listeners(self) -> Collection[Session]:
        """Return the members that get the router's own events.

        A protocol client's pattern must name the first component.
        """
        return self._indexed().having(_IS_PROTOCOL_CLIENT, (False,)) if self.key.uri[:1] in ("", ".") else self.members

    def members_of(self, authid: str) -> Collection[Session]:
        if len(self.members) > _FEW:
            return self._indexed().having(_AUTHID, (authid,))
        return [session for session in self.members if session.authid == authid]

    def _indexed(self) -> AttributeIndex[Session]:
        self.index = self.index or AttributeIndex(self.members)
        return self.index

    def narrow(self, session: Session, filters: Sequence[str] = _ALL) -> None:
        """Give a member only the events that also match one of these filters (`names/filters.py`), by default all."""
        if self.filters is None and filters is not _ALL:
            self.filters = FilterIndex()
            for member in self.members:
                self.filters.add(REST, member, None)
        if self.filters is not None:
            for each in self.members.get(session, ()):
                self.filters.discard(each, session)
            for each in filters:
                self.filters.add(each, session, None)
        if self.index is not None:
            self.index.add(session)
        self.members[session] = filters
        self.receivers = None

    def remove_member(self, session: Session) -> None:
        if self.filters is not None:
            self.narrow(session, ())
        if self.index is not None:
            self.index.discard(session)
        self.members.pop(session, None)
        if self.retained_indexes:
            self.retained_indexes.pop(session, None)
        self.receivers = None
        if self.observer is not None:
            self.observer.removed(session)

    def revoke(self, session: Session, error: WampError, request: PendingRequest | None = None) -> None:
        """Revoke the session's subscription, if it still has it. Deny its `request`, if that is still pending."""
        if request is not None:
            request.deny(error)
        if session in self.members:
            self._subscriptions.revoke_member(session, self, error.uri)
