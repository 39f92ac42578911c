"""The file in which a node stores the voters that are in effect (protocol rule 93)."""

from __future__ import annotations

from pathlib import Path
from threading import Event, current_thread
from unittest.mock import Mock

import pytest
from twisted.logger import capturedLogs

from wampha.ledger.disk.voter_list_file import VoterListFile
from wampha.ledger.frames import Listed, VoterList, decode
from wampha.ledger.roster import Roster, first_list

SAMPLE = Path(__file__).parent.with_name("voters-1").read_bytes()  # never change it: every later release must read it
CHECKED = Path(__file__).parent.with_name("voters-1-checksum").read_bytes()  # the same holds for this one
STORED = VoterList(10188831244238782471, 3, 2, (("a", "10.0.0.1:8071"), ("b", "10.0.0.2:8071"), ("c", "[::3]:8071")))


def opened(directory, content=SAMPLE, cluster="demo"):
    (directory / "a.voters").write_bytes(content)
    return VoterListFile(directory, "a", cluster)


@pytest.mark.parametrize("content", [SAMPLE, CHECKED], ids=["plain", "checksum"])
def test_format_1_is_read(tmp_path, content):
    file = opened(tmp_path, content)
    assert (file.loaded, file.lacks_checksum) == (STORED, content is SAMPLE)


@pytest.mark.slow
def test_no_flipped_bit_and_no_cut_gives_another_list(tmp_path):
    for place, byte in enumerate(CHECKED):
        assert opened(tmp_path, CHECKED[:place]).loaded in (None, STORED)
        for bit in range(8):
            flipped = CHECKED[:place] + bytes([byte ^ 1 << bit]) + CHECKED[place + 1 :]
            assert opened(tmp_path, flipped).loaded in (None, STORED)


def test_the_last_of_many_lists_is_written_in_format_1(tmp_path):
    file = VoterListFile(tmp_path, "a", "demo")
    for number in range(50):
        file.save(VoterList(1, 1, number, STORED.voters))
    file.save(STORED)
    file.close()
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [CHECKED]


def test_a_list_that_arrives_during_a_write_waits_for_the_same_thread(tmp_path, monkeypatch):
    """Two threads would share one temporary file, and the older list could win."""
    file = VoterListFile(tmp_path, "a", "demo")
    has_begun, may_end, writers = Event(), Event(), []
    replace = file._replace

    def replace_slowly(content):
        writers.append(current_thread())
        has_begun.set()
        assert may_end.wait(30)
        replace(content)

    monkeypatch.setattr(file, "_replace", replace_slowly)
    file.save(VoterList(1, 1, 1, STORED.voters))
    assert has_begun.wait(30)
    file.save(STORED)
    may_end.set()
    writers[0].join(30)
    file.close()
    assert writers == [writers[0], writers[0]]
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [CHECKED]


def test_the_list_of_another_cluster_is_ignored(tmp_path):
    assert opened(tmp_path, cluster="staging").loaded is None


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b"\xff\x00",
        SAMPLE[:60],
        SAMPLE.replace(b"voters 1", b"voters 2"),
        SAMPLE.replace(b",3,", b",-3,"),
        b"[" * 99999,
    ],
    ids=["empty", "binary", "cut", "later", "negative", "nested"],
)
def test_an_unreadable_file_gets_a_warning_and_stops_no_start(tmp_path, content):
    with capturedLogs() as logs:
        assert opened(tmp_path, content).loaded is None
    assert [event["log_format"][:11] for event in logs] == ["cannot read"]


def test_a_missing_directory_is_created_for_this_user_only(tmp_path):
    directory = tmp_path / "var" / "data"
    file = VoterListFile(directory, "a", "demo")
    file.save(STORED)
    file.close()
    assert (directory / "a.voters").read_bytes() == CHECKED
    assert directory.stat().st_mode & 0o777 == 0o700


def test_a_failed_write_gets_a_warning(tmp_path):
    (tmp_path / "file").touch()
    file = VoterListFile(tmp_path / "file" / "data", "a", "demo", load=False)
    with capturedLogs() as logs:
        file.save(STORED)
        file.close()
    assert [event["why"] for event in logs] == ["Not a directory"]


@pytest.mark.parametrize(
    ("wanted", "first"), [("abc", "abc"), ("abcde", "abc"), ("abx", "abc"), ("axy", "axy"), ("a", "a")]
)
def test_the_stored_list_counts_only_with_a_common_majority(tmp_path, wanted, first):
    assert first_list(dict.fromkeys(wanted, "host:1"), opened(tmp_path)).names() == list(first)


def test_a_list_without_a_checksum_shows_its_version_only_to_correct_a_peers_voters(tmp_path):
    links = Mock()
    roster = Roster(dict(STORED.voters), links, opened(tmp_path))
    roster.on_up("b")
    for voters, reported in ((STORED.voters, VoterList(0, 0, 0, STORED.voters)), (STORED.voters[:2], STORED)):
        roster.on_listed("b", Listed(VoterList(STORED.cluster, 3, 1, voters), voters, False))
        assert decode(links.send_control.call_args.args[1]).voters == reported


def test_a_list_gets_its_checksum_once_the_cluster_has_confirmed_it(tmp_path):
    roster = Roster(dict(STORED.voters), Mock(), opened(tmp_path))
    roster.on_listed("b", Listed(STORED, STORED.voters, False))
    roster.use(roster.list_of(STORED.cluster))
    roster.stop()
    assert (tmp_path / "a.voters").read_bytes() == CHECKED


def test_a_starting_node_adopts_no_unwanted_names_under_the_same_version(tmp_path):
    roster = Roster(dict(STORED.voters), Mock(), opened(tmp_path, CHECKED))
    for voters in (STORED.voters[:2], (*STORED.voters[:2], ("g", "[::3]:8071"))):
        assert not roster.is_newer(VoterList(STORED.cluster, 3, 2, voters), None)


def test_members_that_enter_a_new_cluster_with_different_names_settle_on_one_list():
    one, other = (Roster(dict.fromkeys(names, "host:1"), Mock(), None) for names in ("abc", "abd"))
    for roster in (one, other):
        roster.use(roster.list_of(7))  # `Go` arrives before the founder's list
    assert one.is_newer(other.current, 7)
    assert not other.is_newer(one.current, 7)
