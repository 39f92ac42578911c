"""Keep a standalone node's stored data when its number of workers, its name or its `cluster` section changes.

The three voting workers of a standalone node each have a journal. That of worker 1 lies in `node.data_dir`, like that
of a node with one process. The others lie in its subdirectories `worker-2` and `worker-3`.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from wampha.config.schema import Settings
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.forwarding_file import recover_moved_data
from wampha.ledger.disk.journal_load import directory_error
from wampha.ledger.disk.merge import merge_journals
from wampha.ledger.disk.voter_files import read_any_voter
from wampha.names.workers import VOTERS, worker_directory, worker_name
from wampha.node.lost_journal import refuse_lost_journal
from wampha.system.directories import make_directory


def worker_directories(data_dir: Path) -> list[Path]:
    """Return the directories in which a standalone node's further workers have voted. Raises OSError."""
    paths = {number: data_dir / worker_directory(number) for number in range(2, VOTERS + 1)}
    return [path for number, path in paths.items() if _standalone_node_of(path, number)]


def prepare_journals(node: Settings, workers: int) -> None:
    """Prepare `node.data_dir` before any worker opens it. Raises StartError.

    Merge the journals of former workers, unless the same workers start again.
    """
    if node.node.data_dir is None:
        return
    first = DataDirectory(Path(node.node.data_dir))
    has_voting_workers = node.cluster is None and workers > 1
    try:
        recover_moved_data(first.path)
        if node.cluster is None:
            refuse_lost_journal(first.path)
        others = [DataDirectory(path) for path in worker_directories(first.path)]
        has_same_workers = has_voting_workers and _standalone_node_of(first.path, 1) == node.node.name
    except OSError as error:
        raise directory_error(first, error) from None
    if others and not has_same_workers:
        merge_journals(first, others)
    if has_voting_workers:
        with suppress(OSError):  # worker 1 reports it
            make_directory(first.path)  # another worker would create it as a parent, which is not private


def _standalone_node_of(directory: Path, number: int) -> str | None:
    """Return the name of the standalone node whose worker `number` has voted in this directory, or None."""
    try:
        voter = read_any_voter(DataDirectory(directory))
    except (NotADirectoryError, PermissionError):  # the name belongs to somebody else
        return None
    if voter is None or voter.node != worker_name(voter.cluster, number):
        return None
    return voter.cluster
