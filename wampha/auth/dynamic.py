"""Dynamic authenticators: an application's procedure decides who may log in. The call is as in Crossbar.io.

    authenticate(realm: str | None, authid: str | None, details: dict) -> str | dict

`details` describes the client's method and connection. The procedure returns a role, or a dict with `role` and the
method's credentials, named as in the configuration. It may add another `authid` or `realm`, and `extra` for the client.
With `expires_in_s`, the login ends after that many seconds.

An invalid response or an error rejects the client. A deliberate error's URI and first argument go to the client; the
error of a crash goes only to the log. If the authenticator is absent or too slow, the client may retry.

Some authenticators deny by crashing. So a crash counts as a failed login, but its refusal has `may_retry`.

WAMP-CRA, SCRAM and cryptosign call the authenticator before their challenge. Unless it raised a deliberate error, a
rejected client still gets a challenge, for a made-up principal (a decoy), and is rejected after that. Decoys imitate
the principals that the authenticator has returned so far.
"""

from __future__ import annotations

import math
import re
from collections.abc import Generator, Iterable
from typing import Any, ClassVar, Final

import attrs
import msgspec

from wampha.auth.decoys import Decoys
from wampha.auth.digests import DYNAMIC_DIGEST
from wampha.auth.principals import AuthenticatorResponse, Principal, PrincipalLookup
from wampha.auth.steps import (
    AUTHENTICATION_FAILED,
    CallProcedure,
    LoginRequest,
    ProcedureResult,
    Step,
    login_expired,
    login_failed,
    login_unavailable,
)
from wampha.errors import Canceled, LoginDenied, LoginFailed, SessionRefused, SessionUnavailable, TokenExpired
from wampha.messages.loading import load
from wampha.messages.values import MSGPACK, Untranscodable, dump

DYNAMIC: Final = "dynamic"
_TEXT_MAX: Final = 500  # characters of an authenticator's error message that are forwarded and logged
_REALMS_MAX: Final = 1000  # realms with their own decoys; beyond this the oldest is dropped
_WAMP_PREFIX: Final = "wamp."
# WAMP's errors for a rejected login. A call never fails with these by accident.
_DENIALS: Final = frozenset(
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
# An authenticator also fails with these if one of its own calls is denied. The text is then not meant for the client.
_AMBIGUOUS: Final = frozenset(
    ("wamp.error.not_authorized", "wamp.error.authorization_denied", "wamp.error.authorization_failed")
)
# The errors with which libraries report an uncaught exception.
_CRASHES: Final = frozenset(
    (
        "wamp.error.runtime_error",  # most libraries
        "wamp.error.invocation_exception",  # wampy.js
        "wamp.error.internal_error",  # xconn
        "wamp.error.unknown",  # Connectanum
        "thruway.error.invocation_exception",
        Canceled.uri,  # from the router, if the call has lost one callee after the other
    )
)
_CRASH_ENDINGS: Final = ("error.invoke.failure", "error.invoke.failed")  # swampyer, after the application's prefix
_INVALID: Final = "returned an invalid response"
_OUTCOME: Final = re.compile(rf"\S+ (?:answered \S+?|{_INVALID})(?=: |$)")


@attrs.define(eq=False, repr=False)
class Dynamic[P: Principal]:
    """A source of principals that calls an authenticator."""

    provider: ClassVar[str] = DYNAMIC
    _procedure: str
    _realm: str | None  # where the procedure is registered; None: the realm that the client asks for
    _kind: type[P]  # the method's class of principals
    _key: bytes | None = None  # the decoy key; without it, no decoys are made
    _decoys: dict[str, Decoys[P]] = attrs.field(factory=dict, init=False)  # by the authenticator's realm

    def find(self, request: LoginRequest, method: str, **more: Any) -> Generator[Step, Any, PrincipalLookup[P]]:
        """Call the authenticator, adding `more` to its `details`, and return the principal that it describes.

        On a rejection, raise SessionRefused. But if a challenge follows and the authenticator gave no specific error,
        return a decoy: a made-up principal whose login fails after the challenge.
        """
        if self._key is None or more or not request.authid:  # no challenge follows, or there is no name to hide
            return (yield from self._ask(request, method, more))
        realm = self._realm or request.realm
        try:
            lookup = yield from self._ask(request, method, more)
        except LoginFailed as refused:
            is_generic = refused.reason == AUTHENTICATION_FAILED and str(refused) == str(login_failed())
            if isinstance(refused, LoginDenied) and not is_generic:
                raise  # the authenticator wants the client to know
            decoy = self._kind.decoy(request.authid, self._decoys.get(realm) or Decoys(self._key))
            return PrincipalLookup(request.authid, decoy, known=False, cause=refused.cause, may_retry=refused.may_retry)
        self._decoys.setdefault(realm, Decoys(self._key)).add(lookup.authid or "", lookup.principal)
        if len(self._decoys) > _REALMS_MAX:
            del self._decoys[next(iter(self._decoys))]
        return lookup

    def _ask(
        self, request: LoginRequest, method: str, more: dict[str, Any]
    ) -> Generator[Step, Any, PrincipalLookup[P]]:
        details = {
            "session": request.session,
            "authmethod": method,
            "authid": request.authid,
            "authrole": request.authrole,
            "authextra": dict(request.extra),
            "transport": request.connection.connection_details(),
            **more,
        }
        args = (request.realm or None, request.authid, details)
        result: ProcedureResult = yield CallProcedure(self._realm or request.realm, self._procedure, args)
        if result.error is not None:
            cause = f"{self._procedure} answered {result.error}" + (result.cause and f": {result.cause}")
            raise _refusal(result, cause, may_retry=_is_crash(result, request.authid))
        if result.value is None:
            raise login_failed(f"{self._procedure} returned no result, so access is denied")
        try:
            response = (
                AuthenticatorResponse(role=result.value)
                if isinstance(result.value, str)
                else msgspec.convert(result.value, AuthenticatorResponse)
            )
            principal = self._kind.from_response(response)
            # Convert to values that all serializers can write.
            extra = load(MSGPACK, dump(MSGPACK, response.extra)) if response.extra else {}
        except (msgspec.ValidationError, ValueError, Untranscodable) as error:
            raise login_failed(f"{self._procedure} {_INVALID}: {error}") from None
        left_s = response.expires_in_s
        if left_s is not None and left_s <= 0:
            raise login_expired(f"{self._procedure} returned a login that has expired")
        expires_ms = 0 if left_s is None else request.wall_ms() + math.ceil(left_s * 1000)
        authid = response.authid or request.authid
        return PrincipalLookup(authid, principal, True, extra, unverified=not response.authid, expires_ms=expires_ms)

    def digest(self, principal: P) -> bytes:
        return DYNAMIC_DIGEST

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        """Return one constant hash, so sessions stay valid after a reload or resume without an authenticator call."""
        return (DYNAMIC_DIGEST,)


def authenticator_outcome(cause: str) -> str:
    """Return the part of a refusal's cause that names the authenticator and its error, or "" for other causes.

    The rest is the authenticator's own text, which may quote the client's password.
    """
    found = _OUTCOME.match(cause)
    return found[0] if found else ""


def is_authenticator_fault(refused: SessionRefused) -> bool:
    """Return True if a login was refused because its authenticator failed, and not because that denied it."""
    outcome = authenticator_outcome(refused.cause)
    is_temporary = refused.may_retry or isinstance(refused, SessionUnavailable)
    return bool(outcome) and (is_temporary or outcome.endswith(_INVALID))


def _is_crash(result: ProcedureResult, authid: str | None) -> bool:
    """Return True if the error is an uncaught exception, other than Python's KeyError for an unknown authid."""
    if authid is not None and result.text in (authid, repr(authid)):
        return False
    return result.error in _CRASHES or str(result.error).endswith(_CRASH_ENDINGS)


def _refusal(result: ProcedureResult, cause: str, *, may_retry: bool) -> SessionRefused:
    """Convert an authenticator's error to the exception that rejects the client.

    A deliberate error keeps its URI, and a crash's details go only to the log. If the authenticator was unavailable,
    the client is asked to retry.
    """
    uri = str(result.error)
    text = None if result.text is None else result.text[:_TEXT_MAX]
    if not result.final:
        return login_unavailable(cause)
    if uri == TokenExpired.uri:
        return login_expired(cause)
    if uri in _CRASHES or (uri.startswith(_WAMP_PREFIX) and uri not in _DENIALS | _AMBIGUOUS):
        return login_failed(f"{cause}: {text}" if text else cause, may_retry=may_retry)
    if text is None or uri in _AMBIGUOUS:
        return LoginDenied(uri, str(login_failed()), f"{cause}: {text}" if text else cause, may_retry=may_retry)
    return LoginDenied(uri, text, cause, may_retry=may_retry)
