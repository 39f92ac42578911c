"""Parse the RFC 3339 timestamps that clients send, and format those of the meta API."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

_TEXT: Final = re.compile(
    r"(?P<year>\d{4})-(?P<month>\d\d)-(?P<day>\d\d)[Tt ]"
    r"(?P<hour>\d\d):(?P<minute>\d\d):(?P<second>\d\d)(?:\.(?P<fraction>\d{1,12}))?"
    r"(?:[Zz]|(?P<sign>[+-])(?P<offset_hours>\d\d):(?P<offset_minutes>\d\d))",
    re.ASCII,
)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)
# `datetime` has only the years 1 to 9999, but RFC 3339 also has the year 0. The calendar repeats after 400 years.
_CYCLE_YEARS: Final = 400
_CYCLE_MS: Final = timedelta(days=146_097) // _MILLISECOND


def read_instant(text: str) -> float:
    """Convert an RFC 3339 timestamp to milliseconds since 1970, with fractions. Raises ValueError if it is invalid.

    A leap second counts as the second that follows it.
    """
    found = _TEXT.fullmatch(text)
    if found is None:
        raise ValueError("the format is not like 2025-01-31T12:00:00Z")
    whole_ms = _local_ms(found) - _offset_ms(found)
    if fraction := found["fraction"]:
        fraction_ms: float = int(fraction) * 1000 / 10 ** len(fraction)
        return whole_ms + fraction_ms
    return whole_ms


def _local_ms(found: re.Match[str]) -> int:
    """Convert a timestamp to milliseconds since 1970, ignoring its offset and its fraction of a second."""
    year, month, day, hour, minute, second = map(int, found.group("year", "month", "day", "hour", "minute", "second"))
    if second > 60:
        raise ValueError("no such date or time")
    cycles, years = divmod(year - _EPOCH.year, _CYCLE_YEARS)
    try:
        start_of_minute = datetime(_EPOCH.year + years, month, day, hour, minute, tzinfo=UTC)
    except ValueError:
        raise ValueError("no such date or time") from None
    return cycles * _CYCLE_MS + (start_of_minute - _EPOCH) // _MILLISECOND + second * 1000


def _offset_ms(found: re.Match[str]) -> int:
    """Return the time by which a timestamp's zone is ahead of UTC."""
    if not found["sign"]:
        return 0
    hours = int(found["offset_hours"])
    minutes = int(found["offset_minutes"])
    if hours > 23 or minutes > 59:
        raise ValueError("no such time zone offset")
    offset_ms = timedelta(hours=hours, minutes=minutes) // _MILLISECOND
    return offset_ms if found["sign"] == "+" else -offset_ms


def iso(milliseconds: int) -> str:
    """Format milliseconds since 1970 as ISO 8601 in UTC: `2026-11-25T03:15:00.123Z`."""
    cycles, rest_ms = divmod(milliseconds, _CYCLE_MS)
    moment = _EPOCH + rest_ms * _MILLISECOND
    year = moment.year + cycles * _CYCLE_YEARS
    return f"{year:04}-{moment:%m-%dT%H:%M:%S}.{rest_ms % 1000:03}Z"
