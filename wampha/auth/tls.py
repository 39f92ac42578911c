"""The `tls` method: the client certificate, which TLS has already verified, identifies the principal."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final

from wampha.auth.digests import Holder, stable_digest
from wampha.auth.principals import ROUTER_AUTHID, STATIC, SourceMethod
from wampha.auth.steps import Certificate, Grant, LoginRequest, Proved, RandomSource, Steps, login_failed

METHOD: Final = "tls"


class CertificateHolder(Holder, frozen=True):
    """A principal that is identified by the fingerprints of its certificates."""

    authid: str
    role: str
    fingerprints: frozenset[str]  # SHA-1 or SHA-256, in lower-case hex; none: the common name identifies it
    realm: str | None = None

    def current_digests(self) -> tuple[bytes, ...]:
        if not self.fingerprints:
            return (self.digest_for(""),)
        return tuple(self.digest_for(each) for each in sorted(self.fingerprints))

    def digest_for(self, fingerprint: str) -> bytes:
        """Return a hash of authid, role, realm and this fingerprint. A reload uses it to detect changes."""
        return stable_digest((self.authid, self.role, fingerprint, self.realm))


class Tls:
    """Admits a client whose certificate is listed in the configuration. With `role`, it admits all common names."""

    def __init__(self, holders: tuple[CertificateHolder, ...], role: str | None = None) -> None:
        self._role: Final = role
        self._by_fingerprint: Final = {each: holder for holder in holders for each in holder.fingerprints}
        self._by_authid: Final = {holder.authid: holder for holder in holders}

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Find the principal by the certificate's fingerprint or common name, ignoring the authid in HELLO."""
        certificate = request.certificate
        if certificate is None:
            raise login_failed("no client certificate")
        holder, fingerprint = self.find(certificate)
        if holder is None:
            raise login_failed(f"unknown certificate {certificate.common_name or 'without a name'}")
        proved = Proved(METHOD, holder.authid, holder.digest_for(fingerprint))
        grant = Grant(holder.authid, holder.role, METHOD, STATIC, proved=proved, verified=True)
        return grant.within(holder.realm)
        yield  # a generator, like all methods

    def find(self, certificate: Certificate) -> tuple[CertificateHolder | None, str]:
        """Return the principal that a certificate logs in as, and the fingerprint if the principal lists it."""
        for fingerprint in (certificate.sha256, certificate.sha1):
            if fingerprint in self._by_fingerprint:
                return self._by_fingerprint[fingerprint], fingerprint
        holder = self._named(certificate.common_name)
        if holder is not None and holder.fingerprints:  # it admits only the certificates that it lists
            return None, ""
        return holder, ""

    def _named(self, name: str) -> CertificateHolder | None:
        """Return the configured principal of this name, or else one with the default role, if the name may get that."""
        if name in self._by_authid:
            return self._by_authid[name]
        if self._role is None or name in ("", ROUTER_AUTHID):
            return None
        # A principal with one of several common names may be a lock-out, and its name may be a whole group's.
        common_names = re.split(",(?! )", name)  # "Doe, Jo" is one name
        if any(each in self._by_authid for each in common_names):
            return None
        return CertificateHolder(name, self._role, frozenset())

    def current_digests(self, name: str, realm: str) -> Iterable[bytes]:
        holder = self._named(name)
        if holder is None or holder.realm not in (None, realm):
            return ()
        return holder.current_digests()


class PresentedCertificate(SourceMethod[Any]):
    """The `tls` method with an authenticator, which decides by the client's certificate in `details.transport`."""

    def steps(self, request: LoginRequest, rng: RandomSource) -> Steps:
        """Call the authenticator. The authid is the one it returns, else the common name, else the fingerprint."""
        certificate = request.certificate
        if certificate is None:
            raise login_failed("no client certificate")
        lookup = yield from self.source.find(request, METHOD)
        authid = certificate.common_name or certificate.sha256
        if lookup.authid and not lookup.unverified:
            authid = lookup.authid
        principal = lookup.principal
        proved = Proved(METHOD, "", self.source.digest(principal), lookup.expires_ms)
        verified = not (lookup.unverified and certificate.common_name)  # some CAs sign any common name
        grant = Grant(
            authid, principal.role, METHOD, self.source.provider, lookup.extra, proved=proved, verified=verified
        )
        return grant.within(principal.realm)
