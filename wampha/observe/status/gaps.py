"""Reads the notice that an uplink retains about its latest gap, at either of its sites (protocol rule 649)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from wampha.messages.payload import Family, Payload, Untranscodable
from wampha.names.timestamps import iso
from wampha.names.uplinks import GAP

if TYPE_CHECKING:
    from wampha.state.commands import KeptEvent
    from wampha.state.retained_table import RetainedTable

_SHOWN_MS: Final = 3_600_000
_NOTICE_BYTES_MAX: Final = 16_384  # each status decodes the notice, so a larger one stays unread
_CHARACTERS_MAX: Final = {"direction": 10, "pattern": 100, "message": 300}  # shown of each keyword
_UNREADABLE: Final = "its notice cannot be read"


def recent_gap(retained: RetainedTable, prefix: str, now_ms: int) -> KeptEvent | None:
    """Return an uplink's notice of a gap, if it is from the last hour. `prefix` is from `own_prefix`."""
    events = retained.of(prefix + GAP)
    if not events:
        return None
    notice = events[-1].event
    return notice if is_recent(notice.time_ms, now_ms) else None


def is_recent(time_ms: int, now_ms: int) -> bool:
    """Return True if the status still shows a gap of this time."""
    return now_ms - time_ms < _SHOWN_MS


def gap_text(notice: KeptEvent) -> str:
    """Describe a gap in one short line. The notice may come from another site, and may have any payload."""
    keywords = _keywords(notice)
    if not all(type(keywords.get(name)) is str for name in _CHARACTERS_MAX):
        return _UNREADABLE
    direction, pattern, message = (plain_text(keywords[name], most) for name, most in _CHARACTERS_MAX.items())
    return f"{direction} {pattern}: {message}"


def route_of(notice: KeptEvent) -> str:
    """Return the direction and pattern of a gap, as the uplink's process names them in its reports."""
    keywords = _keywords(notice)
    return f"{keywords.get('direction')} {keywords.get('pattern')}"


def plain_text(text: str, characters_max: int) -> str:
    """Shorten another site's string, and escape what is not printable. Replace backticks, which enclose a command."""
    kept = text[: characters_max + 1].replace("`", "'")
    shown = "".join(each if each.isprintable() else ascii(each)[1:-1] for each in kept)
    return shown if len(shown) <= characters_max else f"{shown[: characters_max - 1]}…"


def time_text(time_ms: int) -> str:
    """Format a time for a message, in UTC and to the second."""
    return f"{iso(time_ms).partition('.')[0]}Z"


def _keywords(notice: KeptEvent) -> dict[Any, Any]:
    if len(notice.data) > _NOTICE_BYTES_MAX:
        return {}
    try:
        keywords = Payload(Family(notice.family), notice.count, notice.data).kwargs()
    except Untranscodable:
        return {}
    return keywords if isinstance(keywords, dict) else {}
