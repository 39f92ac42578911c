"""`wampha.history.resume` and `wampha.history.position`: a subscriber continues where it stopped (rules 116, 117)."""

from __future__ import annotations

import re
from collections import deque
from functools import partial
from typing import Any, Final

import attrs

from wampha.errors import (
    ForeignPosition,
    FuturePosition,
    HistoryNotOrdered,
    HistoryUnavailable,
    InvalidArgument,
    NoSuchSubscription,
    SubscriptionTooWide,
    Unavailable,
)
from wampha.messages.payload import Payload
from wampha.messages.values import Family
from wampha.names.patterns import covers, matcher, overlap
from wampha.names.uri import HISTORY_POSITION, HISTORY_RESUME, ID_MAX
from wampha.routing.meta.events import describe, may_see
from wampha.routing.meta.procedures import Handler, MetaCall
from wampha.routing.order.kinds import STORE_QUERY
from wampha.routing.order.log_delivery import LogDelivery
from wampha.routing.ports import Ports
from wampha.routing.pubsub.declarations import STANDALONE, Declarations
from wampha.routing.realm import Realm
from wampha.state.commands import ExtendedRing
from wampha.state.history import History
from wampha.state.stored_event import OVERHEAD_BYTES, POSITION_MIN, order_at, position_at, weight
from wampha.state.tables import Route

_EPOCH: Final = re.compile(r"[0-9a-f]{8}-[0-9a-f]{16}")
_EXAMINED_MAX: Final = 10_000  # events that one call examines, in about 10 ms, if most are not for its caller
_RETRY_S: Final = 0.05  # between two attempts to answer the calls that wait for the log
_RETRIED_MAX: Final = 50  # calls per event-loop iteration
_START_OVER: Final = "Reload the application's state, and call without `after` to get a new position."


@attrs.define(eq=False, repr=False)
class _Request:
    """The arguments of a call of `resume`, and the progress of its wait for the log."""

    route: Route
    after: int | None
    epoch: str | None
    count_max: int
    deadline: float
    is_reading: bool = False  # the other nodes are being asked for their log index
    is_current: bool = False  # this node has applied all that any node had applied when the call arrived


class ResumeApi:
    """Answers from this node's tables. It asks other nodes only if a position is ahead of these tables."""

    def __init__(self, ports: Ports, *, declarations: Declarations, log_delivery: LogDelivery) -> None:
        self._waiting: Final[deque[tuple[MetaCall, Handler]]] = deque()  # calls to try again
        self._ledger: Final = ports.ledger
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._clock: Final = ports.clock
        self._declarations: Final = declarations
        self._log_delivery: Final = log_delivery
        self._is_scheduled = False

    def offer(self, realm: Realm) -> None:
        realm.procedures.add(HISTORY_RESUME, partial(self._resume, realm), kind=STORE_QUERY)
        realm.procedures.add(HISTORY_POSITION, partial(self._position, realm), kind=STORE_QUERY)

    # ---- position

    def _position(self, realm: Realm, call: MetaCall) -> None:
        self._try_position(realm, self._clock.now() + self._limits.decide_timeout_s, call)

    def _try_position(self, realm: Realm, deadline: float, call: MetaCall) -> None:
        rings = tuple(realm.retention.ordered)
        if not rings:
            raise HistoryNotOrdered("This realm has no ordered history. Set `ordered: true` for one of its histories.")
        if self._complete(realm, rings, deadline):
            index = self._ledger.applied
            result = {"position": position_at(index), "epoch": self._epoch}
            self._log_delivery.when_delivered(index, partial(call.answer, result))
        else:
            self._retry(call, partial(self._try_position, realm, deadline))

    # ---- resume

    def _resume(self, realm: Realm, call: MetaCall) -> None:
        subscription = call.id(0, "subscription")
        route = self._ledger.tables.subscription(realm.name, subscription)
        if route is None or subscription not in call.caller.subscriptions:
            raise NoSuchSubscription(
                f"This session has no subscription {subscription}. Subscribe first, and pass the id from SUBSCRIBED."
            )
        after = _after(call)
        limit = call.optional(3, "limit", int, "a positive integer")
        if limit is not None and limit < 1:
            raise InvalidArgument(f"{call.procedure}: limit must be a positive integer.")
        count_max = min(limit or ID_MAX, self._limits.history_events_answered_max)
        deadline = self._clock.now() + self._limits.decide_timeout_s
        epoch = None if after is None else _epoch(call)
        self._try_resume(realm, _Request(route, after, epoch, count_max, deadline), call)

    def _try_resume(self, realm: Realm, request: _Request, call: MetaCall) -> None:
        complete = self._complete(realm, _covering(realm, request.route), request.deadline)
        after, now = request.after, position_at(self._ledger.applied)
        if not complete or (after is not None and after > now and request.epoch == self._epoch):
            if complete:
                self._catch_up(request, call)
            self._retry(call, partial(self._try_resume, realm, request))
            return
        call.caller.resumed_in |= {realm.retention.ordered[ring] for ring in complete}
        page = {"events": [], "more": False, "position": now, "epoch": self._epoch, "missed": False}
        if after is not None and request.epoch != self._epoch:
            self._check_origin(request.epoch or "")
            page["missed"] = True
        elif after is not None:
            history = self._intact(request.route, after, complete)
            page |= {"missed": True} if history is None else self._page(call, request, after, history)
        self._counters.add("history_resumes")
        if page["missed"]:
            self._counters.add("history_resumes_missed")
        call.answer_with(Payload.of_cbor([page], {}) if call.payload.family is Family.CBOR else Payload.of([page]))

    def _intact(self, route: Route, after: int, complete: dict[ExtendedRing, int]) -> History | None:
        """Return a history that has all of the subscription's events after a position, or None if there is none."""
        kept = self._ledger.tables.kept
        archive = kept.of(route.realm)
        for ring, since in complete.items():
            history = (archive.histories.get((ring.match, ring.topic)) if archive else None) or History()
            if history.losses is None:
                has_lost = after < kept.ordering.floor
            else:
                has_lost = history.losses.any_after(after, route.match, route.topic)
            if not has_lost and after >= position_at(since):
                return history
        return None

    def _page(self, call: MetaCall, request: _Request, after: int, history: History) -> dict[str, Any]:
        """Return the fields of the result that differ from an empty one. A page has at least one event, if any."""
        route, in_cbor = request.route, call.payload.family is Family.CBOR
        matches, bytes_left = matcher(route.match, route.topic), self._limits.history_bytes_answered_max
        events: list[dict[str, Any]] = []
        for examined, stored in enumerate(history.candidates(route.match, route.topic, order_at(after))):
            is_wanted = matches(stored.event.topic) and may_see(call.caller, stored)
            if is_wanted and not stored.is_numbered:  # its node accepted it before the history became ordered
                return {"missed": True}
            bytes_left -= weight(stored.event) - OVERHEAD_BYTES if is_wanted else 0
            if examined == _EXAMINED_MAX or (
                is_wanted and events and (bytes_left < 0 or len(events) == request.count_max)
            ):
                self._counters.add("history_answers_cut")
                return {"events": events, "more": True, "position": position_at(*stored.order) - 1}
            if is_wanted:
                events.append(describe(route, stored, in_cbor=in_cbor))
        return {"events": events}

    def _check_origin(self, epoch: str) -> None:
        """Raise ForeignPosition if the epoch is from a cluster with another name. A standalone node has no name."""
        theirs, own = epoch.partition("-")[0], (self._epoch.partition("-")[0], self._declarations.origin())
        if theirs not in (*own, STANDALONE) and own[1] != STANDALONE:
            raise ForeignPosition(
                f"This position is from a cluster with another name. Check the router's address, or else: {_START_OVER}"
            )

    # ---- waiting for the log

    @property
    def _epoch(self) -> str:
        return self._ledger.tables.kept.ordering.epoch

    def _complete(self, realm: Realm, rings: tuple[ExtendedRing, ...], deadline: float) -> dict[ExtendedRing, int]:
        """Return those of the histories that all nodes keep in order, each with the log index since when.

        Return none if the call should wait for the nodes' declarations. Raise Unavailable if waiting is useless.
        """
        since, ids = self._ledger.tables.kept.ordering.since, realm.retention.ordered
        complete = {ring: since[ids[ring]] for ring in rings if ids[ring] in since}
        if not complete:
            if (obstacle := self._declarations.obstacle(ids[ring] for ring in rings)) is not None:
                raise Unavailable(f"Cannot resume: {obstacle}.")
            if self._clock.now() >= deadline:
                raise Unavailable("Not all nodes have confirmed their ordered histories yet. Try again.")
        return complete

    def _catch_up(self, request: _Request, call: MetaCall) -> None:
        """Find out if a position that is ahead of this node's tables exists. Raise an error if it does not."""
        if request.is_current:
            raise FuturePosition(
                f"Position {request.after} is in the future: the cluster is at {position_at(self._ledger.applied)}. "
                f"Pass only a `position`, or the publication id of an event on an ordered topic. {_START_OVER}"
            )
        if self._clock.now() >= request.deadline:
            raise Unavailable("This node has not caught up with that position yet. Try again, or try another node.")

        def on_read(_: MetaCall) -> None:
            request.is_reading, request.is_current, call.missing = False, not call.missing, ()

        if not request.is_reading:
            request.is_reading = True
            call.read(on_read)

    def _retry(self, call: MetaCall, handler: Handler) -> None:
        self._waiting.append((call, handler))
        if not self._is_scheduled:
            self._is_scheduled = True
            self._clock.call_later(_RETRY_S, self._retry_some, None)

    def _retry_some(self, left: int | None) -> None:
        """Try the next waiting calls. `left` counts those that this round has not tried, or is None at its start."""
        left = len(self._waiting) if left is None else left
        calls = [self._waiting.popleft() for _ in range(min(left, _RETRIED_MAX))]
        left -= len(calls)
        try:
            for call, handler in calls:
                if not call.ended:
                    call.handle(handler)
        finally:
            self._is_scheduled = bool(self._waiting)
            if self._is_scheduled:
                self._clock.call_later(0 if left else _RETRY_S, self._retry_some, left or None)


def _covering(realm: Realm, route: Route) -> tuple[ExtendedRing, ...]:
    """Return the ordered histories that have all topics of the subscription. Raise an error if there is none."""
    ordered = realm.retention.ordered
    if rings := tuple(ring for ring in ordered if covers(ring.match, ring.topic, route.match, route.topic)):
        return rings
    shown = f"{route.match} {route.topic!r}"
    for ring in ordered:
        if overlap(ring.match, ring.topic, route.match, route.topic):
            raise SubscriptionTooWide(
                f"The subscription to {shown} lies partly outside the ordered history of {ring.match} {ring.topic!r}. "
                "Subscribe to topics within one ordered history."
            )
    if realm.retention.has_history_of(route.match, route.topic):
        raise HistoryNotOrdered(f"The history of {shown} is not ordered. Set `ordered: true` in its configuration.")
    raise HistoryUnavailable(f"No history is configured for {shown}. Add one with `ordered: true` to the realm.")


def _after(call: MetaCall) -> int | None:
    after = call.given(1, "after")
    if type(after) is float and after.is_integer():  # JavaScript clients send large integers so in CBOR
        after = int(after)
    if after is not None and type(after) is not int:
        raise InvalidArgument(f"{call.procedure}: after must be an integer: a `position`, or a publication id.")
    if after is not None and not POSITION_MIN <= after <= ID_MAX:
        raise InvalidArgument(
            f"{call.procedure}: after is no position, since those lie between 2^52 and 2^53. Pass a `position`, or the "
            "publication id of an event on an ordered topic, or null to start now."
        )
    return after


def _epoch(call: MetaCall) -> str:
    epoch = call.given(2, "epoch")
    if type(epoch) is not str or not _EPOCH.fullmatch(epoch):
        raise InvalidArgument(
            f"{call.procedure}: with `after`, epoch must be the unchanged string `epoch` of the result that gave the "
            "position. Save both together."
        )
    return epoch
