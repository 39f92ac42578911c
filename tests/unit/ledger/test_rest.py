"""An idle cluster does little work per heartbeat, but still keeps its leases and detects failures."""

from __future__ import annotations

import itertools
from collections import Counter
from typing import Any

import pytest

from tests.simulation.chaos import Chaos
from tests.simulation.runs import LINKS, NODES
from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.world import World
from tests.unit.ledger.harness import Bench
from wampha.ledger import raft
from wampha.ledger.frames import Answer, Append, Ping, Raft, Reply, decode
from wampha.ledger.raft import RaftLedger
from wampha.ledger.timing import RHO, Timing

TIMING = Timing.of()


@pytest.fixture
def turns(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """Count the full processing runs of each node's ledger."""
    counted: Counter[str] = Counter()
    turn = RaftLedger._process

    def count(ledger: RaftLedger) -> None:
        counted[ledger.incarnation.name] += 1
        turn(ledger)

    monkeypatch.setattr(RaftLedger, "_process", count)
    return counted


def test_leases_are_renewed_without_full_processing(turns: Counter[str]) -> None:
    world = a_cluster(observers=1)
    leader, sent = world.leader, Counter[Any]()
    send = world.network.send

    def note(host: Any, peer: str, data: bytes) -> bool:
        frame = decode(data)
        sent[host is leader, type(frame.body) if isinstance(frame, Raft) else type(frame)] += 1
        return send(host, peer, data)

    world.network.send = note  # type: ignore[method-assign]
    turns.clear()
    for _ in range(100):
        world.run(0.05)
        assert all(host.ledger.serving() for host in world.alive)
        assert all(host.ledger.status()["lease_left_s"] > TIMING.ping_s for host in world.alive)
    assert not turns
    beats = sent[True, Append]
    assert beats == pytest.approx(3 * 5 / TIMING.append_s, abs=3)  # three others, five seconds
    assert set(sent) == {(True, Append), (True, Reply), (False, Answer), (False, Ping)}
    assert all(count == pytest.approx(beats, abs=3) for count in sent.values())
    assert acknowledge(world, world.followers[0], "a.topic") < 0.02
    assert all(turns[host.name] for host in world.alive)


def test_an_idle_follower_decodes_no_repeated_heartbeat(monkeypatch: pytest.MonkeyPatch) -> None:
    world = a_cluster()
    world.run(1.0)
    decoded: list[Any] = []
    monkeypatch.setattr(raft, "decode", lambda data: decoded.append(frame := decode(data)) or frame)
    term = world.leader.engine.term
    world.run(3 * TIMING.election_max_s)
    assert {type(frame) for frame in decoded} == {Ping, Reply}
    assert all(host.engine.term == term and not host.engine.election_due() for host in world.alive)
    assert acknowledge(world, world.followers[0], "a.topic") < 0.02


def a_quiet_cluster(seed: int = 1, **options: Any) -> World:
    world = a_cluster(seed, observers=1, **options)
    world.quiet.update(world.hosts)
    world.run(1.0)
    return world


def heartbeat_s(world: World) -> float:
    """Return the time between the next two heartbeats that a follower gets."""
    engine, times = world.followers[0].engine, []
    for _ in range(2):
        assert world.run(1.0, lambda last=engine.last_append_at: engine.last_append_at != last)
        times.append(engine.last_append_at)
    return float(times[1] - times[0])


def test_heartbeats_are_slow_only_while_no_node_has_traffic(turns: Counter[str]) -> None:
    world = a_quiet_cluster()
    turns.clear()
    for name in world.hosts:
        world.run(2.0)
        assert heartbeat_s(world) == pytest.approx(0.15, abs=0.01)
        world.quiet.remove(name)
        world.run(2 * TIMING.quiet_s)
        assert heartbeat_s(world) == pytest.approx(0.1, abs=0.01)
        world.quiet.add(name)
    assert not turns
    assert all(host.told == [True] for host in world.alive)
    assert world.leader.member.late_s < 0.001


def test_slow_heartbeats_delay_no_request() -> None:
    world = a_quiet_cluster()
    for number, host in enumerate(world.alive):
        world.run(1.04)
        assert acknowledge(world, host, f"topic.{number}") < 0.02


@pytest.mark.slow
@pytest.mark.parametrize(("quiet", "pause_s"), [(False, 0.39), (True, 0.34)])
def test_all_nodes_keep_their_leases_through_a_short_pause(quiet: bool, pause_s: float) -> None:
    world = a_quiet_cluster() if quiet else a_cluster(observers=1)
    term = world.leader.engine.term
    for host, phase in itertools.product(world.alive, range(15)):
        world.run(1.0 + phase * 0.01)  # each time at another moment between two heartbeats
        host.stopped = True
        world.run(pause_s)
        host.wake()
    world.run(1.0)
    assert all(host.told == [True] and host.engine.term == term for host in world.alive)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_quiet_cluster_survives_random_faults(seed: int) -> None:
    world = a_quiet_cluster(seed, drift=RHO)
    Chaos(world, kinds=LINKS if seed % 2 else NODES, faults=0.5, load=1.0).run(20.0)
    assert not any(host.counters["ledger_failures"] or host.counters["log_conflicts"] for host in world.alive)
    assert heartbeat_s(world) == pytest.approx(0.15, abs=0.01)


def test_repr_shows_the_state() -> None:
    leader = a_cluster().leader
    name, term, index = leader.name, leader.engine.term, leader.engine.applied
    assert repr(leader.ledger) == f"<RaftLedger {name} serving=True applied={index} safe={index}>"
    assert repr(leader.engine) == f"<Engine term={term} leader={name} applied={index} committed={index}>"


def test_a_silent_follower_is_detected(turns: Counter[str]) -> None:
    world = a_cluster()
    silent = world.followers[0]
    turns.clear()
    silent.stopped = True
    world.run(3 * TIMING.ping_s)
    assert turns[world.leader.name]
    world.run(TIMING.silence_s + 0.2)
    assert silent.ledger.incarnation not in world.leader.ledger.tables.up


@pytest.mark.slow
def test_nodes_become_idle_again_after_a_link_is_replaced(turns: Counter[str]) -> None:
    world = a_cluster()
    leader, other = world.leader, world.followers[0]
    for step in range(20):
        world.run(1.0 + step * 0.005)  # each time at another moment between two pings
        leader.add_route(f"topic.{step}")
        world.run(0.004)
        for host, peer in ((leader, other), (other, leader)):  # as when a new link replaces the old one
            host.ledger.peer_down(peer.name, False)
            host.ledger.peer_up(peer.name, peer.ledger.life, peer.ledger.incarnation.id)
        world.run(1.0)
        turns.clear()
        world.run(0.3)
        assert not turns


def test_a_plain_heartbeat_is_answered_and_postpones_the_election() -> None:
    bench = Bench(recovering=False)
    bench.append(1, (1, 0), (2, 1), (3, 1), commit=3)
    (answer,) = bench.taken(Answer)
    log = bench.log()
    for _ in range(20):
        bench.time += TIMING.append_s
        bench.append(1, (3, 1), commit=3)
        assert bench.taken(Answer) == [answer]
        assert bench.engine.last_append_at == pytest.approx(bench.time, abs=0.001)
        assert not bench.engine.election_due()
    assert bench.log() == log
    bench.time += TIMING.election_max_s
    assert bench.engine.election_due()


def test_the_idle_heartbeat_is_sent_only_when_all_peers_are_caught_up() -> None:
    bench = Bench()
    bench.elect()
    bench.engine.tick()
    end = bench.engine.log_end[1]
    bench.time += TIMING.append_s
    assert not bench.engine.send_idle_heartbeat()  # no peer has acknowledged the log yet
    for voter in "bc":
        bench.engine.received(voter, Answer(1, end + 1, False, True), False)
    bench.engine.tick()
    bench.sent.clear()
    assert not bench.engine.send_idle_heartbeat()  # it has just sent
    bench.time += TIMING.append_s
    assert bench.engine.send_idle_heartbeat()
    assert [(peer, body.previous_index, body.entries) for peer, body in bench.sent] == [("b", end, ()), ("c", end, ())]
    bench.engine.propose(b"x", lambda result, code: None)
    bench.engine.tick()
    bench.time += TIMING.append_s
    assert not bench.engine.send_idle_heartbeat()
