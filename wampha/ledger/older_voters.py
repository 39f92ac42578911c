"""Remember the voters of an older release, so that no newer log format locks them out while they restart."""

from __future__ import annotations

from collections.abc import Container
from typing import Final

from wampha.state.tables import Tables

RETURN_S: Final = 600.0  # an absent voter counts this long, so that a lost one blocks no feature forever


class OlderVoters:
    """The voters that read fewer log formats than this node. It knows only those that it has seen as members."""

    def __init__(self, reads: int) -> None:
        self._reads: Final = reads
        self.formats: Final[dict[str, int]] = {}  # voter -> the newest log format that it reads
        self._seen_at: Final[dict[str, float]] = {}  # voter -> when it last was a member

    def update(self, tables: Tables, voters: Container[str], now: float) -> None:
        """Set `tables.older_voters`. Call this when the members may have changed, and regularly while it has any."""
        for incarnation, node in tables.nodes.items():
            if node.reads < self._reads or incarnation.name in self.formats:
                self.formats[incarnation.name] = node.reads
                self._seen_at[incarnation.name] = now
        for name, reads in list(self.formats.items()):
            is_upgraded = reads >= self._reads
            is_locked_out = reads < tables.newest
            is_expected = name in voters and now - self._seen_at[name] < RETURN_S
            if is_upgraded or is_locked_out or not is_expected:
                del self.formats[name], self._seen_at[name]
        tables.older_voters = self.formats
