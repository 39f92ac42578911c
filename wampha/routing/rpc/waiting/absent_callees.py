"""Find out if a crashed node's callees need the usual wait to keep their calls (protocol rule 464)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache
from typing import Final

from wampha.limits import Limits
from wampha.names.patterns import PatternIndex, common
from wampha.names.uri import EXACT
from wampha.routing.rules.procedure_rules import ProcedureRule, ProcedureRules
from wampha.state.commands import Incarnation
from wampha.state.tables import Registration, Tables

SEARCH_S: Final = 0.1  # the search blocks the leader, so a longer one could cost an election

_Pattern = tuple[str, str]  # a match policy and a URI


def would_miss_calls(
    tables: Tables,
    dead: Incarnation,
    absent: Collection[Incarnation],
    *,
    rules_of: Callable[[str], Sequence[ProcedureRule]],
    limits: Limits,
    within_s: float,
    now: Callable[[], float],
) -> bool:
    """Return True if a procedure of `dead` has only `absent` callees, and its calls would stop waiting at the death.

    A pattern would take those calls, or they are repeatable and have a failover wait below `within_s`.
    Also return True if the search takes too long.
    """
    deadline = now() + SEARCH_S
    steps = search(tables, dead, absent, rules_of=rules_of, limits=limits, within_s=within_s)
    return any(is_missed or now() > deadline for is_missed in steps)


def search(
    tables: Tables,
    dead: Incarnation,
    absent: Collection[Incarnation],
    *,
    rules_of: Callable[[str], Sequence[ProcedureRule]],
    limits: Limits,
    within_s: float,
) -> Iterator[bool]:
    """Yield False before each step of `would_miss_calls`, and True for a find. The tables may change between steps."""
    indexed_rules = cache(lambda realm: ProcedureRules(rules_of(realm), limits))
    patterns_of = cache(lambda realm: _deciding_patterns(tables.registrations[realm], rules_of(realm), absent))
    for realm, row in tables.registrations_of(dead):
        yield False
        registrations = tables.registrations.get(realm)
        if registrations is None or _survives(row, absent):
            continue
        rules = indexed_rules(realm)
        patterns = [] if row.match == EXACT else patterns_of(realm)
        for uri in _example_uris(row, patterns):
            yield False
            matches = registrations.matching(uri)
            if not matches or _survives(matches[0], absent):  # it has ended, or a more specific one serves this URI
                continue
            has_fallback = any(_survives(each, absent) for each in matches)
            if has_fallback or _has_short_wait(row, uri, rules, within_s):
                yield True


def _deciding_patterns(
    registrations: PatternIndex[Registration], rules: Sequence[ProcedureRule], absent: Collection[Incarnation]
) -> list[_Pattern]:
    """Return the patterns that can end the wait for only some of a lost pattern's URIs.

    A surviving prefix cannot: it either serves the common URIs already, or matches all those of the lost pattern.
    """
    wildcards = [(row.match, row.procedure) for row in registrations.wildcards() if _survives(row, absent)]
    return wildcards + [(rule.match, rule.uri) for rule in rules]


def _example_uris(row: Registration, others: Sequence[_Pattern]) -> set[str]:
    """Return a URI that the registration serves, and one for each of the other patterns that overlaps it.

    A pattern cannot stand for its URIs, because each empty component would double the time of a search.
    """
    if row.match == EXACT:
        return {row.procedure}
    patterns = [(row.match, row.procedure), *others]
    return {uri for pattern in patterns if (uri := common(row.match, row.procedure, *pattern))}


def _survives(row: Registration, absent: Collection[Incarnation]) -> bool:
    return any(callee.owner not in absent for callee in row.callees)


def _has_short_wait(row: Registration, uri: str, rules: ProcedureRules, within_s: float) -> bool:
    is_repeatable = rules.is_repeatable(uri) or any(callee.repeatable for callee in row.callees)
    return is_repeatable and rules.wait_s(uri) < within_s
