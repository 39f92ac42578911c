"""The engine: its assumptions about pysyncobj, and each repair with a scenario that fails without it."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pysyncobj.syncobj
import pytest
from twisted.logger import capturedLogs

from tests.unit.ledger.harness import Bench
from wampha.errors import StartError
from wampha.ledger.consensus import engine as engine_module
from wampha.ledger.consensus import pysyncobj_adapter as library_module
from wampha.ledger.consensus import replica as replica_module
from wampha.ledger.consensus import transfer
from wampha.ledger.consensus.engine import COMMAND, NO_OP, SUCCESS
from wampha.ledger.consensus.pysyncobj_adapter import REPAIRS, check_library
from wampha.ledger.consensus.snapshots import LOG_TIMES_MAX, UNKNOWN_OUTCOME
from wampha.ledger.frames import Answer, Append, Forwarded, Piece, Placed, RequestVote, Taken, Vote
from wampha.ledger.timing import Timing


@pytest.fixture(params=[True, False], ids=["with", "without"])
def repaired(request: pytest.FixtureRequest) -> bool:
    """Run a test twice, with the repair enabled and disabled."""
    return bool(request.param)


class TestLibrary:
    def test_the_supported_version_is_installed(self) -> None:
        check_library()

    def test_another_version_is_refused_at_start(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(library_module, "VERSION", "0.3.18")
        with pytest.raises(StartError, match=r"pysyncobj 0\.3\.18 is installed; the ledger needs exactly 0\.3\.17"):
            check_library()

    def test_a_missing_private_name_is_refused_at_start(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.delattr(pysyncobj.syncobj.SyncObj, "_SyncObj__sendAppendEntries")
        with pytest.raises(StartError, match="missing: __sendAppendEntries"):
            check_library()

    def test_every_private_name_that_is_used_is_checked_at_start_and_in_two_files_only(self) -> None:
        package = Path(engine_module.__file__).parents[1]
        users = {path for path in package.rglob("*.py") if re.search(r"_SyncObj__|_Serializer__", path.read_text())}
        assert users == {Path(replica_module.__file__), Path(library_module.__file__)}
        source = "".join(path.read_text() for path in users)
        used = set(re.findall(r"_SyncObj(__\w+)", source)) | set(re.findall(r"super\(\)\.(_[a-z]\w+)\(", source))
        used |= set(re.findall(r"_lib\.(_[a-z]\w+)\(", source))
        used |= set(re.findall(r"def (_[a-z]\w+)\(self.*# noqa: N802", source))  # overridden methods
        checked = {*library_module.METHODS, *library_module.FIELDS}
        assert used - checked == set()
        assert checked - used == set()
        assert set(re.findall(r"_Serializer__\w+", source)) == set(library_module.SERIALIZER_FIELDS)

    def test_no_method_can_be_called_through_the_log(self) -> None:
        assert Bench().engine._lib._idToMethod == {}

    def test_d17_the_library_never_makes_a_snapshot(self, monkeypatch: pytest.MonkeyPatch) -> None:
        made: list[object] = []
        monkeypatch.setattr(pysyncobj.serializer.Serializer, "serialize", lambda *arguments: made.append(arguments))
        bench = Bench(log_entries_max=4)
        bench.append(1, (1, 0), *[(index, 1) for index in range(2, 41)], commit=40)
        bench.engine._lib.forceLogCompaction()
        bench.engine.tick()
        assert bench.log()[0] == (38, 1)
        assert made == []

    def test_each_engine_gives_the_library_its_own_clock(self) -> None:
        one, two = Bench(), Bench()
        two.time = 5000.0
        one.engine.tick()
        assert pysyncobj.syncobj.monotonicTime() < 200
        two.engine.tick()
        assert pysyncobj.syncobj.monotonicTime() > 4000


class TestKnownEntries:
    """D1, D2: the library truncates its log on every AppendEntries, and appends the entries again."""

    def test_a_repeated_shorter_message_truncates_nothing(self, repaired: bool) -> None:
        bench = Bench(repairs=REPAIRS if repaired else REPAIRS - {"known"})
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1), commit=1)
        bench.append(1, (1, 0), (2, 1))
        assert (bench.log()[-1] == (4, 1)) is repaired

    def test_a_follower_acknowledges_only_verified_entries(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1))
        bench.taken(Answer)
        bench.append(1, (1, 0), (2, 1))
        assert bench.taken(Answer) == [Answer(1, 3, False, True)]

    def test_a_follower_commits_only_verified_entries(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1))
        bench.append(2, (1, 0), (2, 1), commit=3)  # a newer leader, whose third entry may differ
        assert bench.engine.committed == 2

    def test_a_real_conflict_truncates_the_log(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1))
        bench.append(2, (2, 1), (3, 2))
        assert bench.log() == [(1, 0), (2, 1), (3, 2)]

    @pytest.mark.logs_errors
    def test_a_leader_that_contradicts_a_committed_entry_is_not_followed(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1), commit=3)
        bench.append(2, (1, 0), (2, 2))
        assert bench.log()[-2:] == [(2, 1), (3, 1)]
        assert bench.counters["log_conflicts"] == 1

    def test_entries_before_the_start_of_the_log_are_refused_without_a_conflict(self) -> None:
        bench = Bench(log_entries_max=2)
        bench.append(1, (1, 0), *[(index, 1) for index in range(2, 41)], commit=40)
        bench.taken(Answer)
        bench.append(1, (9, 1), (10, 1), (11, 1), commit=40)
        assert bench.taken(Answer) == [Answer(1, 41, True, False)]
        assert bench.counters["log_conflicts"] == 0
        assert bench.log() == [(39, 1), (40, 1)]

    def test_d19_a_conflict_skips_back_over_the_whole_term(self, repaired: bool) -> None:
        bench = Bench(repairs=REPAIRS if repaired else REPAIRS - {"steps"})
        bench.append(1, (1, 0), (2, 1), (3, 2), (4, 2), (5, 2))
        bench.taken(Answer)
        bench.append(3, (5, 3), (6, 3))
        assert bench.taken(Answer) == [Answer(3, 3 if repaired else 5, True, False)]
        assert bench.log()[-1] == (5, 2)

    def test_a_conflict_never_skips_back_over_committed_entries(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1), (5, 1), commit=3)
        bench.taken(Answer)
        bench.append(3, (5, 3), (6, 3))
        assert bench.taken(Answer) == [Answer(3, 4, True, False)]

    def test_entries_that_do_not_follow_one_another_are_refused(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (5, 1))
        assert bench.log() == [(1, 0)]
        assert bench.counters["control_frames_refused"] == 1


class TestAnswers:
    def a_leader(self, repairs: frozenset[str] = REPAIRS) -> Bench:
        bench = Bench(repairs=repairs)
        bench.elect()
        for number in range(6):
            bench.engine.propose(b"%d" % number, lambda result, code: None)
        bench.engine.tick()
        bench.taken(Append)
        return bench

    def next_index(self, bench: Bench, peer: str = "b") -> int:
        return int(bench.engine._lib._SyncObj__raftNextIndex[engine_module.Peer(peer)])

    def match_index(self, bench: Bench, peer: str = "b") -> int:
        return int(bench.engine._lib._SyncObj__raftMatchIndex[engine_module.Peer(peer)])

    def test_d1_a_positive_answer_causes_no_resend(self, repaired: bool) -> None:
        bench = self.a_leader(REPAIRS if repaired else REPAIRS - {"next"})
        bench.engine.received("b", Answer(1, 4, False, True), False)
        assert self.next_index(bench) == (9 if repaired else 4)
        assert self.match_index(bench) == 3

    def test_a_negative_answer_causes_a_resend(self) -> None:
        bench = self.a_leader()
        bench.engine.received("b", Answer(1, 4, True, False), False)
        assert self.next_index(bench) == 4

    def test_the_resend_happens_in_the_same_tick(self, repaired: bool) -> None:
        bench = self.a_leader(REPAIRS if repaired else REPAIRS - {"steps"})
        bench.engine.received("b", Answer(1, 4, True, False), False)
        bench.engine.tick()
        assert bool([append for append in bench.taken(Append) if append.previous_index == 3]) is repaired

    def test_acknowledged_entries_are_not_resent(self) -> None:
        bench = self.a_leader()
        bench.engine.received("b", Answer(1, 6, False, True), False)
        bench.engine.received("b", Answer(1, 3, True, False), False)
        assert self.next_index(bench) == 6

    def test_an_answer_beyond_the_log_counts_up_to_its_end(self) -> None:
        bench = self.a_leader()
        bench.engine.received("b", Answer(1, 99, True, False), False)
        assert self.next_index(bench) == 9

    def test_d3_an_answer_from_another_term_does_not_count(self, repaired: bool) -> None:
        bench = self.a_leader(REPAIRS if repaired else REPAIRS - {"answer-term"})
        bench.engine.received("b", Answer(0, 9, False, True), False)
        bench.engine.tick()
        assert (bench.engine.committed == 1) is repaired

    def test_rule_41_answers_of_a_recovering_voter_commit_nothing(self, repaired: bool) -> None:
        bench = self.a_leader(REPAIRS if repaired else REPAIRS - {"recovering"})
        bench.engine.received("b", Answer(1, 9, False, True), True)
        bench.engine.tick()
        assert (bench.engine.committed == 1) is repaired
        assert self.next_index(bench) == 9  # it still receives the log

    def test_rule_40_a_restarted_peer_has_match_index_zero(self) -> None:
        bench = self.a_leader()
        bench.engine.received("b", Answer(1, 6, False, True), False)
        bench.engine.reset_match_index("b")
        assert self.match_index(bench) == 0

    def test_answers_of_unknown_observers_are_dropped(self) -> None:
        bench = self.a_leader()
        bench.engine.received("w", Answer(1, 9, False, True), False)
        bench.engine.peer_up("w")
        bench.engine.received("w", Answer(1, 9, False, True), False)
        bench.engine.peer_down("w")
        bench.engine.received("w", Answer(1, 9, False, True), False)
        bench.engine.tick()
        assert bench.engine.committed == 1


class TestReceivedSnapshots:
    def test_d20_a_piece_does_not_commit_unverified_entries(self, repaired: bool) -> None:
        bench = Bench(repairs=REPAIRS if repaired else REPAIRS - {"tail"})
        bench.append(1, (1, 0), (2, 1), (3, 1))  # never committed
        bench.engine.received("b", Piece(2, 40, 30, 0, b"begin", None), False)
        bench.engine.tick()
        assert (bench.applied == []) is repaired

    def test_a_snapshot_replaces_the_tables_and_the_log(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1))
        bench.taken(Answer)
        bench.snapshot(2, 30, b"a ", b"table")
        assert [(taken.snapshot, taken.pieces) for _, taken in bench.sent if isinstance(taken, Taken)] == [
            (30, 1),
            (30, 2),
        ]
        assert bench.taken(Answer) == [Answer(2, 31, False, True)]
        assert bench.restored == [b"a table"]
        assert bench.log() == [(29, 1), (30, 1)]
        assert (bench.engine.applied, bench.engine.committed, bench.engine.installed) == (30, 30, 1)

    def test_a_snapshot_from_a_leader_of_an_earlier_term_is_ignored(self) -> None:
        bench = Bench()
        bench.append(2, (1, 0), (2, 2))
        bench.snapshot(1, 30, b"table")
        assert (bench.restored, bench.taken(Taken)) == ([], [])
        assert bench.log() == [(1, 0), (2, 2)]

    def test_an_incomplete_snapshot_changes_nothing_and_does_not_block_entries(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1), (3, 1), commit=2)
        bench.engine.received("b", Piece(1, 40, 30, 0, b"begin", None), False)
        assert (bench.engine.applied, bench.restored, bench.engine.installed) == (2, [], 0)
        bench.append(2, (3, 1), (4, 2), commit=4)  # from a new leader
        assert bench.engine.applied == 4
        bench.snapshot(2, 31, b"table")
        assert bench.restored == [b"table"]

    def test_acknowledged_entries_after_the_snapshot_are_kept(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), *[(index, 1) for index in range(2, 36)], commit=5)
        bench.snapshot(1, 30, b"table")
        assert bench.log() == [(index, 1) for index in range(29, 36)]
        assert (bench.engine.applied, bench.engine.committed) == (30, 30)

    def test_a_log_that_conflicts_with_the_snapshot_is_dropped(self) -> None:
        bench = Bench()
        bench.append(2, (1, 0), *[(index, 2) for index in range(2, 36)])
        bench.snapshot(3, 30, b"table")
        assert bench.log() == [(29, 1), (30, 1)]

    def test_an_outdated_snapshot_is_not_installed(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), *[(index, 1) for index in range(2, 41)], commit=40)
        bench.taken(Answer)
        bench.snapshot(1, 30, b"table")
        assert (bench.restored, bench.engine.applied) == ([], 40)
        assert set(bench.taken(Answer)) == {Answer(1, 41, True, True)}

    @pytest.mark.logs_errors
    def test_d18_a_broken_snapshot_is_answered_with_the_applied_index(self) -> None:
        for pieces in ((b"garbage",), ()):
            bench = Bench()
            bench.append(1, (1, 0), (2, 1), (3, 1), (4, 1), commit=2)
            bench.taken(Answer)
            bench.snapshot(1, 30, *pieces)
            if not pieces:
                bench.engine.received(
                    "b", Piece(1, 40, 31, 0, b"", ((COMMAND, 3, 1), (COMMAND, 31, 1))), False
                )  # the two entries are not consecutive
            assert ("b", Taken(1, 30 if pieces else 31, 0)) == bench.sent[-2 - len(pieces)]
            assert bench.taken(Answer)[-1] == Answer(1, bench.engine.applied + 1, True, True)
            assert bench.counters["snapshots_refused"] == 1

    def test_pieces_are_accepted_once_and_in_order(self) -> None:
        bench = Bench()
        begin, end = (Piece(1, 40, 30, number, data, None) for number, data in enumerate((b"a ", b"table")))
        for piece in (end, begin, begin, end, begin):
            bench.engine.received("b", piece, False)
        assert [taken.pieces for taken in bench.taken(Taken)] == [0, 1, 1, 2, 1]
        bench.engine.received("b", Piece(1, 40, 30, 2, b"", ((COMMAND, 29, 1), (COMMAND, 30, 1))), False)
        assert bench.restored == [b"a table"]

    def test_a_different_snapshot_restarts_the_transfer(self) -> None:
        bench = Bench()
        bench.engine.received("b", Piece(1, 40, 30, 0, b"of 30", None), False)
        bench.engine.received("b", Piece(1, 40, 35, 1, b"in its middle", None), False)
        assert [taken.pieces for taken in bench.taken(Taken)] == [1, 0]
        bench.engine.received("c", Piece(1, 40, 35, 0, b"of 35", None), False)
        bench.snapshot(2, 35, b"of a new leader")
        assert bench.restored == [b"of a new leader"]

    @pytest.mark.parametrize(("ran_s", "away_s", "kept"), [(0, 2, 1), (0, 4, 0), (20, 19, 1), (20, 21, 0), (99, 31, 0)])
    def test_pieces_outlast_a_lost_link_for_a_limited_time(self, ran_s: float, away_s: float, kept: int) -> None:
        bench = Bench()
        bench.engine.received("b", Piece(1, 40, 30, 0, b"begin", None), False)
        bench.time += ran_s
        bench.engine.peer_down("b")
        assert bench.engine.receiving and "a lost link has interrupted" in bench.engine.receiving.waiting_reason()
        bench.time += away_s
        bench.engine.tick()
        bench.engine.peer_up("b")
        bench.engine.received("b", Piece(1, 40, 30, transfer.QUERY, b"", None), False)
        assert bench.taken(Taken)[-1] == Taken(1, 30, kept)
        bench.time += 60
        bench.engine.tick()
        bench.engine.received("b", Piece(1, 40, 30, 1, b"", ((COMMAND, 29, 1), (COMMAND, 30, 1))), False)
        assert (bench.restored, bench.counters["snapshots_refused"]) == ([b"begin"] * kept, 0)

    @pytest.mark.parametrize(("restarted", "is_kept"), [("b", False), ("c", True)])
    def test_pieces_end_with_their_leader_s_state(self, restarted: str, is_kept: bool) -> None:
        bench = Bench()
        bench.engine.received("b", Piece(1, 40, 30, 0, b"begin", None), False)
        bench.engine.reset_match_index(restarted)
        assert bool(bench.engine.receiving) is is_kept

    def test_a_lost_link_to_another_peer_does_not_restart_the_transfer(self) -> None:
        bench = Bench()
        bench.engine.received("b", Piece(1, 40, 30, 0, b"table", None), False)
        bench.engine.peer_down("c")
        bench.engine.received("b", Piece(1, 40, 30, 1, b"", ((COMMAND, 29, 1), (COMMAND, 30, 1))), False)
        assert bench.restored == [b"table"]

    def test_d7_proposals_covered_by_a_snapshot_get_an_unknown_outcome(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0), (2, 1))
        settled: list[int] = []
        bench.engine.propose(b"x", lambda result, code: settled.append(code))
        bench.engine.tick()
        [forwarded] = bench.taken(Forwarded)
        bench.engine.received("b", Placed(forwarded.request, None, 20, 1), False)
        bench.snapshot(2, 30, b"table")
        assert settled == [UNKNOWN_OUTCOME]


def test_a_peer_with_a_new_link_gets_the_unacknowledged_entries_without_asking() -> None:
    bench = Bench()
    bench.elect()
    acknowledged = bench.engine.log_end[1]
    bench.engine.received("b", Answer(1, acknowledged + 1, False, True), False)
    bench.engine.propose(b"lost with the link", lambda result, code: None)
    bench.engine.tick()
    bench.engine.tick()
    bench.engine.peer_down("b")
    bench.engine.peer_down("c")
    bench.sent.clear()
    bench.engine.peer_up("b")
    bench.engine.tick()
    assert [entry[1] for append in bench.taken(Append) for entry in append.entries] == [acknowledged + 1]


class TestSentSnapshots:
    def a_leader(self, repairs: frozenset[str] = REPAIRS, **options: Any) -> Bench:
        """Return a leader with a trimmed log. Peer c is caught up, and b asks for the first entries."""
        bench = Bench(repairs=repairs, log_entries_max=10, **options)
        bench.elect()
        self.commit(bench, 20)
        bench.engine.received("b", Answer(1, 2, True, False), False)
        bench.taken(Piece)
        return bench

    def commit(self, bench: Bench, count: int) -> None:
        """Propose `count` commands, and let c acknowledge them."""
        for number in range(count):
            bench.engine.propose(b"%d" % number, lambda result, code: None)
        bench.engine.tick()
        bench.engine.received("c", Answer(1, bench.engine.log_end[1] + 1, False, True), False)
        bench.engine.tick()
        bench.engine.tick()

    def pieces(self, bench: Bench, peer: str = "b") -> list[Piece]:
        sent = [body for to, body in bench.sent if to == peer and isinstance(body, Piece) and body.snapshot]
        bench.sent.clear()
        return sent

    def all_pieces(self, bench: Bench) -> list[Piece]:
        """Acknowledge the first piece, and return it with the others."""
        bench.engine.tick()
        [first] = self.pieces(bench)
        bench.engine.received("b", Taken(1, first.snapshot, 1), False)
        bench.engine.tick()
        return [first, *self.pieces(bench)]

    def numbers_after(self, bench: Bench, seconds: float, *answers: Taken) -> list[int]:
        bench.time += seconds
        for answer in answers:
            bench.engine.received("b", answer, False)
        bench.engine.tick()
        return [piece.number for piece in self.pieces(bench)]

    def test_a_lagging_peer_gets_a_snapshot_and_then_the_log(self) -> None:
        bench = self.a_leader()
        pieces = self.all_pieces(bench)
        assert b"".join(piece.data for piece in pieces) == b"table"
        assert [piece.number for piece in pieces] == [0, 1, 2]
        ends = pieces[-1].ends
        assert ends is not None
        assert [entry[1] for entry in ends] == [bench.engine.applied - 1, bench.engine.applied]
        self.commit(bench, 3)
        assert self.pieces(bench) == []
        bench.engine.received("b", Answer(1, pieces[0].snapshot + 1, False, True), False)
        bench.engine.tick()
        [append, *_] = [body for to, body in bench.sent if to == "b" and isinstance(body, Append)]
        assert (append.previous_index, len(append.entries)) == (pieces[0].snapshot, 3)

    def test_d16_the_leader_does_not_spin(self, repaired: bool) -> None:
        bench = self.a_leader(REPAIRS if repaired else REPAIRS - {"compaction"}, creep=1e-4)
        bench.time += 0.2
        bench.engine.tick()
        empty = sum(not piece.snapshot for piece in bench.taken(Piece))
        assert (empty <= 2) if repaired else (empty > 100)

    @pytest.mark.limit("UNDER_WAY_MAX")
    def test_receivers_share_one_snapshot_at_their_own_pace(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(transfer, "UNDER_WAY_MAX", 1)
        monkeypatch.setattr(transfer, "WINDOW_BYTES", 0)
        bench = self.a_leader()
        bench.engine.peer_up("w")
        bench.engine.received("w", Answer(1, 2, True, False), False)
        bench.engine.tick()
        index = self.pieces(bench)[0].snapshot
        bench.engine.received("b", Taken(1, index, 1), False)
        bench.engine.tick()
        assert [piece.data for piece in self.pieces(bench)] == [b"ble"]
        bench.engine.received("b", Taken(1, index, 2), False)
        bench.engine.received("w", Taken(1, index, 1), False)
        bench.engine.tick()
        sent = [(to, body.data) for to, body in bench.sent if isinstance(body, Piece) and body.snapshot]
        assert sent == [("b", b""), ("w", b"ble")]

    def test_only_the_first_piece_is_repeated(self) -> None:
        bench = self.a_leader()
        bench.engine.tick()
        index = self.pieces(bench)[0].snapshot
        assert self.numbers_after(bench, 0.5) == []
        assert self.numbers_after(bench, 0.6) == [0]
        assert self.numbers_after(bench, 0, Taken(1, index + 1, 1), Taken(0, index, 1), Taken(1, index, 0)) == []
        assert self.numbers_after(bench, 0, Taken(1, index, 1)) == [1, 2]
        assert self.numbers_after(bench, 100, Taken(1, index, 2), Taken(1, index, 1)) == []
        assert self.numbers_after(bench, 100) == []

    def test_a_receiver_that_has_lost_its_pieces_gets_all_again(self) -> None:
        bench = self.a_leader()
        index = self.all_pieces(bench)[0].snapshot
        assert self.numbers_after(bench, transfer.RESEND_S, Taken(1, index, 0), Taken(1, index, 0)) == [0]
        assert self.numbers_after(bench, 0, Taken(1, index, 1)) == [1, 2]

    def test_a_count_above_the_encoded_pieces_does_not_stop_the_transfer(self) -> None:
        bench = self.a_leader()
        bench.engine.tick()
        assert self.numbers_after(bench, 0, Taken(1, self.pieces(bench)[0].snapshot, 9)) == [1, 2]

    @pytest.mark.limit("STALL_MAX_S")
    def test_a_silent_receiver_is_reported_and_asked_where_to_continue(self) -> None:
        bench = self.a_leader()
        index = self.all_pieces(bench)[0].snapshot
        with capturedLogs() as logs:
            assert self.numbers_after(bench, transfer.STALL_MAX_S) == [transfer.QUERY]
            assert self.numbers_after(bench, transfer.RESEND_S) == [transfer.QUERY]
        assert [each["peer"] for each in logs] == ["b"]
        assert self.numbers_after(bench, 0, Taken(1, index, 1), Taken(1, index, 1)) == [1, 2]

    def test_a_transfer_continues_on_a_new_link_although_the_log_has_grown(self) -> None:
        bench = self.a_leader()
        index = self.all_pieces(bench)[0].snapshot
        bench.engine.peer_down("b")
        self.commit(bench, 20)
        assert self.numbers_after(bench, 2) == []
        bench.engine.peer_up("b")
        assert self.numbers_after(bench, 0) == [transfer.QUERY]
        assert self.numbers_after(bench, 0, Taken(1, index, 2)) == [2]
        assert bench.log()[0][0] <= index

    @pytest.mark.parametrize("lost", ["link", "leadership"])
    def test_transfers_end_with_a_long_absence_or_another_leader(self, lost: str) -> None:
        bench = self.a_leader()
        self.all_pieces(bench)
        bench.engine.peer_down("b")
        if lost == "link":
            bench.time += 4
        else:
            bench.engine.received("c", Append(2, 1, 1, 0, ()), False)
        bench.engine.tick()
        assert bench.engine._snapshots._sending.needed() is None
        assert bench.engine._snapshots._sending.snapshot is None

    def test_a_receiver_that_refuses_is_not_flooded(self) -> None:
        bench = self.a_leader()
        bench.engine.tick()
        for _ in range(50):
            bench.engine.received("b", Answer(1, 2, True, False), False)
            bench.engine.received("b", Answer(1, bench.engine.log_end[1] + 1, True, False), False)
            bench.engine.tick()
            bench.engine.received("b", Answer(1, 2, True, False), False)
            bench.engine.tick()
        assert len(self.pieces(bench)) == 1

    @pytest.mark.limit("LOG_TIMES_MAX")
    def test_the_log_keeps_entries_for_a_running_transfer_up_to_a_limit(self) -> None:
        bench = self.a_leader()
        bench.engine.tick()
        index = self.pieces(bench)[0].snapshot
        lengths = []
        for _ in range(30):
            for number in range(3):
                bench.engine.propose(b"%d" % number, lambda result, code: None)
            bench.engine.tick()
            bench.engine.received("c", Answer(1, bench.engine.log_end[1] + 1, False, True), False)
            bench.engine.tick()
            lengths.append(len(bench.log()))
            if not bench.counters["log_cuts_forced"]:
                assert bench.log()[0][0] <= index
        assert bench.counters["log_cuts_forced"]
        assert max(lengths) <= 10 * LOG_TIMES_MAX + 3
        bench.sent.clear()
        bench.time += transfer.RESEND_S
        bench.engine.tick()
        assert self.pieces(bench)[0].snapshot > index

    def test_a_follower_trims_its_log_to_the_limit(self) -> None:
        bench = Bench(log_entries_max=10)
        for index in range(2, 60):
            bench.append(1, (index - 1, 1 if index > 2 else 0), (index, 1), commit=index)
            assert len(bench.log()) <= 11

    @pytest.mark.parametrize(("name", "bytes_max"), [("a", 800), ("observer", 100)])
    def test_only_a_voter_keeps_a_long_log(self, name: str, bytes_max: int) -> None:
        bench = Bench(name=name, log_bytes_max=800)
        sizes = []
        for index in range(2, 300):
            bench.append(1, (index - 1, 1 if index > 2 else 0), (index, 1), commit=index)
            sizes.append(sum(len(entry[0]) for entry in bench.engine.entries()))
        assert bench.engine.applied == 299
        assert max(sizes) == pytest.approx(bytes_max, rel=0.25)

    # the older half of the log is dropped; a node that needs it gets a snapshot
    @pytest.mark.limit("raft.log_bytes_max")
    def test_the_log_is_trimmed_by_its_size_in_bytes(self) -> None:
        bench = Bench(log_bytes_max=10_000)
        bench.elect()
        for _ in range(60):
            bench.engine.propose(b"x" * 1000, lambda result, code: None)
            bench.engine.tick()
            bench.engine.received("b", Answer(1, bench.engine.log_end[1] + 1, False, True), False)
            bench.engine.received("c", Answer(1, bench.engine.log_end[1] + 1, False, True), False)
            bench.engine.tick()
            assert sum(len(entry[0]) for entry in bench.engine.entries()) <= 12_100
        assert bench.engine.applied == bench.engine.log_end[1] > 60
        assert bench.counters["log_cuts_forced"] == 0


class TestFailures:
    @pytest.mark.logs_errors
    def test_d6_a_command_that_raises_is_skipped(self) -> None:
        seen: list[int] = []

        def apply(index: int, command: bytes) -> None:
            seen.append(index)
            raise RuntimeError("a bug in the table")

        bench = Bench(apply=apply)
        bench.append(1, (1, 0), (2, 1), (3, 1), commit=3)
        assert (seen, bench.engine.applied) == ([2, 3], 3)
        assert bench.counters["apply_failures"] == 2

    def test_d9_d10_entries_that_would_change_the_library_are_neither_taken_nor_applied(self) -> None:
        bench = Bench()
        bench.elect()
        for kind in (b"\x01", b"\x02", b"\x03", b""):
            bench.engine.received("b", Forwarded(kind + b"x", 1), False)
        bench.engine.tick()
        assert bench.counters["control_frames_refused"] == 4
        assert [command for command, _, _ in bench.engine.entries()] == [NO_OP, NO_OP]
        follower = Bench()
        follower.engine.received("b", Append(1, 4, 1, 0, tuple((bytes([kind]), kind, 1) for kind in (2, 3, 4))), False)
        follower.engine.tick()
        assert (follower.applied, follower.engine.applied) == ([], 4)

    def test_d7_losing_the_leader_settles_what_was_forwarded_to_it(self) -> None:
        bench = Bench()
        bench.append(1, (1, 0))
        settled: list[int] = []
        bench.engine.propose(b"x", lambda result, code: settled.append(code))
        bench.engine.tick()
        bench.engine.peer_down("b")
        assert len(settled) == 1
        assert settled[0] != SUCCESS
        assert bench.engine.leader is None

    @pytest.mark.logs_errors
    def test_a_second_leader_of_the_same_term_is_rejected(self) -> None:
        bench = Bench()
        bench.elect()
        bench.append(1, (1, 0))
        assert bench.engine.is_leader
        assert bench.counters["log_conflicts"] == 1


class TestVotes:
    def test_rule_40_a_recovering_voter_neither_votes_nor_campaigns(self, repaired: bool) -> None:
        bench = Bench(recovering=True, repairs=REPAIRS if repaired else REPAIRS - {"recovering"})
        bench.engine.received("b", RequestVote(5, 9, 4), False)
        assert (bench.taken(Vote) == []) is repaired
        bench.time += 10
        bench.engine.campaign(9)
        assert (bench.taken(RequestVote) == []) is repaired

    def test_rule_45_a_late_vote_is_not_used(self) -> None:
        bench = Bench()
        bench.engine.campaign(0)
        bench.time += Timing.of().election_max_s + 0.01
        bench.engine.received("b", Vote(1), False)
        assert not bench.engine.is_leader

    def test_observers_have_no_vote(self) -> None:
        bench = Bench()
        bench.engine.peer_up("w")
        bench.engine.campaign(0)
        bench.engine.received("w", Vote(1), False)
        assert not bench.engine.is_leader

    def test_only_campaign_starts_an_election(self, repaired: bool) -> None:
        bench = Bench(repairs=REPAIRS if repaired else REPAIRS - {"elections"})
        bench.time += 10
        bench.engine.tick()
        assert (bench.taken(RequestVote) == []) is repaired
        assert bench.engine.election_due() is repaired


def test_a_proposal_is_sent_in_the_same_tick() -> None:
    bench = Bench()
    bench.elect()
    bench.taken(Append)
    bench.engine.propose(b"x", lambda result, code: None)
    bench.engine.tick()
    assert [append.entries[0][0] for append in bench.taken(Append)] == [COMMAND + b"x"] * 2


def test_a_commit_is_reported_in_the_same_tick() -> None:
    bench = Bench()
    bench.elect()
    settled: list[tuple[Any, int]] = []
    bench.engine.propose(b"x", lambda result, code: settled.append((result, code)))
    bench.engine.tick()
    bench.taken(Append)
    bench.engine.received("b", Answer(1, 4, False, True), False)
    bench.engine.tick()
    assert settled == [("applied", SUCCESS)]
    assert {append.commit for append in bench.taken(Append)} == {3}


def test_a_follower_passes_on_a_forwarded_command_only_if_it_needs_no_answer() -> None:
    bench = Bench()
    bench.append(1, (1, 0))
    bench.engine.received("c", Forwarded(COMMAND + b"x", None), False)
    bench.engine.received("c", Forwarded(COMMAND + b"y", 7), False)
    bench.sent.clear()
    bench.engine.tick()
    assert ("b", Forwarded(COMMAND + b"x", None)) in bench.sent
    [(peer, placed)] = [(peer, body) for peer, body in bench.sent if isinstance(body, Placed)]
    assert (peer, placed.request, placed.error is None) == ("c", 7, False)


def test_a_leader_reports_the_position_of_a_forwarded_command() -> None:
    bench = Bench()
    bench.elect()
    bench.engine.received("c", Forwarded(COMMAND + b"x", 7), False)
    bench.engine.tick()
    assert bench.taken(Placed) == [Placed(7, None, 3, 1)]


def test_a_single_voter_commits_immediately() -> None:
    settled: list[int] = []
    engine = Bench(voters=("a",), creep=0.0).engine
    engine.campaign(0)
    engine.propose(b"x", lambda result, code: settled.append(code))
    engine.tick()
    assert settled == [SUCCESS]


@pytest.mark.limit("APPLIED_PER_TICK_MAX")
def test_a_tick_applies_a_limited_number_of_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(library_module, "APPLIED_PER_TICK_MAX", 10)
    bench = Bench()
    bench.append(1, (1, 0), *[(index, 1) for index in range(2, 31)], commit=30)
    for applied in (11, 21, 30):
        assert (bench.engine.applied, bench.engine.committed) == (applied, 30)
        assert bench.engine.busy is (applied < 30)
        bench.engine.tick()
    assert [index for index, _ in bench.applied] == list(range(2, 31))


@pytest.mark.limit("APPLIED_BYTES_MAX")
def test_a_tick_applies_a_limited_number_of_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(library_module, "APPLIED_BYTES_MAX", 1)
    bench = Bench()
    bench.append(1, (1, 0), (2, 1), (3, 1), commit=3)
    assert (bench.engine.applied, bench.engine.busy) == (2, True)


@pytest.mark.limit("APPLIED_S_MAX")
def test_a_tick_applies_entries_for_a_limited_time() -> None:
    bench = Bench()
    bench.engine.seconds = lambda: len(bench.applied) / 1000
    bench.append(1, (1, 0), *[(index, 1) for index in range(2, 100)], commit=99)
    assert (bench.engine.applied, bench.engine.busy) == (32, True)


@pytest.mark.limit("SENDING_MAX_S")
def test_a_long_log_is_sent_over_several_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.ledger.consensus.replication.BATCHES_MAX", 1000)
    bench = Bench(batch_bytes_max=40)
    bench.elect()
    for number in range(1000):
        bench.engine.propose(b"%d" % number, lambda result, code: None)
    bench.engine.tick()
    bench.engine.received("b", Answer(1, 2, True, False), False)
    bench.sent.clear()
    bench._creep = 1e-3  # now a message takes some milliseconds
    sent: list[Append] = []
    turns = 0
    while not turns or bench.engine.busy:
        bench.engine.tick()
        messages = [body for to, body in bench.sent if to == "b" and isinstance(body, Append)]
        assert 0 < len(messages) < 25
        bench.sent.clear()
        sent += messages
        turns += 1
    assert turns > 4
    indices = [index for append in sent for _, index, _ in append.entries]
    assert indices == list(range(2, bench.engine.log_end[1] + 1)), "each entry once"
