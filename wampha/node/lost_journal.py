"""Keep a standalone node from starting empty after it could not write its lost journal again (protocol rule 571)."""

from __future__ import annotations

from pathlib import Path

from wampha.errors import StartError
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.voter_files import INCOMPLETE
from wampha.names.workers import VOTERS, worker_directory
from wampha.system.directories import path_exists


def refuse_lost_journal(data_dir: Path) -> None:
    """Raise StartError if the last run has marked a journal as incomplete, and neither it nor a worker has left one.

    Raises OSError if the disk cannot tell.
    """
    directories = [data_dir, *(data_dir / worker_directory(number) for number in range(2, VOTERS + 1))]
    is_marked = any(path_exists(directory / INCOMPLETE) for directory in directories)
    has_journal = any(path_exists(directory / FILE) for directory in directories)
    if is_marked and not has_journal:
        raise StartError(
            f"node.data_dir: {data_dir} has no journal, because the last run could not write one. If you have moved "
            "the former directory, put it in this place, or set node.data_dir to it. Otherwise run `wampha restore`, "
            f"or delete each file {INCOMPLETE} in this directory to start without stored data"
        )
