"""Run all checkers on a history with `check(history)`.

P1      registrations.py  `single` registrations are linearizable, and calls reach the owner
P1      shared.py         calls of shared procedures reach the right callee
P2, P5  delivery.py       subscribers get every event, unless a fault or an announced gap affects them
P3, P4  delivery.py       events and invocations arrive in order, and events arrive once
P6      calls.py          every CALL ends once, with at most one INVOCATION unless it is repeatable
P7      serving.py        a minority serves no longer than its lease; only a fault or a shutdown of their own
                          node ends sessions, and a shutdown notifies them
P8      presence.py       on_leave and testaments arrive once; the simulation checks the rest inside the nodes
P9      serving.py        ids are equal on all nodes
P10     serving.py        limits hold
P10     pace.py           rate limits hold
rights  rights.py         a reload revokes exactly the permissions that it removes, also from open sessions
"""

from __future__ import annotations

from tests.checkers import calls, delivery, pace, presence, registrations, rights, serving, shared
from tests.checkers.excuses import Excuses
from tests.checkers.history import History, Violation


def check(history: History, *, gaps_excuse: bool = True) -> list[Violation]:
    """Return all violations in a history, sorted by time. `Excuses` explains `gaps_excuse`."""
    excuses = Excuses(history, gaps_excuse=gaps_excuse)
    found: list[Violation] = []
    found += delivery.check_order(history)
    found += delivery.check_invocation_order(history)
    found += delivery.check_uninvited(history)
    found += delivery.check_received(history, excuses)
    found += registrations.check_registrations(history, excuses)
    found += shared.check_shared(history, excuses)
    found += calls.check_calls(history, excuses)
    found += serving.check_minority(history)
    found += serving.check_sessions(history, excuses)
    found += serving.check_farewells(history, excuses)
    found += serving.check_ids(history, excuses)
    found += serving.check_bounds(history)
    found += presence.check_presence(history, excuses)
    found += rights.check_rights(history)
    found += pace.check_pace(history)
    return sorted(found)
