"""Journals hold the retained testaments of the open sessions (protocol rules 587, 588)."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest

from tests.unit.ledger.storing import NOW_MS, Process, Voter, bequeath, copy_sample, left_topics, retained
from wampha.errors import StartError
from wampha.ledger.disk import testament_notes
from wampha.ledger.disk.journal_file import COMMAND, HEADS, Frame, FrameReader, pack
from wampha.state.commands import NO_OWNER, Incarnation, MoveJobs, StoreBatch, Up, encode
from wampha.state.session_updates import Bequeath, Detach, End, Flush


def append(directory: Path, command: bytes) -> None:
    with (directory / "journal").open("ab") as file:
        file.write(pack(Frame(COMMAND, NOW_MS, command)))


def frames(directory: Path) -> list[Frame]:
    with (directory / "journal").open("rb") as file:
        file.seek(len(HEADS[1]))
        return list(FrameReader(file))


def test_the_sample_of_format_1_is_read_whole(tmp_path: Path) -> None:
    copy_sample("journal-testaments", tmp_path)
    process = Process(tmp_path)
    process.journal.close()
    first, second = process.machine.tables.session_table.testators.by_session.values()
    assert (first.session, first.realm, second.session) == (1, "realm1", 3)
    assert [each.topic for each in first.testaments] == ["com.snapshot.a", "com.snapshot.b"]
    (testament,) = second.testaments
    assert (testament.publication, testament.topic, testament.payload.data) == (9, "com.appended", b"last words")
    assert (testament.options, testament.details) == ({"retain": True}, {"_acknowledge": True})


@pytest.mark.parametrize("rewrites", [False, True])
def test_only_the_testaments_that_are_neither_published_nor_withdrawn_are_left(tmp_path: Path, rewrites: bool) -> None:
    process = Process(tmp_path)
    bequeath(process, "com.open.a", "com.open.b")
    sessions = [bequeath(process, "com.gone") for _ in range(3)]
    if rewrites:
        process.journal._begin_rewrite()
    process.report(End(sessions[0]), Detach(sessions[1]), Flush(sessions[2], "detached"))
    bequeath(process, "com.open.c")
    process.settle()
    process.journal.close()
    assert left_topics(tmp_path) == ["com.open.a", "com.open.b", "com.open.c"]


def test_a_testament_without_retain_is_not_written(tmp_path: Path) -> None:
    process = Process(tmp_path)
    session = bequeath(process, "com.a")
    (plain,) = process.machine.tables.session_table.testaments(session).all()
    process.report(Bequeath(session, "destroyed", type(plain)(1, "com.plain", plain.payload, {}, {})))
    process.journal.close()
    assert len(frames(tmp_path)) == 1
    assert left_topics(tmp_path) == ["com.a"]


def test_a_rewrite_divides_even_one_sessions_testaments_into_small_records(tmp_path: Path) -> None:
    voter = Voter(tmp_path)
    voter.found()
    topics = [f"com.{number}" for number in range(9)]
    bequeath(voter, *topics, data=bytes(40_000))
    voter.rewrite()
    voter.journal.close()
    assert max(len(frame.content) for frame in frames(tmp_path)) < 90_000
    assert left_topics(tmp_path) == topics


def test_the_events_of_a_later_member_keep_the_testaments(tmp_path: Path) -> None:
    process = Process(tmp_path)
    bequeath(process, "com.a")
    process.incarnation = Incarnation("other", 99)
    process.execute(Up(process.incarnation, (), "", "", process.machine.reads))
    process.keep(retained(1))
    process.journal.close()
    assert left_topics(tmp_path) == ["com.a"]


def test_a_dead_nodes_late_move_of_jobs_keeps_the_testaments(tmp_path: Path) -> None:
    process = Process(tmp_path)
    bequeath(process, "com.a")
    process.execute(MoveJobs(Incarnation("dead", 99), "realm1", "com.jobs", "exact", "", ()))
    process.journal.close()
    assert b"com.jobs" in frames(tmp_path)[-1].content
    assert left_topics(tmp_path) == ["com.a"]


@pytest.mark.parametrize("owner", [Incarnation("node", 99), NO_OWNER], ids=["publication", "testament"])
def test_an_event_of_a_run_that_has_written_no_note_voids_the_earlier_testaments(
    tmp_path: Path, owner: Incarnation
) -> None:
    process = Process(tmp_path)
    bequeath(process, "com.a")
    process.journal.close()
    append(tmp_path, encode(StoreBatch(owner, 1, 9, 9000, (retained(1, "com.a"),))))
    assert left_topics(tmp_path) == []

    upgraded = Process(tmp_path)
    bequeath(upgraded, "com.b")
    upgraded.journal.close()
    assert left_topics(tmp_path) == ["com.b"]


def test_a_later_format_is_refused(tmp_path: Path) -> None:
    process = Process(tmp_path)
    with patch.object(testament_notes, "_FORMAT", 2):
        bequeath(process, "com.a")
    process.journal.close()
    with pytest.raises(StartError, match=r"testaments in an unknown format.*start the release that wrote it"):
        Process(tmp_path)
