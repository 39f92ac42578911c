"""Forwarding commands to the leader: in batches if the leader accepts them, and otherwise one by one."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec
import pytest
from pysyncobj.config import FAIL_REASON

from tests.unit.ledger.harness import Bench
from wampha.ledger.consensus.engine import COMMAND, COMMAND_BYTES_MAX, SUCCESS
from wampha.ledger.consensus.pysyncobj_adapter import GROUP_BYTES_MAX, QUEUED_MAX
from wampha.ledger.frames import Append, Forwarded, Placed, Raft, Reply, decode, encode

A, B, C, D = (COMMAND + letter for letter in (b"a", b"b", b"c", b"d"))


def a_follower() -> Bench:
    """Return a follower of b in term 1."""
    bench = Bench()
    bench.append(1, (1, 0))
    bench.sent.clear()
    return bench


def a_leader() -> Bench:
    """Return a leader of term 1 whose next entry gets index 3."""
    bench = Bench()
    bench.elect()
    bench.engine.tick()
    bench.sent.clear()
    return bench


def propose(bench: Bench, *commands: bytes) -> tuple[list[Forwarded], list[tuple[str, int]]]:
    """Propose commands. Return the forwarded messages, and a list that collects (command, result code)."""
    outcomes: list[tuple[str, int]] = []

    def outcome_of(command: bytes) -> Callable[[Any, int], None]:
        return lambda result, code: outcomes.append((command.decode(), code))

    for command in commands:
        bench.engine.propose(command, outcome_of(command))
    bench.engine.tick()
    return bench.taken(Forwarded), outcomes


def number(forwarded: Forwarded) -> int:
    """Return the request number of the message's first command."""
    assert forwarded.request is not None
    return forwarded.request


class TestFollower:
    def test_commands_are_forwarded_in_one_batch_and_in_order(self) -> None:
        [forwarded], _ = propose(a_follower(), b"a", b"b", b"c")
        assert (forwarded.command, forwarded.more) == (A, (B, C))

    def test_request_numbers_continue_across_batches(self) -> None:
        bench = a_follower()
        [first], _ = propose(bench, b"a", b"b", b"c")
        [second], _ = propose(bench, b"d")
        assert number(second) == number(first) + 3

    @pytest.mark.limit("GROUP_BYTES_MAX")
    def test_a_batch_has_a_size_limit_and_a_larger_command_is_sent_alone(self) -> None:
        bench, half = a_follower(), bytes(GROUP_BYTES_MAX // 2 - 1)
        groups, _ = propose(bench, half, half, b"a", bytes(COMMAND_BYTES_MAX - 2), b"b", b"c")
        assert [[len(command) for command in (each.command, *each.more)] for each in groups] == [
            [GROUP_BYTES_MAX // 2] * 2,
            [2],
            [COMMAND_BYTES_MAX - 1],
            [2, 2],
        ]
        assert [number(each) - number(groups[0]) for each in groups] == [0, 2, 3, 4]

    def test_one_answer_gives_the_positions_of_a_whole_batch(self) -> None:
        bench = a_follower()
        [forwarded], outcomes = propose(bench, b"a", b"b", b"c")
        bench.engine.received("b", Placed(number(forwarded), None, 2, 1, 3), False)
        bench.append(1, (1, 0), (2, 1), (3, 1), commit=3)
        assert outcomes == [("a", SUCCESS), ("b", SUCCESS)]
        bench.append(2, (3, 1), (4, 2), commit=4)  # a new leader has overwritten that entry
        assert outcomes[2:] == [("c", FAIL_REASON.DISCARDED)]

    def test_already_applied_commands_get_an_unknown_outcome_and_the_rest_succeed(self) -> None:
        bench = a_follower()
        [forwarded], outcomes = propose(bench, b"a", b"b", b"c")
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1), commit=3)
        bench.engine.received("b", Placed(number(forwarded), None, 2, 1, 3), False)
        assert outcomes == [("a", FAIL_REASON.UNKNOWN_OUTCOME), ("b", FAIL_REASON.UNKNOWN_OUTCOME)]
        bench.append(1, (4, 1), commit=4)
        assert outcomes[2:] == [("c", SUCCESS)]

    def test_an_answer_that_includes_abandoned_requests_settles_the_others(self) -> None:
        bench = a_follower()
        [first], given_up = propose(bench, b"a", b"b", b"c")
        bench.engine.peer_down("b")  # b remains the leader and still has these commands queued
        assert [code for _, code in given_up] == [FAIL_REASON.LEADER_CHANGED] * 3
        bench.engine.peer_up("b")
        bench.append(1, (1, 0))
        [_], outcomes = propose(bench, b"d")
        bench.engine.received("b", Placed(number(first), None, 2, 1, 4), False)
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1), (5, 1), commit=5)
        assert outcomes == [("d", SUCCESS)]
        assert len(given_up) == 3

    @pytest.mark.parametrize("count", [0, 2**63])
    def test_an_answer_about_any_number_of_commands_does_no_harm(self, count: int) -> None:
        bench = a_follower()
        [forwarded], outcomes = propose(bench, b"a")
        bench.engine.received("b", Placed(number(forwarded) + 1, None, 2, 1, count), False)
        bench.engine.received("b", Placed(number(forwarded), None, 2, 1), False)
        bench.append(1, (1, 0), (2, 1), commit=2)
        assert outcomes == [("a", SUCCESS)]


class TestLeader:
    def test_a_batch_gets_one_answer_before_its_entries(self) -> None:
        bench = a_leader()
        bench.engine.received("c", Forwarded(A, 7, (B, C)), False)
        bench.engine.tick()
        to_sender = [body for peer, body in bench.sent if peer == "c"]
        assert to_sender[0] == Placed(7, None, 3, 1, 3)
        assert isinstance(to_sender[1], Append)
        assert [command for command, _, _ in to_sender[1].entries] == [A, B, C]

    def test_single_commands_get_single_answers(self) -> None:
        bench = a_leader()
        for request, command in enumerate((A, B), 7):
            bench.engine.received("c", Forwarded(command, request), False)
        bench.engine.tick()
        assert bench.taken(Placed) == [Placed(7, None, 3, 1), Placed(8, None, 4, 1)]

    def test_batches_of_different_peers_get_separate_answers(self) -> None:
        bench = a_leader()
        bench.engine.received("b", Forwarded(A, 7, (B,)), False)
        bench.engine.received("c", Forwarded(C, 9, (D,)), False)
        bench.engine.propose(b"own", lambda result, code: None)
        bench.engine.received("c", Forwarded(A, 11, (B,)), False)
        bench.engine.tick()
        answers = [(peer, body) for peer, body in bench.sent if isinstance(body, Placed)]
        assert answers == [
            ("b", Placed(7, None, 3, 1, 2)),
            ("c", Placed(9, None, 5, 1, 2)),
            ("c", Placed(11, None, 8, 1, 2)),
        ]

    def test_a_refused_command_does_not_affect_the_rest_of_its_batch(self) -> None:
        bench = a_leader()
        bench.engine.received("c", Forwarded(A, 7, (b"\x02evil", C, D)), False)
        bench.engine.tick()
        assert bench.taken(Placed) == [Placed(7, None, 3, 1), Placed(9, None, 4, 1, 2)]
        assert bench.counters["control_frames_refused"] == 1

    def test_commands_beyond_the_queue_limit_are_refused_immediately(self) -> None:
        bench = a_leader()
        bench.engine.hold_commands(True)
        for _ in range(QUEUED_MAX - 2):
            bench.engine.propose(b"own", lambda result, code: None)
        bench.engine.received("c", Forwarded(A, 7, (B, C, D)), False)
        assert bench.taken(Placed) == [Placed(request, FAIL_REASON.QUEUE_FULL, 0, 0) for request in (9, 10)]
        bench.engine.hold_commands(False)
        bench.engine.tick()
        assert bench.taken(Placed) == [Placed(7, None, 1 + QUEUED_MAX, 1, 2)]

    def test_a_former_leader_refuses_each_command_of_a_batch(self) -> None:
        bench = a_leader()
        bench.engine.hold_commands(True)
        bench.engine.received("c", Forwarded(A, 7, (B,)), False)
        bench.append(2, (1, 0))
        bench.engine.hold_commands(False)
        bench.engine.tick()
        assert bench.taken(Placed) == [Placed(request, FAIL_REASON.NOT_LEADER, 0, 0) for request in (7, 8)]

    def test_a_batch_longer_than_the_queue_limit_is_dropped(self) -> None:
        bench = a_leader()
        bench.engine.received("c", Forwarded(A, 7, (B,) * QUEUED_MAX), False)
        bench.engine.tick()
        assert bench.sent == []
        assert bench.counters["control_frames_refused"] == 1


class OldForwarded(msgspec.Struct, array_like=True, tag=6):
    """`Forwarded` as defined by releases without batches."""

    command: bytes
    request: int | None


class OldPlaced(msgspec.Struct, array_like=True, tag=7):
    request: int
    error: int | None
    index: int
    term: int


class OldRaft(msgspec.Struct, array_like=True, tag=1):
    cluster: int
    life: int
    recovering: bool
    body: OldForwarded | OldPlaced


class OldReply(msgspec.Struct, array_like=True, tag=3):
    cluster: int
    term: int
    incarnation: int
    sent: float
    left: float
    stamp: float
    claim: int
    dead: bool
    opens: int | None
    quorate: bool


@pytest.mark.parametrize(
    ("frame", "old"),
    [
        (Raft(7, 8, False, Forwarded(A, 4)), OldRaft(7, 8, False, OldForwarded(A, 4))),
        (Raft(7, 8, False, Placed(4, None, 9, 3)), OldRaft(7, 8, False, OldPlaced(4, None, 9, 3))),
        (
            Reply(7, 3, 11, 12.5, 1.4, 99.5, 9, False, None, True, groups=False),
            OldReply(7, 3, 11, 12.5, 1.4, 99.5, 9, False, None, True),
        ),
    ],
    ids=["Forwarded", "Placed", "Reply"],
)
def test_releases_without_batches_stay_compatible(frame: Any, old: Any) -> None:
    assert msgspec.msgpack.decode(encode(frame), type=type(old)) == old
    assert decode(msgspec.msgpack.encode(old)) == frame


def test_only_a_leader_appends_at_once_and_knows_what_precedes_its_next_command() -> None:
    follower, leader = a_follower(), a_leader()
    for bench in (follower, leader):
        propose(bench, b"a")
        bench.engine.propose(b"b", lambda *_: None)
    assert follower.engine.append_queued() is None
    assert leader.engine.append_queued() == [b"a", b"b"]
    assert leader.engine.entries()[-1][0] == B
    leader.engine.hold_commands(True)
    assert leader.engine.append_queued() is None
