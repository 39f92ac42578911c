"""Each checker finds its fault in a constructed history, and accepts the same history without the fault."""

from __future__ import annotations

import math
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.checkers.delivery import check_invocation_order
from tests.checkers.every import check
from tests.checkers.excuses import RECOVERY_S
from tests.checkers.history import (
    ERROR,
    GOODBYE,
    LEFT,
    LOST,
    OK,
    UNKNOWN,
    VANISHED,
    Founding,
    History,
    Operation,
    Sample,
)
from tests.unit.checkers.story import ALICE, BOB, CAROL, Story

EXISTS, MISSING = "wamp.error.procedure_already_exists", "wamp.error.no_such_procedure"


# ---- P1


def owned_by_alice() -> Story:
    story = Story()
    story.register(ALICE, 1.0)
    return story


def test_p1_two_owners_at_once() -> None:
    story = owned_by_alice()
    story.register(BOB, 2.0, outcome=ERROR, error=EXISTS)
    assert story.found() == []
    story.register(BOB, 3.0)
    assert story.found() == ["P1"]


def test_p1_an_owner_that_left_may_be_followed() -> None:
    story = owned_by_alice()
    story.ended(ALICE, 2.0, LEFT)
    story.register(BOB, 3.0)
    assert story.found() == []


def test_p1_an_owner_whose_node_was_killed_may_be_followed_and_no_other() -> None:
    story = owned_by_alice()
    story.fault("kill", 2.0, 3.0, nodes=("n1",))
    story.ended(ALICE, 2.1, LOST)
    story.register(BOB, 4.0)
    story.call(CAROL, 5.0, BOB)
    assert story.found() == []
    story.register(CAROL, 6.0)
    assert story.found() == ["P1"]


def test_p1_a_call_to_a_stale_owner() -> None:
    story = owned_by_alice()
    story.fault("stop", 2.0, 9.0, nodes=("n1",))
    story.register(BOB, 8.0)
    story.ended(ALICE, 9.5, GOODBYE)
    assert story.found() == []
    story.call(CAROL, 8.5, ALICE)
    assert story.found() == ["P1"]


def followed_before_her_end(founded_at: float, ends_at: float = 6.0) -> Story:
    """Let Bob take Alice's procedure before her node, which has no fault, disconnects her."""
    story = owned_by_alice()
    story.fault("kill", 2.0, 3.0, nodes=("v1",))
    story.fault("kill", 2.0, 3.0, nodes=("v2",))
    story.history.add(Founding(founded_at))
    story.register(BOB, 5.0)
    story.ended(ALICE, ends_at, LOST)
    return story


@pytest.mark.parametrize(("founded_at", "found"), [(0.5, ["P1"]), (4.0, []), (5.5, ["P1"])])
def test_p1_a_new_cluster_ends_only_the_earlier_owners(founded_at: float, found: list[str]) -> None:
    assert followed_before_her_end(founded_at).found() == found


def test_p1_an_owner_that_long_outlives_its_cluster() -> None:
    assert "P1" in followed_before_her_end(founded_at=4.0, ends_at=100.0).found()


def test_p1_a_call_to_the_owner_of_a_replaced_cluster() -> None:
    story = followed_before_her_end(founded_at=4.0)
    story.call(CAROL, 5.5, ALICE)
    assert story.found() == ["P1"]


def test_p1_who_leaves_a_stopped_node_may_have_been_followed_before() -> None:
    for end, found in ((20.0, []), (3.0, ["P1"])):
        story = owned_by_alice()
        story.fault("stop", 2.0, end, nodes=("n1",))
        story.register(BOB, 8.0)
        story.ended(ALICE, 9.5, VANISHED)
        assert story.found() == found


def test_p1_and_p2_a_call_that_misses_its_owner() -> None:
    story = owned_by_alice()
    story.call(BOB, 0.9, outcome=ERROR, error=MISSING)
    story.call(BOB, 1.05, outcome=ERROR, error=MISSING)  # REGISTER is under way
    assert story.found() == []
    story.call(BOB, 2.0, outcome=ERROR, error=MISSING)
    assert story.found() == ["P1"]


def test_p1_refused_although_nobody_was_the_owner() -> None:
    story = Story()
    story.register(BOB, 1.0, outcome=ERROR, error=EXISTS)
    assert story.found() == ["P1"]


def test_p1_refused_because_of_a_rival_that_was_refused_as_well() -> None:
    story = Story()
    story.register(ALICE, 1.0, takes=2.0, outcome=ERROR, error="wamp.error.unavailable")
    story.register(BOB, 1.5, outcome=ERROR, error=EXISTS)
    assert story.found() == []


def test_p1_a_register_of_unknown_outcome_may_have_taken_effect_or_not() -> None:
    story = Story()
    story.register(ALICE, 1.0, takes=None, outcome=UNKNOWN)
    story.register(BOB, 2.0, outcome=ERROR, error=EXISTS)
    assert story.found() == []
    story = Story()
    story.register(ALICE, 1.0, takes=None, outcome=UNKNOWN)
    story.register(BOB, 2.0)
    assert story.found() == []


def test_p1_unregistered_means_that_another_may_register() -> None:
    story = owned_by_alice()
    story.op(ALICE, "unregister", 2.0, uri="p", takes=1.0)
    story.call(CAROL, 2.5, outcome=ERROR, error=MISSING)
    story.register(BOB, 3.5)
    assert story.found() == []
    story.register(CAROL, 4.0, outcome=ERROR, error=EXISTS)
    story.op(BOB, "unregister", 5.0, uri="p")
    story.register(CAROL, 6.0, outcome=ERROR, error=EXISTS)
    assert story.found() == ["P1"]


def test_p1_long_histories_with_many_unknown_outcomes_are_decided() -> None:
    story = Story()
    for turn in range(60):
        at = 1.0 + turn
        story.register(ALICE, at, takes=None, outcome=UNKNOWN)
        story.register(BOB, at + 0.1, takes=None, outcome=UNKNOWN)
        story.call(CAROL, at + 0.2, ALICE if turn % 2 else BOB)
    assert story.found() == []


# ---- P2 and P5


def subscribed() -> Story:
    story = Story()
    story.subscribe(ALICE, 1.0)
    story.publish(BOB, 2.0, ALICE)
    return story


def test_p2_an_event_that_never_came() -> None:
    story = subscribed()
    assert story.found() == []
    story.publish(BOB, 3.0)
    assert story.found() == ["P2/P5"]


@pytest.mark.parametrize(
    "tell",
    [
        lambda story: story.fault("kill", 2.9, 5.0, nodes=("n1",)),
        lambda story: story.fault("cut", 2.9, 5.0, clients=("c1",)),
    ],
)
def test_p2_a_fault_that_touches_the_subscriber_excuses_its_end(tell: Callable[[Story], None]) -> None:
    story = subscribed()
    story.publish(BOB, 3.0)
    tell(story)
    story.ended(ALICE, 5.5, LOST)
    assert story.found() == []


def test_p2_who_sends_nothing_hears_much_later_that_its_node_lost_its_power() -> None:
    for node, kind, found in (("n1", "power", []), ("n3", "power", ["P2/P5", "P7"]), ("n1", "stop", ["P2/P5", "P7"])):
        story = subscribed()
        story.fault(kind, 3.0, 3.5, nodes=(node,))
        story.publish(BOB, 3.2)
        story.publish(BOB, 20.0)
        story.ended(ALICE, 30.0, LOST)
        assert story.found() == found


def test_p2_a_fault_excuses_nobody_who_lives_on() -> None:
    story = subscribed()
    story.publish(BOB, 3.0)
    story.fault("stop", 2.9, 5.0, nodes=("n1",))
    assert story.found() == ["P2/P5"]


def test_p2_a_fault_elsewhere_excuses_nothing() -> None:
    story = subscribed()
    story.publish(BOB, 3.0)
    story.fault("kill", 2.9, math.inf, nodes=("n3",))
    story.fault("cut", 2.9, math.inf, links=(("n2", "n3"),))
    assert story.found() == ["P2/P5"]


def test_p5_a_gap_between_exactly_these_nodes_excuses_loss() -> None:
    story = subscribed()
    story.publish(BOB, 3.0)
    story.gap("n2", "n1", 5.0, 6.0)
    assert story.found() == []
    assert story.found(gaps_excuse=False) == ["P2/P5"]
    for source, target, begin in (("n2", "n3", 5.0), ("n2", "n1", 9.0)):
        story = subscribed()
        story.publish(BOB, 3.0)
        story.gap(source, target, begin, begin + 1.0)
        assert story.found() == ["P2/P5"]


def test_p5_a_lost_link_is_noticed_later_if_both_nodes_stood_still() -> None:
    for still, found in ((("n1", "n2"), []), (("n1",), ["P2/P5"]), (("n2",), ["P2/P5"])):
        story = subscribed()
        story.publish(BOB, 3.0)
        for node in still:
            story.fault("stop", 4.0, 7.0, nodes=(node,))
        story.gap("n2", "n1", 9.0, 10.0)
        assert story.found() == found


def test_p5_the_publisher_s_node_may_die_before_it_sends() -> None:
    for end, cause, found in ((12.0, LEFT, []), (6.0, GOODBYE, []), (6.0, LEFT, ["P2/P5"])):
        story = subscribed()
        story.publish(BOB, 3.0)
        story.fault("isolate", 2.9, end, nodes=("n2",), links=(("n2", "n1"), ("n1", "n2")))
        story.ended(BOB, end + 0.5, cause)
        assert story.found() == found


def test_p2_what_was_perhaps_never_handled_need_not_come() -> None:
    story = subscribed()
    story.publish(BOB, 3.0, takes=None, outcome=UNKNOWN)
    story.publish(CAROL, 3.0).acknowledge = False  # no evidence yet that a router received it
    assert story.found() == []
    story.call(CAROL, 3.5, outcome=ERROR, error=MISSING)  # this later call proves it
    assert story.found() == ["P2/P5"]


def test_p2_patterns_count_like_topics() -> None:
    for match, pattern in (("prefix", "a."), ("wildcard", "a..c"), ("exact", "a.b.c")):
        story = Story()
        story.subscribe(ALICE, 1.0, pattern, match=match)
        publish = story.publish(BOB, 2.0, topic="a.b.c")
        assert story.found() == ["P2/P5"]
        story.event(ALICE, 2.1, publish)
        assert story.found() == []
        story.event(ALICE, 2.2, story.publish(BOB, 2.1, topic="b.b.b"))
        assert story.found() == ["P2"]


def test_p2_events_outside_of_a_subscription() -> None:
    story = subscribed()
    story.op(ALICE, "unsubscribe", 3.0, uri="t", id=7)
    story.publish(BOB, 2.95, ALICE)  # it crossed UNSUBSCRIBE
    assert story.found() == []
    story.publish(BOB, 4.0, ALICE)
    assert story.found() == ["P2"]
    story = Story()
    story.subscribe(ALICE, 1.0, takes=2.0)
    story.publish(BOB, 2.0, ALICE)
    assert story.found() == ["P2"]  # an EVENT before SUBSCRIBED


# ---- P3 and P4


def test_p3_events_of_one_publisher_out_of_order() -> None:
    story = subscribed()
    first, second = story.publish(BOB, 3.0), story.publish(BOB, 4.0)
    story.event(ALICE, 4.5, second)
    story.event(ALICE, 4.6, first)
    assert story.found() == ["P3"]


def test_p3_two_subscriptions_may_show_one_publication_each() -> None:
    story = subscribed()
    story.subscribe(ALICE, 2.5, "", match="prefix", id=8)
    publish = story.publish(BOB, 3.0, ALICE)
    story.event(ALICE, 3.2, publish, subscription=8)
    assert story.found() == []


def test_p3_invocations_of_one_caller_out_of_order() -> None:
    story = owned_by_alice()
    first, second = story.call(BOB, 2.0, callee=0, outcome=UNKNOWN, takes=0.5, answers=0), story.call(BOB, 2.1, ALICE)
    first.callee, first.outcome, first.answers = ALICE, OK, 1
    story.invoked(ALICE, 2.3, first)
    assert second.number > first.number
    assert story.found() == ["P3"]


@pytest.mark.parametrize(("procedure", "left_at", "found"), [("r.a", 2.5, 0), ("r.a", 3.0, 1), ("p.a", 2.5, 1)])
def test_p3_a_repeatable_call_may_be_late_after_its_callee_left(procedure: str, left_at: float, found: int) -> None:
    story = Story()
    repeated = story.call(BOB, 2.0, CAROL)
    story.call(BOB, 2.3, ALICE)
    story.ended(CAROL, left_at, LEFT)
    story.invoked(ALICE, 2.6, repeated)
    story.history.invocations[-1].procedure = procedure
    assert len(list(check_invocation_order(story.history))) == found


@pytest.mark.parametrize(("former_callee", "found"), [("leave", 0), ("unregister", 0), ("dies", 1)])
def test_p3_only_a_call_whose_procedure_did_not_fail_over_passes_a_waiting_call(former_callee: str, found: int) -> None:
    story = Story()
    story.op(CAROL, "register", 1.0, uri="q", id=5)
    story.fault("kill", 1.5, 5.0, nodes=("n3",))
    if former_callee != "dies":
        story.op(CAROL, former_callee, 1.4, id=5)
    waiting = story.call(BOB, 2.0)
    story.op(ALICE, "register", 2.1, uri="q")
    story.call(BOB, 2.3, ALICE).uri = story.history.invocations[-1].procedure = "q"
    story.register(ALICE, 2.4)
    story.invoked(ALICE, 2.6, waiting)
    assert len(list(check_invocation_order(story.history))) == found


def test_p4_an_event_twice() -> None:
    story = subscribed()
    story.event(ALICE, 2.2, next(story.history.of("publish")))
    assert story.found() == ["P4"]


# ---- P6


@pytest.mark.parametrize(
    "spoil",
    [
        lambda story, call: setattr(call, "answers", 2),
        lambda story, call: story.invoked(ALICE, 2.2, call),  # a second INVOCATION
        lambda story, call: setattr(call, "error", "wamp.error.unavailable"),  # this error claims that nothing was sent
        lambda story, call: setattr(call, "callee", 77),  # a callee that was never invoked
        lambda story, call: setattr(call, "callee", 0),  # a result of another call
        lambda story, call: setattr(call, "returned", None),
        lambda story, call: setattr(call, "returned", 30.0),
    ],
)
def test_p6_a_call_that_does_not_end_once_and_in_time(spoil: Callable[[Story, Operation], None]) -> None:
    story = owned_by_alice()
    call = story.call(BOB, 2.0, ALICE)
    assert story.found() == []
    spoil(story, call)
    assert "P6" in story.found()


def test_p6_a_callee_may_take_its_time_and_faults_too() -> None:
    story = owned_by_alice()
    call = story.call(BOB, 2.0, ALICE, takes=40.0)
    story.history.invocations[-1].answered = 41.9
    assert story.found() == []
    story.history.invocations[-1].answered = 2.1
    assert story.found() == ["P6"]
    story.fault("stop", 3.0, call.returned - RECOVERY_S, nodes=("n3",))
    assert story.found() == []


def called_in_vain(held_until: float | None, returned: float, procedure: str = "p") -> list[str]:
    """Check a history in which Alice stops reading at 2.0 and is dropped at `held_until`.

    Bob's call ends at `returned`.
    """
    story = owned_by_alice()
    story.ended(ALICE, 2.0, VANISHED)
    story.history.endings[-1].held_until = held_until
    call = story.call(BOB, 3.0, outcome=ERROR, error="wamp.error.canceled")
    call.uri, call.returned = procedure, returned
    return story.found()


def test_p6_a_callee_that_does_not_read_keeps_its_callers_waiting_until_its_node_gives_it_up() -> None:
    assert called_in_vain(12.5, 12.6) == []
    assert called_in_vain(12.5, 13.1) == []  # within the limit, counted from her disconnect
    assert called_in_vain(12.5, 23.0) == ["P6"]
    assert called_in_vain(None, 13.1) == ["P6"]
    assert called_in_vain(14.0, 13.1) == ["P6"]  # the call ended before her disconnect
    assert called_in_vain(12.5, 13.1, procedure="q") == ["P6"]


def test_p6_a_callee_that_unregistered_keeps_nobody_waiting() -> None:
    story = owned_by_alice()
    story.op(ALICE, "unregister", 1.5, uri="p")
    story.ended(ALICE, 2.0, VANISHED)
    story.history.endings[-1].held_until = 12.5
    story.call(BOB, 3.0, takes=10.1, outcome=ERROR, error="wamp.error.canceled")
    assert story.found() == ["P6"]


def test_p6_time_in_which_a_node_may_have_read_nothing_proves_no_silence() -> None:
    for takes, found in ((11.9, []), (12.1, ["P6"])):
        story = owned_by_alice()
        story.ended(ALICE, 2.0, VANISHED)
        story.fault("cut", 3.5, 4.5, links=(("n2", "n1"),))
        story.fault("cut", 4.0, 5.5, links=(("n3", "n1"),))  # together two seconds
        story.call(BOB, 3.0, takes=takes, outcome=ERROR, error="wamp.error.canceled")
        assert story.found() == found


# ---- P7, P9, P10


def test_p7_a_minority_serves_no_longer_than_its_lease() -> None:
    story = subscribed()
    story.fault("isolate", 10.0, 20.0, nodes=("n2",), links=(("n2", "n1"), ("n1", "n2")))
    story.gap("n2", "n1", 12.0, 20.0)
    story.publish(BOB, 11.0)
    story.publish(BOB, 13.0, takes=8.0)  # held until the partition was over
    assert "P7" not in story.found()
    story.publish(BOB, 13.0)
    assert "P7" in story.found()


def test_p7_a_session_is_not_interrupted_without_a_fault() -> None:
    story = Story()
    story.ended(ALICE, 50.0, LOST)
    assert story.found() == ["P7"]
    story.fault("kill", 45.0, 46.0, nodes=("n2",))
    assert story.found() == []


def test_p9_ids_differ() -> None:
    story = subscribed()
    story.subscribe(CAROL, 5.0, id=7)
    assert "P9" not in story.found()
    story.subscribe(CAROL, 6.0, id=8)
    assert "P9" in story.found()


def test_p10_a_bound_was_passed() -> None:
    story = Story()
    story.history.add(Sample("n1", 5.0, "bytes", 10, 10))
    assert story.found() == []
    story.history.add(Sample("n1", 6.0, "bytes", 11, 10))
    assert story.found() == ["P10"]


# ---- the file


def test_a_history_survives_its_file(tmp_path: Path) -> None:
    story = subscribed()
    story.fault("cut", 2.9, math.inf, links=(("n2", "n3"),))
    story.gap("n2", "n1", 5.0, 6.0)
    story.call(CAROL, 3.0, ALICE)
    story.found()
    history = story.history
    history.write(tmp_path / "one")
    again = History.read([tmp_path / "one"])
    assert sorted(again.lines()) == sorted(history.lines())
    assert check(again) == check(history)


# ---- P1 of procedures with several callees


def shared_by_alice_and_bob(policy: str) -> Story:
    story = Story()
    story.register(ALICE, 1.0, policy=policy)
    story.register(BOB, 2.0, policy=policy)
    return story


def test_p1_several_callees_of_a_shared_procedure_are_no_two_owners() -> None:
    story = shared_by_alice_and_bob("random")
    story.call(CAROL, 3.0, ALICE)
    story.call(CAROL, 3.5, BOB)
    assert story.found() == []


@pytest.mark.parametrize(("policy", "right", "wrong"), [("first", ALICE, BOB), ("last", BOB, ALICE)])
def test_p1_the_first_and_the_last_are_called_and_no_other(policy: str, right: int, wrong: int) -> None:
    story = shared_by_alice_and_bob(policy)
    story.call(CAROL, 3.0, right)
    assert story.found() == []
    story.call(CAROL, 4.0, wrong)
    assert story.found() == ["P1"]


def test_p1_another_may_be_called_while_the_first_one_s_node_stands_still() -> None:
    story = shared_by_alice_and_bob("first")
    story.fault("stop", 2.5, 3.5, nodes=("n1",))
    story.call(CAROL, 3.0, BOB)
    assert story.found() == []


def test_p1_another_may_be_called_while_two_other_nodes_are_gone() -> None:
    story = shared_by_alice_and_bob("first")
    for node in ("n8", "n9"):
        story.fault("kill", 2.5, 2.9, nodes=(node,))
    story.call(CAROL, 3.0, BOB)
    assert story.found() == []


def test_p1_another_gets_a_call_that_later_ones_to_the_first_have_overtaken() -> None:
    story = shared_by_alice_and_bob("first")
    late = story.call(CAROL, 3.0, returned=4.0, callee=0)
    story.call(CAROL, 3.1, ALICE)
    story.invoked(BOB, 3.5, late)
    late.callee = BOB
    assert story.found() == []


def test_p1_who_is_no_callee_is_not_called() -> None:
    story = shared_by_alice_and_bob("roundrobin")
    story.op(ALICE, "unregister", 3.0, uri="p")
    story.call(CAROL, 3.0, ALICE)  # under way
    assert story.found() == []
    story.call(CAROL, 4.0, ALICE)
    assert story.found() == ["P1"]


def test_p1_a_call_that_misses_all_callees() -> None:
    story = shared_by_alice_and_bob("roundrobin")
    story.op(ALICE, "unregister", 3.0, uri="p")
    story.call(CAROL, 4.0, outcome=ERROR, error=MISSING)
    assert story.found() == ["P1"]
