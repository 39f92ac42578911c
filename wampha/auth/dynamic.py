"""Dynamic authenticators: a procedure of the user's says who may log in, called as Crossbar calls it.

    authenticate(realm: str | None, authid: str | None, details: dict) -> str | dict

`details` says how the client wants to be let in, and from where. The answer is a role, or a dict with `role`, what the
method needs (its words in the configuration), and, if the procedure wants it, another `authid` or `realm`, and `extra`
for the client. An answer that makes no sense: the client is not let in. Nobody there to answer, or not in time: it may
try again.

An error: the client is not let in, and is told the URI and the first text if somebody has chosen them for it. What a
library makes of a crash is for the log.

Methods that ask before their challenge show a decoy for every rejection but such a chosen error. Decoys imitate the
principals that the authenticator has returned so far.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import Any, Final, Generic

import msgspec

from wampha.auth.decoys import Decoys
from wampha.auth.digests import DYNAMIC_DIGEST
from wampha.auth.principals import AuthenticatorResponse, P, PrincipalLookup
from wampha.auth.steps import (
    AUTHENTICATION_FAILED,
    CallProcedure,
    LoginRequest,
    ProcedureResult,
    Step,
    login_failed,
    login_unavailable,
)
from wampha.errors import LoginDenied, LoginFailed, SessionRefused
from wampha.messages.loading import load
from wampha.messages.values import MSGPACK, Untranscodable, dump

DYNAMIC: Final = "dynamic"
_TEXT_MAX: Final = 500  # characters of an authenticator's text that are told and logged: some sentences
_REALMS_MAX: Final = 1000  # with their own decoys; the first one is forgotten
_OF_WAMP: Final = "wamp."
# WAMP's words for who is not let in. No call ends in one of these by itself.
_CHOSEN: Final = frozenset(
    (
        AUTHENTICATION_FAILED,
        "wamp.error.authentication_denied",
        "wamp.error.authentication_required",
        "wamp.error.no_auth_method",
        "wamp.error.no_matching_auth_method",
        "wamp.error.no_such_principal",
        "wamp.error.no_such_realm",
        "wamp.error.no_such_role",
    )
)
# An authenticator that may not call something itself gets these too, with a text that is about that.
_AMBIGUOUS: Final = frozenset(
    ("wamp.error.not_authorized", "wamp.error.authorization_denied", "wamp.error.authorization_failed")
)
# What libraries make of a crash outside `wamp.`: Thruway (PHP).
_CRASHES: Final = frozenset(("thruway.error.invocation_exception",))


class Dynamic(Generic[P]):
    """The principals of one method, as an authenticator knows them."""

    provider: Final = DYNAMIC

    def __init__(self, procedure: str, realm: str | None, kind: type[P], key: bytes | None = None) -> None:
        """`realm` is where the procedure is registered; None means the realm that the client asks for.

        `kind` is the method's class of principals. `key` is the decoy key; without it, no decoys are made.
        """
        self._procedure: Final = procedure
        self._realm: Final = realm
        self._kind: Final = kind
        self._key: Final = key
        self._decoys: Final[dict[str, Decoys[P]]] = {}  # by the realm of the authenticator

    def find(self, claim: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Ask the authenticator; `more` stands in `details`. Raises SessionRefused."""
        if self._key is None or more or not claim.authid:  # no challenge follows, or there is no name to hide
            return (yield from self._ask(claim, method, more))
        realm = self._realm or claim.realm
        try:
            found = yield from self._ask(claim, method, more)
        except LoginFailed as refused:
            if isinstance(refused, LoginDenied) and (refused.reason, str(refused)) != (
                AUTHENTICATION_FAILED,
                str(login_failed()),
            ):
                raise  # the authenticator wants the client to know
            decoy = self._kind.decoy(claim.authid, self._decoys.get(realm) or Decoys(self._key))
            return PrincipalLookup(claim.authid, decoy, known=False, cause=refused.cause)
        self._decoys.setdefault(realm, Decoys(self._key)).add(found.authid or "", found.principal)
        if len(self._decoys) > _REALMS_MAX:
            del self._decoys[next(iter(self._decoys))]
        return found

    def _ask(self, claim: LoginRequest, method: str, more: dict[str, Any]) -> Generator[Step, Any, PrincipalLookup[P]]:
        details = {
            "session": claim.session,
            "authmethod": method,
            "authid": claim.authid,
            "authrole": claim.authrole,
            "authextra": dict(claim.extra),
            "transport": claim.connection.connection_details(),
            **more,
        }
        args = (claim.realm or None, claim.authid, details)
        asked: ProcedureResult = yield CallProcedure(self._realm or claim.realm, self._procedure, args)
        if asked.error is not None:
            raise _refusal(asked, f"{self._procedure} answered {asked.error}")
        if asked.value is None:
            raise login_failed(f"{self._procedure} answered nothing, which means no")
        try:
            said = (
                AuthenticatorResponse(role=asked.value)
                if isinstance(asked.value, str)
                else msgspec.convert(asked.value, AuthenticatorResponse)
            )
            principal = self._kind.from_response(said)
            # In the form that every client and every other node can read.
            extra = load(MSGPACK, dump(MSGPACK, said.extra)) if said.extra else {}
        except (msgspec.ValidationError, ValueError, Untranscodable) as error:
            raise login_failed(f"what {self._procedure} answered makes no sense: {error}") from None
        return PrincipalLookup(said.authid or claim.authid, principal, known=True, extra=extra, claimed=not said.authid)

    def digest(self, principal: P) -> bytes:
        """The same for all."""
        return DYNAMIC_DIGEST

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """That of all whom the authenticator has let in: they stay as long as it is asked at all."""
        return (DYNAMIC_DIGEST,)


def _refusal(asked: ProcedureResult, cause: str) -> SessionRefused:
    """What the client is told of an authenticator's error."""
    uri, text = str(asked.error), None if asked.text is None else asked.text[:_TEXT_MAX]
    if not asked.final:
        return login_unavailable(cause)
    if uri in _CRASHES or (uri.startswith(_OF_WAMP) and uri not in _CHOSEN | _AMBIGUOUS):
        return login_failed(f"{cause}: {text}" if text else cause)
    if text is None or uri in _AMBIGUOUS:
        return LoginDenied(uri, str(login_failed()), f"{cause}: {text}" if text else cause)
    return LoginDenied(uri, text, cause)
