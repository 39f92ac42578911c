"""Make each single slip in a Crossbar.io configuration, and find those that open something.

A slip misspells, moves or retypes one protecting key. The judge reads only the converted settings, and shares no list
of keys with the converter. It is strict: a changed login, role or program counts as opened, but a lost one does not.
"""

from __future__ import annotations

import collections
import copy
import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.node import convert
from wampha.config.crossbar.variables import Variables
from wampha.config.yaml_document import PathInFile, format_path
from wampha.errors import ConfigError

REFUSED: Final = "refused"
CLOSED: Final = "as closed as before"
OPENED: Final = "opened"

PROTECTING: Final = frozenset(
    (
        *("endpoint", "interface", "tls", "key", "certificate", "ca_certificates", "min_version", "hostname", "hsts"),
        *("auth", "anonymous", "ticket", "wampcra", "scram", "cryptosign", "principals", "users", "authorized_keys"),
        *("type", "realm", "role", "secret", "salt", "authenticator", "authenticator-realm", "create"),
        *("cookie", "secure", "same_site", "max_age", "allowed_origins", "allow_null_origin", "allow_cross_origin"),
        *(
            "options",
            "github_secret",
            "require_ip",
            "require_tls",
            "timestamp_delta_limit",
            "post_body_limit",
            "hashes",
        ),
        *("roles", "name", "authorizer", "permissions", "uri", "match", "allow", "enable_meta_api", "uri_check"),
        *("call", "register", "publish", "subscribe", "max_message_size", "disabled", "env", "inherit"),
    )
)
_USER_DATA: Final = ("extra", "value", "config", "vars", "mime_types")  # any key is valid in these sections
_NAMED: Final = ("paths", "websocket", "principals", "users")  # the user chooses the keys of these sections
_METHODS: Final = ("anonymous", "ticket", "wampcra", "scram", "cryptosign", "tls", "cookie")
_DOOR_KEYS: Final = ("auth", "origins", "limits")  # a path inherits them from its listener


def trials(data: Any, environment: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the descriptions of all slips by their outcome. Raises ConfigError if the data itself is refused."""
    before = _openings(data, environment)
    outcomes = collections.defaultdict(list)
    for description, changed in _slips(data):
        try:
            outcome = CLOSED if _openings(changed, environment) <= before else OPENED
        except ConfigError:
            outcome = REFUSED
        outcomes[outcome].append(description)
    return outcomes


# ---- the slips


def _slips(data: Any) -> Iterator[tuple[str, Any]]:
    sections = dict(_sections(data["workers"], ("workers",)))
    for path, section in sections.items():
        if path[-1] in _NAMED:
            continue
        outer = next((path[:length] for length in reversed(range(len(path))) if path[:length] in sections), ())
        for key in filter(PROTECTING.__contains__, section):
            place = format_path((*path, key))
            value = section[key]
            without = _updated(data, path, {name: each for name, each in section.items() if name != key})
            for spelling in (key.capitalize(), key[:-1]):
                yield f"{place} is spelt {spelling}", _added(without, path, spelling, value)
            inner = [(*path, name) for name in section if name != key and (*path, name) in sections]
            for target in (outer, *inner):
                if key not in _at(data, target):
                    yield f"{place} moves to {format_path(target)}", _added(without, target, key, value)
            for other in _other_types(value):
                yield f"{place} becomes {other!r:.40}", _added(data, path, key, other)


def _sections(data: Any, path: PathInFile) -> Iterator[tuple[PathInFile, Mapping[str, Any]]]:
    if isinstance(data, Mapping):
        yield path, data
        for key, value in data.items():
            if key not in _USER_DATA:
                yield from _sections(value, (*path, key))
    elif isinstance(data, list | tuple):
        for index, value in enumerate(data):
            yield from _sections(value, (*path, index))


def _other_types(value: Any) -> list[Any]:
    """Return mistyped forms of a value: null, too many or too few brackets, and too many or too few quotes."""
    if isinstance(value, str):
        return [None, [value], 81726354, True]
    if isinstance(value, list | tuple):
        return [None, json.dumps(value), *value[:1]]
    return [None, [value], json.dumps(value)]


def _at(data: Any, path: PathInFile) -> Any:
    for step in path:
        data = data[step]
    return data


def _added(data: Any, path: PathInFile, key: str, value: Any) -> Any:
    return _updated(data, path, {**_at(data, path), key: value})


def _updated(data: Any, path: PathInFile, value: Any) -> Any:
    """Return a copy with another value at `path`."""
    if not path:
        return value
    result: Any = list(data) if isinstance(data, tuple) else copy.copy(data)
    result[path[0]] = _updated(data[path[0]], path[1:], value)
    return result


# ---- the judge


def _openings(data: Any, environment: Mapping[str, str]) -> set[str]:
    """Convert the data. Return each way in, each role with rights, and each program, together with its conditions."""
    settings = convert(data, Relocation(), Variables(environment)).settings
    found: list[Any] = [each for program in settings.get("components", ()) for each in _rights(program)]
    for realm in settings["realms"]:
        rules = [realm["name"], realm.get("uri_check")]
        found += [[rules, role] for role in realm["roles"] if role.get("permissions") or "authorizer" in role]
    for listener in settings["listeners"]:
        port = [listener.get(key) for key in ("endpoint", "tls", "trusted_proxies", "hsts_max_age")]
        found += [[port, each] for each in _ways_in(listener)]
    return {json.dumps(each, sort_keys=True) for each in found}


def _rights(program: Mapping[str, Any]) -> Iterator[Any]:
    """Yield a program, the role that it gets without a login, and its connection if that can leave the machine."""
    yield {key: value for key, value in program.items() if key not in ("role", "router")}
    if "role" in program:
        yield [program["name"], program["role"]]
    if "router" in program and not program["router"].get("address", "").startswith("unix:"):
        yield [program["name"], program["router"]]


def _ways_in(listener: Mapping[str, Any]) -> Iterator[Any]:
    inherited = {key: listener.get(key) for key in _DOOR_KEYS}
    protocols = listener.get("protocols", ("rawsocket",))
    if "rawsocket" in protocols:
        yield from _logins({**inherited, "type": "rawsocket"})
    if "mqtt" in protocols:
        yield from _logins({**inherited, **listener["mqtt"]})
    for path in listener.get("paths", ()):
        if path["type"] in ("websocket", "longpoll"):
            yield from _logins({**inherited, **path})
        else:
            yield from ({**path, "networks": network} for network in path.get("networks", ["any"]))


def _logins(door: Mapping[str, Any]) -> Iterator[Any]:
    auth = door["auth"] or {}
    conditions = [door.get(key) for key in ("type", "path", "realm", "origins", "limits")]
    for method in filter(auth.__contains__, _METHODS):
        users = auth[method].get("principals") or auth[method].get("users") or {None: auth[method]}
        for authid, credentials in users.items():
            yield [conditions, method, authid, credentials]
