"""The checker of pipelines reports a message that overtakes its session's change, except in the two accepted cases."""

from __future__ import annotations

import pytest

from tests.chaos.pipelines import check_pipelines
from tests.checkers.history import ERROR, OK, Event, Fault, History, Invocation, Operation

pytestmark = pytest.mark.needs_no_hosts

SESSION = 1
URI = "test.uri"
CHANGES = ("subscribe", "unsubscribe", "register", "unregister")


def pipeline(change: str, *, in_order: bool, took_s: float = 0.01) -> History:
    """Return the history of a change, and of the PUBLISH or CALL behind it."""
    history, end = History(), 10.0 + took_s
    comes_back = in_order != change.startswith("un")
    use = Operation("x", SESSION, "a", "publish", 10.0, end, OK, uri=URI, number=1)
    history.operations += [Operation("x", SESSION, "a", change, 10.0, end, OK, uri=URI), use]
    if change.endswith("register"):
        use.op = "call"
        if comes_back:
            history.add(Invocation("x", SESSION, "a", end, 7, 1, SESSION, 1, URI))
        else:
            use.outcome, use.error = ERROR, "wamp.error.no_such_procedure"
    elif comes_back:
        history.add(Event("x", SESSION, "a", end, 7, 1, SESSION, 1, URI))
    return history


@pytest.mark.parametrize("change", CHANGES)
def test_a_message_may_overtake_only_after_its_wait_expired(change: str) -> None:
    assert not list(check_pipelines(pipeline(change, in_order=True)))
    assert not list(check_pipelines(pipeline(change, in_order=False, took_s=1.0)))
    (violation,) = check_pipelines(pipeline(change, in_order=False))
    assert f"overtook its {change} of {URI}" in violation.sentence


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("has_fault", [False, True])
@pytest.mark.parametrize("has_rival", [False, True])
def test_a_fault_excuses_only_a_register_of_another_sessions_procedure(
    change: str, has_fault: bool, has_rival: bool
) -> None:
    history = pipeline(change, in_order=False)
    if has_fault:
        history.add(Fault("kill", 9.5, 12.0, nodes=("b",)))
    if has_rival:
        history.add(Operation("y", 2, "b", "register", 1.0, 1.1, OK, uri=URI))
    is_excused = change == "register" and has_fault and has_rival
    assert len(list(check_pipelines(history))) == (0 if is_excused else 1)
