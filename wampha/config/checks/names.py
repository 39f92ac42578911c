"""Check that names are unique, and that each role and realm that a setting refers to exists."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.config.checks.network import canonical_address
from wampha.config.checks.selection import (
    EACH,
    REALM_SECTIONS,
    Found,
    Problem,
    as_section,
    of_auths,
    of_realms,
    select,
    string,
    strings,
)
from wampha.config.error_messages import did_you_mean
from wampha.config.mqtt import MQTT
from wampha.config.section import parse_stars
from wampha.config.yaml_document import Document
from wampha.names.patterns import matcher

_NAMES_LISTED: Final = 8  # maximum number of names to list in a message

# Each authentication method that lists principals, and the key that holds them.
_PRINCIPALS: Final = (
    ("ticket", "principals"),
    ("wampcra", "users"),
    ("scram", "principals"),
    ("cryptosign", "principals"),
    ("tls", "principals"),
)

NO_AUTH: Final = "has no authentication method, so no client can join; add one, as in: auth: {anonymous: {role: guest}}"


def check_names(data: Any) -> Iterator[Problem]:
    """Reject duplicates: names of realms, templates, roles, components, plug-ins or voters; addresses; protocols."""
    for section in REALM_SECTIONS:
        yield from _duplicates(strings(data, section, EACH, "name"))
    yield from _equivalent_patterns(strings(data, "realm_templates", EACH, "name"))
    for section in ("components", "plugins"):
        yield from _duplicates(strings(data, section, EACH, "name"))
    yield from _duplicates(strings(data, "cluster", "voters", EACH, "name"))
    addresses = strings(data, "cluster", "voters", EACH, "address")
    yield from _duplicates([(path, canonical_address(address)) for path, address in addresses])
    for path, _ in of_realms(data, "roles"):
        yield from _duplicates(strings(data, *path, EACH, "name"))
    for path, _ in select(data, "listeners", EACH, "protocols"):
        yield from _duplicates(strings(data, *path, EACH))


def _duplicates(found: list[Found]) -> Iterator[Problem]:
    seen: set[Any] = set()
    for path, value in found:
        if value in seen:
            yield path, f'"{value}" is given twice'
        seen.add(value)


def _equivalent_patterns(found: list[Found]) -> Iterator[Problem]:
    """Reject a realm template's pattern that is spelled differently from an earlier one but matches the same names."""
    seen: dict[tuple[str, str], str] = {}
    for path, pattern in found:
        first = seen.setdefault(parse_stars(pattern), pattern)
        if first != pattern:
            yield path, f'matches the same names as "{first}"; a star stands for a whole component'


def warn_of_realm_patterns(document: Document) -> Iterator[Problem]:
    """Warn about a star in a setting that refers to one realm, unless `realms` has a realm of that name."""
    data = document.data
    realms = {name for _, name in strings(data, "realms", EACH, "name")}
    for path, realm in (
        *_assigned(data, "realm"),
        *strings(data, "listeners", EACH, "paths", EACH, "realm"),
        *(
            each
            for method in ("anonymous", *dict(_PRINCIPALS))
            for each in of_auths(data, method, "authenticator-realm")
        ),
    ):
        if isinstance(realm, str) and "*" in realm and realm not in realms:
            example = realm.replace("*", "example")
            yield path, f'"{realm}" is a single realm here, not a pattern; name one realm, as in "{example}"'


def check_roles(data: Any) -> Iterator[Problem]:
    """Reject references to undefined roles and realms, and any WAMP listener or path without authentication method."""
    roles = sorted({str(role) for _, role in of_realms(data, "roles", EACH, "name")})
    for path, role in _assigned(data, "role"):
        if role not in roles:
            yield path, f'no realm has a role "{role}"' + _suggest(role, "roles", roles)
    realms = [name for _, name in strings(data, "realms", EACH, "name")]
    templates = [matcher(*parse_stars(name)) for _, name in strings(data, "realm_templates", EACH, "name")]
    for path, realm in _assigned(data, "realm"):
        if realm not in realms and not any(matches(realm) for matches in templates):
            yield path, f'there is no realm "{realm}"' + _suggest(realm, "realms", realms)
    for path, listener in select(data, "listeners", EACH):
        if not isinstance(listener, dict) or _has_auth(listener):
            continue
        if not listener.get("paths") and all(auth is None for _, auth in select(listener, MQTT, "auth")):
            yield path, NO_AUTH
        for at, section in select(data, *path, "paths", EACH):
            if (
                isinstance(section, dict)
                and section.get("type") in ("websocket", "longpoll")
                and not _has_auth(section)
            ):
                yield at, NO_AUTH


def _has_auth(entry: dict[str, Any]) -> bool:
    auth = entry.get("auth")
    if isinstance(auth, dict):
        return bool(auth.keys() - {"reasons"})
    return auth is not None  # the schema reports a value of the wrong type


def check_components(data: Any) -> Iterator[Problem]:
    """Reject a component whose role is missing in its realm but exists in another.

    `check_roles` reports unknown names.
    """
    for path, name in strings(data, "components", EACH, "realm"):
        role = string(data, *path[:-1], "role")
        for realm, given in strings(data, "realms", EACH, "name"):
            roles = [each for _, each in strings(data, *realm[:-1], "roles", EACH, "name")]
            everywhere = {str(each) for _, each in of_realms(data, "roles", EACH, "name")}
            if given == name and role in everywhere - set(roles):
                yield (*path[:-1], "role"), f'realm "{name}" has no role "{role}"' + _suggest(str(role), "roles", roles)


def check_bridges(data: Any) -> Iterator[Problem]:
    """Check that each HTTP bridge's realm exists and has the bridge's role."""
    for path, section in select(data, "listeners", EACH, "paths", EACH):
        realm = string(section, "realm")
        role = string(section, "role")
        if realm is None or role is None:
            continue
        named = [at for at, name in strings(data, "realms", EACH, "name") if name == realm]
        matching = named or [
            at for at, name in strings(data, "realm_templates", EACH, "name") if matcher(*parse_stars(name))(realm)
        ]
        if not matching:
            realms = [name for _, name in strings(data, "realms", EACH, "name")]
            yield ((*path, "realm"), f'there is no realm "{realm}"' + _suggest(realm, "realms", realms))
            continue
        roles = [name for at in matching for _, name in strings(data, *at[:-1], "roles", EACH, "name")]
        if role not in roles:
            yield ((*path, "role"), f'realm "{realm}" has no role "{role}"' + _suggest(role, "roles", roles))


def token_uses(data: Any) -> Iterator[Found]:
    """Yield (path, name) for each reference to an entry of `tokens`."""
    yield from ((path, name) for path, name in of_auths(data, "ticket", "tokens", EACH) if isinstance(name, str))
    for path, issuers in select(data, "monitoring", "auth", "tokens"):
        for name in as_section(issuers):
            yield (*path, name), name


def check_tokens(data: Any) -> Iterator[Problem]:
    defined = [str(name) for _, section in select(data, "tokens") if isinstance(section, dict) for name in section]
    for path, name in token_uses(data):
        if name not in defined:
            yield path, f'the top-level section tokens has no entry "{name}"' + _suggest(str(name), "entries", defined)


def _suggest(written: str, kind: str, names: list[str]) -> str:
    return did_you_mean(
        written, names, otherwise=f"; the {kind} are: {', '.join(names[:_NAMES_LISTED])}" if names else ""
    )


def _assigned(data: Any, key: str) -> Iterator[Found]:
    """Yield (path, name) for each role or realm that a client is given. `key` is "role" or "realm".

    This covers components (unless they have `router`), dashboard operators, anonymous logins, the listeners' token
    issuers, the principals listed in the file, and the realms of MQTT clients and of their payloads' procedures.
    """
    for within in ((), ("payloads", EACH)):
        yield from strings(data, "listeners", EACH, MQTT, *within, key)
    yield from _assigned_by_tokens(data, key)
    for path, operators in select(data, "monitoring", "auth", "operators"):
        for operator in as_section(operators):
            yield from strings(data, *path, str(operator), key)
    for path, name in strings(data, "components", EACH, key):
        if string(data, *path[:-1], "router", "url") is None:  # otherwise it may refer to another router
            yield path, name
    for auth, _ in of_auths(data):
        yield from strings(data, *auth, "anonymous", key)
        yield from strings(data, *auth, "tls", key)
        for method, principals in _PRINCIPALS:
            for path, by_authid in select(data, *auth, method, principals):
                for authid in as_section(by_authid):
                    yield from strings(data, *path, authid, key)


def _assigned_by_tokens(data: Any, key: str) -> Iterator[Found]:
    for issuer in dict.fromkeys(name for path, name in token_uses(data) if path[0] == "listeners"):
        yield from strings(data, "tokens", issuer, key)
        if key != "role":
            continue
        for path, roles in select(data, "tokens", issuer, "roles"):
            for value in as_section(roles):
                yield from strings(data, *path, str(value))
