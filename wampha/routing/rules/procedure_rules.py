"""A realm's `procedures` setting: repeats, waits and timeouts of calls, and the choice of their callees."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from wampha.limits import Limits
from wampha.names.patterns import PatternIndex, overlap
from wampha.names.uri import EXACT, is_reserved


class ProcedureRule(NamedTuple):
    """An entry of a realm's `procedures` (`config.realms.ProcedureSettings`)."""

    match: str
    uri: str
    repeatable: bool = False
    wait_s: float | None = None  # None: `limits.call_wait_s`
    silence_s: float | None = None
    timeout_s: float | None = None
    least_busy: bool = False
    one_queue: bool = True
    local: bool = False  # only together with `least_busy`, whose rules apply if no local callee is usable
    limits_repeats: bool = True
    pauses_streams: bool = True


class ProcedureRules:
    """Finds the settings for a called URI. The most specific entry wins, as with permissions."""

    def __init__(self, rules: Iterable[ProcedureRule], limits: Limits) -> None:
        self._limits: Final = limits
        self._rules: Final[PatternIndex[ProcedureRule]] = PatternIndex()
        for rule in rules:
            self._rules.add(rule.match, rule.uri, rule)
        self.has_timeouts: Final = any(rule.timeout_s for rule in self._rules)
        self.has_least_busy: Final = any(rule.least_busy for rule in self._rules)
        self.has_local: Final = any(rule.local for rule in self._rules)
        self._has_callee_queues: Final = not all(rule.one_queue for rule in self._rules)
        self._has_silence: Final = any(rule.silence_s for rule in self._rules)

    def of(self, procedure: str) -> Sequence[ProcedureRule]:
        """Return the most specific entries for a called URI. The router's own procedures have none."""
        return self._rules.narrowest(procedure) if self._rules.size and not is_reserved(procedure) else ()

    def is_repeatable(self, procedure: str) -> bool:
        """Return True if the best entry declares the procedure repeatable. Equally specific entries must all do so."""
        rules = self._rules.narrowest(procedure)
        return bool(rules) and all(rule.repeatable for rule in rules)

    def limits_repeats(self, procedure: str) -> bool:
        """Return True unless the best entry has `limit_repeats: false`. Equally specific entries must all have it."""
        rules = self.of(procedure)
        return not rules or any(rule.limits_repeats for rule in rules)

    def pauses_streams(self, procedure: str) -> bool:
        """Return True unless the best entry has `pause_streams: false`.

        Among equally specific entries, false wins, because a paused live feed harms all its callers.
        """
        return all(rule.pauses_streams for rule in self.of(procedure))

    def of_registration(self, match: str, uri: str) -> Sequence[ProcedureRule]:
        """Return the entries that can apply to the calls of a registered procedure or pattern."""
        if match == EXACT:
            return self.of(uri)
        return [rule for rule in self._rules if overlap(rule.match, rule.uri, match, uri)]

    def silence_s(self, match: str, uri: str) -> float:
        rules = self.of_registration(match, uri) if self._has_silence else ()
        return min((rule.silence_s for rule in rules if rule.silence_s), default=math.inf)

    def has_one_queue(self, match: str, uri: str) -> bool:
        return not self._has_callee_queues or all(rule.one_queue for rule in self.of_registration(match, uri))

    def timeout_s(self, procedure: str) -> float | None:
        return min((rule.timeout_s for rule in self.of(procedure) if rule.timeout_s), default=None)

    def is_least_busy(self, procedure: str) -> bool:
        return any(rule.least_busy for rule in self.of(procedure))

    def is_local(self, procedure: str) -> bool:
        return any(rule.local for rule in self.of(procedure))

    def wait_s(self, procedure: str) -> float:
        default = self._limits.call_wait_s
        rules = self.of(procedure)
        return min((default if rule.wait_s is None else rule.wait_s for rule in rules), default=default)


def longest_wait_s(rules: Iterable[ProcedureRule], limits: Limits) -> float:
    return max((limits.call_wait_s, *(rule.wait_s or 0.0 for rule in rules)))
