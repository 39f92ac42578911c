"""A slow log and the death of large nodes must not stop the cluster."""

from __future__ import annotations

from itertools import pairwise
from typing import Any

import pytest

from tests.simulation.scenes import a_cluster, logged
from wampha.ledger.frames import Answer, Raft, decode
from wampha.state import machine
from wampha.state.changes import NodeGone
from wampha.state.commands import AddRoute, Leave, Outcome, Report


def test_rule_32_a_proposal_in_the_log_of_a_live_leader_is_not_repeated() -> None:
    world = a_cluster(voters=5)  # with three, followers would need no answer to commit (rule 46)
    host, outcomes = world.followers[0], list[Outcome]()

    def is_no_answer(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        return not (isinstance(frame, Raft) and isinstance(frame.body, Answer))

    world.network.filter = is_no_answer  # the leader keeps its quorum, but commits nothing
    host.add_route("of.a.follower")
    world.leader.add_route("of.the.leader")
    host.ledger.propose(Report(host.ledger.incarnation, 1, ()), outcomes.append)
    world.run(3.5)
    assert not outcomes
    world.network.filter = None
    assert world.run(1.0, lambda: world.acknowledgements == 2)
    assert (outcomes, len(logged(world, AddRoute))) == ([Outcome.OK], 2)


@pytest.mark.limit("CHANGES_MAX")
def test_a_node_does_other_work_between_the_removals_of_large_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    world = a_cluster(observers=3)
    dead = [world.hosts[f"w{number}"] for number in range(3)]
    for number in range(30):
        dead[number % 3].add_route(f"t.{number}")
    assert world.run(1.0, lambda: world.acknowledgements == 30)
    monkeypatch.setattr(machine, "CHANGES_MAX", 10)
    times: list[float] = []

    def applied(changes: list[Any]) -> None:
        times.extend(world.clock.time for change in changes if isinstance(change, NodeGone))

    monkeypatch.setattr(world.followers[0], "applied", applied)
    for host in dead:
        world.kill(host.name)
        world.leader.ledger.propose(Leave(host.ledger.incarnation), lambda outcome: None)
    assert world.run(0.3, lambda: len(times) == 3)
    assert all(later - earlier > 0.04 for earlier, later in pairwise(times))
