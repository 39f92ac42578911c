"""Defines the session updates ("facts"), such as joins and leaves, that a node batches into one `Report` command.

Updates are applied in order. `End`, `Detach`, `Bequeath`, `Flush` and `Lock` change only sessions of the node that sent
them. `Kill`, `Modify`, `Come`, `Revive` and `Claim` may change a session of any node.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from wampha.messages.payload import Payload

DETACHED: Final = "detached"
DESTROYED: Final = "destroyed"
SCOPES: Final = (DETACHED, DESTROYED)  # in the order in which their testaments are published

SESSION: Final = "session"
AUTHID: Final = "authid"
AUTHROLE: Final = "authrole"
EVERYBODY: Final = "all"

REPLACED: Final = "wampha.close.replaced"  # the reason for GOODBYE after another session has taken the key
CLEAR: Final = "_clear"  # with this option, an event with `retain` deletes the retained events instead
SEALED: Final = "sealed"  # the option of a sealed testament that has its real options and details


class Transport(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The details of a client's connection that the meta API shows to other clients."""

    type: str = ""  # websocket or rawsocket
    protocol: str = ""  # the serializer
    peer: str = ""  # like tcp4:192.0.2.1:50000


class Testament(msgspec.Struct, frozen=True, array_like=True):
    """An event to publish when its session ends or, with the scope `detached`, already when it loses its connection."""

    publication: int
    topic: str
    payload: Payload
    options: dict[str, Any]  # the PUBLISH options that select the receivers; `retain` only in an `ExtendedReport`
    details: dict[str, Any]  # EVENT.Details, without the keys that vary by subscription

    @property
    def is_retained(self) -> bool:
        return "retain" in self.options

    def unsealed(self) -> Testament:
        """Return the testament with its real options and details, also if its topic is ordered (protocol rule 380)."""
        if SEALED not in self.options:
            return self
        options, details = self.options[SEALED]
        return msgspec.structs.replace(self, options=options, details=details)

    @property
    def weight(self) -> int:
        """The approximate size in bytes, in memory and in the log."""
        return len(self.topic) + len(self.payload.data) + _size(self.options) + _size(self.details)


class Fact(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The base class of the updates to the replicated session table, such as a join or a leave."""


class Join(Fact, frozen=True, gc=False, tag=1):
    """A session joined: its node sent WELCOME."""

    session: int
    realm: str
    authid: str
    authrole: str
    authmethod: str
    authprovider: str
    transport: Transport = Transport()


class End(Fact, frozen=True, gc=False, tag=2):
    """A session ended. All its testaments are published, those of scope `detached` first."""

    session: int


class Detach(Fact, frozen=True, gc=False, tag=3):
    """A resumable session lost its connection. Its testaments of scope `detached` are published."""

    session: int


class Bequeath(Fact, frozen=True, gc=False, tag=4):
    """Adds a testament to a session."""

    session: int
    scope: str
    testament: Testament


class Flush(Fact, frozen=True, gc=False, tag=5):
    """Removes a session's testaments of one scope, without publishing them."""

    session: int
    scope: str


class Kill(Fact, frozen=True, gc=False, tag=6):
    """Ends sessions of a realm on all nodes: those whose id, authid or authrole (chosen by `of`) equals `value`.

    If `of` is EVERYBODY, it ends all of them. The session `spared`, which asked for the kill, is never ended.
    """

    realm: str
    of: str  # SESSION, AUTHID, AUTHROLE or EVERYBODY
    value: int | str
    spared: int  # the caller's session
    reason: str  # the reason URI for GOODBYE
    message: str | None


class Modify(Fact, frozen=True, gc=False, tag=7):
    """Applies `wamp.session.modify_details` to a session on any node. A value of None removes the key."""

    realm: str
    session: int
    delta: dict[str, Any]


class Subscribing(Fact, frozen=True, gc=False, tag=8):
    """A session joined (`begins`) or left an existing subscription. Sent only if a client wants those meta events."""

    realm: str
    session: int
    subscription: int
    begins: bool


class Come(Join, frozen=True, gc=False, tag=11):
    """A session was resumed over a new connection, and now belongs to the node that sent this update.

    If the session is not in the table, it is added as a newly joined one.
    """


class Evidence(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies the login that opened a resumable session, so that a resume can be checked against it.

    The resume fails if that user's entry (the principal) has changed since the login.
    """

    method: str
    name: str  # the principal's name in that authentication method
    proof: bytes  # derived from the resume token and the principal


class Lock(Fact, frozen=True, gc=False, tag=9):
    """Stores the digest of a session's resume token, so that the session can be resumed if its node dies."""

    session: int
    digest: bytes
    evidence: Evidence | None = None


class Revive(Join, frozen=True, gc=False, tag=10):
    """Resumes a dead node's session at the node that sent this update, if `digest` matches that of its resume token.

    If several nodes try this, the first in the log gets the session.
    """

    digest: bytes = b""


class Claim(Fact, frozen=True, gc=False, tag=12):
    """Gives a key to a session, and ends the session that holds it, unless that one belongs to another user."""

    session: int
    key: str
    testament: Testament | None  # added with the scope `detached` if the session gets the key
    expected: int | None  # the request fails unless this session holds the key; 0 stands for no holder
    silent: bool  # discard the testaments of the earlier holder


AnyFact = Join | End | Detach | Bequeath | Flush | Kill | Modify | Subscribing | Come | Lock | Revive


def _size(values: dict[str, Any]) -> int:
    return len(msgspec.msgpack.encode(values)) if values else 0
