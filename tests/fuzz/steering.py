"""Structure-aware mutations: parse an input, change it with the grammar, and encode it again.

A `Layout` describes the header, the framing and the serializer. Parts that cannot be parsed stay as bytes. One input in
four gets plain byte mutations, to cover encodings that no serializer would write.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

from tests.fuzz import clients
from tests.fuzz.grammar import message, mutated_talk
from tests.fuzz.records import recorded, records
from tests.fuzz.seats import masked_frame
from tests.fuzz.situations import NAMES
from tests.fuzz.values import READ, WRITE, Octets
from tests.support.rawclients import raw_frame
from wampha.messages.payload import Family

_FAMILIES: Final = (Family.JSON, Family.MSGPACK, Family.CBOR)
_MESSAGES_MAX: Final = 6  # per input
Bytewise = Callable[[bytes], bytes]


class Layout:
    """Inputs that are one message in one format."""

    head = 0  # bytes

    def __init__(self, family: Family = Family.JSON) -> None:
        self._family: Final = family

    def family(self, head: bytes) -> Family:
        """Return the serializer family that this header selects."""
        return self._family

    def parts(self, head: bytes, body: bytes) -> list[bytes]:
        """Split the body into messages and unparsable parts, in order."""
        return [body]

    def joined(self, head: bytes, parts: Sequence[bytes], chance: Random) -> bytes:
        """Join the parts into a body."""
        return parts[0] if parts else b""

    def readable(self, part: bytes) -> bytes | None:
        """Return the message in a part, or None if the part must stay unchanged."""
        return part

    def framed(self, head: bytes, body: bytes, chance: Random) -> bytes:
        """Frame a message as a part, sometimes incorrectly."""
        return body

    def mutated_head(self, head: bytes, chance: Random) -> bytes:
        """Return the header, occasionally mutated."""
        return head


class Records(Layout):
    """Inputs of `clients.messages`."""

    head = clients.HEAD

    def parts(self, head: bytes, body: bytes) -> list[bytes]:
        return list(records(body))

    def joined(self, head: bytes, parts: Sequence[bytes], chance: Random) -> bytes:
        return recorded([part for part in parts if len(part) < 65536])

    def mutated_head(self, head: bytes, chance: Random) -> bytes:
        """Change the situation and the flags, each in about one input of eight."""
        changed = bytearray(head)
        if chance.random() < 0.12:
            changed[0] = chance.choice((chance.randrange(len(NAMES)), 1, 2, 2, 3, 5, 6))
        if chance.random() < 0.12:
            changed[1] = chance.choice((0, 0, 1, 2, 2, 3, 0x80, 0x82)) | changed[1] & 0x1C
        return bytes(changed)


class RawFrames(Records):
    """Inputs of `clients.rawsocket`."""

    def family(self, head: bytes) -> Family:
        return _FAMILIES[(head[1] >> 2) % 3]

    def parts(self, head: bytes, body: bytes) -> list[bytes]:
        return [first + rest for first, rest in clients.frames(body)]

    def joined(self, head: bytes, parts: Sequence[bytes], chance: Random) -> bytes:
        return b"".join(parts)

    def readable(self, part: bytes) -> bytes | None:
        return part[4:] if part[:1] == b"\0" else None

    def framed(self, head: bytes, body: bytes, chance: Random) -> bytes:
        if chance.random() < 0.03:
            return raw_frame(body[:20], chance.choice((1, 2, 3, 0x80)))
        if chance.random() < 0.02:
            return chance.choice((b"\0\xff\xff\xff", b"\0\0\0\0", b"\1\0\0\0", b"\0\1")) + body[:10]
        return raw_frame(body)

    def mutated_head(self, head: bytes, chance: Random) -> bytes:
        changed = bytearray(super().mutated_head(head, chance))
        if chance.random() < 0.05:
            changed[2] = chance.choice((0, 0, 0, 1, 3, 7, 20, 100))
        return bytes(changed)


class WebSocketFrames(RawFrames):
    """Inputs of `clients.websocket`. Each frame is a part. Only whole data frames with a zero mask are parsed."""

    def parts(self, head: bytes, body: bytes) -> list[bytes]:
        return [first + rest for first, rest in clients.websocket_frames(body)]

    def readable(self, part: bytes) -> bytes | None:
        for head, body in clients.websocket_frames(part):
            whole = head[:1] in (b"\x81", b"\x82") and head[-4:] == bytes(4)
            return body if whole else None
        return None

    def framed(self, head: bytes, body: bytes, chance: Random) -> bytes:
        family = self.family(head)
        opcode = 1 if family is Family.JSON else 2
        kind = chance.randrange(40)
        if kind == 0:
            cut = chance.randrange(len(body) + 1)
            between = masked_frame(chance.choice((8, 9, 10, opcode)), b"") if chance.random() < 0.5 else b""
            return masked_frame(opcode, body[:cut], final=False) + between + masked_frame(0, body[cut:])
        if kind == 1:
            odd = chance.choice((0, 1, 2, 3, 8, 9, 10, 11, 0x41, 0x22))
            return masked_frame(odd, body[: chance.choice((0, 2, 130))])
        if kind == 2:
            return self._masked(opcode, body, chance.randbytes(4))
        return masked_frame(opcode, self._batched(head, body))

    @staticmethod
    def _masked(opcode: int, body: bytes, mask: bytes) -> bytes:
        head = masked_frame(opcode, body)[: -len(body) - 4 or None]
        return head + mask + bytes(octet ^ mask[at % 4] for at, octet in enumerate(body))

    def _batched(self, head: bytes, body: bytes) -> bytes:
        if (head[1] >> 2) % 6 < 3:
            return body
        return body + b"\x1e" if self.family(head) is Family.JSON else len(body).to_bytes(4, "big") + body


class Steering:
    """Mutates the inputs of one target."""

    def __init__(self, layout: Layout, seeds: Sequence[bytes]) -> None:
        """Mutations splice pieces of `seeds` into other inputs."""
        self._layout: Final = layout
        self._others: Final = [talk for seed in seeds if (talk := self.read(seed)[2])]

    def read(self, data: bytes) -> tuple[bytes, Family, list[Any]]:
        """Return the header, format and messages. Unparsable parts stay as bytes."""
        layout = self._layout
        head, body = data[: layout.head].ljust(layout.head, b"\0"), data[layout.head :]
        family = layout.family(head)
        talk = []
        for part in layout.parts(head, body)[:_MESSAGES_MAX]:
            message = layout.readable(part)
            try:
                talk.append(Octets(part) if message is None else READ[family](message))
            except Exception:  # the libraries raise many types for malformed input
                talk.append(Octets(part))
        return head, family, talk

    def mutated(self, data: bytes, chance: Random, bytewise: Bytewise) -> bytes:
        """Return a mutation of the input. `bytewise` mutates the bytes without regard to their structure."""
        if chance.random() < 0.2:
            return bytewise(data)
        layout = self._layout
        head, family, talk = self.read(data)
        head = layout.mutated_head(head, chance)
        family = layout.family(head)
        changed = mutated_talk(talk or [message(chance)], chance, family, lambda: chance.choice(self._others))
        write = WRITE[family, chance.random() < 0.06]
        parts = []
        for each in changed[:_MESSAGES_MAX]:
            octets = each.octets if type(each) is Octets else write(each)
            if chance.random() < 0.04:
                octets = bytewise(octets)
            parts.append(octets if type(each) is Octets else layout.framed(head, octets, chance))
        return head + layout.joined(head, parts, chance)
