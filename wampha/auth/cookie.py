"""The `cookie` method: a browser logs in again with the cookie of an earlier login.

The browser gets no challenge. The router looks up the principal again: its role, realm and credentials must be
unchanged. An authenticator is called again, with `cookie: true` in its details. If the first login had an expiry, the
cookie has the same one.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any, Final

import attrs
import msgspec

from wampha.auth.digests import expiry_of, matches_evidence, stable_digest
from wampha.auth.principals import PrincipalSource
from wampha.auth.signed_tickets import PROVIDER, SignedTickets
from wampha.auth.steps import Grant, LoginRequest, Method, Proved, RandomSource, Steps, login_failed
from wampha.errors import SessionRefused, SessionUnavailable

METHOD: Final = "cookie"
LOGOUT: Final = "wamp.close.logout"  # a GOODBYE or kill with this reason invalidates the cookie
_DIGEST_BYTES: Final = 16


@attrs.define(eq=False, repr=False)
class Cookie:
    """Admits a browser whose cookie comes from an earlier `ticket`, `wampcra`, SCRAM or `cryptosign` login."""

    _sources: Mapping[str, PrincipalSource[Any]]  # for each method that supports cookie logins
    _reports_first_method: bool = False  # WELCOME names the original method and provider `cookie`, like Crossbar.io
    _signed: SignedTickets | None = None

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Look up the cookie's principal, and check that it has not changed since the original login."""
        identity = request.identity
        if identity is None or request.cookie is None:
            raise login_failed("missing or unknown cookie")
        source = self._sources.get(identity.authmethod)
        if source is None or request.authid not in (None, identity.name):
            raise login_failed("the cookie belongs to another authid, or to a login method that is not accepted here")
        matches = matches_evidence(request.cookie.value, identity.proof)
        expires_ms = expiry_of(identity.proof)
        if self._signed:
            for digest, role in self._signed.roles(identity.name, request.realm).items():
                if matches(digest):
                    proved = Proved(identity.authmethod, identity.name, digest, expires_ms)
                    reported = self._reported(identity.authmethod, PROVIDER)
                    return Grant(identity.name, role, *reported, proved=proved, verified=True)
        named = msgspec.structs.replace(request, authid=identity.name)
        lookup = yield from source.find(named, identity.authmethod, cookie=True)
        if not lookup.known or not matches(stable_digest(lookup.principal)):
            raise login_failed("the cookie's principal was removed or changed")
        first = next(iter(source.current_digests(identity.name, lookup.principal.realm or request.realm)))
        expires_ms = min(filter(None, (expires_ms, lookup.expires_ms)), default=0)
        proved = Proved(identity.authmethod, identity.name, first, expires_ms)
        principal = lookup.principal
        reported = self._reported(identity.authmethod, source.provider)
        grant = Grant(
            lookup.name, principal.role, *reported, lookup.extra, proved=proved, verified=not lookup.unverified
        )
        return grant.within(principal.realm)

    def _reported(self, first_method: str, provider: str) -> tuple[str, str]:
        """Return the authmethod and authprovider for WELCOME."""
        return (first_method, METHOD) if self._reports_first_method else (METHOD, provider)

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        """Return no digests: a reload or resume rechecks a cookie session with the method of the original login."""
        return ()


@attrs.define(eq=False, repr=False)
class CookieFirst:
    """Tries a login by cookie first, and the client's next method if the cookie is rejected.

    If the cookie cannot be checked right now, the login fails without that fallback, so that the client retries.
    """

    _cookie: Method
    other: Method

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        try:
            return (yield from self._cookie.steps(request, rng))
        except SessionUnavailable:
            raise  # the cookie may work on a retry, and the client may have no other credentials
        except SessionRefused:
            return (yield from self.other.steps(request, rng))

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        return ()


def is_cookie_login(grant: Grant) -> bool:
    """Return True if the client logged in with a cookie, even if WELCOME names the original method."""
    return METHOD in (grant.authmethod, grant.authprovider)


def digest_of(cookie: str) -> bytes:
    """Return the hash that the cluster stores in place of the cookie."""
    return hashlib.sha256(cookie.encode()).digest()[:_DIGEST_BYTES]
