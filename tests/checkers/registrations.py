"""Check that the `single` registrations of each procedure are linearizable (P1). `order.py` does the search.

Each kind of step requires something of the procedure's owner:

    register    There is no owner, and the session becomes the owner.
    refused     procedure_already_exists: another session is the owner, or is trying to register.
    unregister  The session was the owner, or had been declared dead. Afterwards it is not the owner.
    invoked     The session was the owner at some time between the CALL and the INVOCATION.
    missed      no_such_procedure: there is no owner, or it has not got REGISTERED yet, or it is about to leave.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator

from tests.checkers.excuses import Excuses
from tests.checkers.history import ERROR, OK, SINGLE, History, Operation, Violation
from tests.checkers.order import NOBODY, Registrations, Step, UndecidedError, first_stuck

_EXISTS = "wamp.error.procedure_already_exists"
_MISSING = "wamp.error.no_such_procedure"


def check_registrations(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Yield a violation for each procedure that is not linearizable, or whose search took too long."""
    for procedure, registrations in sorted(_by_procedure(history, excuses).items()):
        try:
            stuck = first_stuck(registrations)
        except UndecidedError as error:
            yield Violation(0.0, "undecided", f"P1 of {procedure}: {error}")
            continue
        if stuck is not None:
            sentence = f"{procedure}: no order of its operations explains {stuck}"
            yield Violation(stuck.invoke, "P1", sentence)


def _by_procedure(history: History, excuses: Excuses) -> dict[str, Registrations]:
    found: dict[str, Registrations] = defaultdict(Registrations)
    shared = {operation.uri for operation in history.of("register") if operation.policy != SINGLE}
    for operation in history.of("register", "unregister"):
        _add_registration(found[operation.uri], operation, excuses)
    calls = {(call.session, call.number): call for call in history.of("call")}
    for invocation in history.invocations:
        call = calls.get((invocation.caller, invocation.number))
        if call is None:
            continue
        is_leaving = found[call.uri].may_lose.get(invocation.session, math.inf) <= invocation.time
        if is_leaving and invocation.caller == invocation.session:
            # A draining callee serves its own calls while the procedure has no other owner (protocol rule 122).
            found[call.uri].steps.append(Step("missed", NOBODY, call.invoke, invocation.time))
        else:
            found[call.uri].steps.append(Step("invoked", invocation.session, call.invoke, invocation.time))
    for call in calls.values():
        if call.error == _MISSING and call.returned is not None:
            found[call.uri].steps.append(Step("missed", NOBODY, call.invoke, call.returned))
    for registrations in found.values():
        _mark_contested(registrations)
    return {uri: registrations for uri, registrations in found.items() if uri not in shared}


def _add_registration(found: Registrations, operation: Operation, excuses: Excuses) -> None:
    session, returned = operation.session, operation.returned
    doubtful = excuses.doubtful_from(session, operation.node, operation.client, operation.invoke)
    lost_at = excuses.rights.lost_at(operation.node, "register", "exact", operation.uri, operation.invoke)
    found.may_lose[session] = min(found.may_lose.get(session, math.inf), doubtful, lost_at)
    refused = operation.op == "register" and operation.outcome == ERROR and operation.error == _EXISTS
    if returned is not None and (operation.outcome == OK or refused):
        kind = "refused" if refused else operation.op
        found.steps.append(Step(kind, session, operation.invoke, returned))
        if kind == "register":
            found.acknowledged[session].append((operation.invoke, returned))
        return
    found.may_lose[session] = min(found.may_lose[session], operation.invoke)
    if operation.op == "register":  # it may have been applied, and withdrawn
        found.may_gain[session] = min(found.may_gain.get(session, math.inf), operation.invoke)


def _mark_contested(registrations: Registrations) -> None:
    tries = [step for step in registrations.steps if step.kind in ("register", "refused")]
    for step in tries:
        if step.kind == "refused":
            rivals = [each for each in tries if each is not step]
            step.contested = any(each.invoke < step.returned and each.returned > step.invoke for each in rivals) or any(
                gain < step.returned for gain in registrations.may_gain.values()
            )
