"""Warn about permissions and realm templates whose precedence has changed since release 0.1.0.

In that release, a prefix beat every wildcard, so `com.*.admin` had no effect next to `com.*` or `*`. Now the most
specific pattern wins. Users who upgrade get a warning for each rule whose effect changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from wampha.config.checks.selection import select
from wampha.config.realms import RealmTemplate, Role
from wampha.config.rules import permission_of
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document, PathInFile
from wampha.names.authids import has_placeholder
from wampha.names.patterns import PatternIndex, common
from wampha.names.uri import WILDCARD
from wampha.routing.rules.permissions import ACTIONS, Permission, verdict_of

_WARNINGS_MAX: Final = 20  # enough to show the problem
_PAIRS_MAX: Final = 50_000  # pairs of permissions to compare per role; takes about 0.2 s

_Pattern = tuple[str, str]  # match, and the pattern without stars
_Found = tuple[PathInFile, str]


def report(document: Document, settings: Settings) -> None:
    """Warn about each permission or realm template that now overrides one that had precedence in older releases."""
    found = _differences(document, settings)
    for path, message in islice(found, _WARNINGS_MAX):
        document.warn(path, message)
    if (one_more := next(found, None)) is not None:
        document.warn(one_more[0], "also has a different effect than in release 0.1.0, and later entries may too")


def _differences(document: Document, settings: Settings) -> Iterator[_Found]:
    for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates)):
        for index, realm in enumerate(realms):
            if realm.pattern_subscriptions == "any":  # a newer file
                continue
            for number, role in enumerate(realm.roles):
                yield from _of_role(document, (section, index, "roles", number, "permissions"), role)
    yield from _of_templates(document, settings.realm_templates)


def _of_role(document: Document, path: PathInFile, role: Role) -> Iterator[_Found]:
    permissions = [permission_of(each) for each in role.permissions]
    if role.authorizer or not any(each.match == WILDCARD for each in permissions):
        return
    index = _indexed([(each.match, each.uri) for each in permissions])
    compared = 0
    for number, permission in enumerate(permissions):
        if permission.match != WILDCARD or has_placeholder(permission.uri):  # only these have gained precedence
            continue
        for other, former in enumerate(permissions):
            if _same(permission, former):
                continue
            compared += 1
            if compared > _PAIRS_MAX:
                yield (
                    path,
                    "are too many to check for changed precedence since release 0.1.0; test them with: wampha may",
                )
                return
            uri = common(permission.match, permission.uri, former.match, former.uri)
            if uri is None or index.first(uri) != other or number not in (deciding := index.narrowest(uri)):
                continue
            if change := _change(former, [permissions[each] for each in deciding]):
                override = _describe_override(document, path, number, other, "uri")
                yield (*path, number), f"{override}; {change}"
                break


def _same(one: Permission, other: Permission) -> bool:
    return (one.allow, one.disclose, one.trustlevel) == (other.allow, other.disclose, other.trustlevel)


def _change(former: Permission, deciding: Sequence[Permission]) -> str:
    """Describe how a role's rights change now that `deciding` wins over `former`. Return "" if they stay the same."""
    verdicts = {action: (verdict_of([former], action), verdict_of(deciding, action)) for action in ACTIONS}
    refused = [action for action, (before, now) in verdicts.items() if before.allowed and not now.allowed]
    allowed = [action for action, (before, now) in verdicts.items() if now.allowed and not before.allowed]
    disclosed = [
        action for action, (before, now) in verdicts.items() if before.allowed and now.allowed and before != now
    ]
    return "; ".join(
        f"{what}: {', '.join(actions)}"
        for what, actions in (
            ("refused now", refused),
            ("allowed now", allowed),
            ("other disclosure or trustlevel", disclosed),
        )
        if actions
    )


def _of_templates(document: Document, templates: Sequence[RealmTemplate]) -> Iterator[_Found]:
    index = _indexed([each.pattern for each in templates])
    for number, template in enumerate(templates):
        for other, former in enumerate(templates):
            name = common(*template.pattern, *former.pattern)
            if name is None or index.first(name) != other or index.narrowest(name)[0] != number or number == other:
                continue
            override = _describe_override(document, ("realm_templates",), number, other, "name")
            yield ("realm_templates", number), f"{override}, for realms such as {name.replace('#', 'x')}"
            break


def _indexed(patterns: Sequence[_Pattern]) -> PatternIndex[int]:
    """Build an index from each pattern to its position in the list. A repeated pattern gets its last position."""
    index: PatternIndex[int] = PatternIndex()
    for (match, uri), number in {pattern: number for number, pattern in enumerate(patterns)}.items():
        index.add(match, uri, number)
    return index


def _describe_override(document: Document, path: PathInFile, number: int, other: int, key: str) -> str:
    """Return a message that entry `number` of the list at `path` now overrides entry `other`, quoting their `key`."""
    _, entries = next(select(document.data, *path))
    line = document.line((*path, other))
    return f'"{entries[number][key]}" now overrides "{entries[other][key]}" in line {line}, which won in release 0.1.0'
