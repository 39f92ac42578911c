"""Facts reach the log in order, and their callbacks run once they are safe."""

from __future__ import annotations

import pytest

from tests.support.core import Log, Node
from wampha.routing.ports import Ports
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.routing.storage_settings.stores import Stores
from wampha.state.commands import Report
from wampha.state.session_updates import AnyFact, End, Kill

REALM = "realm1"


class Place:
    """A node with a separate `SessionUpdates`, whose proposals are never applied."""

    def __init__(self) -> None:
        self.node = Node(log=Log())
        self.node.ledger.reports_sessions = True
        self.node.ledger.hold = True
        node = self.node
        self.session_updates = SessionUpdates(
            Ports(
                ledger=node.ledger,
                outbox=node.outbox,
                clock=node.clock,
                work=node.work,
                ids=None,  # type: ignore[arg-type]
                limits=node.limits,
                counters=node.counters,
                node=node.local_node,
                stores=Stores(),
            ),
        )

    def proposed(self) -> list[tuple[AnyFact, ...]]:
        return [command.facts for command in self.node.ledger.proposed if isinstance(command, Report)]


@pytest.fixture
def place() -> Place:
    return Place()


def test_facts_of_one_iteration_or_during_a_pending_report_are_batched(place: Place) -> None:
    place.session_updates.report(End(1))
    place.session_updates.report(End(2))
    assert place.proposed() == []
    place.node.clock.advance(0)
    place.session_updates.report(End(3))
    place.session_updates.report(End(4))
    place.node.clock.advance(1)
    assert place.proposed() == [(End(1), End(2))]
    place.node.ledger.commit()
    place.session_updates.ticked()
    assert place.proposed() == [(End(1), End(2)), (End(3), End(4))]


def test_report_now_sends_at_once_and_includes_earlier_facts(place: Place) -> None:
    place.session_updates.report(End(1))
    place.session_updates.report_now(End(2), lambda _: None)
    assert place.proposed() == [(End(1), End(2))]
    place.node.clock.advance(0)
    assert place.proposed() == [(End(1), End(2))]


def test_facts_wait_while_reports_are_withheld(place: Place) -> None:
    with place.session_updates.withheld():
        place.session_updates.report(End(1))
        place.session_updates.after(lambda: None)
        assert place.proposed() == []
    place.session_updates.ticked()
    assert place.proposed() == [(End(1),)]


def test_reports_continue_after_an_error_while_withheld(place: Place) -> None:
    with pytest.raises(ZeroDivisionError), place.session_updates.withheld():
        raise ZeroDivisionError
    place.session_updates.report(End(1))
    place.node.clock.advance(0)
    assert place.proposed() == [(End(1),)]


def test_after_waits_only_for_earlier_facts(place: Place) -> None:
    done: list[str] = []
    place.session_updates.after(lambda: done.append("at once"))
    assert done == ["at once"]
    place.session_updates.report(End(1))
    place.session_updates.after(lambda: done.append("behind 1"))
    place.session_updates.report(End(2))
    assert done == ["at once"]
    place.node.ledger.commit()
    assert done == ["at once", "behind 1"]


def test_the_callback_runs_when_the_fact_is_safe_or_the_incarnation_ends(place: Place) -> None:
    ledger, told = place.node.ledger, list[tuple[int, ...] | None]()
    ledger.claim_at_once = False
    place.session_updates.report_now(End(1), told.append)
    ledger.commit()
    place.session_updates.notify_safe()
    assert told == []
    ledger._safe = ledger.applied
    place.session_updates.notify_safe()
    assert told == [()]
    place.session_updates.report_now(Kill(REALM, "", 0, 0, "wamp.close.normal", None), told.append)
    place.session_updates.reset()
    assert told == [(), None]
