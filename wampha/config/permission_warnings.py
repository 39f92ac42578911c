"""Warn about permissions that cannot work as their author meant. Refuse those whose failure would allow more."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from wampha.config.checks.selection import of_auths, string
from wampha.config.mqtt import MQTT
from wampha.config.realms import Permission, Realm, Role
from wampha.config.rules import permission_of
from wampha.config.schema import Settings
from wampha.config.section import parse_stars, wamp_pattern, with_stars
from wampha.config.yaml_document import Document, PathInFile
from wampha.names.authids import CLIENT_ID, PLACEHOLDER, has_placeholder
from wampha.names.uri import EXACT, PREFIX, is_reserved
from wampha.routing.rules.named_permissions import static_permissions
from wampha.routing.rules.permissions import ACTIONS, REST

_LINES_LISTED: Final = 10
_FAILED_DENIAL: Final = (
    "The role could otherwise do what this permission denies. If you mean this text literally, add `match`"
)
_LITERAL_STAR: Final = (
    "has a star, which is plain text beside `match`, so the role could do what this permission denies; "
    "remove `match` or the star"
)


def refuse_doubtful_denials(document: Document, settings: Settings) -> None:
    """Refuse each permission whose URI probably matches nothing, if it is an exception to a wider permission.

    The wider permission would then apply. Such a URI has a warning so far, like `admin.>`, or has both ways to write a
    pattern.
    """
    doubtful = {path for _, path in document.warnings}
    for path, _, role, permission in _permissions(settings):
        is_literal = string(document.data, *path[:-1], "match") is not None
        if path in doubtful and not is_literal and _is_exception(role, permission):
            document.refuse_if_warned(path, _FAILED_DENIAL)
        elif _has_star_beside_match(permission) and _is_exception(role, permission):
            document.report(path, _LITERAL_STAR)


def _has_star_beside_match(permission: Permission) -> bool:
    """Return True for a pattern like `{uri: a.*, match: prefix}`. An empty component shows that a star is only text."""
    return permission.match != EXACT and "*" in permission.uri and "" not in permission.uri.split(".")


def _is_exception(role: Role, permission: Permission) -> bool:
    """Return True if the role's other permissions, or its authorizer, could allow an action that this one denies."""
    others = [permission_of(each) for each in role.permissions if each is not permission]
    if role.authorizer:
        others.insert(0, REST)
    wider = static_permissions(others).for_name(PLACEHOLDER, str, CLIENT_ID)
    match, uri = parse_stars(wamp_pattern(with_stars(permission.match, permission.uri)))
    denied = [action for action in ACTIONS if not getattr(permission.allow, action)]
    return any(wider.judge(action, match, uri, mostly=True)[0] for action in denied)


def report(document: Document, settings: Settings) -> None:
    shared = _roles_with_shared_name(document)
    has_mqtt = any(MQTT in each.protocols for each in settings.listeners)
    for path, realm, role, permission in _permissions(settings):
        if role.authorizer and (permission.match, permission.uri) == (PREFIX, ""):
            effect = f"the role's authorizer {role.authorizer} would never be asked"
            document.report(path, f"matches every URI, so {effect}; remove one of the two")
        elif has_placeholder(permission.uri, (PLACEHOLDER,)) and (
            problem := _problem(realm, permission, shared=role.name in shared)
        ):
            document.warn(path, problem)
        elif has_placeholder(permission.uri, (CLIENT_ID,)) and not has_mqtt:
            document.warn(
                path, f"has {CLIENT_ID}, which only MQTT clients have; for a user's name, write {PLACEHOLDER}"
            )


def remarks(document: Document, settings: Settings) -> tuple[str, ...]:
    """Return a line that lists the permissions with `{authid}`, if there are any."""
    paths = [path for path, _, _, each in _permissions(settings) if has_placeholder(each.uri, (PLACEHOLDER,))]
    lines = [*map(str, sorted({document.line(path) for path in paths}))]
    if not lines:
        return ()
    listed = ", ".join(lines[:_LINES_LISTED]) + (" and more" if lines[_LINES_LISTED:] else "")
    return (f"{document.file}: {PLACEHOLDER} matches each user's name in line{'s' if lines[1:] else ''} {listed}",)


def _permissions(settings: Settings) -> Iterator[tuple[PathInFile, Realm, Role, Permission]]:
    for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates)):
        for index, realm in enumerate(realms):
            for number, role in enumerate(realm.roles):
                for at, permission in enumerate(role.permissions):
                    yield (section, index, "roles", number, "permissions", at, "uri"), realm, role, permission


def _roles_with_shared_name(document: Document) -> set[object]:
    """Return the roles of anonymous clients that all get the same authid."""
    return {
        method.get("role")
        for _, method in of_auths(document.data, "anonymous")
        if isinstance(method, dict) and method.get("authid")
    }


def _problem(realm: Realm, permission: Permission, *, shared: bool) -> str | None:
    if is_reserved(permission.uri):
        return f"has no effect: {PLACEHOLDER} never matches in the router's own URIs"
    if realm.uri_check == "strict":
        return (
            "works only for names of a-z, 0-9 and _, because this realm has uri_check: strict; "
            "remove that setting if names can have other characters"
        )
    if shared:
        return (
            "allows this role's anonymous clients nothing, because they share one authid; "
            "remove auth.anonymous.authid to give each its own name"
        )
    return None
