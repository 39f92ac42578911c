"""A node's stages, and their effect on clients (protocol rules 2, 4, 5)."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.support.core import FakeClock
from wampha.base.metrics import Counters
from wampha.node.lifecycle import NEW_CLIENTS_WAIT_S, WARNING_INTERVAL_S, Lifecycle
from wampha.observe.status.recent_events import RecentEvents
from wampha.state.changes import LeaderChanged, NodeGone, NodeUp
from wampha.state.commands import Incarnation


class FakeNode:
    """A voter in a cluster of three. It fakes all collaborators of its `Lifecycle` and records their calls."""

    def __init__(self, voters: tuple[str, ...] = ("a", "b", "c")) -> None:
        self.calls: list[str] = []
        self.linked: set[str] = set()
        self.refusal: str | None = None
        self.fault: str | None = None
        self.is_serving = self.recovering = self.open_to_clients = self.rejecting = False
        self.storing = True
        self.clock = FakeClock()
        self.counters = Counters()
        self.recent_events = RecentEvents(FakeClock())
        self.status: Any = lambda: {"voters": voters}
        self.incarnation = Incarnation("a", 2)
        self.tables = SimpleNamespace(up={self.incarnation: 9})
        self.lifecycle = Lifecycle(
            name="a",
            links=cast(
                Any,
                SimpleNamespace(
                    connected=lambda: self.linked,
                    refusal=lambda: self.refusal,
                    status=lambda: {"b": {"fault": None}, "c": {"fault": self.fault}},
                ),
            )
            if voters
            else None,
            forwarder_wait=cast(Any, SimpleNamespace(stop=lambda: None)),
            ledger=cast(Any, self),
            lease_gate=cast(Any, self),
            listeners=cast(Any, self),
            router=cast(Any, self),
            extensions=cast(Any, SimpleNamespace(on_fenced=lambda: None, on_clustered=lambda: None)),
            recent_events=self.recent_events,
            counters=self.counters,
            clock=self.clock,
        )

    def sessions(self) -> int:
        return 7

    def refuse_new_clients(self) -> None:
        self.calls.append("new clients refused")

    def serving(self) -> bool:
        return self.is_serving

    def changed(self, serving: bool) -> None:
        self.calls.append(f"gate {'opens' if serving else 'closes'}")

    def open(self) -> None:
        self.open_to_clients = True
        self.calls.append("listeners open")

    def refuse_opening(self) -> None:
        self.calls.append("listeners refuse")

    def close(self) -> None:
        self.open_to_clients = False
        self.calls.append("listeners close")

    def serve(self, serving: bool) -> list[str]:
        self.is_serving = serving
        self.lifecycle.serving_changed(serving)
        calls, self.calls = self.calls, []
        return calls

    def events(self) -> list[str]:
        return [event["kind"] for event in self.recent_events.events()]


@pytest.fixture
def node() -> FakeNode:
    return FakeNode()


def test_clients_are_admitted_only_while_the_node_serves(node: FakeNode) -> None:
    assert not node.lifecycle.ready
    assert node.serve(True) == ["gate opens", "listeners open"]
    assert node.lifecycle.ready
    assert node.lifecycle.condition() == "serving 7 session(s)"
    assert node.serve(False) == ["gate closes"]
    assert not node.lifecycle.ready
    assert node.serve(True) == ["gate opens", "listeners open"]


def test_new_clients_wait_briefly_for_a_lease_and_are_then_refused(node: FakeNode) -> None:
    node.serve(True)
    node.serve(False)
    node.clock.advance(NEW_CLIENTS_WAIT_S - 0.1)
    assert node.calls == [] and not node.rejecting
    node.clock.advance(0.2)
    assert node.calls == ["listeners refuse", "new clients refused"] and node.rejecting
    node.serve(True)
    assert not node.rejecting


@pytest.mark.parametrize("end", ["serves", "fenced", "stopped"])
def test_the_refusal_timer_is_cancelled_when_the_suspension_ends(node: FakeNode, end: str) -> None:
    node.serve(True)
    node.serve(False)
    if end == "serves":
        node.serve(True)
    elif end == "fenced":
        node.lifecycle.fenced("it was cut off")
    else:
        node.lifecycle.on_stop_requested()
    assert node.clock.pending() == 0


def test_a_recovering_voter_serves_but_is_not_ready(node: FakeNode) -> None:
    node.serve(True)
    node.recovering = True
    assert not node.lifecycle.ready


def test_rule_4_a_fenced_node_admits_no_client_until_it_serves_again(node: FakeNode) -> None:
    node.serve(True)
    node.serve(False)
    node.lifecycle.fenced("it was cut off")
    assert node.calls == ["listeners close"]
    assert node.lifecycle.stage.value == "joining"
    assert node.serve(True)[-1] == "listeners open"


def test_a_stopping_node_does_not_reopen_its_listeners(node: FakeNode) -> None:
    node.serve(True)
    node.lifecycle.on_stop_requested()
    assert node.lifecycle.stage.value == "draining"
    assert repr(node.lifecycle) == "<Lifecycle a draining>"
    assert not node.lifecycle.ready
    assert "listeners open" not in node.serve(True)
    node.lifecycle.on_drained()
    assert node.lifecycle.stage.value == "leaving"
    node.serve(False)
    assert node.lifecycle.condition() == "leaving 7 session(s)"


def test_the_node_reports_why_it_does_not_serve(node: FakeNode) -> None:
    assert node.lifecycle.waits_for() == "no link to b, c"
    node.refusal = "is refused by b: the secrets differ"
    assert node.lifecycle.waits_for() == "no link to b, c; it is refused by b: the secrets differ"
    node.linked = {"b", "c"}
    assert node.lifecycle.condition() == "joining: this node knows of no leader yet"
    node.fault = "the control link to c connects, but broke 3 times in a row"
    assert node.lifecycle.waits_for() == node.fault
    assert FakeNode(voters=()).lifecycle.waits_for() is None
    assert FakeNode(voters=()).lifecycle.condition() == "joining: it is starting"


def test_a_node_that_is_too_old_for_the_log_reports_that_first(node: FakeNode) -> None:
    node.status = lambda: {"voters": ("a", "b"), "founding": "it waits for b", "refused": "It is too old."}
    assert node.lifecycle.waits_for() == "It is too old. Install the release that the other nodes run."


def test_the_warning_repeats_until_the_node_stops(node: FakeNode) -> None:
    node.lifecycle.start()
    node.clock.advance(3 * WARNING_INTERVAL_S)
    assert node.clock.pending() == 1
    node.lifecycle.on_stop_requested()
    assert node.clock.pending() == 0


def test_a_restarted_node_records_nothing_from_before_it_joined(node: FakeNode) -> None:
    node.status = lambda: {"leading": False, "term": 2}
    for term, name in enumerate("ab", 1):
        node.lifecycle.leader_changed(LeaderChanged(term, name))
        node.lifecycle.member_changed(NodeUp(Incarnation(name, 1)))
    node.lifecycle.member_changed(NodeGone(Incarnation("a", 1), "down"))
    assert node.events() == [] and node.counters["raft_leader_changes"] == 1
    node.lifecycle.member_changed(NodeUp(node.incarnation))
    node.lifecycle.member_changed(NodeGone(Incarnation("b", 1), "down"))
    assert node.events() == ["up", "gone"]


def test_a_node_that_was_declared_dead_records_nothing_that_it_missed(node: FakeNode) -> None:
    node.serve(True)
    node.tables.up.clear()
    node.lifecycle.leader_changed(LeaderChanged(2, "b"))
    node.lifecycle.member_changed(NodeGone(node.incarnation, "down"))
    assert node.events() == ["stage"]


def test_the_winner_records_the_first_election(node: FakeNode) -> None:
    node.status = lambda: {"leading": True, "term": 2}
    for term in (1, 2):
        node.lifecycle.leader_changed(LeaderChanged(term, "a"))
    assert [event["term"] for event in node.recent_events.events()] == [2]


def test_leader_and_member_changes_are_recorded(node: FakeNode) -> None:
    node.serve(True)
    node.lifecycle.leader_changed(LeaderChanged(3, "b"))
    node.lifecycle.member_changed(NodeUp(Incarnation("b", 1)))
    node.lifecycle.member_changed(NodeGone(Incarnation("b", 1), "down"))
    assert node.events() == ["stage", "leader", "up", "gone"]
    assert node.counters["raft_leader_changes"] == 1
