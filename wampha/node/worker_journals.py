"""Keep a standalone node's stored data when its number of workers, its name or its `cluster` section changes.

The three voting workers of a standalone node each have a journal. That of worker 1 lies in `node.data_dir`, like that
of a node with one process. The others lie in its subdirectories `worker-2` and `worker-3`.
"""

from __future__ import annotations

import os
from pathlib import Path

from wampha.config.schema import Settings
from wampha.errors import StartError
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.forwarding_file import place_at_start
from wampha.ledger.disk.journal_load import directory_error
from wampha.ledger.disk.merge import merge_journals
from wampha.ledger.disk.voter_files import VoterRecord, read_voter
from wampha.names.workers import VOTERS, worker_directory
from wampha.system.directories import make_directory


def worker_directories(data_dir: Path) -> list[Path]:
    """Return the existing directories of a standalone node's further workers."""
    place = place_at_start(data_dir)
    paths = (place / worker_directory(number) for number in range(2, VOTERS + 1))
    return [path for path in paths if os.path.isdir(path)]


def prepare_journals(node: Settings, workers: int) -> None:
    """Merge the journals of former workers, unless the same workers start again. Raises StartError."""
    if node.node.data_dir is None:
        return
    first = DataDirectory(Path(node.node.data_dir))
    first.place = place_at_start(first.path)
    others = [DataDirectory(path) for path in worker_directories(first.path)]
    has_voting_workers = node.cluster is None and workers > 1
    try:
        if has_voting_workers:
            make_directory(first.place)  # a worker would create it as a parent, which is not private
        if others and not (has_voting_workers and _belongs_to(first, node.node.name)):
            merge_journals(first, others)
    except OSError as error:
        raise directory_error(first, error) from None


def _belongs_to(directory: DataDirectory, name: str) -> bool:
    try:
        read_voter(directory, VoterRecord(cluster=name, node=name))
    except StartError:
        return False
    return True
