"""Keep calls on their caller's node while a callee there keeps up: `balance: local` (protocol rule 242).

A node sees only its own calls at other nodes' callees, so by their number its own callee would always look the busiest.
It compares the time that a further call would take instead, which includes the effect of other nodes' calls.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import Final, NamedTuple

from wampha.routing.rpc.away_callees import AwayCallees
from wampha.routing.sessions.callee_record import DOUBT_S, CalleeRecord, ProcedureNorm
from wampha.state.tables import Callee, Registration

# A local callee keeps up while a call takes at most this multiple of its time at the quickest callee, plus the margin.
_FACTOR: Final = 1.5
_MARGIN_S: Final = 0.01  # shorter differences come from bursts and the scheduling of processes
_QUICK_S: Final = 0.001  # for each call; with such calls, the nodes limit the rate rather than the callees
_PAUSE_S: Final = 0.25  # a shorter silence, or a shorter backlog of quick calls, may come from a busy node
_VALID_S: Final = 0.1  # for a comparison in favor of the local callee, so that a call need not look at all callees


class _Allowance(NamedTuple):
    """The time that a call may take at a local callee."""

    seconds: float
    valid_until: float


_EXPIRED: Final = _Allowance(0.0, float("-inf"))


class LocalPreference:
    """Compares a realm's callees by the expected duration of a further call."""

    def __init__(
        self, records: Mapping[int, CalleeRecord], norms: Mapping[int, ProcedureNorm], away: AwayCallees
    ) -> None:
        self._allowances: dict[int, _Allowance] = {}  # by registration id
        self._records: Final = records
        self._norms: Final = norms
        self._away: Final = away

    def keeps_up(self, row: Registration, local: Callee, callees: Sequence[Callee], now: float) -> bool:
        """Return True unless a call would take clearly longer at `local` than at another of `callees`."""
        expected_s = self._expected_s(row, local, now)
        is_quick = self._records[local.session].paces[row.id].call_s < _QUICK_S
        if expected_s <= (_PAUSE_S if is_quick else _MARGIN_S):
            return True
        allowance = self._allowances.get(row.id, _EXPIRED)
        if expected_s > allowance.seconds or now >= allowance.valid_until:
            least_s = min(self._expected_s(row, callee, now) for callee in callees)
            allowance = self._allowances[row.id] = _Allowance(_FACTOR * least_s + _MARGIN_S, now + _VALID_S)
        return expected_s <= allowance.seconds

    def quickest(self, row: Registration, callees: Sequence[Callee], now: float) -> list[Callee]:
        """Return the callees at which a further call would end first."""
        times_s = [self._expected_s(row, callee, now) for callee in callees]
        least_s = min(times_s)
        return [callee for callee, time_s in zip(callees, times_s, strict=True) if time_s == least_s]

    def _expected_s(self, row: Registration, callee: Callee, now: float) -> float:
        """Estimate the duration of a further call. An idle callee without recent calls gets 0, so that it is tried."""
        record = self._records[callee.session]
        pace = record.paces[row.id]
        load = record.load(row.id, now)
        if now < pace.ended_at + DOUBT_S:
            expected_s = (load + 1) * pace.call_s
        else:
            expected_s = max(load, self._away.long_calls(row, callee)) * self._norms[row.id].duration_s
        if load and now - pace.awaited_since > _PAUSE_S:
            return max(expected_s, now - pace.awaited_since)
        return expected_s

    def keep(self, registrations: Container[int]) -> None:
        """Forget all registrations except those with these ids."""
        self._allowances = {key: each for key, each in self._allowances.items() if key in registrations}
