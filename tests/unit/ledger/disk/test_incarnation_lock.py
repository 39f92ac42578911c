"""Rule 27: the process that holds the lock knows that earlier incarnations are dead."""

from __future__ import annotations

from pathlib import Path

import pytest
from twisted.logger import capturedLogs

from wampha.errors import StartError
from wampha.ledger.disk.incarnation_lock import INCARNATIONS_KEPT, IncarnationLock


def test_the_next_process_learns_all_earlier_incarnations(tmp_path: Path) -> None:
    first = IncarnationLock(tmp_path, "a")
    assert first.predecessors == ()
    first.add(1)
    first.add(2**63)
    first.close()
    second = IncarnationLock(tmp_path, "a")
    assert second.predecessors == (1, 2**63)
    second.add(3)
    second.close()
    third = IncarnationLock(tmp_path, "a")
    assert third.predecessors == (1, 2**63, 3)
    third.close()


def test_no_predecessors_are_known_while_another_process_holds_the_lock(tmp_path: Path) -> None:
    first = IncarnationLock(tmp_path, "a")
    first.add(1)
    with capturedLogs() as logs:
        second = IncarnationLock(tmp_path, "a")
    assert [line["reason"] for line in logs] == ["another process holds the lock"]
    assert second.predecessors == ()
    second.add(2)
    second.close()
    first.close()
    third = IncarnationLock(tmp_path, "a")
    assert third.predecessors == (1,)
    third.close()


def test_each_node_has_its_own_file(tmp_path: Path) -> None:
    first, second = IncarnationLock(tmp_path, "a"), IncarnationLock(tmp_path, "b")
    first.add(1)
    first.close()
    second.close()
    again = IncarnationLock(tmp_path, "b")
    assert again.predecessors == ()
    again.close()


def test_only_the_newest_incarnations_are_kept(tmp_path: Path) -> None:
    for number in range(2 * INCARNATIONS_KEPT):
        lock = IncarnationLock(tmp_path, "a")
        lock.add(number)
        lock.close()
    last = IncarnationLock(tmp_path, "a")
    assert last.predecessors == tuple(range(INCARNATIONS_KEPT, 2 * INCARNATIONS_KEPT))
    last.close()


def test_malformed_lines_are_skipped(tmp_path: Path) -> None:
    (tmp_path / "a.incarnations").write_bytes(b"\xff\n+00000000000000f\n000000000000000f\n00000000000000\n")
    lock = IncarnationLock(tmp_path, "a")
    assert lock.predecessors == (15,)
    lock.close()


def test_a_missing_directory_is_reported(tmp_path: Path) -> None:
    with pytest.raises(
        StartError, match=r"node.run_dir: .*No such file or directory; give the node's user write access"
    ):
        IncarnationLock(tmp_path / "nowhere", "a")
