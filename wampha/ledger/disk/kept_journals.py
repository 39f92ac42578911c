"""Set aside the journals that a node replaces, so that an operator's mistake destroys no data (protocol rule 76).

    journal.former               the last journal of the previous cluster, whose data the current one continues
    journal.unused-GENERATION    a journal with data that the cluster may lack
    journal.damaged              a journal with unreadable parts

Each new cluster replaces `journal.former`. Only the operator removes the others, so a name that is taken gets a
number: `journal.damaged-2`. All functions block on the disk, and raise OSError.
"""

from __future__ import annotations

from itertools import count
from typing import Final

from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal_file import FILE

FORMER: Final = f"{FILE}.former"
UNUSED: Final = f"{FILE}.unused"
DAMAGED: Final = f"{FILE}.damaged"


def kept_journals(directory: DataDirectory) -> list[str]:
    """Return the sorted names of all journals that were set aside. Each starts with `FORMER`, `UNUSED` or `DAMAGED`."""
    return sorted(name for name in directory.names() if name == FORMER or name.startswith((UNUSED, DAMAGED)))


def keep_unused(directory: DataDirectory, generation: int | None) -> str:
    """Preserve the current journal, which has data of the cluster number `generation`, and return the copy's name.

    The file `journal` stays. Replace it only by renaming another file over it, because the copy may be a hard link.
    """
    return _keep(directory, f"{UNUSED}-{generation or 0}")


def keep_damaged(directory: DataDirectory) -> str:
    """Preserve the current journal as a damaged one, like `keep_unused`, and return the copy's name."""
    return _keep(directory, DAMAGED)


def free_name(directory: DataDirectory, first_name: str) -> str:
    """Return `first_name` for a journal that is set aside, with a number if that name is taken."""
    taken = kept_journals(directory)
    names = (f"{first_name}-{number}" if number > 1 else first_name for number in count(1))
    return next(name for name in names if name not in taken)


def _keep(directory: DataDirectory, first_name: str) -> str:
    """Preserve the journal under a free name, unless a kept file of this name already has the same content."""
    taken = [name for name in kept_journals(directory) if name == first_name or name.startswith(f"{first_name}-")]
    for name in taken:
        if directory.is_copy(name, FILE):
            return name
    name = free_name(directory, first_name)
    directory.keep(FILE, name)
    directory.sync_names()
    return name
