"""The `anonymous` method (advanced profile, "Authentication Methods"): a login without credentials."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from wampha.auth.digests import stable_digest
from wampha.auth.principals import STATIC, SourceMethod
from wampha.auth.steps import Grant, LoginRequest, Proved, RandomSource, Steps

METHOD: Final = "anonymous"
# `Proved.name` of a login through an authenticator: it has assigned a name, or left the random one.
NAMED: Final = "named"
UNNAMED: Final = "unnamed"


class Anonymous:
    """Logs a client in without credentials, always with the configured role."""

    def __init__(self, role: str, authid: str | None = None) -> None:
        """All clients get `authid`. If it is None, each gets a random one, which counts as verified."""
        self.role: Final = role
        self._authid: Final = authid
        self._proved: Final = Proved(METHOD, "", stable_digest(role))  # shared by all sessions

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Admit the client at once, ignoring the authid in its HELLO."""
        authid = self._authid or rng.bytes(8).hex()
        return Grant(
            authid, self.role, METHOD, STATIC, request.returned_extra(), proved=self._proved, verified=not self._authid
        )
        yield  # a generator, like all methods

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        return (self._proved.credential_digest,)


class Presented(SourceMethod[Any]):
    """The `anonymous` method with an authenticator, which approves the client and chooses its role."""

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Call the authenticator with a random authid, which the client keeps unless the response names another."""
        named = msgspec.structs.replace(request, authid=rng.bytes(8).hex())
        lookup = yield from self.source.find(named, METHOD)
        principal = lookup.principal
        naming = UNNAMED if lookup.name == named.authid else NAMED
        proved = Proved(METHOD, naming, self.source.digest(principal), lookup.expires_ms)
        grant = Grant(
            lookup.name, principal.role, METHOD, self.source.provider, lookup.extra, proved=proved, verified=True
        )
        return grant.within(principal.realm)
