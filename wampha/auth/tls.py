"""Method `tls`: the client's certificate, which TLS has checked already, names a principal of ours."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import STATIC, PrincipalSource
from wampha.auth.steps import Grant, LoginRequest, Proved, RandomSource, Steps, login_failed

METHOD: Final = "tls"


class CertificateHolder(Holder, frozen=True):
    """Whoever has the certificate of one of these fingerprints."""

    authid: str
    role: str
    fingerprints: frozenset[str]  # SHA-1 or SHA-256, lower-case hexadecimal digits
    realm: str | None = None

    def standings(self) -> tuple[bytes, ...]:
        """One for each certificate."""
        return tuple(map(self.digest_for, sorted(self.fingerprints)))

    def digest_for(self, fingerprint: str) -> bytes:
        """That of a session which came by this certificate."""
        return stable_digest((self.authid, self.role, fingerprint, self.realm))


class Tls:
    """Lets in who has a known certificate."""

    def __init__(self, holders: tuple[CertificateHolder, ...]) -> None:
        self._by_fingerprint: Final = {each: holder for holder in holders for each in holder.fingerprints}
        self._by_authid: Final = {holder.authid: holder for holder in holders}

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Compare fingerprints; they say who it is, whatever authid its HELLO names."""
        if claim.certificate is None:
            raise login_failed("no client certificate")
        for fingerprint in (claim.certificate.sha256, claim.certificate.sha1):
            holder = self._by_fingerprint.get(fingerprint)
            if holder is not None:
                proved = Proved(METHOD, holder.authid, holder.digest_for(fingerprint))
                return Grant(holder.authid, holder.role, METHOD, STATIC, proved=proved).within(holder.realm)
        raise login_failed("unknown certificate")
        yield  # a generator, like all methods

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """Those of the holder of this name, if there is one."""
        holder = self._by_authid.get(name)
        return () if holder is None or holder.realm not in (None, realm) else holder.standings()


class PresentedCertificate:
    """Lets in whom an authenticator wants to be let in by the certificate, which stands in `details.transport`."""

    def __init__(self, source: PrincipalSource[Any]) -> None:
        self._source: Final = source

    def steps(self, claim: LoginRequest, chance: RandomSource) -> Steps:
        """Ask about the certificate; its common name is the client's, unless the authenticator says another one."""
        certificate = claim.certificate
        if certificate is None:
            raise login_failed("no client certificate")
        found = yield from self._source.find(claim, METHOD)
        authid = (None if found.claimed else found.authid) or certificate.common_name or certificate.sha256
        principal, proved = found.principal, Proved(METHOD, "", self._source.digest(found.principal))
        grant = Grant(authid, principal.role, METHOD, self._source.provider, found.extra, proved=proved)
        return grant.within(principal.realm)

    def standings(self, name: str, realm: str) -> Iterable[bytes]:
        """As those of the source."""
        return self._source.standings(name, realm)
