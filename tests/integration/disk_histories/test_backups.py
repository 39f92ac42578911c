"""Backups, restores and erasures of a history on disk (protocol rules 662, 663)."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from tests.integration.disk_histories.rig import (
    ALL,
    COUNT,
    EVENT_BYTES,
    MIB,
    PER_SEGMENT,
    Operator,
    configure,
    data_dir,
    events,
    files,
    files_by_age,
    files_with,
    fill,
    kill,
    noise,
    numbers,
    publish,
    resident_mib,
    start,
    until,
    wait_for_files,
    write_file,
)
from tests.support import warm
from tests.support.commands import LIMIT_S, WAMPHA, environment
from tests.support.nodes import REALM, Cluster, NodeProcess


def pipe_backup(source: NodeProcess, target: NodeProcess) -> None:
    """Run `wampha backup - | wampha restore -`."""
    backup = ["backup", "-", "-c", str(write_file(source))]
    restore = ["restore", "-", "--allow-other-cluster", "-c", str(write_file(target))]
    folder = target.log_path.parent
    read, write = os.pipe()
    with (folder / "pipe.log").open("w+b") as file:
        log = file.fileno()
        sender = warm.wampha(backup, folder, environment(), given=log, out=write, errors=log)
        os.close(write)
        receiver = warm.wampha(restore, folder, environment(), given=read, out=log, errors=log)
        os.close(read)
    assert (sender.wait(LIMIT_S), receiver.wait(LIMIT_S)) == (0, 0), (folder / "pipe.log").read_text()


def tree(directory: Path) -> dict[Path, int]:
    return {path: path.stat().st_size for path in directory.rglob("*")}


def test_an_observer_pipes_a_backup_to_another_cluster(voters: Cluster, fresh_cluster: Callable[[], Cluster]) -> None:
    observer = voters.observer("d")
    other = fresh_cluster()
    configure([observer, *other])
    start(*voters)
    fill(voters["a"])
    pipe_backup(observer, other["c"])
    assert not files(data_dir(observer))
    kill(*voters)
    other.start()
    for node in other:
        wait_for_files(node, 3)
    other["c"].stop()
    publish(other["a"], [COUNT])
    assert numbers(other["b"]) == [*ALL, COUNT]


def test_a_refused_backup_leaves_nothing_behind(
    standalone: NodeProcess, voters: Cluster, operator: Operator, tmp_path: Path
) -> None:
    backup = tmp_path / "whole.backup"
    broken = tmp_path / "broken.backup"
    start(standalone)
    publish(standalone, ALL, padding=noise)
    wait_for_files(standalone, 3)
    operator.run(standalone, "backup", backup)
    assert "a running node uses" in operator.attempt(standalone, "restore", backup).err
    standalone.stop()
    before = tree(data_dir(standalone))
    whole = backup.read_bytes()
    for content in (whole[:-MIB], whole[:-MIB] + bytes([whole[-MIB] ^ 1]) + whole[1 - MIB :], whole[:-1]):
        broken.write_bytes(content)
        for node in (standalone, voters["a"]):
            done = operator.attempt(node, "restore", broken, "--allow-other-cluster")
            assert done.code == 1 and "Nothing was changed" in done.err
    assert "is a backup of" in operator.attempt(voters["a"], "restore", backup).err
    assert tree(data_dir(standalone)) == before
    assert not data_dir(voters["a"]).exists()

    broken.write_bytes(whole[:-MIB])
    intact = [*range(2 * PER_SEGMENT), *range(3 * PER_SEGMENT, COUNT)]
    facts = json.loads(operator.commands("stored", "--file", str(broken), "--json").out)
    assert facts["realms"][REALM]["history_events"] == len(intact)
    operator.run(standalone, "restore", broken, "--allow-incomplete")
    start(standalone)
    assert numbers(standalone) == intact


@pytest.mark.parametrize("workers", [1, 3])
def test_a_kept_journal_restores_with_its_segments(
    standalone: NodeProcess, operator: Operator, tmp_path: Path, workers: int
) -> None:
    """An operator restores an empty backup by mistake. The node has one process when the operator notices that."""
    directory = data_dir(standalone)
    standalone.settings["node"]["workers"] = workers
    standalone.expect_log("journal.unused")
    start(standalone)
    operator.run(standalone, "backup", tmp_path / "empty.backup")
    fill(standalone)
    operator.rewrite_journals(standalone)
    standalone.stop()
    if workers > 1:  # so only the other workers' journals have the events
        for file in (directory / "journal", *files(directory)):
            file.unlink()
    operator.run(standalone, "restore", tmp_path / "empty.backup")
    for each in (workers, 1):
        standalone.settings["node"]["workers"] = each
        start(standalone)
        until(standalone, lambda: not numbers(standalone), "the backup is used")
        operator.run(standalone, "stored", "--delete", "--realm", REALM, "--yes")  # it rewrites the journal
        standalone.stop()

    operator.run(standalone, "restore", max(directory.glob("journal.unused-*"), key=lambda each: each.stat().st_size))
    start(standalone)
    assert numbers(standalone) == ALL
    for file in directory.glob("journal.unused-*"):
        file.unlink()
    wait_for_files(standalone, 3)


def test_a_journal_without_one_of_its_files_is_refused(standalone: NodeProcess, operator: Operator) -> None:
    journal = data_dir(standalone) / "journal"
    start(standalone)
    fill(standalone)
    operator.rewrite_journals(standalone)
    standalone.stop()
    files_by_age(data_dir(standalone))[1].unlink()
    assert "1 further file(s) from the directory `segments`" in operator.attempt(standalone, "restore", journal).err
    operator.run(standalone, "restore", journal, "--allow-incomplete", "--in-memory")
    start(standalone)
    assert numbers(standalone) == [*range(PER_SEGMENT), *range(2 * PER_SEGMENT, COUNT)]


def test_an_erased_event_leaves_the_files_of_all_voters(voters: Cluster, operator: Operator, tmp_path: Path) -> None:
    a, b, away = voters
    voters.start()
    publish(a, [0], "sales.ann", lambda _: "her secret")
    fill(a, b, away)
    assert all(set(files_with(data_dir(node), b"her secret")) & set(files(data_dir(node))) for node in voters)
    away.kill()
    done = operator.run(a, "stored", "--delete", "--realm", REALM, "--history", "sales.ann", "--yes")
    assert "c: this voter is absent" in done.out
    assert not files_with(data_dir(a), b"her secret") + files_with(data_dir(b), b"her secret")
    start(away)
    assert not numbers(away, "sales.ann")
    operator.run(away, "backup", tmp_path / "later.backup")

    def is_erased() -> bool:
        try:
            return not files_with(data_dir(away), b"her secret") + files_with(data_dir(away), b"sales.ann")
        except FileNotFoundError:  # the voter has just renamed a file
            return False

    until(away, is_erased, "no file has the event", 90)
    assert numbers(away) == ALL
    kill(*voters)
    operator.run(b, "restore", tmp_path / "later.backup", "--in-memory")
    assert not files_with(data_dir(b), b"her secret")


@pytest.mark.long("make release-check")
def test_a_backup_of_1_gb_restores_on_another_cluster(standalone: NodeProcess, voters: Cluster, tmp_path: Path) -> None:
    count = 10**9 // EVENT_BYTES + PER_SEGMENT
    backup = tmp_path / "large.backup"
    configure([standalone, *voters], disk_bytes_max=2048 * MIB)
    standalone.prefix.append("env")  # a fork would count the memory of all preloaded modules

    def run(node: NodeProcess, *arguments: str) -> int:
        began = time.monotonic()
        process = subprocess.Popen([*WAMPHA, *arguments, str(backup), "-c", str(write_file(node))], env=environment())
        peak_mib = 0
        while process.poll() is None:
            with suppress(OSError, IndexError):  # it has just ended
                peak_mib = resident_mib(process.pid, "VmHWM")
            time.sleep(0.1)
        assert process.returncode == 0
        print(f"{arguments[0]}: {time.monotonic() - began:.0f} s, and {peak_mib} MiB in the command")
        return peak_mib

    start(standalone)
    publish(standalone, range(count), padding=noise)
    Path(f"/proc/{standalone.pid}/clear_refs").write_text("5")  # resets the peak
    run(standalone, "backup")
    peak_mib = resident_mib(standalone.pid, "VmHWM")
    print(f"the backup has {backup.stat().st_size} bytes, and the node needed {peak_mib} MiB")
    assert backup.stat().st_size > 10**9 and peak_mib * MIB < 150e6
    standalone.stop()
    shutil.rmtree(data_dir(standalone))
    assert run(voters["a"], "restore", "--allow-other-cluster") * MIB < 150e6
    backup.unlink()

    restored = len(files(data_dir(voters["a"])))
    began = time.monotonic()
    for node in voters:
        node.launch()
    for node in voters:
        until(node, lambda each=node: len(files(data_dir(each))) >= restored, "all files are copied", 500)
    for node in voters:
        node.wait_until_serving()
    print(f"copies: {time.monotonic() - began:.0f} s, and {[resident_mib(each.pid, 'VmHWM') for each in voters]} MiB")
    voters["a"].stop()
    for number, event in zip(range(count), events(voters["b"]), strict=True):
        assert event["args"] == [number, noise(number)]
    voters.tear_down()
    for node in voters:
        shutil.rmtree(data_dir(node))
