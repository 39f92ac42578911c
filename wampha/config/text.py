"""Decode a text file in any Unicode encoding that an editor may have used."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (  # UTF-32 first: its byte order mark starts with that of UTF-16
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def decoded(content: bytes) -> str:
    """Decode UTF-8, or UTF-16 or UTF-32 with a byte order mark, and strip the mark.

    Raises UnicodeDecodeError for anything else, because a legacy code page cannot be detected reliably.
    """
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            return content.decode(encoding)
    return content.decode("utf-8-sig")
