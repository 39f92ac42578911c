"""The checks of the layer's own options."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final

HEARTBEAT_S: Final = 10  # longer than `Client`'s, because a program may not reconnect, and never catches up


def checked_heartbeat(heartbeat_s: float | None) -> float | None:
    if heartbeat_s is None:
        return None
    if type(heartbeat_s) not in (int, float) or not 0 < heartbeat_s < math.inf:
        raise ValueError("`heartbeat_s` must be a positive number of seconds, or None for no heartbeat.")
    return heartbeat_s


def checked_urls(url: str | Sequence[str]) -> list[str]:
    """Return a runner's URLs as a list without duplicates."""
    urls: list[Any] = list(url) if isinstance(url, list | tuple) else [url]
    if not urls or not all(isinstance(each, str) for each in urls):
        raise TypeError("`url` must be a URL, or a list with at least one URL.")
    return list(dict.fromkeys(urls))
