"""Track the callees of shared procedures that are *away*: their resumable session has no connection, or is drained.

Such a callee stays registered, but gets a call only if no other callee can. The replicated tables do not show this, so
each node sends its list to the others. An outdated list is harmless: it only changes which callee is tried first.
The list also has the unresponsive callees and the long calls that `callee_health.py` finds, the
callees whose connection is full (`full_connections.py`), and the backends whose queue of events is full
(`pubsub/backends.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

import msgspec

from wampha.errors import Unavailable
from wampha.routing.ports import Ports
from wampha.routing.queries.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.rpc.choice.invocation_policy import SPREADING
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session
from wampha.state.apply_registrations import LAST
from wampha.state.commands import Incarnation
from wampha.state.tables import Callee, Registration

_REPEAT_S: Final = 1.0  # between repetitions of a list, for nodes that missed it or joined later
_VALID_S: Final = 3 * _REPEAT_S


class CalleesAway(Question, frozen=True, tag="CalleesAway"):
    """Sends another node the full list of callees on node `owner` that are disconnected or being drained.

    The receiver then prefers other callees. Its answer arrives after all calls that it had already sent to these.
    """

    owner: Incarnation
    sessions: tuple[int, ...]
    unresponsive: frozenset[int] = frozenset()  # session ids
    long_calls: dict[int, dict[int, int]] = msgspec.field(
        default_factory=dict
    )  # session id -> registration id -> calls
    full_levels: dict[int, int] = msgspec.field(default_factory=dict)  # session id -> level of its connection
    full_backends: dict[int, tuple[int, ...]] = msgspec.field(default_factory=dict)  # session id -> subscription ids
    stalled: frozenset[int] = frozenset()  # session ids of the full callees that read slowly, or not at all


class CallReturner(Protocol):
    def return_shared_calls(self, session: Session) -> None: ...


class AwayCallees(Part):
    """Tracks which callees of shared procedures are disconnected or being drained, on all nodes and in all realms."""

    def __init__(self, ports: Ports, *, cluster_queries: ClusterQueries) -> None:
        self._local: Final[dict[int, tuple[Session, CallReturner]]] = {}  # by session id
        # node -> session ids, end of validity
        self._remote: Final[dict[Incarnation, tuple[frozenset[int], float]]] = {}
        self._reports: Final[dict[Incarnation, CalleesAway]] = {}  # the same nodes -> their lists
        # the same nodes -> session id -> since
        self._remote_unresponsive: Final[dict[Incarnation, dict[int, float]]] = {}
        self._unresponsive: Final[dict[int, float]] = {}  # local session id -> since when
        self._long_calls: Final[dict[int, dict[int, int]]] = {}  # local session id -> registration id -> calls
        self._local_levels: Final[dict[int, int]] = {}  # local session id -> level of its full connection
        self.full_levels: Final[dict[int, int]] = {}  # the same for the callees of all nodes
        self._stalled: Final[set[int]] = set()  # session ids of the local full callees that read slowly
        self._full_backends: Final[dict[int, tuple[int, ...]]] = {}  # local session id -> its subscription ids
        self.full_subscriptions: Final[dict[int, int]] = {}  # subscription id -> such a session id, on any node
        self.subscription_watchers: Final[list[Callable[[], None]]] = []  # called when `full_subscriptions` changes
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._cluster_queries: Final = cluster_queries
        self._scheduled = False
        self._repeat_at = 0.0
        # `answer` would ignore a list while the link to its node is full, as during an upload that it must stop.
        cluster_queries.answer_later(CalleesAway, self._reported, answers=bool)

    def present(self, registration: Registration) -> Sequence[Callee]:
        """Return the callees that should get a call first. Concurrency limits are not considered.

        Omit those that are disconnected or being drained, and those that still wait for their REGISTERED.
        Another node may have sent REGISTERED before this one knows that. So the policy `last` keeps remote callees.
        """
        callees: Sequence[Callee] = registration.callees
        safe = self._ledger.safe
        if callees[-1].index > safe:
            own = self._ledger.incarnation
            is_last = registration.policy == LAST
            callees = [callee for callee in callees if callee.index <= safe or (is_last and callee.owner != own)]
        if not (self._local or self._remote):
            return callees
        return [callee for callee in callees if not self._is_away(callee)]

    def _is_away(self, callee: Callee) -> bool:
        if callee.owner == self._ledger.incarnation:
            return callee.session in self._local
        return callee.owner in self._remote and callee.session in self._remote[callee.owner][0]

    def are_all_usable(self) -> bool:
        """Return True if no callee on any node can be away or unresponsive."""
        return not (self._local or self._remote or self._unresponsive)

    def is_usable_here(self, callee: Callee) -> bool:
        """Return True if a callee on this node is neither away nor unresponsive."""
        return callee.session not in self._local and callee.session not in self._unresponsive

    def has_reports(self) -> bool:
        """Return True if some callee may be unresponsive."""
        return bool(self._unresponsive or self._reports)

    def responsive(self, registration: Registration, callees: Sequence[Callee]) -> Sequence[Callee]:
        """Return those of `callees` that respond. Return all if none does, or if the policy names one callee."""
        if not self.has_reports() or registration.policy not in SPREADING:
            return callees
        return [callee for callee in callees if self.unresponsive_s(callee) is None] or callees

    def unresponsive_s(self, callee: Callee) -> float | None:
        """Return for how long this node has known that the callee is unresponsive, or None if it responds."""
        since = self._remote_unresponsive.get(callee.owner, self._unresponsive).get(callee.session)
        return None if since is None else self._clock.now() - since

    def long_calls(self, registration: Registration, callee: Callee) -> int:
        """Return how many calls from all nodes the callee has been running for a while, as its node last counted."""
        report = self._reports.get(callee.owner)
        counts = (self._long_calls if report is None else report.long_calls).get(callee.session)
        return 0 if counts is None else counts.get(registration.id, 0)

    def set_unresponsive(self, session: Session, is_unresponsive: bool) -> None:
        if is_unresponsive == (session.id in self._unresponsive):
            return
        if is_unresponsive:
            self._unresponsive[session.id] = self._clock.now()
        else:
            del self._unresponsive[session.id]
        self._report_soon()

    def set_long_calls(self, session: Session, counts: Mapping[int, int]) -> None:
        if self._long_calls.pop(session.id, {}) != counts:
            self._report_soon()
        if counts:
            self._long_calls[session.id] = dict(counts)

    def set_full_level(self, session: Session, level: int) -> None:
        if level == self._local_levels.get(session.id, 0):
            return
        if level:
            self._local_levels[session.id] = level
        else:
            del self._local_levels[session.id]
        self._merge_levels()
        self._report_soon()

    def is_stalled(self, callee: Callee) -> bool:
        """Return True if a callee's connection is full, and the callee reads it slowly, or not at all."""
        report = self._reports.get(callee.owner)
        return callee.session in (self._stalled if report is None else report.stalled)

    def set_stalled(self, session: Session, *, is_stalled: bool) -> None:
        if is_stalled == (session.id in self._stalled):
            return
        if is_stalled:
            self._stalled.add(session.id)
        else:
            self._stalled.remove(session.id)
        self._report_soon()

    def _merge_levels(self) -> None:
        self.full_levels.clear()
        for report in self._reports.values():
            self.full_levels.update(report.full_levels)
        self.full_levels.update(self._local_levels)

    def set_full_subscriptions(self, session: Session, subscriptions: tuple[int, ...]) -> None:
        """Make the publishers on all nodes wait for exactly these subscriptions of a local backend."""
        if subscriptions:
            self._full_backends[session.id] = subscriptions
        else:
            self._full_backends.pop(session.id, None)
        self._report_soon()  # first, or a local publisher could fill the queue again before other nodes learn of room
        self._merge_subscriptions()

    def _merge_subscriptions(self) -> None:
        merged: dict[int, int] = {}
        for backends in (self._full_backends, *(report.full_backends for report in self._reports.values())):
            for session_id, subscriptions in backends.items():
                merged.update(dict.fromkeys(subscriptions, session_id))
        if merged == self.full_subscriptions:
            return
        self.full_subscriptions.clear()
        self.full_subscriptions.update(merged)
        for watcher in self.subscription_watchers:
            watcher()

    def add(self, session: Session, returner: CallReturner) -> None:
        """Mark a local callee as disconnected or being drained, so that all nodes prefer other callees.

        Once the other nodes know that, `returner` may reroute the calls that are queued for this callee.
        """
        self._local[session.id] = (session, returner)
        self._report_soon()

    def discard(self, session: Session) -> None:
        if self._local.pop(session.id, None) is not None:
            self._report_soon()

    def ticked(self) -> None:
        """Resend the list of disconnected or drained callees every `_REPEAT_S`, and drop other nodes' expired lists."""
        now = self._clock.now()
        has_entries = self._local or self._unresponsive or self._long_calls or self._local_levels or self._full_backends
        if has_entries and now >= self._repeat_at:
            self._report_soon()
        for peer in [peer for peer, (_, valid_until) in self._remote.items() if now >= valid_until]:
            self._forget(peer)

    def _forget(self, peer: Incarnation) -> None:
        self._remote.pop(peer, None)
        self._reports.pop(peer, None)
        self._remote_unresponsive.pop(peer, None)
        self._merge_levels()
        self._merge_subscriptions()

    def _report_soon(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._clock.call_later(0, self._report)

    def _report(self) -> None:
        self._scheduled = False
        self._repeat_at = self._clock.now() + _REPEAT_S
        own = self._ledger.incarnation
        sessions = tuple(self._local)
        others = [each for each in self._ledger.tables.up if each != own]
        report = CalleesAway(
            own,
            sessions,
            unresponsive=frozenset(self._unresponsive),
            long_calls=self._long_calls,
            full_levels=self._local_levels,
            full_backends=self._full_backends,
            stalled=frozenset(self._stalled),
        )
        with suppress(Unavailable):  # the list is repeated
            self._cluster_queries.ask(report, partial(self._known, sessions), nodes=others)

    def _known(self, sessions: tuple[int, ...], _: QueryResult) -> None:
        for session_id in sessions:
            if session_id in self._local:
                session, returner = self._local[session_id]
                returner.return_shared_calls(session)

    def _reported(self, report: CalleesAway, answer: Callable[[bool], None]) -> None:
        if report.sessions or report.unresponsive or report.long_calls or report.full_levels or report.full_backends:
            now = self._clock.now()
            known = self._remote_unresponsive.get(report.owner, {})
            self._reports[report.owner] = report
            self._remote[report.owner] = (frozenset(report.sessions), now + _VALID_S)
            self._remote_unresponsive[report.owner] = {each: known.get(each, now) for each in report.unresponsive}
            self._merge_levels()
            self._merge_subscriptions()
        else:
            self._forget(report.owner)
        answer(True)
