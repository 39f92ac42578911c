"""Split a byte stream into chunks."""

from __future__ import annotations

from collections.abc import Iterator


def pieces(data: bytes, size: int) -> Iterator[bytes]:
    """The stream in chunks of that many octets; 0: in one."""
    size = size or len(data)
    for at in range(0, len(data), size or 1):
        yield data[at : at + size]


def chunks(data: bytes) -> Iterator[bytes]:
    """The stream behind the first octet; that is the length of each chunk, or 0 if it comes in one."""
    if len(data) > 1:
        yield from pieces(data[1:], data[0])
