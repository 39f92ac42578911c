"""Read the notes `NAME-HASH.origin`, in which nodes record the file and the directories of their last start."""

from __future__ import annotations

import glob
import json
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

import msgspec

ORIGIN: Final = ".origin"


class Origin(msgspec.Struct, frozen=True, kw_only=True):
    """The content of `NAME-HASH.origin`. A new key needs a default, and any other change a new `format`."""

    format: Literal[1] = 1
    file: str
    data_dir: str | None
    run_dir: str | None = None
    endpoints: tuple[str, ...]  # of the file's listeners
    member: str | None = None  # the node's name, if it is in a cluster


def notes_in(state_directory: Path) -> list[Path]:
    """Return the paths of all notes, or [] if the directory cannot be listed."""
    names = glob.glob(f"*{ORIGIN}", root_dir=state_directory, include_hidden=True)
    return [state_directory / name for name in names]


def read_note(note: Path) -> Origin | None:
    """Return None if the note is unreadable or damaged."""
    with suppress(OSError, ValueError):
        return msgspec.convert(json.loads(note.read_bytes()), Origin)
    return None
