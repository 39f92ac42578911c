"""Method `anonymous` (advanced profile, "Authentication Methods"): nobody proves anything."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from wampha.auth.digests import stable_digest
from wampha.auth.principals import STATIC, PrincipalSource
from wampha.auth.steps import Grant, LoginRequest, Proved, RandomSource, Steps

METHOD: Final = "anonymous"


class Anonymous:
    """Lets everybody in under one role."""

    def __init__(self, role: str, authid: str | None = None) -> None:
        """`authid`: of all who come so; None: one is drawn for each."""
        self._role: Final = role
        self._authid: Final = authid
        self._proved: Final = Proved(METHOD, "", stable_digest(role))  # one for all, by their role

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Grant at once; the authid is never the client's claim."""
        authid = self._authid or chance.bytes(8).hex()
        return Grant(authid, self._role, METHOD, STATIC, claim.returned_extra(), proved=self._proved)
        yield  # a generator, like all methods

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """That by which all have come."""
        return (self._proved.standing,)


class Presented:
    """Lets in whom an authenticator wants to be let in, without a proof that the router understands."""

    def __init__(self, source: PrincipalSource[Any]) -> None:
        self._source: Final = source

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Ask about the client under a drawn name, which it keeps unless it is given another one."""
        named = msgspec.structs.replace(claim, authid=chance.bytes(8).hex())
        found = yield from self._source.find(named, METHOD)
        principal, proved = found.principal, Proved(METHOD, "", self._source.digest(found.principal))
        grant = Grant(found.name, principal.role, METHOD, self._source.provider, found.extra, proved=proved)
        return grant.within(principal.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self._source.standings(name, realm)
