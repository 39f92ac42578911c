"""Let a run do without TLS on its links, which makes it about a sixth faster."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from wampha.links.handshake import Handshake


def without_tls() -> AbstractContextManager[object]:
    """Let all hellos decline TLS during the `with` block, as they do on Unix sockets."""
    declined = property(lambda _handshake: False, lambda _handshake, _value: None)
    return patch.object(Handshake, "wants_tls", declined, create=True)
