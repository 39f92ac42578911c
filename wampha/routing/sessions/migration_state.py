"""Define the state of a migrating session, and the requests that its new node sends to its old node.

    TakeSession     freeze the session, and return its identity, subscriptions and registrations
    CutSession      these now exist at the new node; remove the session once no message is in flight to the old one only
    RestOfSession   return the next piece of the session's queued messages
    LeaveSession    the new node is done, or gives up

The old node waits for messages in flight before it removes the session (`handing_over.py`). The new node waits for its
copies of the old node's events before it sends WELCOME (`takeover.py`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from wampha.auth.steps import PortableGrant
from wampha.messages.model import (
    Error,
    Event,
    Interrupt,
    Invocation,
    Published,
    Registered,
    Result,
    Revoked,
    Subscribed,
    SubscriptionRevoked,
    Unregistered,
    Unsubscribed,
)
from wampha.routing.queries.cluster_queries import Question
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation
from wampha.state.session_table import Load
from wampha.state.session_updates import Evidence


class TakeSession(Question, frozen=True, tag="TakeSession"):
    """Ask a session's node to disconnect the session and return its state, so that it can migrate to node `taker`."""

    realm: str
    session: int
    digest: bytes  # of its token
    taker: Incarnation


class TakePausedSession(TakeSession, frozen=True, tag="TakePausedSession"):
    """The same for a planned move, in which the session keeps its old connection. Only this request takes its token."""

    is_wanted: bool = False  # the taker has a place for it in a rebalance


class OldSlots(Question, frozen=True, tag="OldSlots"):
    """Ask a moved session's old node for the INVOCATIONs that still take a concurrency slot there.

    It answers once their number differs from `known`, or with None once it has closed the old connection.
    """

    session: int
    known: int


class CutSession(Question, frozen=True, tag="CutSession"):
    """Ask the old node to remove a session whose subscriptions and registrations now exist at the new node."""

    session: int


class RestOfSession(Question, frozen=True, tag="RestOfSession"):
    """Ask a migrating session's old node for the next piece of its queued messages, from byte `start` on.

    The request also acknowledges all earlier bytes.
    """

    session: int
    start: int


class LeaveSession(Question, frozen=True, tag="LeaveSession"):
    """Notify the old node that the new node has finished or abandoned the migration."""

    session: int


class Followed(msgspec.Struct, frozen=True, array_like=True):
    """A subscription of a migrating session."""

    match: str
    topic: str
    id: int
    point: int  # log index up to which it has received retained events; 0 if it asked for none


class MovingRegistration(msgspec.Struct, frozen=True, array_like=True):
    """A registration of a migrating session."""

    match: str
    procedure: str
    id: int
    discloses: bool
    policy: str
    concurrency: int
    repeatable: bool


class SessionState(msgspec.Struct, frozen=True, array_like=True):
    """A migrating session, as its old node describes it."""

    grant: PortableGrant
    subscriptions: list[Followed]
    registrations: list[MovingRegistration]
    invoked: int  # the id of the last INVOCATION that was sent
    sent: int  # messages since the token was issued
    dropped: int  # events dropped since then
    evidence: Evidence | None = None  # of its token
    signing_keys: tuple[bytes, ...] = ()  # of its `Grant`


class TakeSessionAnswer(msgspec.Struct, frozen=True, array_like=True):
    """The answer to TakeSession: the session's state, the node that it has moved to, or a request to retry.

    All fields are empty if the node knows nothing about the session, or the token is invalid.
    """

    session_state: SessionState | None = None
    elsewhere: Incarnation | None = None  # the node that the session has migrated to
    busy: bool = False  # the session is migrating, or the node does not serve
    finishing: bool = False  # with `busy`: its earlier messages or calls are not done yet, so ask again soon
    stays: bool = False  # its move is optional, and the taker has no place for it


class PausedSessionAnswer(msgspec.Struct, frozen=True, array_like=True):
    """The answer to TakePausedSession."""

    answer: TakeSessionAnswer
    slots: dict[int, list[int]]  # registration id -> the running INVOCATIONs that take its concurrency slots


class Remainder(msgspec.Struct, frozen=True, array_like=True):
    """The last entry of a session's queue in a planned move. It is for the new node, and no client gets it."""

    repeat: list[int]  # the request ids of the calls that the client must send again
    has_calls: bool  # they finish on the old connection
    testaments: dict[str, tuple[int, int]]  # scope -> count and bytes
    # These are the fields of `Session`:
    resumed_in: list[tuple[str, str]]
    was_unsubscribed: bool
    has_revocation: bool
    joins_runs: bool

    @classmethod
    def of(cls, session: Session, repeat: list[int]) -> Remainder:
        return cls(
            repeat=repeat,
            has_calls=bool(session.calls or session.invocations),
            testaments={scope: (load.count, load.bytes) for scope, load in session.testaments.items()},
            resumed_in=sorted(session.resumed_in),
            was_unsubscribed=session.was_unsubscribed,
            has_revocation=session.has_revocation,
            joins_runs=session.joins_runs,
        )

    def restore(self, session: Session) -> None:
        """Copy the state to the session at its new node, which may have revoked a subscription too."""
        for scope, (count, size) in self.testaments.items():
            session.testaments[scope] = Load(count, size)
        if self.resumed_in:
            session.resumed_in = frozenset(self.resumed_in)
        session.was_unsubscribed = self.was_unsubscribed or (session.has_revocation and bool(self.resumed_in))
        session.has_revocation |= self.has_revocation


class WaitingPiece(msgspec.Struct, frozen=True, array_like=True):
    """The answer to RestOfSession: a piece of the session's queued messages, encoded by `write`."""

    ready: bool  # if False, ask again; with `last`, the node has no such migration
    data: bytes = b""
    last: bool = False
    dropped: int = 0  # as in `SessionState`, with the last piece
    unfinished: tuple[int, ...] = ()  # with the last piece: `Session.unfinished`


_KINDS: Final[tuple[type, ...]] = (
    Event,
    Result,
    Error,
    Invocation,
    Interrupt,
    Published,
    Subscribed,
    Unsubscribed,
    Registered,
    Unregistered,
    Revoked,
    SubscriptionRevoked,
    Remainder,
)
_NUMBERS: Final = {kind: number for number, kind in enumerate(_KINDS)}
_DECODERS: Final[list[msgspec.msgpack.Decoder[Any]]] = [msgspec.msgpack.Decoder(kind) for kind in _KINDS]
_ENCODE: Final = msgspec.msgpack.Encoder().encode
_HEAD_BYTES: Final = 5  # four for the length of the body, one for the message type


def write(message: Any) -> bytes:
    """Encode a queued message for the session's new node."""
    body = _ENCODE(message)
    return len(body).to_bytes(4, "big") + bytes((_NUMBERS[type(message)],)) + body


class WaitingReader:
    """Decodes the stream that `write` produces, from pieces of any size."""

    def __init__(self) -> None:
        self._buffer: Final = bytearray()
        self.received = 0  # bytes

    def read(self, data: bytes) -> Iterator[Any]:
        """Yield the messages that `data` completes. Bad data raises ValueError, RecursionError or IndexError."""
        self._buffer.extend(data)
        self.received += len(data)
        start = 0
        while len(self._buffer) - start >= _HEAD_BYTES:
            end = start + _HEAD_BYTES + int.from_bytes(self._buffer[start : start + 4], "big")
            if end > len(self._buffer):
                break
            decoder = _DECODERS[self._buffer[start + 4]]
            yield decoder.decode(bytes(self._buffer[start + _HEAD_BYTES : end]))
            start = end
        del self._buffer[:start]
