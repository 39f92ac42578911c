"""Read a client's wire format (`Client.group`). Not every client has one: some get their messages unserialized."""

from __future__ import annotations

import math

from wampha.routing.ports import Client


def sent_bytes_max(client: Client) -> float:
    """Return the size of the largest message that the client accepts."""
    return getattr(client.group, "bytes_max", math.inf)
