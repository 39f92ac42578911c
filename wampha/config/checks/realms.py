"""Check the entries of each realm and template: its name, permissions, procedures and histories."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.config.checks.selection import EACH, Problem, of_realms, select, string, strings
from wampha.config.section import parse_stars
from wampha.config.yaml_document import Document
from wampha.limits import MIB

HISTORIES_BYTES_MAX: Final = 1024 * MIB  # per realm; every node keeps them in memory

_GRANT: Final = "permissions, as in: permissions: [{uri: 'com.example.*', allow: {call: true, subscribe: true}}]"


def warn_of_stars(document: Document) -> Iterator[Problem]:
    """Warn about a star in a realm's name, which suggests that the user wanted a template."""
    for path, name in strings(document.data, "realms", EACH, "name"):
        if "*" in name:
            yield path, f'is a single realm named "{name}", not a pattern; to match several names, use realm_templates'


def check_permissions(data: Any) -> Iterator[Problem]:
    """Reject two permissions of one role with the same pattern, however spelled. Only one of them could apply."""
    for role, _ in of_realms(data, "roles", EACH, "permissions"):
        seen = set()
        for path, uri in strings(data, *role, EACH, "uri"):
            match = string(data, *path[:-1], "match")
            pattern = parse_stars(uri) if match is None else (match, uri)
            if pattern in seen:
                yield path, f'the role has a permission for "{uri}" already; merge the two'
            seen.add(pattern)


def warn_of_empty_roles(document: Document) -> Iterator[Problem]:
    """Warn about roles that have no authorizer, and no permission that allows anything."""
    for path, role in of_realms(document.data, "roles", EACH):
        if not isinstance(role, dict) or role.get("authorizer") is not None:
            continue
        granted = [allowed for _, allowed in select(role, "permissions", EACH, "allow") if isinstance(allowed, dict)]
        if not any(value is not False for allowed in granted for value in allowed.values()):
            name = role.get("name")
            yield path, f'role "{name}" grants nothing, so all its requests are denied; give it {_GRANT}'


def check_procedures(data: Any) -> Iterator[Problem]:
    """Reject a realm's `procedures` if two entries have the same pattern."""
    for realm, _ in of_realms(data, "procedures"):
        seen = set()
        for path, _ in select(data, *realm, EACH):
            match = string(data, *path, "match")
            uri = string(data, *path, "uri")
            pattern = parse_stars(uri) if match is None and isinstance(uri, str) else (match, uri)
            if uri is not None and pattern in seen:
                yield (*path, "uri"), f'the realm has an entry for "{uri}" already; merge the two'
            seen.add(pattern)


def check_histories(data: Any) -> Iterator[Problem]:
    """Reject a realm's event histories if two have the same pattern, or the stated `bytes_max` total over 1 GiB."""
    for realm, _ in of_realms(data, "history"):
        seen = set()
        room = HISTORIES_BYTES_MAX
        for path, _ in select(data, *realm, EACH):
            match = string(data, *path, "match")
            uri = string(data, *path, "uri")
            pattern = parse_stars(uri) if match is None and isinstance(uri, str) else (match, uri)
            if pattern in seen:
                yield (*path, "uri"), f'the realm has a history of "{pattern[1]}" already'
            seen.add(pattern)
            fits = room >= 0
            _, bytes_max = next(select(data, *path, "bytes_max"), ((), 0))
            room -= bytes_max if type(bytes_max) is int and bytes_max > 0 else 0
            if fits and room < 0:
                yield (
                    (*path, "bytes_max"),
                    f"the histories of a realm may total at most {HISTORIES_BYTES_MAX} bytes; with this one they "
                    f"total {HISTORIES_BYTES_MAX - room}",
                )


def check_disk_histories(data: Any) -> Iterator[Problem]:
    """Reject `disk_bytes_max` beside `topic_limit`, and on a voter or standalone node without a data directory."""
    voters = [name for _, name in select(data, "cluster", "voters", EACH, "name")]
    stores = not voters or string(data, "node", "name") in voters
    for path, bytes_max in of_realms(data, "history", EACH, "disk_bytes_max"):
        if bytes_max is None:
            continue
        if any(limit is not None for _, limit in select(data, *path[:-1], "topic_limit")):
            yield path, "excludes topic_limit, because the disk drops only the oldest events of all topics; remove one"
        if stores and not string(data, "node", "data_dir"):
            yield path, "needs node.data_dir on a voter or a standalone node; set that, or remove this setting"
