"""Find the mistakes in the section `uplinks` that involve other settings or files."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from itertools import combinations, product
from typing import Final
from urllib.parse import urlsplit

from wampha.config.endpoints import BindAddress, bind_address, is_loopback
from wampha.config.mqtt import MQTT
from wampha.config.realms import Realm
from wampha.config.schema import Settings
from wampha.config.section import parse_stars
from wampha.config.uplinks import IMPORT, PROCEDURES, STORED, ListedCrossing, UplinkSettings, UplinkTls, respelling
from wampha.config.yaml_document import PathInFile
from wampha.names.hosts import canonical_host
from wampha.names.patterns import covers, overlap

_PORTS: Final = {"ws": 80, "wss": 443}
_ALL_INTERFACES: Final = ("", "0.0.0.0", "::")

_Mistakes = Iterator[tuple[PathInFile, str]]


def mistakes(settings: Settings) -> _Mistakes:
    """Yield the place and the message of each mistake."""
    for index, uplink in enumerate(settings.uplinks):
        for path, message in _of_uplink(uplink, settings):
            yield ("uplinks", index, *path), message
    for (index, earlier), (later_index, later) in combinations(enumerate(settings.uplinks), 2):
        for path, message in _between(earlier, later, f"uplinks[{index}]"):
            yield ("uplinks", later_index, *path), message


def warnings(settings: Settings) -> _Mistakes:
    """Yield the place and the message of each valid setting that is probably a mistake."""
    for index, uplink in enumerate(settings.uplinks):
        if not _has_mqtt(uplink.realm, settings):
            continue
        for crossing in uplink.crossings():
            for key, message in _slashes(crossing):
                yield ("uplinks", index, *crossing.path, key), message


def _has_mqtt(realm: str, settings: Settings) -> bool:
    return any(MQTT in each.protocols and each.mqtt.realm in (None, realm) for each in settings.listeners)


def _slashes(crossing: ListedCrossing) -> Iterator[tuple[str, str]]:
    """Yield the key and the warning for each name of a topic that has a slash."""
    if crossing.kind == PROCEDURES:
        return
    patterns = {"uri": crossing.source}
    if crossing.target != crossing.source:
        patterns["as"] = crossing.target
    for key, pattern in patterns.items():
        if "/" in pattern:
            yield key, f'"{pattern}" matches no MQTT topic, whose WAMP name has dots for slashes; {respelling(pattern)}'


def _of_uplink(uplink: UplinkSettings, settings: Settings) -> _Mistakes:
    realm = next((each for each in settings.realms if each.name == uplink.realm), None)
    if realm is None:
        yield ("realm",), "is not listed under `realms`; add it there, because an uplink cannot use a realm template"
    else:
        yield from _of_realm(uplink, realm)
    if uplink.import_.stored and not _keeps_data(settings):
        danger = "after a restart, this site would forget its position and get old events again"
        yield (IMPORT, STORED), f"needs a data directory: {danger}. Set node.data_dir"
    for index, url in enumerate(uplink.urls):
        if message := _url_mistake(url, uplink, settings):
            yield ("urls", index), message
    yield from _of_tls(uplink.tls)
    for earlier, later in combinations(uplink.crossings(), 2):
        if message := _overlap_mistake(earlier, later):
            yield later.path, message


def _of_realm(uplink: UplinkSettings, realm: Realm) -> _Mistakes:
    if any(role.name == uplink.role for role in realm.roles):
        yield ("authid",), f'needs the role name "{uplink.role}" for itself; rename that role of the realm'
    ordered = [each for each in realm.history if each.ordered]
    for crossing in uplink.crossings():
        pattern = parse_stars(crossing.local)
        if crossing.kind == STORED and not any(covers(each.match, each.uri, *pattern) for each in ordered):
            entry = f'{{uri: "{crossing.local}", ordered: true}}'
            yield crossing.path, f'needs an ordered history; add {entry} to `history` of the realm "{realm.name}"'


def _keeps_data(settings: Settings) -> bool:
    """Return True if this node has a data directory, or is an observer, whose voters store the data."""
    cluster = settings.cluster
    is_observer = cluster is not None and all(voter.name != settings.node.name for voter in cluster.voters)
    return bool(settings.node.data_dir) or is_observer


# ---- the line


def _url_mistake(url: str, uplink: UplinkSettings, settings: Settings) -> str | None:
    parts = urlsplit(url)
    host = canonical_host(parts.hostname or "")
    port = parts.port or _PORTS[parts.scheme]
    is_same_realm = uplink.remote_realm in (None, uplink.realm)
    if is_same_realm and not uplink.proxy and _is_own_listener(host, port, settings):
        return "leads to this cluster itself, whose nodes already share the realm; name the other site"
    if parts.scheme == "wss":
        return None
    if uplink.tls.files:
        return "has no TLS, so `tls` would have no effect; write wss://"
    stays_here = is_loopback(host) and (not uplink.proxy or is_loopback(urlsplit(uplink.proxy).hostname or ""))
    if uplink.ticket and not stays_here:
        return "would send the ticket in plain text to another machine; write wss://, or log in with `private_key`"
    return None


def _is_own_listener(host: str, port: int, settings: Settings) -> bool:
    """Return True for a client port of this node, or the same port of a voter. This resolves no names."""
    voters = settings.cluster.voters if settings.cluster else ()
    is_voter = not is_loopback(host) and any(urlsplit(f"//{voter.address}").hostname == host for voter in voters)
    addresses = filter(None, (bind_address(listener.endpoint) for listener in settings.listeners))
    return any(address.port == port and (is_voter or _accepts(address, host)) for address in addresses)


def _accepts(address: BindAddress, host: str) -> bool:
    if address.interface in _ALL_INTERFACES:
        return is_loopback(host)
    return address.interface in (("127.0.0.1", "::1") if host == "localhost" else (host,))


def _of_tls(tls: UplinkTls) -> _Mistakes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for index, name in enumerate(tls.ca):
        try:
            context.load_verify_locations(name)
        except OSError as error:
            yield ("tls", "ca", index), f"cannot be loaded ({error.strerror}); name a PEM file with a CA's certificate"
    if tls.certificate is not None:
        try:
            context.load_cert_chain(tls.certificate, tls.key, password="")  # OpenSSL would ask at the terminal
        except OSError as error:
            remedy = "name the PEM files of a certificate and of its own key, without a password"
            yield ("tls", "certificate"), f"cannot be loaded with `key` ({error.strerror}); {remedy}"


# ---- overlaps


def _overlap_mistake(earlier: ListedCrossing, later: ListedCrossing) -> str | None:
    is_call = later.kind == PROCEDURES
    if earlier.direction != later.direction or is_call != (earlier.kind == PROCEDURES):
        return None
    place = f"{earlier.direction}.{earlier.kind}"
    if is_call and _overlap(earlier.target, later.target):
        return f'overlaps "{earlier.target}" in {place}, so a call would have two routes; remove or narrow one of them'
    if not is_call and _overlap(earlier.source, later.source):
        return f'overlaps "{earlier.source}" in {place}, so events would cross twice; remove or narrow one of them'
    return None


def _between(earlier: UplinkSettings, later: UplinkSettings, place: str) -> _Mistakes:
    is_same_target = (earlier.remote_realm or earlier.realm) == (later.remote_realm or later.realm)
    shares_login = is_same_target and not set(earlier.urls).isdisjoint(later.urls)
    if earlier.authid == later.authid and (earlier.realm == later.realm or shares_login):
        yield ("authid",), f"is also the name of {place} in the same realm; merge the two, or give each its own name"
    if earlier.realm != later.realm:
        return
    for one, other in product(earlier.crossings(), later.crossings()):
        if not _overlap(one.local, other.local):
            continue
        if PROCEDURES not in (one.kind, other.kind):
            yield other.path, f'overlaps "{one.local}" of {place}, so events could reach a site twice; narrow one'
        elif one.path[:2] == other.path[:2] == (IMPORT, PROCEDURES):
            yield other.path, f'overlaps "{one.local}" of {place}, so a call would have two routes; rename one by `as`'


def _overlap(pattern: str, other: str) -> bool:
    return overlap(*parse_stars(pattern), *parse_stars(other))
