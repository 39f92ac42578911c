"""The steps of an authentication: what a method asks of the world, one after the other, until it grants or refuses.

A method is a generator. It yields what it needs and is sent the answer; it returns a `Grant`, or raises
SessionRefused. So each method reads from its first line to its last, knows no clock, no socket and no thread, and can
be driven by a test.

    SendChallenge -> Authenticate       CHALLENGE for the client, and its AUTHENTICATE
    Compute -> its result               a calculation that takes long: never in the reactor
    CallProcedure -> ProcedureResult    a procedure of the user's, on whatever node it is
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec

from wampha.errors import LoginFailed, SessionRefused, SessionUnavailable, Unavailable
from wampha.messages.loading import load
from wampha.messages.values import MSGPACK, Untranscodable, dump
from wampha.state.commands import Identity

AUTHENTICATION_FAILED: Final = "wamp.error.authentication_failed"
RETURNED_BYTES_MAX: Final = 4096  # of a client's own `authextra`: every session keeps it, and a token or two fit in
TLS_UNIQUE: Final = "tls-unique"
TLS_EXPORTER: Final = "tls-exporter"
TLS_SERVER_END_POINT: Final = "tls-server-end-point"
# Of the channel alone; the last one is that of every channel to a server with that certificate.
CHANNEL_BINDINGS: Final = (TLS_UNIQUE, TLS_EXPORTER)


class Certificate(msgspec.Struct, frozen=True):
    """A client's certificate that TLS has checked."""

    sha1: str  # fingerprints, lower-case hexadecimal digits
    sha256: str
    common_name: str  # of its subject; empty if it has none


class BrowserCookie(msgspec.Struct, frozen=True, gc=False):
    """The cookie that a browser has sent with its WebSocket request, or was given in the response."""

    value: str
    lifetime_s: float  # for which browsers are told to keep it


def binding_unavailable(why: str) -> SessionRefused:
    """The refusal for who wants its proof bound to the TLS channel where that cannot be done."""
    return LoginFailed(AUTHENTICATION_FAILED, f"The channel binding is not available here: {why}.")


def check_binding(binding: object, accepted: Sequence[str]) -> None:
    """Raise SessionRefused for a kind of channel binding that is not accepted."""
    if binding not in accepted:
        raise binding_unavailable(f"it may be {' or '.join(accepted)}")


def no_channel(binding: str) -> bytes:
    """The channel of a client that has none; raises SessionRefused."""
    raise binding_unavailable("there is no TLS")


def portable_authextra(extra: Mapping[str, Any]) -> dict[str, Any]:
    """An `authextra` in the form that every other client and node can read; nothing if it is large."""
    if not extra:
        return {}
    try:
        data = dump(MSGPACK, dict(extra))
    except Untranscodable:
        return {}
    return load(MSGPACK, data) if len(data) <= RETURNED_BYTES_MAX else {}


class LoginConnection(Protocol):
    """The part of a client's connection that methods use. `routing.ports.Client` documents it."""

    def connection_details(self) -> Mapping[str, Any]: ...

    def channel_data(self, binding: str) -> bytes: ...


class LoginRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What HELLO says of the client, and what the router knows of its connection."""

    realm: str  # empty if it names none
    authid: str | None
    authrole: str | None = None  # that it would like to have
    extra: Mapping[str, Any]  # HELLO.Details.authextra
    says_argon2id_13: bool = False  # and knows no other name of that hash
    session: int  # the id that the session will have
    peer: str  # address, transport and serializer, for people
    connection: LoginConnection
    certificate: Certificate | None = None
    cookie: BrowserCookie | None = None
    identity: Identity | None = None  # who has proved something with that cookie in this realm
    method: str = ""  # the kind of method by which it is to be proved
    account: str = ""  # whose failures are counted together; empty if nothing has to be proved
    edition: int = 0  # of the listener's methods, one of which lets it in

    def returned_extra(self) -> Mapping[str, Any]:
        """The client's `authextra` as the session's, like Crossbar has it for some methods; nothing if it is large."""
        return portable_authextra(self.extra)


class RandomSource(msgspec.Struct, frozen=True):
    """Where a method gets what nobody can guess, and the words for the present time."""

    bytes: Callable[[int], bytes]
    utc: Callable[[], str]  # ISO 8601; stands in challenges for people, nothing is decided by it (P11)


class SendChallenge(msgspec.Struct, frozen=True):
    """Send CHALLENGE and wait for AUTHENTICATE."""

    method: str
    extra: Mapping[str, Any]


class Authenticate(msgspec.Struct, frozen=True):
    """AUTHENTICATE, as it came: nothing of it is checked."""

    signature: str
    extra: Mapping[str, Any]


class Compute(msgspec.Struct, frozen=True):
    """Calculate in another thread; `run` takes no lock and must not raise."""

    run: Callable[[], Any]
    telltale: bool = (
        False  # the delay tells the client that its first try was wrong: a failure, unless the result is used
    )


class CallProcedure(msgspec.Struct, frozen=True):
    """Call a procedure."""

    realm: str
    procedure: str
    args: tuple[Any, ...]


class ProcedureResult(msgspec.Struct, frozen=True):
    """What a procedure answered: its first result, or the URI of an error."""

    value: Any = None
    error: str | None = None
    final: bool = True  # else nobody could say, and may be able to soon
    text: str | None = None  # the first argument of the error, if it has one


class Proved(msgspec.Struct, frozen=True):
    """By what a session was let in."""

    method: str  # of the listener; of who came by a cookie that of the first time
    name: str  # under which the method knows the principal
    standing: bytes


class Grant(msgspec.Struct, frozen=True):
    """Who the client is, under which role, and how and by what this was established (WELCOME.Details)."""

    authid: str
    authrole: str
    authmethod: str
    authprovider: str
    authextra: Mapping[str, Any] = {}
    standing: bytes = b""  # of the whole principal, if it may come again by a cookie
    proved: Proved | None = None  # None: nobody asks again

    def within(self, realm: str | None) -> Grant:
        """This grant for one realm, whatever the client has asked for; None: for that one."""
        return self if realm is None else RealmGrant(*msgspec.structs.astuple(self), realm=realm)

    def kept(self) -> Grant:
        """What the session keeps of it."""
        return Grant(self.authid, self.authrole, self.authmethod, self.authprovider, self.authextra, b"", self.proved)


class RealmGrant(Grant, frozen=True, kw_only=True):
    """Who the client is, and the realm that it gets."""

    realm: str


Step = SendChallenge | Compute | CallProcedure
Steps = Generator[Step, Any, Grant]


def login_failed(cause: str = "") -> SessionRefused:
    """The one refusal for whoever cannot prove who they are: it does not tell whether such a principal exists.

    `cause` is for the log, and never for the client.
    """
    return LoginFailed(AUTHENTICATION_FAILED, "The authid is unknown here, or the proof does not fit it.", cause)


def authid_missing(cause: str = "no authid") -> SessionRefused:
    """The refusal for who has not said who they are: that tells nothing of others."""
    return LoginFailed(AUTHENTICATION_FAILED, "This way to log in needs an authid in HELLO.", cause)


def login_unavailable(cause: str) -> SessionUnavailable:
    """The refusal of whoever may be let in another time, since nobody can say at present who they are."""
    return SessionUnavailable(Unavailable.uri, "Who you are cannot be checked at the moment; try again.", cause)
