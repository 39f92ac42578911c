"""Describes the changes that applying the log makes to the tables. Other packages react to them in log order."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

import msgspec

from wampha.state.commands import Incarnation
from wampha.state.inbox_table import InboxChanges
from wampha.state.session_table import LostSession, SessionRow
from wampha.state.session_updates import Kill, Testament
from wampha.state.stored_event import Order, StoredEvent


class Change(msgspec.Struct, frozen=True, gc=False):
    """An immutable record of a change to the tables."""


class LeaderChanged(Change, frozen=True, gc=False):
    term: int
    name: str


class NodeUp(Change, frozen=True, gc=False):
    incarnation: Incarnation
    other_worker_up: bool = False  # another worker of the same node was already up


class NodeGone(Change, frozen=True, gc=False):
    """A node left the cluster or died. The changes that remove its sessions, routes and registrations come first."""

    incarnation: Incarnation
    reason: str  # "down", "left" or "succeeded"
    other_worker_up: bool = False  # another worker of the same node is still up


class RouteAdded(Change, frozen=True, gc=False):
    """A node got its first subscriber for a topic."""

    owner: Incarnation
    realm: str
    match: str
    topic: str
    subscription: int
    session: int  # the session that subscribed
    created: int | None  # the creation time in ms since 1970; None if another node already had the subscription


class RouteRemoved(Change, frozen=True, gc=False):
    """A node lost its last subscriber for a topic, or died."""

    owner: Incarnation
    realm: str
    match: str
    topic: str
    subscription: int
    session: int  # the last subscriber; 0 if the node died
    last: bool  # no node has the subscription any more
    added: int  # the log index that added this node to the route; unique


class RoutesRemoved(Change, frozen=True, gc=False):
    """Another node died with routes in this realm. There may be very many, so its one reader creates their changes."""

    owner: Incarnation
    realm: str
    changes: Iterator[RouteRemoved]  # oldest route first


class RegistrationAdded(Change, frozen=True, gc=False):
    owner: Incarnation
    realm: str
    match: str
    procedure: str
    registration: int
    session: int
    policy: str
    created: int | None  # as in `RouteAdded`
    added: int  # the log index of this change
    moved: bool = False  # the callee's session moved here from another node


class RegistrationRemoved(Change, frozen=True, gc=False):
    owner: Incarnation
    realm: str
    match: str
    procedure: str
    registration: int
    session: int
    last: bool  # this was the last callee, so the registration is deleted
    added: int  # as in `RouteRemoved`
    reason: str = ""  # why the callee was revoked; empty if it unregistered, left, or its node died


class SessionJoined(Change, frozen=True, gc=False):
    member: SessionRow


class SessionLeft(Change, frozen=True, gc=False):
    """A session ended. Its testaments must be published, in the given order."""

    member: SessionRow
    testaments: tuple[Testament, ...]
    report: int = 0  # the number of the home node's report; 0 after a kill, a node's death or a snapshot
    killed: Kill | None = None
    from_log: bool = False  # an `EventsStored` has the testaments, and they are delivered with it


class SessionsLeft(Change, frozen=True, gc=False):
    """A node died with these sessions, which had no testaments. Its one reader removes them as it goes."""

    members: deque[SessionRow]  # in log order


class SessionIdTaken(Change, frozen=True, gc=False):
    """A new session's id is already in use. The node `owner`, where the new session has joined, must end it."""

    owner: Incarnation
    session: int


class TestamentsDue(Change, frozen=True, gc=False):
    """A resumable session lost its connection. Its testaments of scope `detached` must be published."""

    member: SessionRow
    testaments: tuple[Testament, ...]
    report: int  # the number of the home node's report
    from_log: bool = False  # as in `SessionLeft`


class TestamentRetained(Change, frozen=True, gc=False):
    """A testament of `session` has become its topic's newest retained event, or has deleted the topic's events."""

    realm: str
    topic: str
    session: int
    replaced: StoredEvent | None  # the topic's newest retained event before that
    order: Order | None  # of the topic's newest retained event after that


class SessionsMatched(Change, frozen=True, gc=False):
    """The ids of the sessions that a request has killed, modified, or resumed after their node died.

    `place` is the request's position in its batch of session updates (`Report`).
    """

    owner: Incarnation
    report: int
    place: int
    sessions: tuple[int, ...]
    kill: Kill | None = None
    lost: tuple[LostSession, ...] = ()  # sessions of dead nodes that the Kill matches; they are still in the table


class EventsStored(Change, frozen=True, gc=False):
    """A node's batch of requests to store or delete events was applied. A *place* is a position in that batch.

    With the `number` 0, the events are testaments instead. There may be any number, and refused ones are delivered too.
    """

    index: int  # of the log entry
    owner: Incarnation
    number: int
    events: Sequence[tuple[str, StoredEvent]]  # (realm, event as stored); EVENT and PUBLISHED take its publication id
    refused: tuple[int, ...] = ()  # the places of events that exceeded the realm's limits
    repeated: Sequence[tuple[int, int]] = ()  # (place, publication id) of events that were already stored with that id
    early: Sequence[int] = ()  # the places of events that must wait for their turn (protocol rule 109)
    report: int = 0  # the number of the report in which the node `owner` has ended the testaments' sessions
    inbox_changes: InboxChanges | None = None  # if the entry may have changed inboxes
    behind_calls: Sequence[int] = ()  # the places in `early` whose events follow only calls and results


class CookieForgotten(Change, frozen=True, gc=False):
    """The cookie's user logged out. The sessions that logged in with this cookie must end."""

    digest: bytes


class OrderingChanged(Change, frozen=True, gc=False):
    """A node has declared its ordered histories."""


class SubscriberChanged(Change, frozen=True, gc=False):
    """A session joined or left an existing subscription. Reported only while a client wants those meta events."""

    owner: Incarnation
    realm: str
    session: int
    subscription: int
    begins: bool
    number: int  # unique among these changes
