"""Protocol rule 46: AppendEntries carries the commit index that holds once its receiver has accepted it."""

from __future__ import annotations

from tests.simulation.scenes import a_cluster
from tests.unit.ledger.harness import VOTERS, Bench
from wampha.ledger.frames import Answer, Append, Vote


def a_leader(voters: tuple[str, ...] = VOTERS, recovering: str = "") -> Bench:
    """Return a leader with the observer w. All peers have answered its first entry, which has the index 2."""
    bench = Bench(voters=voters)
    bench.engine.campaign(0)
    for voter in voters[1:]:
        bench.engine.received(voter, Vote(1), False)
    bench.engine.peer_up("w")
    for peer in (*voters[1:], "w"):
        bench.engine.received(peer, Answer(1, 3, False, True), peer == recovering)
    assert set(commits(bench).values()) == {2}
    return bench


def commits(bench: Bench, *commands: bytes) -> dict[str, int]:
    """Propose the commands and tick. Return the commit index that each peer was sent."""
    bench.sent.clear()
    for command in commands:
        bench.engine.propose(command, lambda result, code: None)
    bench.engine.tick()
    return {peer: body.commit for peer, body in bench.sent if isinstance(body, Append)}


def test_with_three_voters_an_entry_arrives_committed_except_at_observers() -> None:
    bench = a_leader()
    assert commits(bench, b"x") == {"b": 3, "c": 3, "w": 2}
    assert bench.engine.committed == 2, "the leader still waits for an answer"


def test_a_new_commit_index_goes_only_to_those_who_lack_it() -> None:
    bench = a_leader()
    commits(bench, b"x")
    bench.engine.received("b", Answer(1, 4, False, True), False)
    assert commits(bench) == {"w": 3}
    assert commits(bench) == {}


def test_with_five_voters_a_second_copy_commits_nothing() -> None:
    bench = a_leader(tuple("abcde"))
    assert set(commits(bench, b"x").values()) == {2}
    bench.engine.received("b", Answer(1, 4, False, True), False)
    assert commits(bench, b"y") == {"b": 2, "c": 3, "d": 3, "e": 3, "w": 2}


def test_the_copy_of_a_recovering_voter_commits_nothing() -> None:
    assert commits(a_leader(recovering="b"), b"x") == {"b": 2, "c": 3, "w": 2}


def test_the_copy_of_a_restarted_voter_commits_nothing() -> None:
    bench = a_leader()
    bench.engine.reset_match_index("b")
    assert commits(bench, b"x")["b"] == 2


def test_a_follower_commits_nothing_from_a_message_that_it_refuses() -> None:
    bench = Bench()
    bench.append(1, (1, 0), (2, 1), commit=1)
    bench.append(1, (3, 1), (4, 1), commit=4)  # entry 3 is missing
    bench.append(2, (2, 2), (3, 2), commit=3)  # entry 2 differs
    bench.append(1, (2, 1), (3, 1), commit=3)  # the term has ended
    assert (bench.applied, bench.log()) == ([], [(1, 0), (2, 1)])


def test_an_entry_that_only_one_follower_has_applied_survives_the_leader() -> None:
    world = a_cluster()
    leader, (first, second) = world.leader, world.followers
    world.network.filter = lambda sender, receiver, data: (sender, receiver) != (leader.name, second.name)
    before = leader.engine.applied
    leader.add_route("com.early")
    assert world.run(1, lambda: first.engine.applied > before)
    assert leader.engine.applied == before
    entry = first.engine.entries()[-1]
    world.kill(leader.name)
    world.run(5)
    assert entry in second.engine.entries()
    world.check_equal_tables()
