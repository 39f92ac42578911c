"""Method `cookie`: a browser is known again by the cookie with which somebody has proved who they are before.

Whoever comes by it is asked for nothing, but must still be somebody: the principal is looked up as at the first time,
and must be as it was then (role, secret, keys). An authenticator is asked again, with `cookie: true` in its details.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any, Final, Protocol

import msgspec

from wampha.auth.digests import matches_evidence, stable_digest
from wampha.auth.principals import PrincipalSource
from wampha.auth.steps import Grant, LoginRequest, Proved, RandomSource, Steps, login_failed
from wampha.errors import SessionRefused, SessionUnavailable

METHOD: Final = "cookie"
LOGOUT: Final = "wamp.close.logout"  # reason of a GOODBYE, or of a kill, that ends what the cookie stands for
_DIGEST_BYTES: Final = 16


class Cookie:
    """Lets in who has proved by another method of the same listener who they are, and brings that time's cookie."""

    def __init__(self, sources: Mapping[str, PrincipalSource[Any]], *, tells_first: bool = False) -> None:
        """`sources`: of the methods whose principals may come again by a cookie.

        `tells_first`: the client is told the method of the first time, and a provider named cookie, as by Crossbar.
        """
        self._sources: Final = sources
        self._tells_first: Final = tells_first

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Look the principal up, and compare it with the one of that time."""
        identity = claim.identity
        if identity is None or claim.cookie is None:
            raise login_failed("no cookie that is known")
        source = self._sources.get(identity.authmethod)
        if source is None or claim.authid not in (None, identity.name):
            raise login_failed("the cookie is another one's")
        named = msgspec.structs.replace(claim, authid=identity.name)
        found = yield from source.find(named, identity.authmethod, cookie=True)
        same = matches_evidence(claim.cookie.value, identity.proof)
        if not found.known or not same(stable_digest(found.principal)):
            raise login_failed("the principal of the cookie has gone, or has changed")
        first = next(iter(source.standings(identity.name, found.principal.realm or claim.realm)))
        proved = Proved(identity.authmethod, identity.name, first)
        principal = found.principal
        told = (identity.authmethod, METHOD) if self._tells_first else (METHOD, source.provider)
        grant = Grant(found.name, principal.role, *told, found.extra, proved=proved)
        return grant.within(principal.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """None: whoever came by a cookie stands by the method of the first time."""
        return ()


class Method(Protocol):
    """As `listener_auth.Method`."""

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps: ...

    def standings(self, name: str, realm: str) -> Iterable[bytes]: ...


class CookieFirst:
    """Try the cookie, and what else the client has offered if that comes to nothing."""

    def __init__(self, cookie: Method, other: Method) -> None:
        self._cookie: Final = cookie
        self.other: Final = other

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """As the one, then as the other method does."""
        try:
            return (yield from self._cookie.steps(claim, chance))
        except SessionUnavailable:
            raise  # another time the cookie may do, and this client may have nothing else to show
        except SessionRefused:
            return (yield from self.other.steps(claim, chance))

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """None: see `Cookie`."""
        return ()


def is_cookie_login(grant: Grant) -> bool:
    """Whether a cookie has let the client in, whatever it is told of that."""
    return METHOD in (grant.authmethod, grant.authprovider)


def digest_of(cookie: str) -> bytes:
    """What the cluster keeps of a cookie: nobody can make the cookie from it."""
    return hashlib.sha256(cookie.encode()).digest()[:_DIGEST_BYTES]
