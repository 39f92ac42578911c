"""P6: every CALL ends exactly once, in time, and causes at most one INVOCATION unless it is repeatable."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tests.checkers.excuses import NOTICE_S, Excuses
from tests.checkers.history import ERROR, OK, REPEATABLE, History, Invocation, Operation, Violation

BOUND_S = 10.0  # time to detect and remove a dead node, plus a suspension of the caller's node
WAIT_S = 10.0  # `limits.call_wait_s`
RUNS_MAX = 3  # of a repeatable call
NOTHING_SENT = ("wamp.error.no_such_procedure", "wamp.error.unavailable")


def check_calls(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check every call against promise P6."""
    invoked: dict[tuple[int, int], list[Invocation]] = defaultdict(list)
    for invocation in history.invocations:
        invoked[invocation.caller, invocation.number].append(invocation)
    unread = _unread_callees(history, excuses)
    for call in history.of("call"):
        invocations = invoked[call.session, call.number]
        for sentence in _wrong(call, invocations):
            yield Violation(call.invoke, "P6", f"{_describe(call)} {sentence}")
        yield from _late(call, invocations, unread[call.uri], excuses)


def _unread_callees(history: History, excuses: Excuses) -> dict[str, list[Operation]]:
    """Return, by procedure, the registrations of clients that stopped reading. Calls to them are never recorded."""
    standing: dict[tuple[int, str], Operation] = {}
    for operation in history.of("register", "unregister"):
        key = operation.session, operation.uri
        if operation.op == "unregister":
            standing.pop(key, None)
        elif operation.outcome != ERROR and excuses.held(operation.session) > excuses.end(operation.session):
            standing[key] = operation
    unread: dict[str, list[Operation]] = defaultdict(list)
    for (_, procedure), register in standing.items():
        unread[procedure].append(register)
    return unread


def _wrong(call: Operation, invocations: list[Invocation]) -> Iterator[str]:
    if call.answers > 1:
        yield f"was answered {call.answers} times"
    if len(invocations) > (RUNS_MAX if call.uri.startswith(REPEATABLE) else 1):
        yield f"was delivered to {', '.join(each.client for each in invocations)}"
    if call.error in NOTHING_SENT and invocations:
        yield f"was delivered to {invocations[0].client}, and ended with {call.error}"
    if call.callee and not any(each.session == call.callee and each.answered is not None for each in invocations):
        yield f"has the answer of {call.callee}, who gave none"
    if call.outcome == OK and not call.callee:
        yield "has a result that is not its own"


def _late(
    call: Operation, invocations: list[Invocation], unread: list[Operation], excuses: Excuses
) -> Iterator[Violation]:
    """Report a call that ended too late. The time counts from when neither the callee nor a fault delayed it."""
    since = call.invoke
    until = excuses.end(call.session) if call.returned is None else call.returned
    for invocation in invocations:
        done = excuses.end(invocation.session) if invocation.answered is None else invocation.answered
        since = max(since, done)
        if invocation.answered is None and excuses.held(invocation.session) <= until:
            since = max(since, excuses.held(invocation.session))  # the callee may have stopped reading afterwards
    if not invocations:  # it may have gone to a callee that stopped reading, and ends when that one is disconnected
        held = [excuses.held(each.session) for each in unread if each.invoke < until]
        since = max([since, *(end for end in held if end <= until)])
    # A suspended node reads nothing, so it detects unresponsive clients later.
    patience_s = BOUND_S + excuses.disturbed_s(since, since + BOUND_S)
    limit = excuses.settled(since, excuses.faults, patience_s)
    is_sent = invocations or call.error == "wamp.error.canceled"
    if not is_sent or call.uri.startswith(REPEATABLE):  # it may wait for a failover that one of these faults began
        ends = [
            fault.end for fault in excuses.faults if fault.begin <= limit and fault.end + NOTICE_S + WAIT_S >= since
        ]
        limit = max([limit, *(excuses.settled(end + NOTICE_S, excuses.faults, WAIT_S + 1.0) for end in ends)])
    if until > limit and since != float("inf"):
        ended = "never" if call.returned is None else f"at {call.returned:.4f}"
        yield Violation(call.invoke, "P6", f"{_describe(call)} ended {ended}; it was due by {limit:.4f}")


def _describe(call: Operation) -> str:
    return f"call {call.number} of {call.client} ({call.session}) at {call.node} to {call.uri}"
