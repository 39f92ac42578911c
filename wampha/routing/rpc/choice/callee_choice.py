"""Choose among a shared procedure's callees, some of which may be silent, failing or busy (protocol rules 240, 242)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

import attrs

from wampha.base.problems import quoted
from wampha.names.patterns import PatternIndex
from wampha.names.uri import EXACT
from wampha.routing.ports import Ports
from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.callee_record import DOUBT_S, MANY, MEMORY_S, CalleeRecord, ErrorRun, ProcedureNorm
from wampha.routing.rpc.choice.invocation_policy import SPREADING, RoundRobin, has_limits
from wampha.routing.rpc.choice.local_preference import LocalPreference
from wampha.routing.rpc.outcomes import CRASHES
from wampha.routing.rules.procedure_rules import ProcedureRules
from wampha.routing.rules.realm_rules import RealmRules
from wampha.state.apply_registrations import SINGLE
from wampha.state.tables import Callee, Registration

_CRASH_REST_S: Final = 0.5  # short, because bad arguments make a healthy callee raise exceptions too


@attrs.frozen(eq=False, repr=False)
class _Plan:
    """The facts about a registration that need not be derived again for each call."""

    row: Registration
    rules: ProcedureRules
    is_spread: bool  # all callees are equal and have no limit, and all its calls have the same `balance`
    is_balanced: bool
    local: Callee | None  # the only callee on this node, if that is preferred


class CalleeChoice:
    """Chooses the callees for the calls that this node's sessions make in one realm."""

    def __init__(self, ports: Ports, rules: RealmRules, procedures: ProcedureRules, away: AwayCallees) -> None:
        self._records: Final[dict[int, CalleeRecord]] = defaultdict(CalleeRecord)  # by the callee's session id
        self._norms: Final[dict[int, ProcedureNorm]] = defaultdict(ProcedureNorm)  # by registration id
        self._plans: Final[dict[int, _Plan]] = {}  # by registration id
        self._realm: Final = rules.name
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._stores: Final = ports.stores
        self._away: Final = away
        self._round_robin: Final = RoundRobin(ports.ids)
        self._turns: Final = RoundRobin(ports.ids)  # the choice that the policy would make without `least_busy`
        self._preference: Final = LocalPreference(self._records, self._norms, away)
        self._prune_at = 0.0
        self.adapt(rules, procedures)

    def adapt(self, rules: RealmRules, procedures: ProcedureRules) -> None:
        self._rules = procedures
        self._listed_errors: PatternIndex[bool] = PatternIndex()
        for match, uri in dict.fromkeys(rules.rest_after_errors):
            self._listed_errors.add(match, uri, True)

    def _balances(self, pending: PendingCall, row: Registration) -> bool:
        rules = self._rules
        return rules.has_least_busy and row.policy in SPREADING and rules.is_least_busy(pending.call.procedure)

    def _prefers_local(self, pending: PendingCall) -> bool:
        rules = self._rules
        return rules.has_local and rules.is_local(pending.call.procedure)

    def healthy(self, pending: PendingCall, row: Registration, callees: Sequence[Callee]) -> Sequence[Callee]:
        """Return `callees` without the frozen and failing ones, unless no other is left."""
        if row.policy not in SPREADING:
            return callees
        if self._away.has_reports():
            callees = self._awake(row, callees)
        prefers_idle = has_limits(callees) or self._balances(pending, row)  # otherwise each gets only its turn anyway
        if not prefers_idle:
            return callees
        if unwanted := self.unwanted(pending, row, (pending.caller.authid,)):
            return [callee for callee in callees if callee.session not in unwanted] or callees
        return callees

    def usable(self, row: Registration) -> Sequence[Callee]:
        """Return the callees that are connected and respond, or else all that are connected."""
        return self._away.responsive(row, self._away.present(row))

    def _awake(self, row: Registration, callees: Sequence[Callee]) -> Sequence[Callee]:
        """Return the callees that respond, and the silent ones that may be merely busy and are owed their share."""
        responsive = self._away.responsive(row, callees)
        if len(responsive) == len(callees):
            return callees
        records = [self._records[callee.session] for callee in responsive]
        least_owed = min(record.owed for record in records)
        most_errors = max(record.errors(row.id) for record in records)  # a crashing callee only looks idle
        busy_s = DOUBT_S + self._norms[row.id].duration_s

        def is_awake(callee: Callee) -> bool:
            silent_s = self._away.unresponsive_s(callee)
            if silent_s is None:
                return True
            record = self._records[callee.session]
            may_be_busy = silent_s < busy_s and not record.has_missed_call()
            return may_be_busy and record.owed < max(least_owed, most_errors)

        return [callee for callee in callees if is_awake(callee)]

    # ---- failing callees

    def unwanted(self, pending: PendingCall, row: Registration, users: Iterable[str]) -> list[int]:
        """Return the session ids of the failing callees that should get no call of these authids now; never all."""
        if not self._has_errors(row):
            return []
        callees = self._awake(row, self._away.present(row))
        failing = [callee for callee in callees if self._is_failing(row, callee)]
        unwanted: set[int] = set()
        if len(failing) < len(callees):
            unwanted.update(callee.session for callee in failing if self._is_resting(row, callee))
        if self._balances(pending, row):
            unwanted.update(self._taken_out(row, callees, users))
        return sorted(unwanted) if len(unwanted) < len(callees) else []

    def is_suspect(self, row: Registration, callee: Callee) -> bool:
        """Return True if the callee has more errors in a row than another one that is not failing."""
        errors = self._records[callee.session].errors(row.id)
        if not errors:
            return False
        working = (each for each in self.usable(row) if not self._is_failing(row, each))
        return any(self._records[each.session].errors(row.id) < errors for each in working)

    def failures(self, row: Registration, callee: Callee) -> float:
        """Return the callee's errors and timeouts in a row, as a share of the number that makes it a failing one."""
        failures = self._records[callee.session].failures(row.id)
        return failures and failures / (MANY * (1 + self._norms[row.id].errors))

    def sent_at(self, row: Registration, callee: Callee) -> float:
        """Return when this node last called the callee of a shared procedure."""
        return self._records[callee.session].sent_at.get(row.id, 0.0)

    def _has_errors(self, row: Registration) -> bool:
        return any(self._records[callee.session].runs for callee in row.callees)

    def _is_failing(self, row: Registration, callee: Callee) -> bool:
        """Return True if the callee has far more errors in a row than the procedure needs calls for a result."""
        return self._records[callee.session].errors(row.id) >= MANY * (1 + self._norms[row.id].errors)

    def _is_resting(self, row: Registration, callee: Callee) -> bool:
        """Return True if a crashing callee would have no free slot, had its calls taken the usual time."""
        record = self._records[callee.session]
        sent_at = record.sent_at.get(row.id)
        run = record.error_run(row.id)
        if sent_at is None or run is None or not callee.concurrency:
            return False
        processes = len(self._ledger.tables.up)  # each may use its share of the callee
        usual_s = self._norms[row.id].duration_s / callee.concurrency
        rest_s = min(usual_s * processes, *map(self._longest_rest_s, run.latest))
        return self._clock.now() < sent_at + rest_s

    def _longest_rest_s(self, error: str) -> float:
        if self._listed_errors.first(error):
            return MEMORY_S
        return _CRASH_REST_S if error in CRASHES else 0.0

    def _taken_out(self, row: Registration, callees: Sequence[Callee], users: Iterable[str]) -> list[int]:
        """Return the session ids of the callees that crash for all these authids, unless all do.

        Other users' crashes take out at most half of the callees.
        """
        own: list[int] = []
        others: list[int] = []
        for callee in callees:
            run = self._records[callee.session].error_run(row.id)
            if run is None or self._clock.now() >= run.out_until:
                continue
            self._report(row, callee, run)
            if all(user in run.users for user in users):
                own.append(callee.session)
            elif len(run.users) >= MANY:
                others.append(callee.session)
        return [] if len(own) + len(others) == len(callees) else own + others[: len(callees) // 2]

    def _report(self, row: Registration, callee: Callee, run: ErrorRun) -> None:
        if run.is_reported:
            return
        run.is_reported = True
        self._counters.add("callees_avoided")
        self._audit.record("callee_crashing", {"realm": self._realm, "session": callee.session})
        self._counters.problems.report(
            "callee_crashing",
            f"session {callee.session} on {callee.owner.name} has answered {run.crashes} calls in a row with an "
            f"uncaught exception, so calls of {quoted(row.procedure)} in realm "
            f"{self._stores.public_name(self._realm)!r} prefer other callees. Check that backend's log",
            str(callee.session),
            for_s=MEMORY_S,
        )

    # ---- the choice

    def take_usual(self, pending: PendingCall, row: Registration) -> Callee | None:
        """Choose a callee and count the call there, like `healthy`, `choose` and `note_sent`, but with far less work.

        Return None unless this is the usual case: no callee in question is away, failing or limited.
        """
        plan = self._plans.get(row.id)
        if plan is None or plan.row is not row or plan.rules is not self._rules:
            if row.callees[-1].index > self._ledger.safe:  # that callee still waits for its REGISTERED
                return None
            plan = self._new_plan(row)
        if not plan.is_spread:
            return None
        if plan.local is not None:
            return self._take_local(pending, row, plan.local)
        if plan.is_balanced or not self._away.are_all_usable():
            return None
        callee = self._round_robin.continued(row) or self._by_policy(row, row.callees)
        self._begin(pending, row, callee, self._clock.now(), False)
        return callee

    def _take_local(self, pending: PendingCall, row: Registration, local: Callee) -> Callee | None:
        if self._records[local.session].runs or not self._away.is_usable_here(local):
            return None
        now = self._clock.now()
        quicker = self._preference.quicker(row, local, row.callees, now)
        if not quicker:
            self._begin(pending, row, local, now, True)
            return local
        if self._has_errors(row) or not self._away.are_all_usable():
            return None
        callee = self._by_policy(row, quicker)
        self._begin(pending, row, callee, now, True)
        return callee

    def _by_policy(self, row: Registration, callees: Sequence[Callee]) -> Callee:
        rows = self._ledger.tables.registrations[self._realm]
        return self._round_robin.choose(row, callees, rows=rows, position=self._position)

    def _new_plan(self, row: Registration) -> _Plan:
        if len(self._plans) > 2 * len(self._ledger.tables.registrations[self._realm]):  # most of them have ended
            self._plans.clear()
        rules = self._rules
        entries = rules.of_registration(row.match, row.procedure)
        is_balanced = any(each.least_busy for each in entries)
        is_local = any(each.local for each in entries)
        is_uniform = row.match == EXACT or not is_balanced
        own = [callee for callee in row.callees if callee.owner == self._ledger.incarnation]
        plan = self._plans[row.id] = _Plan(
            row=row,
            rules=rules,
            is_spread=row.policy in SPREADING and is_uniform and not has_limits(row.callees),
            is_balanced=is_balanced,
            local=own[0] if is_local and len(own) == 1 else None,
        )
        return plan

    def choose(self, pending: PendingCall, row: Registration, callees: Sequence[Callee]) -> Callee:
        """Choose one of `callees`, a sorted subset of the registration's callees."""
        rows = self._ledger.tables.registrations.get(self._realm, ())
        if self._balances(pending, row):
            in_turn = self._turns.choose(row, callees, rows=rows, position=self._position)
            callees = self._best(pending, row, callees, in_turn)
        return self._round_robin.choose(row, callees, rows=rows, position=self._position)

    def _best(
        self, pending: PendingCall, row: Registration, callees: Sequence[Callee], in_turn: Callee
    ) -> Sequence[Callee]:
        """Return the callees that the procedure's `balance` prefers."""
        local = self._working_here(row, callees) if self._prefers_local(pending) else ()
        if not local:
            return self._least_busy(row, self._without_quick_failures(row, callees, in_turn))
        now = self._clock.now()
        nearest = self._preference.quickest(row, self._without_quick_failures(row, local, in_turn), now)
        others = self._without_quick_failures(row, callees, in_turn)
        return self._preference.quicker(row, nearest[0], others, now) or nearest

    def _working_here(self, row: Registration, callees: Sequence[Callee]) -> list[Callee]:
        """Return the callees on this node that respond and are not failing."""
        local = (callee for callee in callees if callee.owner == self._ledger.incarnation)
        return [each for each in local if self._away.unresponsive_s(each) is None and not self._is_failing(row, each)]

    def _without_quick_failures(self, row: Registration, callees: Sequence[Callee], in_turn: Callee) -> list[Callee]:
        """Omit the callees that may look idle only because of their errors, except the one whose turn it is."""
        fewest = min(self._records[callee.session].without_result(row.id) for callee in callees)
        return [each for each in callees if each is in_turn or self._records[each.session].errors(row.id) <= fewest]

    def _least_busy(self, row: Registration, callees: Sequence[Callee]) -> list[Callee]:
        """Return the callees with the fewest running calls.

        Calls of other procedures only break ties, because they may be idle streams. Recent slowness breaks the rest.
        """
        now = self._clock.now()
        ranks = []
        for callee in callees:
            record = self._records[callee.session]
            load = max(record.load(record.paces[row.id], now), self._away.long_calls(row, callee))
            ranks.append((load, record.running, record.slow_for_s(now)))
        best = min(ranks)
        return [callee for callee, rank in zip(callees, ranks, strict=True) if rank == best]

    def note_sent(self, pending: PendingCall, row: Registration, callee: Callee) -> None:
        """Count a call of a shared procedure as running at `callee`."""
        if row.policy != SINGLE:
            self._begin(pending, row, callee, self._clock.now(), self._prefers_local(pending))

    def _begin(self, pending: PendingCall, row: Registration, callee: Callee, now: float, is_timed: bool) -> None:
        pending.start_tally(self._records[callee.session].begin(row.id, self._norms[row.id], now, is_timed))
        if now >= self._prune_at:
            self._prune_at = now + MEMORY_S
            self._prune()

    def _prune(self) -> None:
        """Forget the registrations and callees that have ended."""
        sessions: set[int] = set()
        for registration in list(self._norms):
            row = self._ledger.tables.registered(self._realm, registration)
            if row is None:
                del self._norms[registration]
            else:
                sessions.update(callee.session for callee in row.callees)
        self._preference.keep(self._norms)
        for session, record in list(self._records.items()):
            if session in sessions:
                record.keep(self._norms)
            else:
                del self._records[session]

    def _position(self) -> tuple[int, int]:
        """Return this node's index in the list of nodes that are up, and the length of that list."""
        up = self._ledger.tables.up
        own = self._ledger.incarnation
        return (list(up).index(own), len(up)) if own in up else (0, 1)
