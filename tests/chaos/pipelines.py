"""Check that a PUBLISH or CALL takes effect after the change that its session sent just before it, in the same write.

The router lets a message overtake in two cases, and the checker accepts only these:

    * The wait expired. The message's answer then took at least `EXPIRY_S`.
    * A REGISTER waited for the callee on an unreachable node. That needs a fault, and a procedure that others register.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from tests.checkers.excuses import RECOVERY_S, Excuses
from tests.checkers.history import OK, History, Operation, Violation

EXPIRY_S: Final = 0.95  # the router's limit of one second, on a clock that may run a little fast
_USES: Final = {"subscribe": "publish", "unsubscribe": "publish", "register": "call", "unregister": "call"}


def pairs(history: History) -> Iterator[tuple[Operation, Operation]]:
    """Yield each successful change with the answered PUBLISH or CALL that was sent behind it, for the same URI."""
    uses = {(each.session, each.invoke, each.op, each.uri): each for each in history.of("publish", "call")}
    for change in history.of(*_USES):
        use = uses.get((change.session, change.invoke, _USES[change.op], change.uri))
        if change.outcome == OK and use is not None and use.returned is not None:
            yield change, use


def check_pipelines(history: History) -> Iterator[Violation]:
    """Yield a violation for each message that overtook its session's change without an accepted reason."""
    excuses = Excuses(history)
    own = {(each.session, "publish", each.number) for each in history.events if each.publisher == each.session}
    own |= {(each.session, "call", each.number) for each in history.invocations if each.caller == each.session}
    callees: dict[str, set[int]] = defaultdict(set)  # procedure -> sessions that tried to register it
    for register in history.of("register"):
        callees[register.uri].add(register.session)
    for change, use in pairs(history):
        overtook = _overtook(change, use, (use.session, use.op, use.number) in own)
        if overtook and not _excused(change, use, len(callees[change.uri]) > 1, excuses):
            sentence = f"{use.op} {use.number} of {use.client} at {use.node} overtook its {change.op} of {change.uri}"
            yield Violation(use.invoke, "order", sentence)


def _overtook(change: Operation, use: Operation, came_back: bool) -> bool:
    """Return True if the outcome shows the state before the change. `came_back`: the session got its own message."""
    if change.op in ("unsubscribe", "unregister"):
        return came_back
    return not came_back and (use.outcome == OK or use.error == "wamp.error.no_such_procedure")


def _excused(change: Operation, use: Operation, is_contested: bool, excuses: Excuses) -> bool:
    assert use.returned is not None
    if use.returned - use.invoke >= EXPIRY_S:
        return True
    return change.op == "register" and is_contested and excuses.any_fault(use.invoke - RECOVERY_S, use.returned)
