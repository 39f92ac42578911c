"""Missing and damaged files, a full disk, and many searches (protocol rules 663-666)."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.integration.disk_histories.rig import (
    ALL,
    COUNT,
    MIB,
    PER_SEGMENT,
    TOPIC,
    Operator,
    connect,
    data_dir,
    files,
    files_by_age,
    fill,
    history_of,
    kill,
    noise,
    numbers,
    publish,
    resume,
    start,
    until,
    wait_for_files,
    write_file,
)
from tests.support.nodes import REALM, START_S, Cluster, NodeProcess
from tests.support.wampclient import CALL, EVENT, PUBLISH, AnsweredError


def spoil(missing: Path, cut: Path, damaged: Path) -> None:
    missing.unlink()
    cut.write_bytes(cut.read_bytes()[:-10])
    content = bytearray(damaged.read_bytes())
    content[len(content) // 2] ^= 1
    damaged.write_bytes(content)


def test_a_voter_copies_its_missing_cut_and_damaged_files(voters: Cluster, operator: Operator) -> None:
    a, b, c = voters
    voters.start()
    fill(a, b, c)
    operator.rewrite_journals(a)
    whole = {file: file.read_bytes() for file in files(data_dir(c))}
    spoil(*whole)
    assert numbers(c) == ALL
    until(c, lambda: {file: file.read_bytes() for file in files(data_dir(c))} == whole, "all files are whole")
    operator.wait_for_end(c, "segments_missing")
    assert "no lost segments" in operator.attempt(c, "accept-loss", "--segments").err

    for node in voters:
        files_by_age(data_dir(node))[0].unlink()
    with pytest.raises(AnsweredError, match=r"wamp\.error\.unavailable"):
        numbers(a)
    assert "no running voter has them" in operator.wait_for(a, "segments_lost")
    assert f"Gave up {PER_SEGMENT} events" in operator.run(a, "accept-loss", "--segments").err
    assert numbers(a) == ALL[PER_SEGMENT:]
    for node in voters:
        operator.wait_for_end(node, "segments_lost")


def test_a_standalone_node_names_its_lost_events_and_continues(
    standalone: NodeProcess, operator: Operator, tmp_path: Path
) -> None:
    start(standalone)
    first = resume(standalone)
    fill(standalone)
    operator.rewrite_journals(standalone)
    standalone.stop()
    missing, cut, damaged = files_by_age(data_dir(standalone))
    saved = missing.read_bytes()
    spoil(missing, cut, damaged)
    start(standalone)
    assert missing.name in operator.wait_for(standalone, "segments_lost")
    with pytest.raises(AnsweredError, match=r"wamp\.error\.unavailable"):
        resume(standalone, first)
    failed = operator.attempt(standalone, "backup", tmp_path / "backup")
    assert failed.code == 1 and "missing or damaged" in failed.err and not (tmp_path / "backup").exists()
    publish(standalone, [COUNT])

    missing.write_bytes(saved)
    lost = f"cannot read {2 * PER_SEGMENT} events of the history prefix sales. of {REALM}"

    def names_two_files() -> bool:
        message = operator.reports(standalone).get("segments_lost", "")
        return lost in message and cut.name in message

    until(standalone, names_two_files, "the check finds the whole file and both others")
    assert f"Gave up {2 * PER_SEGMENT} events" in operator.run(standalone, "accept-loss", "--segments").err
    standalone.wait_for_log(f"segments_given_up.*count={2 * PER_SEGMENT}")
    assert resume(standalone, first)["missed"]
    operator.run(standalone, "backup", tmp_path / "backup")
    wait_for_files(standalone, 1)
    kill(standalone)
    start(standalone)
    assert numbers(standalone) == [*range(PER_SEGMENT), *range(3 * PER_SEGMENT, COUNT + 1)]
    assert "segments_lost" not in operator.reports(standalone)


def test_a_hundred_clients_search_for_a_topic_without_events(standalone: NodeProcess) -> None:
    start(standalone)
    fill(standalone)
    with ExitStack() as stack:
        sessions = [stack.enter_context(connect(standalone)) for _ in range(100)]
        patterns = [(f"sales.none{each}", "prefix" if each % 2 else "exact") for each in range(100)]
        ids = [each.subscribe(topic, match=match) for each, (topic, match) in zip(sessions, patterns, strict=True)]
        calls = [
            each.start(CALL, {}, "wamp.subscription.get_events", [subscription, 10])
            for each, subscription in zip(sessions, ids, strict=True)
        ]
        assert numbers(standalone) == ALL
        for session, request in zip(sessions, calls, strict=True):
            assert not any(session.answer(request, START_S)[3:4])


# ---- a small disk


@pytest.fixture
def small_disk(standalone: NodeProcess) -> Iterator[Path]:
    """Give the standalone node a disk of 128 MiB."""
    directory = data_dir(standalone)
    directory.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", "size=128m,mode=700", "tmpfs", str(directory)]
    if subprocess.run(mount, check=False, capture_output=True).returncode:
        pytest.skip("needs root, to mount a small disk")
    yield directory
    standalone.end()
    subprocess.run(["umount", "--lazy", str(directory)], check=True)


def test_check_warns_if_the_setting_exceeds_the_disk(
    standalone: NodeProcess, operator: Operator, small_disk: Path
) -> None:
    done = operator.commands("check", str(write_file(standalone)))
    assert done.code == 0 and f"total 1024 MiB, but the disk of {small_disk} has only 128 MiB" in done.out
    history_of(standalone)["disk_bytes_max"] = 20 * MIB
    assert "disk_bytes_max" not in operator.commands("check", str(write_file(standalone))).out


def publish_until_refused(node: NodeProcess, first: int) -> tuple[int, str]:
    """Return the number of the first refused event, and the error."""
    with connect(node) as session:
        for number in range(first, 3000):
            try:
                session.answer(session.start(PUBLISH, {"acknowledge": True}, TOPIC, [number, noise(number)]), START_S)
            except AnsweredError as error:
                assert error.uri == "wamp.error.unavailable"
                return number, str(error)
    raise AssertionError("the disk took more than its size")


def wait_until_accepted(node: NodeProcess) -> None:
    def accepts() -> bool:
        with suppress(AnsweredError):
            publish(node, [0], "sales.later")
            return True
        return False

    until(node, accepts, "the history accepts events")


def test_segments_leave_room_for_the_journal_and_a_lower_limit_frees_the_disk(
    standalone: NodeProcess, operator: Operator, small_disk: Path
) -> None:
    start(standalone)
    count, error = publish_until_refused(standalone, 0)
    assert "the disks are nearly full" in error
    operator.wait_for(standalone, "store_full")
    operator.wait_for(standalone, "disk_nearly_full")
    with connect(standalone) as session:
        session.publish("lamp", ["on"], retain=True)
    operator.rewrite_journals(standalone)
    count, _ = publish_until_refused(standalone, count)
    kill(standalone)
    start(standalone)
    assert numbers(standalone) == list(range(count))

    history_of(standalone)["disk_bytes_max"] = 16 * MIB
    operator.run(standalone, "reload")
    wait_until_accepted(standalone)
    wait_for_files(standalone, 3)
    operator.wait_for_end(standalone, "disk_nearly_full")


def test_a_deletion_frees_a_full_disk(standalone: NodeProcess, operator: Operator, small_disk: Path) -> None:
    standalone.expect_log("No space left on device")
    start(standalone)
    publish(standalone, ALL, padding=noise)
    wait_for_files(standalone, 3)
    with suppress(OSError), (small_disk / "other").open("wb") as file:
        file.write(bytes(128 * MIB))
    count, _ = publish_until_refused(standalone, COUNT)
    operator.wait_for(standalone, "journal_unwritable")
    with connect(standalone) as session:
        session.subscribe("plain")
        session.publish("plain", exclude_me=False)
        session.next(EVENT)
    assert numbers(standalone)[:count] == list(range(count))

    operator.run(standalone, "stored", "--delete", "--realm", REALM, "--history", "sales.", "--no-erase", "--yes")
    wait_for_files(standalone, 0)
    wait_until_accepted(standalone)
    kill(standalone)
    start(standalone)
    assert numbers(standalone, "sales.later") and not numbers(standalone)
