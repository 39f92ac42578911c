"""Read a client's wire format (`Client.group`). Not every client has one: some get their messages unserialized."""

from __future__ import annotations

import math

from wampha.messages.values import Family
from wampha.routing.ports import Client


def family_of(client: Client) -> Family | None:
    """Return the format in which the client gets payloads, or None if it has no wire format."""
    serializer = getattr(client.group, "serializer", None)
    return None if serializer is None else serializer.family


def sent_bytes_max(client: Client) -> float:
    """Return the size of the largest message that the client accepts."""
    return getattr(client.group, "bytes_max", math.inf)
