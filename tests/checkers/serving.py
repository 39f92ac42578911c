"""Check which nodes may serve and which sessions may end (P7), that ids agree (P9), and that limits hold (P10)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tests.checkers.delivery import interests
from tests.checkers.excuses import BLAME_S, RECOVERY_S, Excuses
from tests.checkers.history import GOODBYE, KILLED, LOST, NO_SUCH_ROLE, OK, SENT_AWAY, Ending, Fault, History, Violation

MINORITY_S = 1.7  # F / (1 - rho), one ping and a tick
STEADY_S = 8.0  # a session that survives this long did not belong to a dead incarnation


def check_minority(history: History) -> Iterator[Violation]:
    """Check that a node in a minority answers no request that was sent after its lease must have expired (P7)."""
    for fault in history.faults:
        if fault.kind != "isolate":
            continue
        for operation in history.operations:
            if (
                operation.node in fault.nodes
                and operation.invoke > fault.begin + MINORITY_S
                and operation.returned is not None
                and operation.returned < fault.end
                and operation.outcome == OK
                and (operation.op != "publish" or operation.acknowledge)
            ):
                sentence = f"{operation.node} has no majority since {fault.begin:.4f}, and answered {operation.op}"
                yield Violation(operation.invoke, "P7", f"{sentence} of {operation.client}")


def check_sessions(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check that no session is interrupted without a fault. Another node's clean shutdown is not a fault."""
    for ending in history.endings:
        if ending.reason in (KILLED, NO_SUCH_ROLE):  # ended by another client, or by a reload (see `rights.py`)
            continue
        over = excuses.over(ending.session)
        if excuses.involuntary(ending.session) and not _explained(ending, over, excuses):
            sentence = f"the session of {ending.client} at {ending.node} was interrupted ({ending.cause})"
            yield Violation(ending.time, "P7", f"{sentence} without any fault")


def _explained(ending: Ending, over: float, excuses: Excuses) -> bool:
    near = [fault for fault in excuses.faults if fault.begin <= over and fault.end >= over - BLAME_S]
    if any(fault.kind != "leave" or ending.node in fault.nodes for fault in near):
        return True
    return any(_together(one, two) for one in near for two in near if one.nodes != two.nodes)


def _together(one: Fault, two: Fault) -> bool:
    """Return True if a second node was down before the first one could vote again."""
    return one.begin <= two.end + RECOVERY_S and two.begin <= one.end + RECOVERY_S


def check_farewells(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check that a node in a clean shutdown asks its clients to reconnect elsewhere, instead of dropping them."""
    for leave in (fault for fault in excuses.faults if fault.kind == "leave"):
        for ending in history.endings:
            if ending.node not in leave.nodes or not leave.begin <= ending.time <= leave.end:
                continue
            told = ending.reason in (SENT_AWAY, KILLED, NO_SUCH_ROLE)
            if ending.cause in (GOODBYE, LOST) and not told and not _disturbed(ending, excuses):
                how = ending.reason or "without a word"
                sentence = f"{ending.client} was sent away by {ending.node}, which stops, {how}"
                yield Violation(ending.time, "P7", sentence)


def _disturbed(ending: Ending, excuses: Excuses) -> bool:
    """Return True if a fault other than a clean shutdown affected the client or any node."""
    begin = ending.time - BLAME_S
    near = [fault for fault in excuses.faults if fault.begin <= ending.time and fault.end >= begin]
    return any(
        fault.kind != "leave" and (fault.nodes or fault.links or ending.client in fault.clients) for fault in near
    )


def check_ids(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check that sessions with the same subscription at the same time have the same subscription id (P9)."""
    held = defaultdict(list)
    for interest in interests(history):
        end = min(interest.end, excuses.end(interest.session) - STEADY_S)
        if end > interest.begin:
            held[interest.match, interest.topic].append((interest.begin, end, interest))
    for several in held.values():
        several.sort(key=lambda item: item[0])
        for place, (_, end, one) in enumerate(several):
            for begin, other_end, other in several[place + 1 :]:
                if begin >= end:
                    break
                shaken = excuses.touching(one.node, other.node)
                unsure = any(each.begin < min(end, other_end) + STEADY_S and each.end > one.begin for each in shaken)
                if one.id != other.id and not unsure:
                    sentence = f"{one.match} {one.topic} is {one.id} at {one.node} and {other.id} at {other.node}"
                    yield Violation(begin, "P9", sentence)


def check_bounds(history: History) -> Iterator[Violation]:
    """Check that no measured quantity exceeds its limit (P10)."""
    for sample in history.samples:
        if sample.value > sample.bound:
            sentence = f"{sample.node}: {sample.what} was {sample.value:g}, the bound is {sample.bound:g}"
            yield Violation(sample.time, "P10", sentence)
