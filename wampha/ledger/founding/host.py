"""The port through which a founding acts on its node."""

from __future__ import annotations

from typing import Protocol

from wampha.ledger.disk.stored_data import StoredData
from wampha.ledger.frames import AnyFrame
from wampha.ledger.member import RaftMember


class BootstrapHost(Protocol):
    member: RaftMember | None  # None outside a cluster

    def send(self, peer: str, frame: AnyFrame) -> bool: ...

    def hears(self, peer: str) -> bool:
        """Return True if the peer has sent anything on its control link within about the last second."""

    def arriving_frame_bytes(self, peer: str) -> int:
        """Return the full size of the control frame that the peer is sending, or 0 if none is arriving."""

    def refusal_by(self, peer: str) -> str | None:
        """Describe the refused handshake with a peer that runs at its address but has no link, or return None."""

    def on_founded(self, cluster: int, grants_from: float, data: StoredData | None) -> None:
        """Enter the new cluster that this voter has helped to create. Called once.

        The cluster starts with the stored `data`, if any. Its leader must grant no lease before the time `grants_from`.
        """

    def drop_life(self) -> None:
        """Discard all Raft state, as a crash would."""

    def on_replaced(self) -> None:
        """Discard all Raft state, because another process with this voter's name has regained the vote."""

    def has_events(self) -> bool:
        """Return True if the current cluster has retained events or a history."""

    def report_loss(self) -> None:
        """Tell all nodes that the new cluster may lack acknowledged events, and store that (protocol rule 554)."""
