"""Detects links that connect but keep breaking, such as over a network path that drops large packets."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from wampha.links.handshake import CHANNELS, Channel
from wampha.links.link import Link
from wampha.system.logger import Logger

_BREAKS: Final = 3  # a pause of a node or a single outage breaks a link once or twice
_CALM_TICKS: Final = 20  # 10 s without a break or a reconnect end a series


@dataclass
class _Series:
    """Consecutive breaks of one channel to one peer."""

    ends: tuple[object, ...] = ()  # the two incarnations of the last connection
    cause: str = ""  # of the last break
    largest_write_bytes: int = 0
    breaks: int = 0
    calm_ticks: int = 0


class Flapping:
    """Counts how often each link breaks and reconnects. A reconnect after a restart of either node does not count."""

    _log = Logger(namespace="wampha.cluster")

    def __init__(self) -> None:
        self._series: Final[dict[tuple[str, Channel], _Series]] = {}  # by peer name and channel

    def on_lost(self, link: Link) -> None:
        series = self._series.setdefault((link.peer.name, link.channel), _Series())
        series.cause = link.reset_reason or "the connection was closed"
        series.largest_write_bytes = max(series.largest_write_bytes, link.largest_write_bytes)
        series.ends = link.ends
        series.calm_ticks = 0

    def on_open(self, link: Link) -> None:
        series = self._series.get((link.peer.name, link.channel))
        if series is not None and series.ends == link.ends:
            series.breaks += 1
            series.calm_ticks = 0
            if series.breaks == _BREAKS:
                self._log.warn("{fault}", fault=_describe(link.peer.name, link.channel, series))

    def tick(self) -> None:
        """Forget the breaks of each link that has neither broken nor reconnected for 10 s. Call this every 0.5 s."""
        for key, series in tuple(self._series.items()):
            series.calm_ticks += 1
            if series.calm_ticks >= _CALM_TICKS:
                del self._series[key]

    def fault(self, name: str) -> str | None:
        """Return a message for the operator if a link to this peer broke and reconnected 3 times in a row, or None."""
        for channel in CHANNELS:
            series = self._series.get((name, channel))
            if series is not None and series.breaks >= _BREAKS:
                return _describe(name, channel, series)
        return None


def _describe(name: str, channel: Channel, series: _Series) -> str:
    return (
        f"the {channel.value} link to {name} connects, but broke {series.breaks} times in a row (last time, "
        f"{series.cause}; this node's largest write was {series.largest_write_bytes} bytes); "
        "check the network between the nodes, and its MTU if only small packets pass"
    )
