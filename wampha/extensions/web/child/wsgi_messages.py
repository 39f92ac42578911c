"""The messages between the node and a `wsgi` program. The node has parsed the request, so HTTP is not used again.

A connection carries one request and its response at a time. Each is a series of MessagePack values: a head, any number
of byte strings with the body, and `END`. A side that cannot complete its series closes the connection.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgpack  # type: ignore[import-untyped]  # it has no stubs
from twisted.internet.protocol import Protocol

from wampha.limits import KIB, MIB

PIECE_BYTES: Final = 64 * KIB  # of a response body, in one message
_MESSAGE_BYTES_MAX: Final = MIB  # only the headers of a response can reach this; the connection then closes


class RequestHead(NamedTuple):
    """A client's request without its body."""

    method: bytes
    uri: bytes
    prepath: list[bytes]  # the decoded segments of the configured path
    postpath: list[bytes]  # the segments after them
    headers: Mapping[bytes, Sequence[bytes]]
    connection: bytes  # from `encode_connection`
    length: int | None  # of the body; None if the client sends chunks


class ResponseHead(NamedTuple):
    """A program's response without its body."""

    code: int
    phrase: bytes
    headers: Mapping[bytes, Sequence[bytes]]
    length: int | None  # of the body; None if the program has not declared it


def pack(message: RequestHead | ResponseHead | bytes | None) -> bytes:
    packed: bytes = msgpack.packb(message)
    return packed


END: Final = pack(None)


class MessageReceiver(Protocol):
    """A side of the connection. Subclasses handle the three kinds of messages."""

    transport: Any

    def __init__(self) -> None:
        self._unpacker: Final = msgpack.Unpacker(read_size=KIB, max_buffer_size=_MESSAGE_BYTES_MAX)

    def dataReceived(self, data: bytes) -> None:  # noqa: N802 - Twisted's name
        self._unpacker.feed(data)
        for message in self._unpacker:
            if message is None:
                self.on_end()
            elif isinstance(message, bytes):
                self.on_body(message)
            else:
                self.on_head(message)

    def on_head(self, fields: list[Any]) -> None:
        raise NotImplementedError

    def on_body(self, data: bytes) -> None:
        raise NotImplementedError

    def on_end(self) -> None:
        raise NotImplementedError
