"""Load a journal with the release on `PYTHONPATH`. Print the CPU seconds and the bytes of memory that this took.

A node's start would hide both behind its imports and its configuration. This file imports only names that 0.14.0 has.
"""

import gc
import re
import sys
import time
from pathlib import Path
from unittest.mock import Mock

from wampha.ledger.disk.journal_file import FrameReader
from wampha.ledger.disk.journal_replay import Replay
from wampha.state.machine import Machine


def _memory_bytes() -> int:
    (kibibytes,) = re.findall(r"RssAnon:\s*(\d+)", Path("/proc/self/status").read_text())
    return 1024 * int(kibibytes)


def _load(journal: Path) -> None:
    machine = Machine(Mock())
    gc.disable()  # as a node does
    before_bytes = _memory_bytes()
    began_s = time.process_time()
    with journal.open("rb") as file:
        file.readline()
        loaded = Replay(machine, 1).load(FrameReader(file))
    assert (loaded.tables.kept.archives or loaded.tables.kept.inboxes) and not loaded.damaged
    print(time.process_time() - began_s, _memory_bytes() - before_bytes)


if __name__ == "__main__":
    _load(Path(sys.argv[1]))
