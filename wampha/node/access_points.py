"""Hold the reloadable settings of each access point: a listener, or one of its WebSocket or long-poll paths."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.signed_tickets import CheckerSlot
from wampha.config.authentication import Auth
from wampha.config.endpoints import bind_address
from wampha.config.listeners import ListenerSettings
from wampha.config.logins import listener_auth
from wampha.config.mqtt import MQTT
from wampha.config.paths import LongPollPath, WebSocketPath
from wampha.config.schema import Settings
from wampha.limits import ConnectionLimits, Limits, LiveLimits, overridden
from wampha.system.logger import Logger
from wampha.system.tls import Expiry
from wampha.transport.browsers import Origins
from wampha.transport.tls import Certificates, Trust

if TYPE_CHECKING:
    from wampha.transport.proxies.trusted_proxies import TrustedProxies

_FOR_DEVICES: Final = ConnectionLimits(opening_timeout_s=30)  # modems and small processors need 10 s for TLS


class AccessSettings(NamedTuple):
    auth: Auth
    origins: Sequence[str]
    limits: tuple[ConnectionLimits | None, ...]  # later entries override earlier ones
    compression: bool
    sent_frame_bytes_max: int | None
    get_status: int
    has_mqtt: bool
    loopback_port: int | None

    def limits_over(self, node: Limits) -> Limits:
        """Return the node's limits with these overrides. With MQTT, the opening timeout has another default."""
        is_default = node.opening_timeout_s == Limits.model_fields["opening_timeout_s"].default
        return overridden(node, _FOR_DEVICES if self.has_mqtt and is_default else None, *self.limits)


def access_settings(listener: ListenerSettings) -> dict[str | None, AccessSettings]:
    """Return the listener's authentication, origin and limit settings under None, and each WAMP path's by path.

    A WAMP path is an HTTP path for WebSocket or long-poll. It inherits the values that it does not set. If MQTT has
    its own `auth`, its settings are under the key "mqtt".
    """
    own = AccessSettings(
        listener.auth,
        listener.origins,
        (listener.limits,),
        listener.compression,
        listener.sent_frame_bytes_max,
        listener.get_status,
        MQTT in listener.protocols,
        _loopback_port(listener.endpoint),
    )
    paths = [section for section in listener.paths if isinstance(section, WebSocketPath | LongPollPath)]
    mqtt: dict[str | None, AccessSettings] = {MQTT: own._replace(auth=listener.mqtt.auth)} if listener.mqtt.auth else {}
    return {None: own, **{section.path: _path_settings(own, section) for section in paths}, **mqtt}


def _loopback_port(endpoint: str) -> int | None:
    """Return the port of a `tcp:` or `tcp6:` endpoint that only this machine reaches, or else None."""
    address = bind_address(endpoint) if endpoint.startswith("tcp") else None
    return address.port if address is not None and address.is_local else None


def _path_settings(own: AccessSettings, section: WebSocketPath | LongPollPath) -> AccessSettings:
    compression = own.compression
    sent_frame_bytes_max = own.sent_frame_bytes_max
    get_status = own.get_status
    if isinstance(section, LongPollPath):
        compression = False
    else:
        compression = own.compression if section.compression is None else section.compression
        sent_frame_bytes_max = section.sent_frame_bytes_max or own.sent_frame_bytes_max
        get_status = own.get_status if section.get_status is None else section.get_status
    return AccessSettings(
        own.auth if section.auth is None else section.auth,
        own.origins if section.origins is None else section.origins,
        (*own.limits, section.limits),
        compression,
        sent_frame_bytes_max,
        get_status,
        own.has_mqtt,
        own.loopback_port,
    )


class AccessPoint:
    """The authentication, allowed origins and limits of a listener, or of one of its WebSocket or long-poll paths.

    A reload updates them in place, so other objects can keep references.
    """

    def __init__(self, access: AccessSettings, limits: Limits, key: bytes, slot: CheckerSlot | None = None) -> None:
        self.auth = access.auth
        self.listener_auth: Final = listener_auth(access.auth, key, slot)
        self.origins: Final = Origins(access.origins, access.loopback_port)
        self.compression: Final = access.compression
        self.sent_frame_bytes_max: Final = access.sent_frame_bytes_max
        self.get_status: Final = access.get_status
        self.limits: Final = LiveLimits.of(access.limits_over(limits))
        self.changed: Callable[[Limits], None] = lambda _: None  # called after each reload
        self._key: Final = key
        self._slot: Final = slot

    def prepare(self, access: AccessSettings, limits: Limits) -> Callable[[], None]:
        """Return a function that applies the authentication, origins and limits in `access` to this access point.

        `limits` are the node-wide limits. Those that `access` sets override them.
        """
        # Keep unchanged authentication as it is, so that its sessions need no recheck.
        other = listener_auth(access.auth, self._key, self._slot) if access.auth != self.auth else None

        def apply() -> None:
            self.auth = access.auth
            if other is not None:
                self.listener_auth.replace(other)
            self.origins.replace(access.origins)
            self.limits.replace(access.limits_over(limits))
            self.changed(self.limits)

        return apply


class ListenerAccess(NamedTuple):
    """The reloadable parts of a listener."""

    endpoint: str
    points: Mapping[str | None, AccessPoint]  # with the keys of `access_settings`
    certificates: Certificates | None
    proxies: TrustedProxies | None


class FutureAccess(NamedTuple):
    """The logins and client certificates that an access point would accept after a reload."""

    listener_auth: ListenerAuth
    trust: Trust | None


class AccessPoints:
    """The reloadable settings of all of a node's listeners and WAMP paths, including certificates and proxies."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, key: bytes) -> None:
        """`key` is the secret from which logins derive fake challenges for unknown authids.

        Keep a reference to it, never a copy, because `DecoyKey` changes its bytes in place.
        """
        self._key: Final = key
        self._listeners: Final[list[ListenerAccess]] = []
        self.signed_tickets: Final = CheckerSlot()
        self.listener_auths: Final[list[ListenerAuth]] = []  # in the order of the listeners

    def add(self, listener: ListenerSettings, limits: Limits, proxies: TrustedProxies | None = None) -> ListenerAccess:
        """Add a listener, and load its certificates. `limits` are node-wide. Raises CertificateError."""
        points = {
            path: AccessPoint(access, limits, self._key, self.signed_tickets)
            for path, access in access_settings(listener).items()
        }
        certificates = Certificates(listener.tls) if listener.tls else None
        self._listeners.append(ListenerAccess(listener.endpoint, points, certificates, proxies))
        self.listener_auths.extend(point.listener_auth for point in points.values())
        return self._listeners[-1]

    def expiries(self) -> dict[str, Expiry | None]:
        """Return the earliest expiry of the listeners' certificates, or None. Add that of their CRLs, if any."""
        used = [each.certificates for each in self._listeners if each.certificates]
        crls = [end for each in used for end in each.trust.expiries]
        return {"listeners": min((each.expires for each in used), default=None)} | ({"crl": min(crls)} if crls else {})

    def trusts(self) -> list[Trust | None]:
        """Return each listener's loaded CAs and revocations, or None for a listener without TLS."""
        return [each.certificates.trust if each.certificates else None for each in self._listeners]

    def digests(self) -> dict[str, bytes]:
        """Return a hash of each certificate or key file by setting path, so that a reload can detect renewals."""
        return {
            f"listeners[{each.endpoint}].tls.{key}": digest
            for each in self._listeners
            if each.certificates
            for key, digest in each.certificates.digests.items()
        }

    def preview(self, settings: Settings) -> dict[ListenerAuth, FutureAccess]:
        """Return what `prepare` would give each access point, by its present methods. Raises CertificateError."""
        checker = self.signed_tickets.checker
        slot = CheckerSlot(checker.preview(settings) if checker else None)
        future = {}
        for current, listener in zip(self._listeners, settings.listeners, strict=True):
            access = access_settings(listener)
            trust = Trust(listener.tls) if listener.tls else None
            for path, point in current.points.items():
                future[point.listener_auth] = FutureAccess(listener_auth(access[path].auth, self._key, slot), trust)
        return future

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Prepare new authentication, certificates, proxies, origins and limits. Return a function that applies them.

        `settings` must have the same listeners and paths as before.
        """
        updates: list[Callable[[], None]] = []
        for current, listener in zip(self._listeners, settings.listeners, strict=True):
            access = access_settings(listener)
            updates += [point.prepare(access[path], settings.limits) for path, point in current.points.items()]
            if current.certificates and listener.tls:
                updates.append(current.certificates.prepare(listener.tls))
            if current.proxies and listener.trusted_proxies:
                updates.append(partial(current.proxies.replace, listener.trusted_proxies.addresses))

        def apply() -> None:
            for update in updates:
                update()
            if count := sum(each.certificates is not None for each in self._listeners):
                self._log.info("{count} listener(s) reloaded their certificates", count=count)

        return apply
