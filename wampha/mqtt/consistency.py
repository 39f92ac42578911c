"""Check that MQTT clients can log in and join a realm. `config/consistency.py` checks that the named realms exist."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from wampha.config.authentication import Auth, Method
from wampha.config.mqtt import DURABLE_WINDOW_MAX, METHODS, MQTT
from wampha.config.paths import WebSocketPath
from wampha.config.proxies import PROXY_PROTOCOL
from wampha.config.schema import ListenerSettings, Realm, Settings
from wampha.config.section import wamp_pattern, with_stars
from wampha.config.tokens import TokenIssuer
from wampha.config.yaml_document import Document, PathInFile
from wampha.limits import MIB
from wampha.names.patterns import matcher
from wampha.names.uri import is_reserved
from wampha.state.inbox_requests import EXTENDED_BYTES_MAX, QUEUE_BYTES_MAX

_NO_METHOD: Final = "has no authentication method that MQTT clients can use; add ticket, tls or anonymous"

_Problems = Iterator[tuple[PathInFile, str]]  # each path starts at the listener


def check(document: Document, settings: Settings) -> None:
    """Report the errors and warnings of each listener that accepts MQTT."""
    for index, listener in enumerate(settings.listeners):
        if MQTT in listener.protocols:
            for path, message in _errors(listener, settings):
                document.report(("listeners", index, *path), message)
            for path, message in (
                *_realm_warnings(listener, settings),
                *_login_warnings(listener, settings),
                *_proxy_warnings(listener),
                *(_limit_warnings(listener, settings) if listener.mqtt.durable_sessions else ()),
            ):
                document.warn(("listeners", index, *path), message)
    for path, message in _permission_warnings(settings):
        document.warn(path, message)


def _permission_warnings(settings: Settings) -> Iterator[tuple[PathInFile, str]]:
    """Yield a warning for each permission that is written as an MQTT topic, and so never applies to one."""
    for section in ("realms", "realm_templates"):
        for index, realm in enumerate(getattr(settings, section)):
            permissions = ((at, *each) for at, role in enumerate(realm.roles) for each in enumerate(role.permissions))
            for at, place, permission in permissions:
                if "/" in permission.uri:
                    meant = wamp_pattern(with_stars(permission.match, permission.uri))
                    message = f'has a slash, so it matches no MQTT topic; for those, write the WAMP name "{meant}"'
                    yield (section, index, "roles", at, "permissions", place, "uri"), message


def _errors(listener: ListenerSettings, settings: Settings) -> _Problems:
    methods = [method for auth in _auths(listener) for method in _methods(auth)]
    if listener.mqtt.auth and not _methods(listener.mqtt.auth):
        yield (MQTT, "auth"), _NO_METHOD
    elif not methods and (listener.has_auth or listener.paths):  # otherwise it has no method at all, which is reported
        yield (), _NO_METHOD
    if methods and _realm_name(listener, settings) is None and not any(_assigns(each, settings) for each in methods):
        names = ", ".join(realm.name for realm in settings.realms[:8])
        yield (
            ("protocols",),
            f"has mqtt, but MQTT clients cannot choose among the realms ({names}); name one, as in: "
            f"mqtt: {{realm: {settings.realms[0].name}}}",
        )


def _auths(listener: ListenerSettings) -> Iterator[Auth]:
    """Yield the authentication settings for MQTT over TCP, and for MQTT at each WebSocket path."""
    yield listener.mqtt.auth or listener.auth
    if not listener.mqtt.auth:
        yield from (path.auth for path in listener.paths if isinstance(path, WebSocketPath) and path.auth)


def _methods(auth: Auth) -> list[Method]:
    return [method for name in METHODS if (method := getattr(auth, name))]


def _realm_name(listener: ListenerSettings, settings: Settings) -> str | None:
    """Return the realm that the listener's MQTT clients request, or None if their login must name one."""
    return listener.mqtt.realm or (settings.realms[0].name if len(settings.realms) == 1 else None)


def _assigns(method: Method, settings: Settings) -> bool:
    """Return True if a login with this method can name the client's realm."""
    if method.authenticator_realm or is_reserved(method.authenticator or ""):  # others run in the requested realm
        return True
    issuers = _issuers(method, settings).values()
    principals = getattr(method, "principals", {}).values()
    return any(each.realm for each in principals) or any(each.realm or each.realm_claim for each in issuers)


def _issuers(method: Method, settings: Settings) -> dict[str, TokenIssuer]:
    return {name: settings.tokens[name] for name in getattr(method, "tokens", ()) if name in settings.tokens}


def _login_warnings(listener: ListenerSettings, settings: Settings) -> _Problems:
    """Yield a warning for each issuer whose tokens can join no realm over MQTT."""
    realm = listener.mqtt.realm
    methods = (method for auth in _auths(listener) for method in _methods(auth))
    for name, issuer in {k: v for method in methods for k, v in _issuers(method, settings).items()}.items():
        refused = f"MQTT clients with a token of tokens.{name} are refused"
        if realm is not None and issuer.realm not in (None, realm):
            yield (
                (MQTT, "realm"),
                f'{refused}, because it is only for realm "{issuer.realm}"; remove this key, or use mqtt.auth',
            )
        elif _realm_name(listener, settings) is None and not (issuer.realm or issuer.realm_claim):
            yield (
                ("protocols",),
                f"{refused}, because nothing names their realm; give that entry a realm or realm_claim",
            )


def _realm_warnings(listener: ListenerSettings, settings: Settings) -> _Problems:
    name = _realm_name(listener, settings)
    realms = _sections_of(name, settings) if name else []
    path = (MQTT, "realm") if listener.mqtt.realm else ("protocols",)
    if realms and all(realm.uri_check == "strict" for realm in realms):
        yield (
            path,
            f'realm "{name}" has uri_check: strict, so MQTT topics may contain only a-z, 0-9, _ and /; '
            "remove that setting if your devices use other topics",
        )
    anonymous = (listener.mqtt.auth or listener.auth).anonymous
    role = anonymous.role if anonymous else None
    if role and realms and not any(each.name == role for realm in realms for each in realm.roles):
        yield path, f'realm "{name}" has no role "{role}", so it refuses anonymous MQTT clients; add the role'


def _sections_of(name: str, settings: Settings) -> list[Realm]:
    """Return the realm of this name, or else the templates that match it."""
    named = [realm for realm in settings.realms if realm.name == name]
    return named or [each for each in settings.realm_templates if matcher(*each.pattern)(name)]


def _limit_warnings(listener: ListenerSettings, settings: Settings) -> _Problems:
    """Yield a warning for each limit that durable sessions do not follow."""
    own = listener.mqtt
    every = [each.mqtt for each in settings.listeners if MQTT in each.protocols]
    is_extended = any(each.extended_queues for each in every)
    wanted = settings.limits.client_queue_bytes_max
    size = EXTENDED_BYTES_MAX if is_extended else QUEUE_BYTES_MAX
    room = max(each.queues_bytes_max for each in every)
    if wanted > min(size, room) and (wanted > size or "client_queue_bytes_max" in settings.limits.model_fields_set):
        advice = "raise queues_bytes_max" if room < size else "lower it" if is_extended else "set extended_queues"
        message = f"limits.client_queue_bytes_max applies to durable sessions only up to {min(size, room) / MIB:g} MiB"
        yield (MQTT, "durable_sessions"), f"{message}; {advice}"
    is_filtered = any(each.pattern_subscriptions != "whole" for each in (*settings.realms, *settings.realm_templates))
    if is_filtered and not is_extended:
        message = "queues also keep messages that their sessions may not read yet; set extended_queues"
        yield (MQTT, "durable_sessions"), message
    if own.in_flight_max > DURABLE_WINDOW_MAX:
        yield (MQTT, "in_flight_max"), f"applies to durable sessions only up to {DURABLE_WINDOW_MAX}; lower it"
    for key in sorted(own.model_fields_set & {"kept_sessions_max", "queues_bytes_max"}):
        if getattr(own, key) < (most := max(getattr(each, key) for each in every)):
            yield (MQTT, key), f"durable sessions get the highest value of all listeners, {most}; use one value"


def _proxy_warnings(listener: ListenerSettings) -> _Problems:
    proxies = listener.trusted_proxies
    if proxies and proxies.header != PROXY_PROTOCOL and listener.admits(MQTT):
        yield (
            ("trusted_proxies", "header"),
            "does not apply to MQTT over TCP, which has no HTTP headers, so such clients share their proxy's address; "
            f"for them, use a listener with header: {PROXY_PROTOCOL}",
        )
