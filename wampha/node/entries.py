"""How clients are let in through each listener, and each path of it for WAMP, while the settings change."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from wampha.auth.listener_methods import ListenerAuth, listener_auth
from wampha.config.authentication import Auth
from wampha.config.paths import LongPollPath, WebSocketPath
from wampha.config.schema import ListenerSettings, Settings
from wampha.limits import ConnectionLimits, Limits, PresentLimits, overridden
from wampha.logger import Logger
from wampha.tls import Expiry
from wampha.transport.browsers import Origins
from wampha.transport.tls import Certificates

if TYPE_CHECKING:
    from wampha.transport.trusted_proxies import TrustedProxies


class EntrySettings(NamedTuple):
    """What the configuration says of one entry."""

    auth: Auth
    origins: Sequence[str]
    limits: tuple[ConnectionLimits | None, ...]  # the later ones decide
    compression: bool
    get_status: int


def terms_of(listener: ListenerSettings) -> dict[str | None, EntrySettings]:
    """Those of a listener under None, and of each path that lets clients in, which may leave them to the listener."""
    own = EntrySettings(listener.auth, listener.origins, (listener.limits,), listener.compression, listener.get_status)
    paths = [section for section in listener.paths if isinstance(section, WebSocketPath | LongPollPath)]
    return {None: own, **{section.path: _terms(own, section) for section in paths}}


def _terms(own: EntrySettings, section: WebSocketPath | LongPollPath) -> EntrySettings:
    compression, get_status = own.compression, own.get_status
    if isinstance(section, LongPollPath):
        compression = False
    else:
        compression = own.compression if section.compression is None else section.compression
        get_status = own.get_status if section.get_status is None else section.get_status
    return EntrySettings(
        own.auth if section.auth is None else section.auth,
        own.origins if section.origins is None else section.origins,
        (*own.limits, section.limits),
        compression,
        get_status,
    )


class Entry:
    """One place where clients come in; what it consists of stays the same object."""

    def __init__(self, terms: EntrySettings, limits: Limits, key: bytes) -> None:
        self.auth = terms.auth
        self.listener_auth: Final = listener_auth(terms.auth, key)
        self.origins: Final = Origins(terms.origins)
        self.compression: Final = terms.compression
        self.get_status: Final = terms.get_status
        self.limits: Final = PresentLimits.of(overridden(limits, *terms.limits))
        self.changed: Callable[[Limits], None] = lambda _: None  # called when the limits have other values
        self._key: Final = key

    def prepare(self, terms: EntrySettings, limits: Limits) -> Callable[[], None]:
        """Let it have other terms; `limits` are the node's."""
        # One that says the same is left as it is: nobody need be judged again.
        other = listener_auth(terms.auth, self._key) if terms.auth != self.auth else None

        def use() -> None:
            self.auth = terms.auth
            if other is not None:
                self.listener_auth.become(other)
            self.origins.replace(terms.origins)
            self.limits.become(overridden(limits, *terms.limits))
            self.changed(self.limits)

        return use


class Entries:
    """Those of one node, with the certificates of its listeners."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, key: bytes) -> None:
        """`key` is the decoy key; never copy it, because `DecoyKey` changes it in place."""
        self._key: Final = key
        self.listener_auths: Final[list[ListenerAuth]] = []  # of all entries, in the order of the listeners
        self._entries: Final[list[Mapping[str | None, Entry]]] = []  # of each listener
        self._certificates: Final[list[Certificates | None]] = []  # likewise
        self._endpoints: Final[list[str]] = []  # likewise
        self.proxies: Final[list[TrustedProxies | None]] = []  # likewise

    def add(self, listener: ListenerSettings, limits: Limits) -> Mapping[str | None, Entry]:
        """Those of one more listener: its own under None, and that of each path for WAMP. `limits` are the node's."""
        entries = {path: Entry(terms, limits, self._key) for path, terms in terms_of(listener).items()}
        self._entries.append(entries)
        self.listener_auths.extend(entry.listener_auth for entry in entries.values())
        return entries

    def certificates(self, listener: ListenerSettings) -> Certificates | None:
        """Those of the listener that was added last; raises CertificateError."""
        self._certificates.append(Certificates(listener.tls) if listener.tls else None)
        self._endpoints.append(listener.endpoint)
        return self._certificates[-1]

    def expires(self) -> Expiry | None:
        """When the first certificate of a listener ends; None if there is none."""
        return min((each.expires for each in self._certificates if each), default=None)

    def digests(self) -> dict[str, bytes]:
        """What tells the content of each file of certificates from another, by the path of its key."""
        return {
            f"listeners[{endpoint}].tls.{key}": digest
            for endpoint, certificates in zip(self._endpoints, self._certificates, strict=True)
            if certificates
            for key, digest in certificates.digests.items()
        }

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Let the same listeners and paths have other methods, principals, certificates, origins and limits."""
        uses = list(self._prepare_entries(settings))
        proxies = [
            (present, listener.trusted_proxies.addresses)
            for present, listener in zip(self.proxies, settings.listeners, strict=False)
            if present and listener.trusted_proxies
        ]
        certificates = [
            present.prepare(listener.tls)
            for present, listener in zip(self._certificates, settings.listeners, strict=False)
            if present
        ]

        def use() -> None:
            for each in (*uses, *certificates):
                each()
            for present, addresses in proxies:
                present.replace(addresses)
            if certificates:
                self._log.info("{count} listener(s) have read their certificates again", count=len(certificates))

        return use

    def _prepare_entries(self, settings: Settings) -> Iterator[Callable[[], None]]:
        for entries, listener in zip(self._entries, settings.listeners, strict=True):
            terms = terms_of(listener)
            for path, entry in entries.items():
                yield entry.prepare(terms[path], settings.limits)
