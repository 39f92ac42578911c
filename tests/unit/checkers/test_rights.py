"""The checkers of reloads, drains and rate limits each find their own fault, and nothing else."""

from __future__ import annotations

import math
from collections.abc import Callable

import pytest

from tests.checkers.history import (
    ERROR,
    GOODBYE,
    KILLED,
    LOST,
    NO_SUCH_ROLE,
    SENT_AWAY,
    Ending,
    Reload,
    Revocation,
)
from tests.checkers.pace import PACES
from tests.checkers.rights import NOT_AUTHORIZED, denies
from tests.unit.checkers.story import ALICE, BOB, CAROL, Story

DENIED = (("subscribe", "t"),)


def reloaded(*, denied: tuple[tuple[str, str], ...] = DENIED, end: float = 3.1, node: str = "n1") -> Story:
    """Build a history in which Alice subscribes and gets an event, and a reload then revokes `denied`."""
    story = Story()
    story.subscribe(ALICE, 1.0)
    story.publish(BOB, 2.0, ALICE)
    story.history.add(Reload(node, 3.0, end, denied))
    return story


def taken(story: Story, at: float, op: str = "subscribe", uri: str = "t") -> None:
    story.history.add(Revocation("c1", ALICE, "n1", at, op, uri))


@pytest.mark.parametrize(("end", "found"), [(3.1, ["rights"]), (math.inf, [])])
def test_an_event_that_was_published_after_a_reload_was_answered(end: float, found: list[str]) -> None:
    story = reloaded(end=end)
    story.publish(BOB, 4.0, ALICE)
    assert story.found() == found


def test_what_is_taken_away_is_not_missed_and_comes_no_more() -> None:
    story = reloaded()
    taken(story, 3.2)
    story.publish(BOB, 4.0)
    assert story.found() == []
    story.event(ALICE, 3.3, story.publish(BOB, 3.05))
    assert "P2" in story.found()


def test_a_reload_of_another_node_changes_nothing_here() -> None:
    story = reloaded(node="n2")
    story.publish(BOB, 4.0, ALICE)
    assert story.found() == []
    taken(story, 5.0)
    assert story.found() == ["rights"]


def test_another_reload_brings_it_back() -> None:
    story = reloaded()
    taken(story, 3.2)
    story.history.add(Reload("n1", 5.0, 5.1))
    story.subscribe(ALICE, 6.0)
    story.publish(BOB, 7.0, ALICE)
    assert story.found() == []
    story.op(ALICE, "subscribe", 8.0, uri="t", outcome=ERROR, error=NOT_AUTHORIZED)
    assert story.found() == ["rights"]


@pytest.mark.parametrize(
    "act",
    [
        lambda story: story.subscribe(ALICE, 4.0),
        lambda story: story.publish(ALICE, 4.0),
        lambda story: story.register(ALICE, 4.0),
        lambda story: story.op(ALICE, "call", 4.0, uri="p", number=1, answers=1, callee=BOB),
    ],
)
def test_a_request_that_is_forbidden_and_succeeds(act: Callable[[Story], object]) -> None:
    story = reloaded(denied=(("subscribe", "t"), ("publish", "t"), ("register", "p"), ("call", "p")))
    act(story)
    assert "rights" in story.found()


def test_who_may_not_register_any_more_is_not_called_and_another_may_have_it() -> None:
    story = Story()
    story.register(ALICE, 1.0)
    story.history.add(Reload("n1", 3.0, 3.1, (("register", "p"),)))
    story.register(BOB, 4.0)
    story.call(CAROL, 5.0, BOB)
    assert story.found() == []
    story.call(CAROL, 6.0, ALICE)
    assert "rights" in story.found()


@pytest.mark.parametrize(("roles", "found"), [(("guest",), []), ((), ["rights"])])
def test_who_has_lost_its_role_had_one_that_is_gone(roles: tuple[str, ...], found: list[str]) -> None:
    story = reloaded(denied=())
    story.history.operations[0].role = "guest"
    story.history.reloads[0].roles = roles
    story.publish(BOB, 3.01, takes=0.02)
    story.history.add(Ending("c1", ALICE, "n1", 3.2, GOODBYE, NO_SUCH_ROLE))
    assert story.found() == found


@pytest.mark.parametrize(
    ("acknowledge", "removed_at", "found"), [(False, 2.2, []), (True, 2.2, ["P2/P5"]), (False, 2.6, ["P2/P5"])]
)
def test_a_waiting_publication_may_be_refused_when_its_role_is_removed(
    acknowledge: bool, removed_at: float, found: list[str]
) -> None:
    story = Story()
    story.history.operations[1].role = "guest"
    story.subscribe(ALICE, 1.0)
    story.op(BOB, "publish", 2.0, takes=0.5 if acknowledge else 0.0, uri="t", number=1, acknowledge=acknowledge)
    story.subscribe(BOB, 2.0, "other", takes=0.5)  # its answer shows that the publication was handled
    story.history.add(Reload("n2", removed_at, 2.7, roles=("guest",)))
    story.history.add(Ending("c2", BOB, "n2", 2.7, GOODBYE, NO_SUCH_ROLE))
    assert story.found() == found


@pytest.mark.parametrize(
    ("received", "found"),
    [
        ({ALICE: [1], CAROL: [1]}, []),
        ({ALICE: [1, 2], CAROL: [1]}, ["P2/P5"]),  # it was not refused
        ({ALICE: [2], CAROL: [2]}, ["P2/P5"]),  # the role still existed for the later one
    ],
)
def test_a_removed_role_excuses_only_the_last_publications(received: dict[int, list[int]], found: list[str]) -> None:
    story = Story()
    story.history.operations[1].role = "guest"
    for subscriber in received:
        story.subscribe(subscriber, 1.0)
    for number in (1, 2):
        publish = story.op(BOB, "publish", 2.0, takes=0.0, uri="t", number=number)
        for subscriber, numbers in received.items():
            if number in numbers:
                story.event(subscriber, 2.1, publish)
    story.subscribe(BOB, 2.0, "other", takes=0.5)
    story.history.add(Reload("n2", 2.2, 2.7, roles=("guest",)))
    story.history.add(Ending("c2", BOB, "n2", 2.7, GOODBYE, NO_SUCH_ROLE))
    assert story.found() == found


@pytest.mark.parametrize(
    ("match", "pattern", "denied"),
    [
        ("exact", "t.a", True),
        ("exact", "t", False),
        ("prefix", "t.", True),
        ("prefix", "t.b", False),
        ("wildcard", "t..x", True),
        ("wildcard", "t.b.x", False),
        ("wildcard", ".ab", True),
        ("wildcard", "t", False),
    ],
)
def test_a_pattern_is_denied_as_soon_as_a_part_of_it_is(match: str, pattern: str, denied: bool) -> None:
    reload = Reload("n1", 0.0, 0.0, (("subscribe", "t.a"),))
    assert denies(reload, "subscribe", match, pattern) == denied
    assert not denies(reload, "publish", match, pattern)


# ---- nodes that are drained


def drained(cause: str, reason: str, *, node: str = "n1") -> Story:
    story = reloaded(denied=())
    story.fault("leave", 5.0, 8.0, nodes=(node,))
    story.history.add(Ending("c1", ALICE, "n1", 5.5, cause, reason))
    return story


@pytest.mark.parametrize(
    ("cause", "reason", "node", "found"),
    [
        (GOODBYE, SENT_AWAY, "n1", []),
        (GOODBYE, KILLED, "n1", []),
        (GOODBYE, "wamp.error.other", "n1", ["P7"]),
        (LOST, "", "n1", ["P7"]),
        (GOODBYE, SENT_AWAY, "n2", ["P7"]),
    ],
)
def test_who_is_drained_is_told_so_and_nobody_else_is(cause: str, reason: str, node: str, found: list[str]) -> None:
    assert drained(cause, reason, node=node).found() == found


def test_other_faults_may_have_cost_the_session() -> None:
    story = drained(LOST, "")
    story.fault("cut", 4.0, 6.0, clients=("c1",))
    assert story.found() == []
    story = drained(GOODBYE, SENT_AWAY, node="n2")
    story.fault("leave", 5.2, 8.0, nodes=("n3",))  # no majority is left
    assert story.found() == []


@pytest.mark.parametrize(("first_piece_ends", "found"), [(8.0, []), (7.0, ["P1"])])
def test_a_callee_may_lose_its_procedure_from_the_start_of_a_long_drain(
    first_piece_ends: float, found: list[str]
) -> None:
    story = Story()
    story.register(ALICE, 1.0)
    story.fault("leave", 5.0, first_piece_ends, nodes=("n1",))
    story.fault("leave", 8.0, 31.0, nodes=("n1",))
    story.register(BOB, 6.0)
    story.history.add(Ending("c1", ALICE, "n1", 30.0, GOODBYE, SENT_AWAY))
    assert story.found() == found


@pytest.mark.parametrize(("callee", "found"), [(BOB, []), (ALICE, ["P1"])])
def test_a_long_drain_excuses_no_second_owner(callee: int, found: list[str]) -> None:
    story = Story()
    story.register(ALICE, 1.0)
    story.fault("leave", 5.0, 8.0, nodes=("n1",))
    story.fault("leave", 8.0, 31.0, nodes=("n1",))
    story.register(BOB, 6.0)
    story.call(CAROL, 7.0, callee)
    story.history.add(Ending("c1", ALICE, "n1", 30.0, GOODBYE, SENT_AWAY))
    assert story.found() == found


def test_what_a_drained_node_has_acknowledged_reaches_the_others() -> None:
    for kind, found in (("leave", ["P2/P5"]), ("kill", [])):
        story = Story()
        story.subscribe(ALICE, 1.0)
        story.publish(BOB, 5.1)
        story.fault(kind, 5.0, 8.0, nodes=("n2",))
        story.history.add(Ending("c2", BOB, "n2", 5.5, GOODBYE, SENT_AWAY))
        assert story.found() == found


# ---- rate-limited clients


@pytest.mark.parametrize(("spacing", "found"), [(1.0, []), (0.5, ["P10"])])
def test_nobody_is_heard_faster_than_its_role_may_send(spacing: float, found: list[str]) -> None:
    pace = PACES["hasty"]
    story = Story()
    story.history.operations[1].role = "hasty"
    for number in range(40):
        answered = max(0.0, number - pace.burst + 1) / pace.per_s * spacing
        story.publish(BOB, 5.0, takes=answered + 0.001)
    assert story.found() == found
