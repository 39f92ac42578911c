"""Escape the characters that a terminal would interpret."""

from __future__ import annotations

import re
from typing import Final

_CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]")


def escape_controls(text: str) -> str:
    """Escape control and bidirectional characters, except tab and newline."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found.group()):04x}", text)


def one_line(text: str) -> str:
    """Escape control characters, including tab and newline, so that received text cannot forge a line of output."""
    return escape_controls(text).replace("\n", "\\n").replace("\t", "\\t")
