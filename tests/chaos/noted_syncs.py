"""Run a node that notes the length of each file that it has synced, so that a test can imitate a power failure.

python noted_syncs.py NOTES TWISTD ARGUMENT...
"""

from __future__ import annotations

import os
import runpy
import sys
import time
from pathlib import Path
from typing import Final

_SYNC_S: Final = 0.02  # as on a slow disk, so that a kill often finds unsynced bytes


def cut_unsynced(path: Path, notes: Path) -> int:
    """Cut a dead node's file to its last synced length, and return the number of lost bytes.

    A file stays whole if no node has synced it. Delete `notes` when you replace a file, because inodes are reused.
    """
    if not path.exists() or not notes.exists():
        return 0
    lengths: dict[int, int] = {}  # inode -> bytes at its last sync
    for line in notes.read_text().splitlines():
        inode, length = map(int, line.split())
        lengths[inode] = length
    found = path.stat()
    kept_bytes = min(found.st_size, lengths.get(found.st_ino, found.st_size))
    os.truncate(path, kept_bytes)
    return found.st_size - kept_bytes


def main() -> None:
    notes = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    sync = os.fdatasync

    def sync_and_note(descriptor: int) -> None:
        found = os.fstat(descriptor)
        time.sleep(_SYNC_S)
        sync(descriptor)
        os.write(notes, f"{found.st_ino} {found.st_size}\n".encode())

    os.fdatasync = sync_and_note
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    main()
