"""A process that still copies the tables is no member, so no client of another node waits for it (protocol rule 25)."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.simulation.liveness.clients import LOBBY, Resident, WampVisitor
from tests.simulation.liveness.cluster import Cluster
from tests.simulation.marks import slow
from wampha.ledger.consensus import transfer
from wampha.ledger.consensus.pysyncobj_adapter import Options
from wampha.routing.order.link_order import Passed
from wampha.state import snapshot

ROWS = 800
FAR_S = (0.15, 0.15)
COPIES = {"snapshot": Options(log_entries_max=400), "log": Options(batch_bytes_max=100)}
COPY_S = 13.0  # the copy takes longer than this, and so outlasts the wait of a stream for its link


@pytest.fixture(params=["snapshot", slow("log")])
def world(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """Return a cluster whose tables take long to copy. Of its two observers, `w1` must dial `w0`."""
    monkeypatch.setattr(snapshot, "_ROWS_MAX", 8)
    monkeypatch.setattr(transfer, "UNDER_WAY_MAX", 2)
    monkeypatch.setattr(transfer, "WINDOW_BYTES", 0)
    with Cluster(1, voters=3, observers=2, doubled=0, election_timeout_s=0.5, stores=False) as world:
        world.options = COPIES[request.param]
        world.start_all(certified=True)
        world.until_serving()
        filler = WampVisitor(world, "filler", world.leader.name)
        assert world.run(2.0, lambda: filler.is_joined)
        for number in range(ROWS):
            filler.ask(32, {}, f"fill.{number}")
        assert world.run(5.0, lambda: not filler.pending)
        world.run(2.0)  # a node may lack the entries of the last 1.5 s (rule 24)
        yield world


def restart_far_away(world: Cluster, name: str) -> None:
    world.kill(name)
    for other in world.names:
        world.network.path(name, other).delay_s = world.network.path(other, name).delay_s = FAR_S
    world.start(name, certified=True)


def seconds_for(world: Cluster, client: WampVisitor, procedure: str) -> float:
    began = world.timeline.time
    client.ask(48, {}, procedure)
    assert world.run(COPY_S, lambda: not client.pending)
    return world.timeline.time - began


@pytest.mark.slow
def test_other_nodes_report_no_gap_and_delay_no_leave_or_answer(world: Cluster) -> None:
    watcher, leaver = Resident(world, world.leader.name), Resident(world, "w0")  # both publish stored events
    asker = WampVisitor(world, "asker", world.leader.name)
    assert world.run(3.0, lambda: "w0" in watcher.rooms.get(LOBBY, ()))
    restart_far_away(world, "w1")
    world.run(4.0)
    leaver.reconnect(after_s=60.0)
    faults = {
        "late leave": not world.run(2.0, lambda: "w0" not in watcher.rooms[LOBBY]),
        "slow read": seconds_for(world, asker, "wamp.session.count") > 0.1,
    }
    assert not asker.errors
    world.until_serving(seconds=30.0)
    assert world.timeline.time - world.hosts["w1"].born > COPY_S
    world.run(2.0)
    faults["gap"] = any(host.node.counters["link_gaps"] for host in world.running)
    assert [fault for fault, is_found in faults.items() if is_found] == []
    assert all(host.node.cluster.linked() for host in world.running)


def test_a_restarted_voter_ends_its_predecessor_at_once_and_joins_right_after_its_copy(world: Cluster) -> None:
    name, leader = world.followers[0], world.leader.node.ledger
    former = world.hosts[name].node.ledger.incarnation
    restart_far_away(world, name)
    ledger = world.hosts[name].node.ledger
    assert world.run(4.0, lambda: former not in leader.tables.up), "silence alone would take 5 s"
    assert world.run(30.0, lambda: ledger.incarnation in leader.tables.up)
    assert world.timeline.time - world.hosts[name].born > COPY_S
    assert world.until_serving() < 2.0


@pytest.mark.slow
@pytest.mark.parametrize("world", ["log"], indirect=True)
def test_questions_to_former_processes_in_old_entries_are_no_gap(world: Cluster) -> None:
    restarted, slow = world.followers
    world.kill("w0")  # for good
    world.kill(restarted)
    world.start(restarted, certified=True)
    world.until_serving([restarted])
    world.run(5.0)
    restart_far_away(world, slow)
    world.run(4.0)
    host = world.hosts[slow]
    assert "w0" in [member.name for member in host.node.ledger.tables.up]
    host.process.enter(host.node.router.cluster_queries.ask, Passed(), lambda _: None)
    world.run(9.0)
    assert not host.serves() and not host.node.links._streams.faults()
    world.until_serving([slow], seconds=30.0)
    assert not any(host.node.counters["link_gaps"] for host in world.running)
