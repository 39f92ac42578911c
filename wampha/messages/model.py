"""The classes of WAMP messages, as the routing core sees them.

Within a session, the router parses only the header of a client's message; the payload stays serialized. A client's
HELLO, AUTHENTICATE, ABORT and GOODBYE use Autobahn's classes instead (`autobahn.wamp.message`). Fields are in wire
order, and named as in the specification (basic profile, "Message Definitions").
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from wampha.errors import WampError
from wampha.messages.payload import NOTHING, Payload

Options = Mapping[str, Any]
NO_OPTIONS: Options = {}  # shared, so never modify it


class TextMap(dict[str, Any]):
    """A dict with no binary values at any depth, so the JSON writer can skip converting it."""


class Hot(msgspec.Struct, frozen=True, gc=False):
    """The base class of messages: small, immutable, and not tracked by the garbage collector."""


# ---- from clients


class Publish(Hot, frozen=True):
    request: int
    options: Options
    topic: str
    payload: Payload


class Call(Hot, frozen=True):
    request: int
    options: Options
    procedure: str
    payload: Payload


class Yield(Hot, frozen=True):
    request: int  # the id of the INVOCATION that it answers
    options: Options
    payload: Payload


class Subscribe(Hot, frozen=True):
    request: int
    options: Options
    topic: str


class Unsubscribe(Hot, frozen=True):
    request: int
    subscription: int


class Register(Hot, frozen=True):
    request: int
    options: Options
    procedure: str


class Unregister(Hot, frozen=True):
    request: int
    registration: int


class Cancel(Hot, frozen=True):
    request: int  # the id of the CALL
    options: Options


# ---- both ways


class Error(Hot, frozen=True):
    request_type: int  # the type code of the failed request, such as 48 for CALL
    request: int
    details: Options
    error: str
    payload: Payload = NOTHING


# ---- to clients


class Event(Hot, frozen=True):
    subscription: int
    publication: int
    details: Options
    payload: Payload

    @property
    def is_ordered(self) -> bool:
        """True if the event is from an ordered history. Its subscriber must never miss it without notice."""
        return self.details.get("_publication") == self.publication


class Invocation(Hot, frozen=True):
    request: int
    registration: int
    details: Options
    payload: Payload


class Interrupt(Hot, frozen=True):
    request: int  # the id of the INVOCATION
    options: Options


class Result(Hot, frozen=True):
    request: int
    details: Options
    payload: Payload


class Published(Hot, frozen=True):
    request: int
    publication: int


class Subscribed(Hot, frozen=True):
    request: int
    subscription: int


class Unsubscribed(Hot, frozen=True):
    request: int


class SubscriptionRevoked(Hot, frozen=True):
    """An UNSUBSCRIBED that the router sends unasked (advanced profile, "Subscription Revocation")."""

    request: int  # 0
    details: Options


class Registered(Hot, frozen=True):
    request: int
    registration: int


class Unregistered(Hot, frozen=True):
    request: int


class Revoked(Hot, frozen=True):
    """An UNREGISTERED that the router sends unasked (advanced profile, "Registration Revocation")."""

    request: int  # 0
    details: Options


class Welcome(Hot, frozen=True):
    session: int
    details: Options


class Abort(Hot, frozen=True):
    details: Options
    reason: str


class Goodbye(Hot, frozen=True):
    details: Options
    reason: str


class Challenge(Hot, frozen=True):
    method: str
    extra: Options


class InvalidPayload(Hot, frozen=True):
    """A client's message that the router will refuse: its header without the payload, and the error to report.

    The cause is an argument of the wrong type, or a payload that cannot be forwarded.
    """

    message: Publish | Call | Yield | Error | Subscribe | Unsubscribe | Register | Unregister | Cancel
    error: WampError
    wrong_argument: bool = False
    is_unread: bool = False  # the header alone is the cause, so the payload was not parsed


Received = Publish | Call | Yield | Error | Subscribe | Unsubscribe | Register | Unregister | Cancel | InvalidPayload
