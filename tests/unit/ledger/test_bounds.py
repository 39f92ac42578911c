"""Limits on the ledger's queues and lists."""

from __future__ import annotations

import pytest

from tests.simulation.world import World
from tests.unit.ledger.harness import Bench
from wampha.ledger.consensus.engine import COMMAND, COMMAND_BYTES_MAX
from wampha.ledger.consensus.pysyncobj_adapter import QUEUED_MAX
from wampha.ledger.founding.cluster_identity import PREDECESSORS_MAX
from wampha.ledger.frames import Forwarded
from wampha.ledger.member import Proposals
from wampha.state.commands import Outcome, Up, decode


@pytest.mark.limit("QUEUED_MAX")  # the outcome is unknown, and the row is proposed again
def test_commands_beyond_the_queue_limit_get_an_unknown_outcome() -> None:
    bench, reported = Bench(), []
    proposals = Proposals(deadline_s=10.0, counters=bench.counters)
    for _ in range(QUEUED_MAX + 3):
        bench.engine.propose(b"x", proposals.add(reported.append, bench.time))
    proposals.run_callbacks()
    assert reported == [Outcome.UNKNOWN] * 3
    assert bench.counters["proposals_unknown"] == 3


@pytest.mark.limit("COMMAND_BYTES_MAX")  # the peer's frame is dropped
def test_an_oversized_forwarded_command_is_refused_and_counted() -> None:
    bench = Bench()
    bench.elect()
    for size in (COMMAND_BYTES_MAX, COMMAND_BYTES_MAX + 1):
        bench.engine.received("b", Forwarded(COMMAND.ljust(size, b"x"), size), False)
    bench.engine.tick()
    assert bench.counters["control_frames_refused"] == 1
    assert max(len(command) for command, _, _ in bench.engine.entries()) == COMMAND_BYTES_MAX


@pytest.mark.limit("PREDECESSORS_MAX")
def test_up_lists_only_the_newest_predecessors() -> None:
    world = World(3, 1, 0)
    world.until_serving()
    host = world.alive[0]
    former = []
    for _ in range(PREDECESSORS_MAX + 5):
        former.append(host.ledger.incarnation.id)
        host.ledger._cluster_identity.fence("the test says so")
    world.until_serving()
    ups = [command for command in map(decode, world.commands()) if isinstance(command, Up)]
    assert ups[-1].owner == host.ledger.incarnation
    assert list(ups[-1].succeeds) == former[-PREDECESSORS_MAX:]
    assert host.counters["fences"] == len(former)
