"""Notice the callees on this node that do not respond, and end those that exceed `silence_s` (rules 240, 241).

Any input from a callee is a response. A silent one gets a ping, which a program answers even during a long call.
Silence is counted in checks, not by the clock, so a pause of this node does not add to it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import islice, takewhile
from typing import Final, NamedTuple, Protocol

import attrs

from wampha.base.clock import Cancellable
from wampha.base.problems import PROBLEMS_MAX, Problem, quoted
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import Running
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.callee_record import MEMORY_S
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import Steps, in_steps
from wampha.routing.sessions.session import Session, audit_fields

_CHECK_S: Final = 0.25
_PING_S: Final = 0.5  # silence before a ping, if other callees could take the calls
_LATE_PING_S: Final = 5.0  # and if only the operator needs to know
_ANSWER_S: Final = 1.0  # for a ping, in addition to the connection's round trip
# For a callee that cannot be pinged:
_UNANSWERED: Final = 3  # fewer calls may just be long ones
_MARGIN: Final = 2  # it may be silent for this multiple of an earlier silence


class HealthHost(Protocol):
    def end_silent(self, session: Session) -> None: ...


class WatchedRegistration(NamedTuple):
    id: int
    is_shared: bool  # other callees may take its calls
    silence_s: float
    counts_calls: bool  # the choice of a callee depends on its running calls


class WatchedRealm(Protocol):
    """The `CalleeWatch` method that describes a callee's registrations."""

    def watched_registrations(self, session: Session) -> Sequence[WatchedRegistration]: ...


@attrs.define(eq=False, repr=False)
class _Watch:
    """A callee that has calls, or a procedure with `silence_s`."""

    session: Session
    realm: WatchedRealm
    answered: int  # its last INVOCATION id when it was last heard
    checked: int = 0  # and at the last check
    is_heard: bool = False  # since the last check
    silent_s: float = 0.0
    owing_s: float = 0.0  # the part of it with running calls
    is_asked: bool = False  # a ping was tried during this silence
    trip_s: float | None = None  # the round trip of that ping; None if the client cannot be pinged
    since_s: float | None = None  # the value of `silent_s` from which it counts as unresponsive
    # Derived from its registrations:
    is_derived: bool = False
    is_shared: bool = False  # other callees may take its calls
    limit_s: float = math.inf
    counted: frozenset[int] = frozenset()  # ids of the registrations whose long calls are reported

    def derive(self) -> int:
        """Read the settings of the callee's registrations again, and return their number."""
        registrations = self.realm.watched_registrations(self.session)
        self.is_derived = True
        self.is_shared = any(each.is_shared for each in registrations)
        self.limit_s = min((each.silence_s for each in registrations), default=math.inf)
        self.counted = frozenset(each.id for each in registrations if each.counts_calls)
        return len(registrations)


class CalleeHealth(Part):
    """Watches this node's callees in all realms."""

    def __init__(self, ports: Ports, away: AwayCallees, host: HealthHost) -> None:
        self.watched: Final[dict[Session, _Watch]] = {}
        self._normal: Final[dict[Session, tuple[float, float]]] = {}  # callee without pings -> long silence, its end
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._work: Final = ports.work
        self._counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._stores: Final = ports.stores
        self._away: Final = away
        self._host: Final = host
        self._timer: Cancellable | None = None
        ports.counters.problems.watch(lambda: islice(self._problems(), PROBLEMS_MAX))

    def watch(self, session: Session, realm: WatchedRealm) -> None:
        """Watch a callee until it has responded and has no calls. Call this before it gets an INVOCATION."""
        if session not in self.watched:
            self.watched[session] = _Watch(session, realm, session.invoked)
            session.client.on_input(partial(self.on_heard, session))
            self._schedule()

    def revise(self, session: Session, registration: int, silence_s: float, realm: WatchedRealm) -> None:
        """Adapt to a registration that is new, has ended, or has new settings."""
        if session in self.watched:
            self.watched[session].is_derived = False
        elif registration in session.registrations and silence_s < math.inf:
            self.watch(session, realm)

    def leave(self, session: Session) -> None:
        self._unwatch(session)
        self._normal.pop(session, None)

    def _unwatch(self, session: Session) -> None:
        if self.watched.pop(session, None) is not None:
            self._away.set_unresponsive(session, False)
            self._away.set_long_calls(session, {})

    def is_unresponsive(self, session: Session) -> bool:
        return session in self.watched and self.watched[session].since_s is not None

    def may_be_busy(self, session: Session) -> bool:
        """Return True if the callee cannot be pinged, and the first call of its silence has not been given up."""
        watch = self.watched.get(session)
        if watch is None or watch.since_s is None:
            return False
        return watch.trip_s is None and watch.answered + 1 in session.invocations

    def on_heard(self, session: Session) -> None:
        if (watch := self.watched.get(session)) is None:
            return
        if watch.is_asked and watch.trip_s is None and watch.silent_s > (normal_s := self._normal_s(session)):
            # One freeze must not hide the next, so the value grows in steps.
            self._normal[session] = (min(watch.silent_s, _MARGIN * max(normal_s, _ANSWER_S)), self._clock.now())
        watch.is_heard = True
        watch.is_asked = False
        watch.silent_s = 0.0
        watch.owing_s = 0.0
        self._trust(watch)

    def _trust(self, watch: _Watch) -> None:
        watch.since_s = None
        watch.answered = watch.session.invoked
        self._away.set_unresponsive(watch.session, False)

    def _normal_s(self, session: Session) -> float:
        """Return the longest recent silence after which a callee that cannot be pinged has responded."""
        silent_s, ended_at = self._normal.get(session, (0.0, 0.0))
        return float(silent_s * 0.5 ** ((self._clock.now() - ended_at) / MEMORY_S))

    def _schedule(self) -> None:
        if self._timer is None and self.watched:
            self._timer = self._clock.call_later(_CHECK_S, lambda: self._work.begin(self, self._check_all()))

    def _check_all(self) -> Steps:
        try:
            yield from in_steps(list(self.watched.values()), self._check, 50)
        finally:
            self._timer = None
            self._schedule()

    def _check(self, watch: _Watch) -> int:
        session = watch.session
        if self.watched.get(session) is not watch or not self._ledger.serving():  # without a lease, nothing is read
            return 0
        cost = watch.derive() if session.registrations and not watch.is_derived else 0  # a drain keeps the settings
        session.client.on_input(partial(self.on_heard, session))
        is_moving = session.moving or (session.departure is not None and not session.departure.overdue)
        if is_moving or (not watch.is_heard and session.client.has_input()):
            self.on_heard(session)
        self._count_long_calls(watch)
        is_unwatchable = watch.is_asked and watch.trip_s is None and not session.invocations
        if not session.invocations and (not session.registrations or (watch.is_heard and watch.limit_s == math.inf)):
            self._unwatch(session)
        elif watch.is_heard:
            watch.is_heard = False
            watch.answered = session.invoked
        elif not is_unwatchable or watch.since_s is not None:
            watch.silent_s += _CHECK_S
            watch.owing_s += _CHECK_S if session.invocations else 0.0
            self._judge(watch)
        return cost

    def _judge(self, watch: _Watch) -> None:
        """Ping a silent callee, avoid it or end its session, as its silence grows."""
        session = watch.session
        ping_s = _PING_S if watch.is_shared else min(_LATE_PING_S, watch.limit_s / 4)
        if not watch.is_asked:
            if watch.silent_s >= ping_s:
                watch.is_asked = True
                watch.trip_s = 0.0  # the answer may come at once
                watch.trip_s = session.client.ping()
            return
        late_s = watch.owing_s if watch.trip_s is None else watch.silent_s - ping_s - watch.trip_s
        if late_s > watch.limit_s:
            self._counters.add("clients_cut_silent")
            self._host.end_silent(session)
        elif (
            watch.since_s is None
            and watch.silent_s >= ping_s + _ANSWER_S + (watch.trip_s or 0.0)
            and self._is_overdue(watch)
        ):
            watch.since_s = watch.silent_s
            self._audit.record("callee_unresponsive", audit_fields(session))
            if watch.is_shared:
                self._counters.add("callees_avoided")
                self._away.set_unresponsive(session, True)
        elif watch.since_s is not None and watch.trip_s is None and watch.silent_s >= watch.since_s + MEMORY_S:
            self._trust(watch)  # it may have nothing left to answer

    def _is_overdue(self, watch: _Watch) -> bool:
        """Return True if long calls do not explain the silence."""
        has_many = watch.session.invoked - watch.answered >= _UNANSWERED
        return watch.trip_s is not None or (has_many and watch.silent_s > _MARGIN * self._normal_s(watch.session))

    def _count_long_calls(self, watch: _Watch) -> None:
        """Report the calls that were already running at the last check, where other nodes need their number."""
        session = watch.session
        counted = watch.counted
        running: Iterable[Running] = session.invocations.values() if counted else ()
        old = takewhile(lambda each: each.request <= watch.checked, running)
        self._away.set_long_calls(session, Counter(each.registration for each in old if each.registration in counted))
        watch.checked = session.invoked

    def _problems(self) -> Iterator[Problem]:
        for session, watch in self.watched.items():
            if watch.since_s is not None and session.registrations:
                realm = self._stores.public_name(session.realm)
                procedure = next(iter(session.registrations.values()))
                yield Problem(
                    "callee_unresponsive",
                    f"session {session.id}, a callee of {quoted(procedure)} in realm {realm!r}, has not responded for "
                    f"{watch.silent_s:.0f} s. Check that backend, or let the procedure's `silence_s` disconnect it",
                    str(session.id),
                )

    def reset(self) -> None:
        for session in list(self.watched):
            self._unwatch(session)
        self._normal.clear()
        self._work.drop(self)
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    stop = reset
