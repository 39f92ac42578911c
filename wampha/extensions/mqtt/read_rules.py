"""The settings that decide what MQTT sessions may read, as a node declares them to the others (protocol rule 177)."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from hashlib import blake2b
from itertools import product
from typing import Final

import msgspec
from msgspec.structs import replace

from wampha.config.mqtt import METHODS, MQTT
from wampha.config.realms import Realm, Role
from wampha.config.schema import Settings
from wampha.limits import KIB
from wampha.names.patterns import PatternIndex
from wampha.routing.rules.named_permissions import static_permissions
from wampha.routing.rules.permissions import REST, Permission, Permissions

DECLARED_BYTES_MAX: Final = 16 * KIB  # compressed, so that the declaration fits into a log entry
_UNLISTED: Final = ""  # in place of an authid: all users who are not principals
_SUBSCRIBE: Final = frozenset(("subscribe",))
_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode


class ReadingRole(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The settings that can refuse a role's filter or message."""

    patterns: tuple[tuple[str, str, bool], ...]  # (match, URI, may subscribe)
    authorizer: str | None
    filter_settings: tuple[str | int, ...]  # only for comparing

    @cached_property
    def fixed(self) -> Permissions:
        """The static permissions. They allow the topics that they leave to the authorizer."""
        listed = [Permission(uri, match, _SUBSCRIBE if may else frozenset()) for match, uri, may in self.patterns]
        return static_permissions([REST, *listed] if self.authorizer else listed)


_Roles = dict[str, ReadingRole]  # by name


class ReadRules(msgspec.Struct, frozen=True, array_like=True, dict=True):
    """The rules that a node declares. Other releases read them, so add new fields last, with defaults."""

    realms: dict[str, _Roles] = {}  # by name
    templates: tuple[tuple[str, str, _Roles], ...] = ()  # (match, pattern, roles)
    logins: dict[str, dict[str, set[str]]] = {}  # method -> authid -> the roles that its logins can get
    dots: frozenset[str] = frozenset()  # of all listeners
    encoders: frozenset[str] = frozenset()
    omitted: bytes = b""  # a digest of the fields that were too large

    @staticmethod
    def of(settings: Settings) -> ReadRules:
        """Return a node's rules. If they are too large, they omit the logins, and then everything else."""
        sections = [each.mqtt for each in settings.listeners if MQTT in each.protocols]
        logins = defaultdict[str, dict[str, set[str]]](dict)
        for method, authid, role in _logins(settings):
            if role is not None:
                logins[method].setdefault(authid, set()).add(role)
        rules = ReadRules(
            realms={each.name: _roles(each, settings) for each in settings.realms},
            templates=tuple((*each.pattern, _roles(each, settings)) for each in settings.realm_templates),
            logins=dict(logins),
            dots=frozenset(each.dots for each in sections),
            encoders=frozenset(entry.encoder for each in sections for entry in each.payloads if entry.encoder),
        )
        if len(rules.packed) > DECLARED_BYTES_MAX:
            rules = replace(rules, logins={}, omitted=_digest(rules.logins))
        if len(rules.packed) > DECLARED_BYTES_MAX:
            rules = ReadRules(omitted=_digest(rules))
        return rules

    @staticmethod
    def unpack(data: bytes) -> ReadRules:
        try:
            return msgspec.msgpack.decode(zlib.decompress(data), type=ReadRules)
        except (zlib.error, msgspec.DecodeError):
            return ReadRules(omitted=_digest(data))

    @cached_property
    def packed(self) -> bytes:
        return zlib.compress(_encode(self))

    def roles_in(self, realm: str) -> _Roles:
        if realm in self.realms:
            return self.realms[realm]
        return next(iter(self._by_pattern.narrowest(realm)), {})

    def roles_of(self, method: str, authid: str) -> frozenset[str]:
        users = self.logins.get(method, {})
        return frozenset(users.get(authid) or users.get(_UNLISTED) or ())

    def replacements(self, other: ReadRules, authid: str, role: str) -> Iterator[str]:
        """Yield the roles that the other rules give a user in place of a role here, with any method."""
        for method in self.logins:
            here = self.roles_of(method, authid)
            if role in here and role not in (there := other.roles_of(method, authid)):
                yield from there - here

    def role_changes(self, other: ReadRules) -> set[tuple[str, str]]:
        """Return each pair of a role here and a role that the other rules give one of its users instead."""
        changes: set[tuple[str, str]] = set()
        for method, users in self.logins.items():
            for authid, here in users.items():
                there = other.roles_of(method, authid)
                changes.update(product(here - there, there - here))
        return changes

    @cached_property
    def _by_pattern(self) -> PatternIndex[_Roles]:
        index: PatternIndex[_Roles] = PatternIndex()
        for template in self.templates:
            index.add(*template)
        return index


def _roles(realm: Realm, settings: Settings) -> _Roles:
    return {role.name: _role(role, realm, settings) for role in realm.roles}


def _role(role: Role, realm: Realm, settings: Settings) -> ReadingRole:
    limits = settings.limits
    own_filters_max = role.limits.session_subscriptions_max if role.limits else None
    return ReadingRole(
        patterns=tuple((each.match, each.uri, each.allow.subscribe) for each in role.permissions),
        authorizer=role.authorizer,
        filter_settings=(
            realm.pattern_subscriptions,
            realm.uri_check,
            own_filters_max or limits.session_subscriptions_max,
            limits.uri_bytes_max,
            limits.uri_components_max,
        ),
    )


def _logins(settings: Settings) -> Iterator[tuple[str, str, str | None]]:
    """Yield (method, authid, role) for the roles that the file gives to MQTT's kinds of logins."""
    for _, auth in settings.auth_sections():
        for name in METHODS:
            method = getattr(auth, name)
            yield name, _UNLISTED, getattr(method, "role", None)
            yield from ((name, authid, each.role) for authid, each in getattr(method, "principals", {}).items())
    for issuer in settings.tokens.values():
        yield from (("ticket", _UNLISTED, role) for role in (issuer.role, *issuer.roles.values()))


def _digest(value: object) -> bytes:
    return blake2b(_encode(value), digest_size=8).digest()
