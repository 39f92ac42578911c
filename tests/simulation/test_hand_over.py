"""Leadership transfer before a shutdown, and the delay that it causes for the other nodes."""

from __future__ import annotations

import pytest

from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.world import REALM, Host, World
from wampha.ledger.frames import Raft, TimeoutNow, decode
from wampha.ledger.timing import Timing
from wampha.state.commands import AddRoute, Incarnation, Outcome

TIMING = Timing.of()


def hand_over(world: World, host: Host, seconds: float = 3.0) -> float:
    """Transfer leadership, and return the seconds until the callback runs."""
    done: list[float] = []
    began = world.clock.time
    host.ledger.transfer_leadership(lambda: done.append(world.clock.time))
    assert not done, "told in the same turn"
    assert world.run(seconds, lambda: bool(done))
    world.run(0.05)
    assert len(done) == 1
    return done[0] - began


def told_to_campaign(world: World, lost: int = 0) -> list[str]:
    """Return a list that collects the receivers of `TimeoutNow`. The first `lost` such messages are dropped."""
    told: list[str] = []

    def look(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if isinstance(frame, Raft) and isinstance(frame.body, TimeoutNow):
            told.append(receiver)
            return len(told) > lost
        return True

    world.network.filter = look
    return told


@pytest.mark.slow
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("delay_s", [0.001, 0.02])
def test_the_leader_leaves_without_delaying_the_others(voters: int, delay_s: float) -> None:
    for seed in range(5):
        world = a_cluster(seed, voters, observers=1)
        world.network.delays = (delay_s / 2, delay_s)
        former, term = world.leader, world.leader.engine.term
        assert hand_over(world, former) < 6 * delay_s
        assert not former.leads
        left: list[float] = []
        former.ledger.leave(lambda world=world, left=left: left.append(world.clock.time))
        survivor = world.hosts["w0"]
        # A new leader, its first command, one report of everybody, then the row.
        assert acknowledge(world, survivor, "a.topic") < 0.06 + 10 * delay_s
        assert world.run(0.2, lambda left=left: bool(left))
        former.ledger.stop()
        world.kill(former.name)
        assert acknowledge(world, survivor, "another.topic") < 0.06 + 4 * delay_s
        assert all(not host.fences for host in world.alive)
        assert world.leader.engine.term == term + 1
        world.run(0.2)
        world.check_equal_tables()


@pytest.mark.slow
def test_commands_that_come_meanwhile_wait_and_are_applied() -> None:
    world = a_cluster(voters=5, observers=1)
    world.network.delays = (0.01, 0.02)
    former, done = world.leader, []
    for number in range(400):
        for host in world.alive:
            host.add_route(f"{host.name}.{number}")
        if number == 150:
            former.ledger.transfer_leadership(lambda: done.append(world.clock.time))
            began = world.clock.time
        world.run(0.001)
    assert done
    assert done[0] - began < 0.1
    world.run(1.0)
    assert not former.leads
    # Commands in flight to the old leader may be lost. Their proposers are notified.
    assert all(not host.waiting for host in world.alive)
    assert world.acknowledgements > 0.75 * 400 * len(world.alive)
    world.check_equal_tables()


def test_a_voter_that_does_not_campaign_is_followed_by_another() -> None:
    world = a_cluster(voters=5)
    told = told_to_campaign(world, lost=1)
    assert hand_over(world, world.leader) < TIMING.hand_over_step_s + 0.1
    assert len(told) == len(set(told)) == 2


def test_a_chosen_voter_that_dies_is_replaced_by_another() -> None:
    for voters in (3, 5):
        world = a_cluster(voters=voters)
        former, told = world.leader, told_to_campaign(world)
        former.ledger.transfer_leadership(lambda: None)
        world.run(0.5, lambda told=told: bool(told))
        world.kill(told[0], fin=False)
        assert world.run(1.0, lambda former=former: not former.leads)
        assert len(set(told)) == 2
        assert acknowledge(world, former, "a.topic", 3.0) < TIMING.stretched_lease_s + 0.1


def test_a_voter_that_does_not_answer_is_not_asked_first() -> None:
    for seed in range(5):
        world = a_cluster(seed)
        former = world.leader
        mute = world.followers[0]
        mute.stopped = True
        world.run(0.4)
        told = told_to_campaign(world)
        assert hand_over(world, former) < 0.1
        assert mute.name not in told


def test_a_voter_that_lags_behind_is_not_asked() -> None:
    world = a_cluster()
    former, slow = world.leader, world.followers[0]
    world.network.slow[former.name, slow.name] = (0.3, 0.3)
    told = told_to_campaign(world)
    former.add_route("a.topic")
    world.run(0.02)
    assert hand_over(world, former) < 0.1
    assert told == [world.leader.name] != [slow.name]


def test_the_leader_continues_if_no_voter_can_take_over() -> None:
    world = a_cluster(observers=1)
    former = world.leader
    for host in world.followers:
        if host.name in world.voters:
            host.stopped = True
    former.add_route("waits")  # nobody has it
    assert hand_over(world, former) == pytest.approx(TIMING.hand_over_s, abs=0.1)
    assert former.leads
    for host in world.alive:
        if host.stopped:
            host.wake()
    world.run(2.0)
    assert acknowledge(world, world.leader, "a.topic") < 0.1
    assert not former.waiting


def test_a_recovering_voter_is_never_chosen() -> None:
    world = a_cluster()
    former = world.leader
    one, two = world.followers
    world.kill(one.name)
    world.kill(two.name)
    world.start(one.name)
    told = told_to_campaign(world)
    world.run(0.3)
    hand_over(world, former)
    assert not told


def test_a_transfer_on_a_follower_or_single_voter_finishes_asynchronously() -> None:
    world = a_cluster(observers=1)
    for host in world.followers:
        assert hand_over(world, host) < 0.01
    alone = a_cluster(voters=1)
    assert hand_over(alone, alone.leader) < 0.01
    assert alone.leader.leads


def test_only_the_leader_of_this_term_can_tell_a_voter_to_campaign() -> None:
    world = a_cluster()
    host, other = world.followers
    for sender, term in ((other.name, host.engine.term), (world.leader.name, host.engine.term - 1)):
        host.member.received(sender, TimeoutNow(term), False)
        world.run(0.2)
        assert not host.leads
    host.member.received(world.leader.name, TimeoutNow(host.engine.term), False)
    world.run(0.1)
    assert host.leads


def test_a_restarted_node_gets_only_the_outcomes_of_its_own_commands() -> None:
    world = a_cluster(observers=1)
    told_to_campaign(world, lost=100)  # so the leader holds new commands until the transfer times out
    world.leader.ledger.transfer_leadership(lambda: None)
    outcomes: list[Outcome] = []
    former = world.hosts["w0"]
    for number in range(100, 120):
        former.ledger.propose(
            AddRoute(former.ledger.incarnation, number, REALM, "exact", f"a.{number}"), lambda outcome: None
        )
    world.run(0.1)
    world.kill("w0")
    host = world.start("w0")
    assert world.run(0.5, lambda: host.engine is not None and host.engine.leader is not None)
    nobody = Incarnation("w0", 1)
    for number in range(20):
        host.ledger.propose(AddRoute(nobody, number, REALM, "exact", f"b.{number}"), outcomes.append)
    assert world.run(2.0, lambda: len(outcomes) == 20)
    assert set(outcomes) == {Outcome.DEAD}
