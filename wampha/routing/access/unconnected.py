"""A client of the core that has no connection: it only asks."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from wampha.auth.steps import no_channel
from wampha.messages.headers import Unwanted
from wampha.routing.ports import Client


class Unconnected(Client):
    """What `routing.ports.Client` says of its connection; `send` remains to be written."""

    @property
    def slow(self) -> bool:
        """It takes everything at once."""
        return False

    @property
    def group(self) -> None:
        """It subscribes to nothing: no event is framed for it."""
        return None

    def send_frames(self, frames: list[bytes]) -> None:
        """Nor passed on to it."""

    def recall(self, unwanted: Unwanted) -> int:
        """Return 0: nothing is queued."""
        return 0

    def failed(self) -> None:
        """There is nothing to write."""

    def finish(self) -> None:
        """There is no connection to close."""

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """Nor anybody who could come back."""

    def certificate(self) -> None:
        """Nobody has shown one."""
        return None

    def channel_data(self, binding: str) -> bytes:
        """Nor is there a channel."""
        return no_channel(binding)

    def connection_details(self) -> Mapping[str, Any]:
        """Nor anything to tell of it."""
        return {}

    def cookie(self) -> None:
        """Nor a browser."""
        return None

    def probe(self, callback: Callable[[bool], None]) -> None:
        """It is here."""
        callback(True)

    def has_left(self) -> bool:
        """Nor will it go."""
        return False

    @property
    def kind(self) -> tuple[str, str]:
        """It has no connection."""
        return ("", "")

    def describe(self) -> str:
        """What stands where clients have their address."""
        return "the router itself"
