"""Recognise the stored data of any node, also of one that has stopped or has another configuration file.

The answers are not kept for more than a second, because such data can appear at any time.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Final

from wampha.config.private_files import is_state_name

_MARKS: Final = ("lock", "journal")  # a site may have a page with one of these names, so both must be files
_FIRST_LINE: Final = re.compile(rb"wampha (journal|backup|status history) \d+\n")


def is_in_data_dir(segments: Sequence[str], is_file: Callable[[str], bool]) -> bool:
    """Return True if a path is a node's data directory, or lies in one.

    `segments` and the argument of `is_file` are relative to the served directory. If that is itself a data directory,
    only the names that a node creates there count.
    """
    first = 0 if segments and is_state_name(segments[0]) else 1
    for length in range(first, len(segments) + 1):
        if all(is_file("/".join((*segments[:length], mark))) for mark in _MARKS):
            return True
    return False


def is_stored_data(head: bytes) -> bool:
    """Return True if a file that starts with `head` is a journal, a backup or a history of the status."""
    return bool(_FIRST_LINE.match(head))
