"""The file in which a node stores the voters that are in effect (protocol rule 93)."""

from __future__ import annotations

from pathlib import Path

import pytest
from twisted.logger import capturedLogs

from wampha.ledger.disk.voter_list_file import VoterListFile
from wampha.ledger.frames import VoterList
from wampha.ledger.roster import first_list

SAMPLE = Path(__file__).parent.with_name("voters-1").read_bytes()  # never change it: every later release must read it
STORED = VoterList(10188831244238782471, 3, 2, (("a", "10.0.0.1:8071"), ("b", "10.0.0.2:8071"), ("c", "[::3]:8071")))


def opened(directory, content=SAMPLE, cluster="demo"):
    (directory / "a.voters").write_bytes(content)
    return VoterListFile(directory, "a", cluster)


def test_format_1_is_read(tmp_path):
    assert opened(tmp_path).loaded == STORED


def test_the_last_of_many_lists_is_written_in_format_1(tmp_path):
    file = VoterListFile(tmp_path, "a", "demo")
    for number in range(50):
        file.save(VoterList(1, 1, number, STORED.voters))
    file.save(STORED)
    file.close()
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [SAMPLE]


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
    assert (directory / "a.voters").read_bytes() == SAMPLE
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
