"""The part of `wampha check` that predicts whether a node would refuse its `node.data_dir`. It changes nothing."""

from __future__ import annotations

import errno
import fcntl
import os
import shutil
from contextlib import suppress
from pathlib import Path

from wampha.config.schema import Settings
from wampha.errors import ConfigError, StartError
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.journal_load import read_format
from wampha.ledger.disk.voter_files import VoterRecord, read_voter
from wampha.limits import MIB
from wampha.node.lost_journal import refuse_lost_journal
from wampha.node.worker_journals import worker_directories
from wampha.system.directories import can_write


def check_directory(settings: Settings, config: Path) -> list[str]:
    """Return warnings about `node.data_dir`. Raise ConfigError if the node would refuse to start with it.

    That is only a warning while a node runs in the directory, because the file may be meant for another machine.
    """
    node = settings.node
    cluster = settings.cluster
    if not node.data_dir or (cluster and node.name not in (voter.name for voter in cluster.voters)):
        return []
    directory = DataDirectory(Path(node.data_dir))
    voter = None
    try:
        if cluster and not worker_directories(directory.path):  # the node merges the journals of its former workers
            voter = VoterRecord(cluster.name, node.name)
        if not cluster:
            refuse_lost_journal(directory.path)
        _read(directory, voter)
    except StartError as error:
        if not _is_in_use(directory):
            raise ConfigError([f"{config}: {error}"]) from None
        return [f"warning: a node with this file could not start on this machine: {error}"]
    except OSError as error:  # the node may run as another user, or in a container
        return [f"warning: node.data_dir: this user cannot use {error.filename or directory.path}: {error.strerror}"]
    return _warn_of_small_disk(settings, directory.path)


def _warn_of_small_disk(settings: Settings, path: Path) -> list[str]:
    """Compare the histories' `disk_bytes_max` with the disk. A realm template counts as one realm."""
    realms = (*settings.realms, *settings.realm_templates)
    wanted = sum(history.disk_bytes_max or 0 for realm in realms for history in realm.history)
    if not wanted:
        return []
    total = shutil.disk_usage(next(each for each in (path, *path.parents) if each.exists())).total
    if not 0 < total < wanted:
        return []
    return [
        f"warning: the histories' disk_bytes_max total {wanted // MIB} MiB, but the disk of {path} has only "
        f"{total // MIB} MiB; unless their events compress well, they fill it and then refuse publishers"
    ]


def _read(directory: DataDirectory, voter: VoterRecord | None) -> None:
    """Read the directory's small files as a starting node does. Raises StartError or OSError."""
    if voter:
        read_voter(directory, voter)
    if directory.exists(FILE):
        with directory.open(FILE, "rb") as file:
            read_format(file, directory.path / FILE)
    if os.path.lexists(directory.path):
        directory.names()  # fails unless it is a directory
        directory.check_writable()
    elif not can_write(directory.path):
        raise OSError(errno.EACCES, "it does not exist, and cannot be created")


def _is_in_use(directory: DataDirectory) -> bool:
    with suppress(OSError), directory.open("lock", "rb") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False
