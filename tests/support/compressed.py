"""Typical application payloads, and client-side compression for them."""

from __future__ import annotations

import json
import random
import zlib


def table(size: int, seed: int = 1) -> bytes:
    """Return typical, compressible application data of about the given size."""
    draw = random.Random(seed)
    rows = [{"sensor": f"north-{draw.randrange(99)}", "value": draw.random(), "unit": "K"} for _ in range(size // 50)]
    return json.dumps(rows).encode()[:size]


def packed(message: bytes, *, window_bits: int = 15, level: int = 6, last: bool = False) -> bytes:
    """Compress a message as a client does. With `last`, end it with a final block."""
    deflating = zlib.compressobj(level, zlib.DEFLATED, -window_bits)
    body = deflating.compress(message)
    return body + deflating.flush() + b"\0" if last else body + deflating.flush(zlib.Z_SYNC_FLUSH)[:-4]
