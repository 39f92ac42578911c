"""Warn daily in the log, and in the node's status, about certificates that expire soon or have expired.

Expiry breaks only new connections. Without a warning, it would go unnoticed until a restart or a network failure.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

import attrs

from wampha.base.clock import Cancellable, Clock
from wampha.config.schema import Settings
from wampha.links.encryption import Encryption
from wampha.node.access_points import AccessPoints
from wampha.node.compared_settings import LoadedTrust
from wampha.system.logger import Logger
from wampha.system.tls import Expiry, TlsFiles, digests

CHECK_S: Final = 3600.0
REPEAT_S: Final = 86400.0

_TEXTS: Final = {
    "listeners": ("a listener's certificate", "so clients refuse to connect"),
    "crl": ("a revocation list in a listener's crl", "so certificates that were revoked since then still log in"),
    "links": ("a certificate for links between nodes", "so a broken link cannot reconnect"),
}
_CLIENT_CA: Final = ("a CA in a listener's client_ca", "so the listener rejects its clients' certificates")
_REMEDY: Final = "replace it and reload the configuration"


@attrs.define(eq=False, repr=False)
class NodeCertificates:
    _access_points: AccessPoints
    encryption: Encryption | None

    def expiries(self) -> Mapping[str, Expiry | None]:
        links = self.encryption.expires if self.encryption else None
        return {**self._access_points.expiries(), "links": links}

    def trust(self) -> LoadedTrust:
        cluster_ca = self.encryption.digests["ca"] if self.encryption else b""
        return LoadedTrust(self._access_points.trusts(), cluster_ca)

    def digests(self) -> dict[str, bytes]:
        """Return a hash of each certificate or key file by setting path, so that a reload can detect renewals."""
        links = self.encryption.digests if self.encryption else {}
        return {**{f"cluster.tls.{key}": digest for key, digest in links.items()}, **self._access_points.digests()}


def file_digests(settings: Settings) -> dict[str, bytes]:
    """Return what `NodeCertificates.digests` would return after a reload. Raises CertificateError."""
    sections: dict[str, TlsFiles] = {}
    if settings.cluster and settings.cluster.tls:
        sections["cluster"] = settings.cluster.tls
    sections.update({f"listeners[{each.endpoint}]": each.tls for each in settings.listeners if each.tls})
    return {f"{path}.tls.{key}": digest for path, tls in sections.items() for key, digest in digests(tls).items()}


class ExpiryWatch:
    _log = Logger(namespace="wampha.node")

    def __init__(self, certificates: NodeCertificates, clock: Clock) -> None:
        self._certificates: Final = certificates
        self._clock: Final = clock
        self._logged_at: dict[str, float] = {}  # warning -> when it was last logged
        self._timer: Cancellable | None = None

    def start(self) -> None:
        """Check the certificates now and then every hour. Log each warning at most once a day."""
        now = self._clock.now()
        logged_at = {warning: self._logged_at.get(warning, now - REPEAT_S) for warning in self.warnings()}
        for warning, at in logged_at.items():
            if now - at >= REPEAT_S:
                self._log.warn("{concern}", concern=warning)
                logged_at[warning] = now
        self._logged_at = logged_at
        self._timer = self._clock.call_later(CHECK_S, self.start)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def warnings(self) -> list[str]:
        """Return one warning each for listeners, revocation lists and links, if their renewal is overdue."""
        now = self._clock.wall_ms() / 1000
        return [
            _warning(use, expiry, now)
            for use, expiry in self._certificates.expiries().items()
            if expiry and expiry.overdue_at <= now
        ]


def _warning(use: str, expiry: Expiry, now: float) -> str:
    what, effect = _TEXTS[use]
    expires_at = expiry.expires_at
    if expiry.ca_of == "client_ca":
        what, effect = _CLIENT_CA
    elif expiry.ca_of:
        what = f"the CA of {what}"
    when = f"{datetime.fromtimestamp(expires_at, UTC):%Y-%m-%d %H:%M} UTC"
    state = f"expired on {when}, {effect}" if expires_at <= now else f"expires on {when}"
    return f"{what} {state}; {_REMEDY}"
