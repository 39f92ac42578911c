"""Split a byte stream into chunks."""

from __future__ import annotations

from collections.abc import Iterator


def pieces(data: bytes, size: int) -> Iterator[bytes]:
    """Split `data` into chunks of `size` bytes, or into one chunk if `size` is 0."""
    size = size or len(data)
    for at in range(0, len(data), size or 1):
        yield data[at : at + size]


def chunks(data: bytes) -> Iterator[bytes]:
    """Split `data[1:]` into chunks. The first byte is the chunk size, or 0 for one chunk."""
    if len(data) > 1:
        yield from pieces(data[1:], data[0])
