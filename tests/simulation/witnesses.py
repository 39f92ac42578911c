"""Directed runs in which exactly one rule keeps a promise, for cases that random seeds rarely hit (MUTANTS.md).

Each run raises AssertionError if, and only if, its rule is disabled.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.simulation.scenes import a_cluster, acknowledge
from tests.simulation.world import REALM, Host, World, route
from wampha.ledger.disk.incarnation_lock import IncarnationLock
from wampha.ledger.frames import Answer as RaftAnswer
from wampha.ledger.frames import Append, Found, Frame, Piece, Ping, Raft, Reply, RequestVote, Vote, decode, encode
from wampha.ledger.raft import RaftLedger
from wampha.ledger.timing import RHO, K, Timing
from wampha.state.commands import VERSION, AddRoute, Down, Outcome, RemoveRoute, Up

TIMING = Timing.of()
F, LS, D = TIMING.lease_s, TIMING.leader_lease_s, TIMING.silence_s


def _well(world: World) -> None:
    assert not world.violations, "\n".join(world.violations)


def _apart(world: World, *names: str) -> None:
    """Partition these nodes from all others."""
    world.network.partition(list(names), [host.name for host in world.alive if host.name not in names])


def _lose(world: World, lost: Callable[[str, str, Frame], bool]) -> None:
    world.network.filter = lambda sender, receiver, data: not lost(sender, receiver, decode(data))


def _has_entries(frame: Frame) -> bool:
    return isinstance(frame, Raft) and isinstance(frame.body, Append) and bool(frame.body.entries)


def _other(world: World, *known: Host) -> Host:
    return next(host for host in world.alive if host not in known and host.name in world.voters)


def a_client_comes_first_on_waking() -> None:
    """Rule 1, H2."""
    world = a_cluster()
    host = world.followers[0]
    host.stopped = True
    world.run(F + 0.5)
    acknowledge(world, world.leader, "a.topic")
    host.stopped = False
    host.publish()
    _well(world)


def every_echo_takes_long() -> None:
    """Rule 11, H14: an echo that arrives now proves only an earlier quorum."""
    world = a_cluster()
    for host in world.followers:
        world.network.slow[host.name, world.leader.name] = (1.2, 1.25)
    world.run(2.0)


def a_new_leader_is_cut_off_at_once() -> None:
    """Rule 12: the lease that it had as a follower is too long for a leader."""
    fresh_s = TIMING.granted_s - 1.1 * TIMING.ping_s  # the followers' leases were prolonged just now
    for seed in range(6):  # only a quick election shows it
        world = a_cluster(seed)
        assert world.run(1.0, partial(_followers_have_leases, world, fresh_s))
        former = world.kill(world.leader.name)
        assert world.run(1.0, lambda world=world: any(host.leads for host in world.alive))
        assert former is not world.leader
        _apart(world, world.leader.name)
        for _ in range(100):  # the surplus is shorter than a tick
            world.invariants.look()
            world.run(0.01)


def _followers_have_leases(world: World, left_s: float) -> bool:
    return all(host.ledger.status()["lease_left_s"] > left_s for host in world.followers)


def _asleep_meanwhile() -> tuple[World, Host]:
    """Pause an observer until its lease has expired and a route is acknowledged. It gets no more log entries."""
    world = a_cluster(observers=1)
    late = world.hosts["w0"]
    _lose(world, lambda sender, receiver, frame: receiver == "w0" and _has_entries(frame))
    late.stopped = True
    world.run(F + 0.3)
    acknowledge(world, world.leader, "a.topic")
    return world, late


def a_new_leader_cannot_commit_yet() -> None:
    """Rule 12: a leader does not know the earlier claims until its first command is applied."""
    world, late = _asleep_meanwhile()
    world.kill(world.leader.name)
    _lose(world, lambda sender, receiver, frame: _has_entries(frame))
    late.wake()
    world.run(2.0)


def who_returns_hears_no_entries() -> None:
    """Rule 13, H4."""
    world, late = _asleep_meanwhile()
    late.wake()
    world.run(1.0)


def the_answer_to_a_ping_takes_long() -> None:
    """Rule 15: a lease counts from the ping, not from the reply."""
    world = a_cluster(observers=1)
    world.network.slow[world.leader.name, "w0"] = (1.2, 1.25)
    world.run(2.0)
    _apart(world, "w0")
    world.run(3.0)


def an_old_answer_reaches_a_new_incarnation() -> None:
    """Rule 15: the lease was granted to another incarnation."""
    world = a_cluster()
    host, leader = world.followers[0], world.leader
    kept: list[bytes] = []

    def keep(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if (sender, receiver) == (leader.name, host.name) and isinstance(frame, Reply) and frame.left > 0.5:
            kept.append(data)
        return True

    world.network.filter = keep
    world.run(0.3)
    world.network.filter = None
    host.ledger._cluster_identity.fence("a test says so")
    assert world.run(1.0, lambda: host.ledger.incarnation in host.ledger.tables.up)
    host.member.lease_end = 0.0
    host.ledger.received(leader.name, kept[-1])
    assert not host.ledger.serving(), "a lease of another incarnation"


def the_old_leader_is_cut_off_and_replaced_at_once() -> None:
    """Rules 16, 20 (c): the old leader's own lease is short, and the new leader waits for it."""
    world = a_cluster()
    former = world.leader
    for host in world.followers:
        world.network.reset(former.name, host.name)
    world.run(0.003)
    _apart(world, former.name)
    assert world.run(1.0, lambda: any(host.leads for host in world.alive if host is not former))
    acknowledge(world, world.leader, "a.topic")


def a_holder_and_the_leader_vanish_together() -> None:
    """Rule 20 (b), H3: the new leader knows nothing of a lease that the former one granted."""
    world = a_cluster(observers=1)
    _apart(world, "w0")
    world.kill(world.leader.name)
    acknowledge(world, world.hosts["v0"] if world.hosts["v0"].alive else world.hosts["v1"], "a.topic")


def _depose_with_the_observer(world: World, successor: Host) -> Host:
    """Partition the leader and the observer w0 right after a majority confirmed it. Elect `successor` and return it.

    The former leader keeps renewing the observer's lease for as long as rule 13 allows.
    """
    former = world.leader
    assert world.run(1.0, lambda: world.clock.time - former.member.book.quorum_time(world.clock.time) < 0.005)
    _apart(world, former.name, "w0")
    return _elect(world, successor)


def _elect(world: World, host: Host) -> Host:
    host.engine.campaign(0)
    assert world.run(0.1, lambda: host.leads and host.member.book is not None)
    return host


def a_deposed_leader_keeps_granting() -> None:
    """Rules 13, 20 (b): the new leader waits for the longest lease that its partitioned predecessor can grant."""
    world = a_cluster(observers=1)
    acknowledge(world, _depose_with_the_observer(world, world.followers[0]), "a.topic")


def the_leader_and_another_node_die() -> None:
    """Rule 18: failover takes less than a second."""
    world = a_cluster(observers=1)
    survivor = world.followers[0]
    world.kill(world.leader.name)
    world.kill("w0")
    assert acknowledge(world, survivor, "a.topic") < 1.0


def the_former_leader_returns_without_what_was_claimed() -> None:
    """Rule 21: the new leader did not wait for the old one (rule 20 c), whose return must not lower the claim."""
    world = a_cluster()
    former = world.leader
    muted, deaf = {former.name}, set[str]()
    _lose(
        world,
        lambda sender, receiver, frame: (
            (isinstance(frame, Ping) and sender in muted) or (receiver in deaf and _has_entries(frame))
        ),
    )
    former.engine.step_down()
    former.engine.postpone(5.0, 5.0)
    assert world.run(2.0, lambda: any(host.leads and host is not former for host in world.alive))
    leader = world.leader
    assert world.run(0.5, lambda: former.engine.applied >= (leader.member.book.start or 1 << 60))
    deaf.add(former.name)
    acknowledge(world, leader, "a.topic")
    muted.clear()
    world.run(0.5)


def an_up_of_a_dead_incarnation_surfaces() -> None:
    """Rule 25, H19."""
    world = a_cluster(observers=1)
    dead = world.kill("w0")
    world.run(D + 1.0)
    world.leader.ledger.propose(Up(dead.ledger.incarnation, (), "w0:9000", "1", VERSION), lambda outcome: None)
    world.run(0.5)


def declared_dead_by_a_former_leader() -> None:
    """Rule 26, H15: a former leader's `Down` command reaches the log through its successor."""
    world = a_cluster()
    host, term = world.followers[0], world.leader.engine.term
    world.leader.engine.step_down()
    assert world.run(3.0, lambda: any(each.leads and each.engine.term > term for each in world.alive))
    world.until_serving()
    host = world.followers[0]
    outcomes: list[Outcome] = []
    world.leader.ledger.propose(Down(host.ledger.incarnation, term), outcomes.append)
    world.run(0.3)
    assert outcomes == [Outcome.REFUSED]


def it_wakes_while_its_death_is_being_decided() -> None:
    """Rule 26, H16: a node pings while its `Down` command is proposed but cannot be committed yet.

    With the default timeouts the node would have fenced itself earlier (D >= F + S), but safety must not rely on that.
    """
    with patch.object(RaftLedger, "_fence_if_suspended_for_long", lambda ledger, awake_s: None):
        _wakes_while_condemned(a_cluster(observers=1))


def _wakes_while_condemned(world: World) -> None:
    late, leader = world.hosts["w0"], world.leader
    late.stopped = True
    world.run(D - 0.3)
    _lose(
        world,
        lambda sender, receiver, frame: (
            receiver == leader.name
            and isinstance(frame, Raft)
            and isinstance(frame.body, RaftAnswer)
            and sender != "w0"
        ),
    )
    assert world.run(2.0, lambda: late.ledger.incarnation in leader.member.book.dying)
    late.wake()
    world.run(0.4)
    world.network.filter = None
    world.run(1.0)


def _ghost(world: World, name: str) -> Host:
    """Partition a process and keep it running, so that another process can start under its name."""
    ghost = world.hosts.pop(name)
    world.network.drop_all_of(ghost)
    world.ghosts.append(ghost)
    return ghost


def a_former_process_runs_on() -> None:
    """Rule 27, H21: the old process still holds a lease and its lock."""
    with tempfile.TemporaryDirectory() as folder:
        world = a_cluster(observers=1)
        ghost = world.hosts["w0"]
        held = IncarnationLock(Path(folder), "w0")
        held.add(ghost.ledger.incarnation.id)
        held._writers[-1].join()
        _ghost(world, "w0")
        successor = IncarnationLock(Path(folder), "w0")
        world.incarnations["w0"] = list(successor.predecessors)
        held.close()
        successor.close()
    world.certified = True
    world.start("w0")
    world.run(2 * D)


def a_new_leader_finds_two_of_one_name() -> None:
    """Rule 26: a newer incarnation does not prove the older one dead while that one's lease may run."""
    world = a_cluster(observers=1)
    _ghost(world, "w0")
    younger = world.start("w0")
    assert world.run(1.0, lambda: younger.ledger.incarnation in world.leader.ledger.tables.up)
    world.kill(world.leader.name)
    world.run(3.0)


def an_old_removal_surfaces() -> None:
    """Rule 30, H17: a delayed removal arrives after the row was requested again and acknowledged."""
    world = a_cluster()
    host = world.followers[0]
    world.network.cut(host.name, world.leader.name)
    host.want(route("t"))
    world.run(0.01)
    number = host.rows._number
    world.network.heal()
    world.run(0.5)
    host.withdraw(route("t"))
    world.run(0.1)
    host.want(route("t"))
    world.run(0.1)
    assert host.wants[route("t")].acknowledged
    key = route("t")
    world.leader.ledger.propose(
        RemoveRoute(host.ledger.incarnation, number + 1, key.realm, key.match, key.uri), lambda outcome: None
    )
    world.run(0.1)
    world.invariants.check_rows()
    _well(world)


def a_command_of_the_dead_surfaces() -> None:
    """Rule 30: a dead incarnation must not add a row."""
    world = a_cluster(observers=1)
    dead = world.hosts["w0"]
    dead.want(route("t"))
    world.run(0.1)
    world.kill("w0")
    world.run(D + 1.0)
    world.leader.ledger.propose(AddRoute(dead.ledger.incarnation, 99, REALM, "exact", "u"), lambda outcome: None)
    world.run(0.2)
    world.check_rest()


def opened_with_an_empty_log() -> None:
    """Rule 43: a voter must have the leader's log before it may vote again."""
    world = a_cluster(observers=1)
    for number in range(30):
        world.leader.add_route(f"t.{number}")
    world.run(0.3)
    name = world.followers[0].name if world.followers[0].name != "w0" else world.followers[1].name
    world.kill(name)
    _lose(world, lambda sender, receiver, frame: receiver == name and _has_entries(frame))
    new = world.start(name)
    world.run(4.0)
    assert new.engine is None or new.engine.recovering, f"votes, and has applied {new.engine.applied}"


def asked_for_another_vote_in_the_term_of_its_leader() -> None:
    """Rule 44: a restored voter counts as having voted for the leader that restored it."""
    world = a_cluster()
    name = world.followers[0].name
    world.kill(name)
    new = world.start(name)
    assert world.run(5.0, lambda: new.engine is not None and not new.engine.recovering)
    other = _other(world, new, world.leader)
    votes: list[Vote] = []

    def see(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if sender == name and isinstance(frame, Raft) and isinstance(frame.body, Vote):
            votes.append(frame.body)
        return True

    world.network.filter = see
    last_term, last_index = other.engine.log_end
    request = RequestVote(new.engine.term, last_index, last_term)
    new.ledger.received(other.name, encode(Raft(new.cluster or 0, other.ledger.life, False, request)))
    world.run(0.1)
    assert not votes, "two votes in one term"


def _opening(world: World, **changes: Any) -> Host:
    """Send a recovering voter a reply that restores its vote, with these fields changed."""
    name = world.followers[0].name
    world.kill(name)
    new = world.start(name)
    assert world.run(5.0, lambda: new.engine is not None and new.ledger.serving())
    fields = {
        "cluster": new.cluster,
        "term": new.engine.term,
        "incarnation": new.ledger.incarnation.id,
        "sent": 0.0,
        "left": 0.0,
        "stamp": 0.0,
        "claim": 0,
        "dead": False,
        "opens": new.ledger.life,
        "quorate": True,
    } | changes
    new.ledger.received(world.leader.name, encode(Reply(**fields)))
    return new


def a_former_life_is_opened() -> None:
    """Rule 44."""
    assert _opening(a_cluster(), opens=12345).engine.recovering


def opened_by_the_leader_of_another_term() -> None:
    """Rule 44, H20: before its restart, the voter may have voted for another node in the current term."""
    world = a_cluster()
    assert _opening(world, term=world.leader.engine.term + 1).engine.recovering


def a_vote_arrives_late() -> None:
    """Rule 45: by the time the vote arrives, the voter may have restarted and voted again."""
    world = a_cluster()
    names = [host.name for host in world.followers]
    world.kill(world.leader.name)
    late = TIMING.election_max_s + 0.1
    held: list[tuple[str, str, bytes]] = []

    def hold(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if sender in names and isinstance(frame, Raft) and isinstance(frame.body, Vote):
            held.append((sender, receiver, data))
            return False
        return not held  # and nothing else gets through meanwhile

    world.network.filter = hold
    assert world.run(3.0, lambda: bool(held))
    sender, receiver, data = held[0]
    candidate = world.hosts[receiver]
    term = candidate.engine.term
    candidate.engine.postpone(5.0, 5.0)
    world.run(late)
    candidate.ledger.received(sender, data)
    assert not (candidate.leads and candidate.engine.term == term), "elected by a vote of long ago"


def clocks_that_differ_by_all_that_they_may() -> None:
    """The factor k: a lease lasts longer on a slow clock than on the leader's fast one."""
    world = a_cluster(observers=1)
    world.clocks[world.leader.name].run_at(1 + RHO)
    world.clocks["w0"].run_at(1 - RHO)
    world.run(1.0)
    world.network.cut("w0", world.leader.name)
    world.run(1.5 * TIMING.ping_s)  # its last ping is answered
    _apart(world, "w0")
    acknowledge(world, world.leader, "a.topic")
    world.hosts["w0"].publish()


def a_node_that_applies_nothing() -> None:
    """Rule 24: a node that pings but applies nothing would block all acknowledgements forever."""
    world = a_cluster(observers=1)
    _lose(world, lambda sender, receiver, frame: receiver == "w0" and _has_entries(frame))
    assert acknowledge(world, world.leader, "a.topic") < 2 * K * F + 0.2


def somebody_needs_a_snapshot() -> None:
    """Repair "compaction", D16: the leader does not send empty pieces in a busy loop."""
    with patch("tests.simulation.clock.CREEP_S", 1e-4):
        world = a_cluster(log_entries_max=20)
        for number in range(60):
            world.leader.add_route(f"t.{number}")
            world.run(0.01)
        empty = [0]

        def see(sender: str, receiver: str, data: bytes) -> bool:
            frame = decode(data)
            if isinstance(frame, Raft) and isinstance(frame.body, Piece) and not frame.body.snapshot:
                empty[0] += 1
            return True

        world.network.filter = see
        world.start("w0")
        world.run(1.0)
        assert empty[0] < 50, f"{empty[0]} pieces of nothing"


def a_deposed_leader_gets_a_snapshot() -> None:
    """Repair "tail", D20: its own commands were never committed."""
    world = a_cluster(seed=0, log_entries_max=20, batch_bytes_max=500)
    former = world.leader
    _apart(world, former.name)
    for number in range(60):
        former.add_route(f"lost.{number}")
    world.run(F - 0.3)
    leader = next(host for host in world.alive if host.leads and host is not former)
    for number in range(150):
        leader.add_route(f"kept.{number}")
        world.run(0.002)
    world.network.drop_all_of(former)
    world.network.heal()
    world.run(3.0)
    world.check_equal_tables()


def entries_are_sent_once() -> None:
    """Repair "next", D1: an answer to earlier entries is no reason to send the later ones again."""
    world = a_cluster()
    world.network.delays = (0.01, 0.02)
    sent = [0]

    def see(sender: str, receiver: str, data: bytes) -> bool:
        frame = decode(data)
        if isinstance(frame, Raft) and isinstance(frame.body, Append):
            sent[0] += len(frame.body.entries)
        return True

    world.network.filter = see
    before = world.leader.engine.applied
    for number in range(200):
        world.leader.add_route(f"t.{number}")
        world.run(0.002)
    world.run(0.5)
    needed = 2 * (world.leader.engine.applied - before)
    assert sent[0] < 1.2 * needed, f"{sent[0]} entries were sent instead of {needed}"


def an_answer_to_a_former_term() -> None:
    """Repair "answer-term", D3: an answer from an earlier term says nothing about the follower's current log."""
    world = a_cluster()
    term = world.leader.engine.term
    world.leader.engine.step_down()
    assert world.run(3.0, lambda: any(host.leads and host.engine.term > term for host in world.alive))
    world.run(0.5)
    leader, follower = world.leader, world.followers[0]
    _lose(world, lambda sender, receiver, frame: receiver == leader.name)
    before = leader.engine.committed
    leader.add_route("a.topic")
    world.run(0.05)
    answer = RaftAnswer(term, leader.engine.log_end[1] + 1, False, True)
    leader.ledger.received(follower.name, encode(Raft(leader.cluster or 0, follower.ledger.life, False, answer)))
    world.run(0.05)
    assert leader.engine.committed == before, "committed without a majority"


def a_deposed_leader_with_a_long_log_of_its_own() -> None:
    """Repair "steps", D19."""
    world = a_cluster()
    former = world.leader
    _apart(world, former.name)
    for number in range(300):
        former.add_route(f"lost.{number}")
    world.run(F - 0.3)
    leader = next(host for host in world.alive if host.leads and host is not former)
    for number in range(300):
        leader.add_route(f"kept.{number}")
    world.run(0.1)
    reached = leader.engine.applied
    world.network.drop_all_of(former)
    world.network.heal()
    world.run(1.0)  # one end may notice the broken link 0.6 s late
    assert former.engine.applied >= reached, "it is still looking for what both have"


def declared_dead_and_never_suspended_for_long() -> None:
    """Rule 4: a node that was declared dead is fenced, even if it noticed no problem."""
    world = a_cluster(observers=1)
    host = world.hosts["w0"]
    incarnation = host.ledger.incarnation
    term = world.leader.engine.term
    world.leader.ledger.propose(Down(incarnation, term), lambda outcome: None)
    world.clock.run(0.5)
    assert host.ledger.incarnation != incarnation
    assert world.clock.run(3.0, host.ledger.serving)


def rows_of_the_dead() -> None:
    """Rule 28: the entry that declares a node dead also removes its rows."""
    world = a_cluster(observers=1)
    acknowledge(world, world.hosts["w0"], "a.topic")
    world.kill("w0")
    world.run(D + 1.0)
    world.check_rest()


def a_majority_restarts() -> None:
    """Rule 51: a restarted majority waits for a possible leader, and for old leases to expire."""
    world = a_cluster()
    names, old = [host.name for host in world.followers], world.leader.cluster
    _apart(world, world.leader.name)
    for name in names:
        world.kill(name)
    for name in names:
        world.start(name)
    world.run(TIMING.grace_s - 0.2)
    assert {host.cluster for host in world.alive} <= {old, None}, "founded at once"


def nobody_pledges() -> None:
    """Rule 53: a founder needs the pledges of a majority."""
    world = World(3)
    _lose(world, lambda sender, receiver, frame: isinstance(frame, Found))
    assert not world.run(2.0, lambda: any(host.cluster for host in world.alive))


def the_log_is_sent_again() -> None:
    """Repair "known", D1, D2: a repeated message does not truncate the follower's log."""
    world = a_cluster(batch_bytes_max=400)
    leader, follower = world.leader, world.followers[0]
    shortest = [0]
    for number in range(60):
        leader.add_route(f"t.{number}")
        world.run(0.004)
        if number % 10 == 9:
            _repeat(leader, follower)
        end = follower.engine.log_end[1]
        assert end >= shortest[0], f"the log fell from {shortest[0]} to {end}, and what is gone was acknowledged"
        shortest[0] = end


def _repeat(leader: Host, follower: Host) -> None:
    """Deliver an earlier AppendEntries again, as after a connection that broke with answers in flight."""
    log = follower.engine.entries()
    first, second = log[2], log[3]
    append = Append(leader.engine.term, leader.engine.committed, first[1], first[2], (second,))
    follower.ledger.received(leader.name, encode(Raft(leader.cluster or 0, leader.ledger.life, False, append)))
