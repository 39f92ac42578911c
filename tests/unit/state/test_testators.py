"""A due testament on an ordered topic stays beside its session's other ones until it is stored (protocol rule 587)."""

from __future__ import annotations

from wampha.messages.payload import Payload
from wampha.routing.meta.ordered_testaments import sealed
from wampha.state.apply_testaments import event_of
from wampha.state.session_table import Terms
from wampha.state.session_updates import Testament as Will
from wampha.state.testators import Testators as Table

SESSION = 7
FIRST, SECOND, THIRD = (sealed(Will(number, "a", Payload.of([], {}), {"retain": True}, {})) for number in (1, 2, 3))


def publications(testators: Table) -> list[int]:
    return [each.publication for testator in testators.by_session.values() for each in testator.testaments]


def test_an_unstored_testament_outlasts_a_withdrawal_and_the_death_of_its_node() -> None:
    testators = Table()
    testators.put(SESSION, "realm1", [SECOND])
    testators.keep_unstored(SESSION, "realm1", [FIRST])
    assert publications(testators) == [1, 2]
    testators.put(SESSION, "realm1", [THIRD])
    assert publications(testators) == [1, 3]
    testators.remove([SESSION])
    assert publications(testators) == [1]
    testators.keep_unstored(SESSION, "realm1", [THIRD])

    testators.on_stored(event_of(SECOND, SESSION, Terms()))
    assert publications(testators) == [1, 3]
    testators.on_stored(event_of(FIRST, SESSION, Terms()))
    assert publications(testators) == [3]
    testators.on_stored(event_of(THIRD, SESSION, Terms()))
    assert not testators
    assert not testators.unstored
