"""Checks that involve several keys, such as "a listener's role exists" and "names are unique".

The rules read the raw document instead of `Settings`, so one run reports their problems together with schema errors.
They skip values that are missing or have the wrong type, because the schema reports those.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any, Final

from pydantic import BaseModel, ValidationError

from wampha.config.endpoints import BindAddress, bind_address, host_of, is_loopback
from wampha.config.error_messages import did_you_mean
from wampha.config.mqtt import MQTT
from wampha.config.node import Drain
from wampha.config.paths import canonical
from wampha.config.proxies import covers_all_addresses
from wampha.config.realms import HistorySettings
from wampha.config.schema import Settings, is_secret
from wampha.config.section import parse_stars
from wampha.config.yaml_document import Document, PathInFile, format_path
from wampha.limits import KIB, MIB, Limits
from wampha.names.hosts import canonical_host
from wampha.names.patterns import matcher

EACH: Final = "*"
_NAMES_LISTED: Final = 8  # maximum number of names to list in a message
DRAIN_END_S: Final = 5.0  # to leave the cluster, close connections and flush links
HISTORIES_BYTES_MAX: Final = 1024 * MIB  # per realm; every node keeps them in memory
_HISTORY_BYTES: Final[int] = HistorySettings.model_fields["bytes_max"].default
_BURST_S: Final = 2  # an inherited burst gets a warning if it holds more than this many seconds of messages
FRAME_HEADER_BYTES: Final = 64 * KIB  # room in a frame between nodes for URIs, details and options

# Each authentication method that lists principals, and the key that holds them.
_PRINCIPALS: Final = (
    ("ticket", "principals"),
    ("wampcra", "users"),
    ("scram", "principals"),
    ("cryptosign", "principals"),
    ("tls", "principals"),
)

_GRANT: Final = "permissions, as in: permissions: [{uri: 'com.example.*', allow: {call: true, subscribe: true}}]"
_COOKIE_METHODS: Final = ("ticket", "wampcra", "scram", "cryptosign")  # logins that a cookie can repeat

_REALMS: Final = ("realms", "realm_templates")

_NO_AUTH: Final = (
    "has no authentication method, so no client can join; add one, as in: auth: {anonymous: {role: guest}}"
)

Found = tuple[PathInFile, Any]  # a path and its value
Problem = tuple[PathInFile, str]  # a path and a message


def report(document: Document) -> None:
    """Add an error or warning to the document for each rule that it breaks."""
    for rule in (
        _names,
        _permissions,
        _roles,
        _components,
        _operators,
        _tokens,
        _cookies,
        _listeners,
        _endpoints,
        _paths,
        _bridges,
        _voters,
        _own_address,
        _secret,
        _drain,
        _limits,
        _histories,
        _procedures,
    ):
        for path, message in rule(document.data):
            document.report(path, message)
    for warning in (
        _stars,
        _realm_patterns,
        _grants,
        _authenticators,
        _shadowed_permissions,
        _secret_files,
        _proxies,
        _bursts,
        _near_voter,
    ):
        for path, message in warning(document):
            document.warn(path, message)


def missing_roles(settings: Settings) -> list[str]:
    """Return a message for each component, login, operator or HTTP bridge that names an undefined role or realm."""
    data = settings.model_dump(by_alias=True, exclude_none=True)
    found = [each for rule in (_roles, _components, _bridges) for each in rule(data)]
    return [f"{named_path(settings, path)}: {message}" for path, message in found if message != _NO_AUTH]


def named_path(settings: Settings, path: PathInFile) -> str:
    """Format a setting's path with the endpoint or component name instead of the list index, which a reload shifts."""
    index = path[1] if len(path) > 1 else None
    if not isinstance(index, int):
        return format_path(path)
    section, _, *rest = path
    entry = getattr(settings, str(section))[index]
    return f"{section}[{getattr(entry, 'endpoint', None) or entry.name}]{format_path(('', *rest))}"  # "" adds a dot


def select(data: Any, *steps: str | int, at: PathInFile = ()) -> Iterator[Found]:
    """Yield (path, value) for each value found by following `steps`. The step `EACH` visits all entries of a list."""
    if not steps:
        yield at, data
    elif steps[0] == EACH:
        if isinstance(data, tuple):
            for index, item in enumerate(data):
                yield from select(item, *steps[1:], at=(*at, index))
    elif isinstance(steps[0], int) or (isinstance(data, dict) and steps[0] in data):
        yield from select(data[steps[0]], *steps[1:], at=(*at, steps[0]))


def _of_realms(data: Any, *steps: str | int) -> Iterator[Found]:
    for section in _REALMS:
        yield from select(data, section, EACH, *steps)


def of_auths(data: Any, *steps: str | int) -> Iterator[Found]:
    """Yield (path, value) for each value at `steps` below the `auth` section of any listener, path or `mqtt`."""
    for within in ((), ("paths", EACH), (MQTT,)):
        yield from select(data, "listeners", EACH, *within, "auth", *steps)


def _strings(data: Any, *steps: str | int) -> list[Found]:
    return [(path, value) for path, value in select(data, *steps) if isinstance(value, str)]


def _string(data: Any, *steps: str | int) -> str | None:
    return next((str(value) for _, value in _strings(data, *steps)), None)


def _names(data: Any) -> Iterator[Problem]:
    """Reject duplicates: names of realms, templates, roles, components, plug-ins or voters; addresses; protocols."""
    for section in _REALMS:
        yield from _duplicates(_strings(data, section, EACH, "name"))
    yield from _equivalent_patterns(_strings(data, "realm_templates", EACH, "name"))
    for section in ("components", "plugins"):
        yield from _duplicates(_strings(data, section, EACH, "name"))
    yield from _duplicates(_strings(data, "cluster", "voters", EACH, "name"))
    addresses = _strings(data, "cluster", "voters", EACH, "address")
    yield from _duplicates([(path, _canonical_address(address)) for path, address in addresses])
    for path, _ in _of_realms(data, "roles"):
        yield from _duplicates(_strings(data, *path, EACH, "name"))
    for path, _ in select(data, "listeners", EACH, "protocols"):
        yield from _duplicates(_strings(data, *path, EACH))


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


def _permissions(data: Any) -> Iterator[Problem]:
    """Reject two permissions of one role with the same `uri` and `match` as written."""
    for role, _ in _of_realms(data, "roles", EACH, "permissions"):
        seen = set()
        for path, uri in _strings(data, *role, EACH, "uri"):
            pattern = (_string(data, *path[:-1], "match"), uri)
            if pattern in seen:
                yield path, f'the role has a permission for "{uri}" already'
            seen.add(pattern)


def _realm_patterns(document: Document) -> Iterator[Problem]:
    """Warn about a star in a setting that refers to one realm, unless `realms` has a realm of that name."""
    data = document.data
    realms = {name for _, name in _strings(data, "realms", EACH, "name")}
    for path, realm in (
        *_assigned(data, "realm"),
        *_strings(data, "listeners", EACH, "paths", EACH, "realm"),
        *(
            each
            for method in ("anonymous", *dict(_PRINCIPALS))
            for each in of_auths(data, method, "authenticator-realm")
        ),
    ):
        if isinstance(realm, str) and "*" in realm and realm not in realms:
            example = realm.replace("*", "example")
            yield path, f'"{realm}" is a single realm here, not a pattern; name one realm, as in "{example}"'


def _roles(data: Any) -> Iterator[Problem]:
    """Reject references to undefined roles and realms, and any WAMP listener or path without authentication method."""
    roles = sorted({str(role) for _, role in _of_realms(data, "roles", EACH, "name")})
    for path, role in _assigned(data, "role"):
        if role not in roles:
            yield path, f'no realm has a role "{role}"' + _suggest(role, "roles", roles)
    realms = [name for _, name in _strings(data, "realms", EACH, "name")]
    templates = [matcher(*parse_stars(name)) for _, name in _strings(data, "realm_templates", EACH, "name")]
    for path, realm in _assigned(data, "realm"):
        if realm not in realms and not any(matches(realm) for matches in templates):
            yield path, f'there is no realm "{realm}"' + _suggest(realm, "realms", realms)
    for path, listener in select(data, "listeners", EACH):
        if not isinstance(listener, dict) or _has_auth(listener):
            continue
        if not listener.get("paths") and all(auth is None for _, auth in select(listener, MQTT, "auth")):
            yield path, _NO_AUTH
        for at, section in select(data, *path, "paths", EACH):
            if (
                isinstance(section, dict)
                and section.get("type") in ("websocket", "longpoll")
                and not _has_auth(section)
            ):
                yield at, _NO_AUTH


def _has_auth(entry: dict[str, Any]) -> bool:
    auth = entry.get("auth")
    if isinstance(auth, dict):
        return bool(auth.keys() - {"reasons"})
    return auth is not None  # the schema reports a value of the wrong type


def _components(data: Any) -> Iterator[Problem]:
    """Reject a component whose role is missing in its realm but exists in another. `_roles` reports unknown names."""
    for path, name in _strings(data, "components", EACH, "realm"):
        role = _string(data, *path[:-1], "role")
        for realm, given in _strings(data, "realms", EACH, "name"):
            roles = [each for _, each in _strings(data, *realm[:-1], "roles", EACH, "name")]
            everywhere = {str(each) for _, each in _of_realms(data, "roles", EACH, "name")}
            if given == name and role in everywhere - set(roles):
                yield (*path[:-1], "role"), f'realm "{name}" has no role "{role}"' + _suggest(str(role), "roles", roles)


def _operators(data: Any) -> Iterator[Problem]:
    """Reject a dashboard operator that has no password of its own and cannot borrow one from a listener.

    Such an operator uses the listeners' ticket principal of the same name. That principal must exist, and must be equal
    on all listeners that have it.
    """
    for path, operators in select(data, "monitoring", "auth", "operators"):
        for name, operator in _as_section(operators).items():
            if not isinstance(operator, dict) or any(operator.get(key) for key in ("ticket", "ticket_hash")):
                continue
            found = [principal for _, principal in of_auths(data, "ticket", "principals", str(name))]
            if not found or any(each != found[0] for each in found):
                cause = "the listeners have different ticket principals" if found else "no ticket principal exists"
                yield (*path, name), f"has no password, and {cause} with this name; add ticket_hash (`wampha hash`)"


def token_uses(data: Any) -> Iterator[Found]:
    """Yield (path, name) for each reference to an entry of `tokens`."""
    yield from ((path, name) for path, name in of_auths(data, "ticket", "tokens", EACH) if isinstance(name, str))
    for path, issuers in select(data, "monitoring", "auth", "tokens"):
        for name in _as_section(issuers):
            yield (*path, name), name


def _as_section(value: Any) -> dict[Any, Any]:
    """Return the value if it is a section, or else an empty one. The schema reports the wrong type."""
    return value if isinstance(value, dict) else {}


def _tokens(data: Any) -> Iterator[Problem]:
    defined = [str(name) for _, section in select(data, "tokens") if isinstance(section, dict) for name in section]
    for path, name in token_uses(data):
        if name not in defined:
            yield path, f'the top-level section tokens has no entry "{name}"' + _suggest(str(name), "entries", defined)


def _suggest(written: str, kind: str, names: list[str]) -> str:
    return did_you_mean(
        written, names, otherwise=f"; the {kind} are: {', '.join(names[:_NAMES_LISTED])}" if names else ""
    )


def _cookies(data: Any) -> Iterator[Problem]:
    """Check that cookies have a method for the first login, a suitable transport, and TLS if their settings need it."""
    for path, cookie in of_auths(data, "cookie"):
        _, auth = next(select(data, *path[:-1]))
        is_login = not isinstance(cookie, dict) or cookie.get("login") is not False
        if is_login and not any(auth.get(method) for method in _COOKIE_METHODS):
            yield path, f"needs another method for the first login; add one of {', '.join(_COOKIE_METHODS)}"
        _, listener = next(select(data, *path[:2]))
        protocols = listener.get("protocols")
        if MQTT in path:
            yield path, "does not work with MQTT; remove it"
        elif isinstance(protocols, tuple) and "websocket" not in protocols and "paths" not in path:
            yield path, "works only with WebSocket, which this listener does not accept"
        encrypted = listener.get("tls") or str(listener.get("endpoint")).startswith("ssl:")
        if not isinstance(cookie, dict) or encrypted or cookie.get("secure"):
            continue
        if cookie.get("same_site") == "none":
            yield (*path, "same_site"), "may be none only with a tls section, or secure: true behind a proxy with TLS"
        if str(cookie.get("name", "")).startswith("__"):
            yield (*path, "name"), "may begin with __ only with a tls section, or secure: true behind a proxy with TLS"


def _assigned(data: Any, key: str) -> Iterator[Found]:
    """Yield (path, name) for each role or realm that a client is given. `key` is "role" or "realm".

    This covers components (unless they have `router`), dashboard operators, anonymous logins, the listeners' token
    issuers, the principals listed in the file, and the realms of MQTT clients and of their payloads' procedures.
    """
    for within in ((), ("payloads", EACH)):
        yield from _strings(data, "listeners", EACH, MQTT, *within, key)
    yield from _assigned_by_tokens(data, key)
    for path, operators in select(data, "monitoring", "auth", "operators"):
        for operator in _as_section(operators):
            yield from _strings(data, *path, str(operator), key)
    for path, name in _strings(data, "components", EACH, key):
        if _string(data, *path[:-1], "router", "url") is None:  # otherwise it may refer to another router
            yield path, name
    for auth, _ in of_auths(data):
        yield from _strings(data, *auth, "anonymous", key)
        yield from _strings(data, *auth, "tls", key)
        for method, principals in _PRINCIPALS:
            for path, by_authid in select(data, *auth, method, principals):
                for authid in _as_section(by_authid):
                    yield from _strings(data, *path, authid, key)


def _assigned_by_tokens(data: Any, key: str) -> Iterator[Found]:
    for issuer in dict.fromkeys(name for path, name in token_uses(data) if path[0] == "listeners"):
        yield from _strings(data, "tokens", issuer, key)
        if key != "role":
            continue
        for path, roles in select(data, "tokens", issuer, "roles"):
            for value in _as_section(roles):
                yield from _strings(data, *path, str(value))


def _stars(document: Document) -> Iterator[Problem]:
    """Warn about a star in a realm's name, which suggests that the user wanted a template."""
    for path, name in _strings(document.data, "realms", EACH, "name"):
        if "*" in name:
            yield path, f'is a single realm named "{name}", not a pattern; to match several names, use realm_templates'


def _grants(document: Document) -> Iterator[Problem]:
    """Warn about roles that have no authorizer, and no permission that allows anything."""
    for path, role in _of_realms(document.data, "roles", EACH):
        if not isinstance(role, dict) or role.get("authorizer") is not None:
            continue
        granted = [allowed for _, allowed in select(role, "permissions", EACH, "allow") if isinstance(allowed, dict)]
        if not any(value is not False for allowed in granted for value in allowed.values()):
            name = role.get("name")
            yield path, f'role "{name}" grants nothing, so all its requests are denied; give it {_GRANT}'


def _authenticators(document: Document) -> Iterator[Problem]:
    """Warn if no client could log in to register the dynamic authenticator.

    That is the case if every login method for WAMP needs a dynamic authenticator, and the node has no components.
    """
    dynamic: list[Found] = []
    for path, auth in of_auths(document.data):
        _, listener = next(select(document.data, *path[:2]))
        is_for_wamp = MQTT not in path and (listener.get("protocols") != (MQTT,) or listener.get("paths"))
        for method, section in _as_section(auth).items():
            if method in ("cookie", "reasons") or section is None:
                continue
            uri = section.get("authenticator") if isinstance(section, dict) and not section.get("tokens") else None
            if uri is not None and not str(uri).startswith("wampha."):  # those run inside the node
                dynamic.append(((*path, method, "authenticator"), uri))
            elif is_for_wamp:
                return
    if isinstance(document.data, dict) and document.data.get("components"):
        return
    for path, uri in dynamic:
        yield (
            path,
            f"no client can register {uri} on this node, because every login needs an authenticator; run its provider "
            "under `components`, or give the provider a static ticket on another listener",
        )


def _shadowed_permissions(document: Document) -> Iterator[Problem]:
    """Warn if two permissions of one role have the same pattern, however spelled. Only the later one applies."""
    for role, _ in _of_realms(document.data, "roles", EACH, "permissions"):
        seen: dict[tuple[str, str], PathInFile] = {}
        for path, uri in _strings(document.data, *role, EACH, "uri"):
            match = _string(document.data, *path[:-1], "match")
            pattern = parse_stars(uri) if match is None else (match, uri)
            if pattern in seen:
                line = document.line(path)
                yield seen[pattern], f"has no effect: the permission in line {line} is for the same URIs"
            seen[pattern] = path


def _proxies(document: Document) -> Iterator[Problem]:
    """Warn if a listener's trusted proxies cover all of IPv4 or all of IPv6."""
    for path, addresses in select(document.data, "listeners", EACH, "trusted_proxies", "addresses"):
        if isinstance(addresses, tuple) and covers_all_addresses(each for each in addresses if isinstance(each, str)):
            yield path, "trusts all addresses, so any client can forge its address; list only your proxies"


def _bursts(document: Document) -> Iterator[Problem]:
    """Warn if `session_messages_per_s` is set without its own burst size, and the inherited burst is large.

    A client may then send many seconds' worth of messages at once, so the rate limit seems to have no effect.
    """
    data = document.data
    burst = _limit(document.data, "session_messages_burst")
    for path, limits in (*select(data, "limits"), *_of_realms(data, "roles", EACH, "limits")):
        if not isinstance(limits, dict) or limits.get("session_messages_burst") is not None:
            continue
        rate = limits.get("session_messages_per_s")
        if isinstance(rate, int | float) and 0 < rate * _BURST_S < burst and burst > 1:
            yield (
                (*path, "session_messages_per_s"),
                f"applies only after a burst of {burst} messages; to limit sooner, add "
                f"session_messages_burst: {math.ceil(rate)}",
            )


def _secret_files(document: Document) -> Iterator[Problem]:
    """Warn if a secret comes from a `{file: ...}` that all users can read."""
    for path, name in document.world_readable.items():
        if is_secret(path):
            yield path, world_readable_warning(name)


def world_readable_warning(name: str) -> str:
    return f"all users on this machine can read {name}; to prevent that, run: chmod o= {name}"


def _listeners(data: Any) -> Iterator[Problem]:
    """Reject an empty list of listeners, unless the node runs components or belongs to a cluster."""
    if isinstance(data, dict) and data.get("listeners") == () and not (data.get("components") or data.get("cluster")):
        yield (
            ("listeners",),
            "is empty, and the node has no components and no cluster, so it would do nothing; add a listener, as in: "
            "listeners: [{endpoint: 'tcp:8080', auth: {anonymous: {role: guest}}}]",
        )


def _endpoints(data: Any) -> Iterator[Problem]:
    """Reject two endpoints with the same socket path, or the same port on overlapping interfaces. Port 0 may repeat.

    With workers, one listener's wildcard interface may overlap another listener, because both use SO_REUSEPORT.
    """
    has_workers = any(count != 1 for _, count in select(data, "node", "workers"))
    taken: dict[BindAddress, tuple[str, bool]] = {}  # address -> its endpoint, and True if it uses SO_REUSEPORT
    for path, endpoint in [
        *_strings(data, "cluster", "listen"),
        *_strings(data, "listeners", EACH, "endpoint"),
        *_strings(data, "monitoring", "endpoint"),
    ]:
        bound = _bind_address(endpoint)
        if bound is None or bound.port == 0:
            continue
        shares = has_workers and path[0] == "listeners"
        for other, (earlier, other_shares) in taken.items():
            if bound == other:
                yield path, f'binds the same address as "{earlier}" above'
            elif (bound.covers(other) or other.covers(bound)) and not (shares and other_shares):
                yield path, f'overlaps "{earlier}" above; use another port, or give each a specific interface'
        taken[bound] = endpoint, shares


def _paths(data: Any) -> Iterator[Problem]:
    """Reject duplicate HTTP paths in a listener, ignoring leading and trailing slashes."""
    for paths, _ in select(data, "listeners", EACH, "paths"):
        seen: dict[str, str] = {}
        for at, path in _strings(data, *paths, EACH, "path"):
            known = seen.get(canonical(path))
            if known is not None:
                yield at, f'"{path}" is given twice' + (f', first as "{known}"' if known != path else "")
            seen.setdefault(canonical(path), path)


def _bridges(data: Any) -> Iterator[Problem]:
    """Check that each HTTP bridge's realm exists and has the bridge's role."""
    for path, section in select(data, "listeners", EACH, "paths", EACH):
        realm = _string(section, "realm")
        role = _string(section, "role")
        if realm is None or role is None:
            continue
        named = [at for at, name in _strings(data, "realms", EACH, "name") if name == realm]
        matching = named or [
            at for at, name in _strings(data, "realm_templates", EACH, "name") if matcher(*parse_stars(name))(realm)
        ]
        if not matching:
            realms = [name for _, name in _strings(data, "realms", EACH, "name")]
            yield ((*path, "realm"), f'there is no realm "{realm}"' + _suggest(realm, "realms", realms))
            continue
        roles = [name for at in matching for _, name in _strings(data, *at[:-1], "roles", EACH, "name")]
        if role not in roles:
            yield ((*path, "role"), f'realm "{realm}" has no role "{role}"' + _suggest(role, "roles", roles))


def _bind_address(endpoint: str) -> BindAddress | None:
    try:
        return bind_address(endpoint)
    except ValueError:
        return None


def _voters(data: Any) -> Iterator[Problem]:
    """Require that node.name is set if the file has `cluster.voters`, and that voters can acknowledge on disk."""
    voters = [name for _, name in select(data, "cluster", "voters", EACH, "name")]
    for path, is_on in select(data, "limits", "acknowledge_on_disk"):
        stores = not voters or _string(data, "node", "name") in voters
        if is_on is True and stores and not _string(data, "node", "data_dir"):
            yield path, "needs node.data_dir on a voter or a standalone node; set that, or remove this key"
    if any(True for _ in select(data, "cluster", "voters")) and _string(data, "node", "name") is None:
        yield ("node", "name"), "is missing; each node in a cluster needs a unique name"


def _own_address(data: Any) -> Iterator[Problem]:
    """Check this node's `cluster.advertise` against the list of voters.

    If this node is a voter, the address must equal its entry in the list. Otherwise it must not be any voter's address.
    """
    name = _string(data, "node", "name")
    advertise = _string(data, "cluster", "advertise")
    voters = {_string(voter, "name"): _string(voter, "address") for _, voter in select(data, "cluster", "voters", EACH)}
    if name is None or advertise is None:
        return
    if name in voters:
        if _canonical_address(voters[name] or advertise) != _canonical_address(advertise):
            yield ("cluster", "advertise"), f'voter "{name}" has the address {voters[name]} in the list of voters'
        return
    for voter, address in voters.items():
        if address and _canonical_address(address) == _canonical_address(advertise):
            yield ("node", "name"), f'cluster.advertise is the address of voter "{voter}". Did you mean "{voter}"?'


def _canonical_address(address: str) -> str:
    host, colon, port = address.rpartition(":")
    return canonical_host(host) + colon + port


def _near_voter(document: Document) -> Iterator[Problem]:
    """Warn if node.name differs from a voter's name only by letter case or a domain suffix.

    The user probably meant that voter, but the node would join as an observer, which does not vote.
    """
    name = _string(document.data, "node", "name")
    voters = [voter for _, voter in _strings(document.data, "cluster", "voters", EACH, "name")]
    if name is None or name in voters:
        return
    for voter in voters:
        short, long = sorted((f"{canonical_host(name)}.", f"{canonical_host(voter)}."), key=len)
        if long.startswith(short):
            yield (
                ("node", "name"),
                f'differs from voter "{voter}" only by letter case or domain, so this node is an observer. To make it '
                f'that voter, write "{voter}"',
            )


def _secret(data: Any) -> Iterator[Problem]:
    """Require that nodes authenticate each other, unless all cluster addresses are loopback or Unix sockets.

    Otherwise anyone could join the cluster. Authentication takes a cluster.secret without a `null` entry, or
    cluster.tls with the mode `require`.
    """
    has = {key for key in ("secret", "tls") for _, given in select(data, "cluster", key) if given is not None}
    always_secret = "secret" in has and all(each is not None for _, each in select(data, "cluster", "secret", EACH))
    if always_secret or ("tls" in has and _string(data, "cluster", "tls", "mode") not in ("allow", "prefer")):
        return
    binds = [_bind_address(endpoint) for _, endpoint in _strings(data, "cluster", "listen")]
    addresses = [*_strings(data, "cluster", "advertise"), *_strings(data, "cluster", "voters", EACH, "address")]
    if all(bound.is_local for bound in binds if bound) and all(_is_loopback(each) for _, each in addresses):
        return
    if has:
        yield (
            ("cluster", "secret"),
            "must be set, and a list must have no null entry, because other machines can reach this cluster; or else "
            "set cluster.tls with the mode require",
        )
    else:
        yield (
            ("cluster", "secret"),
            "is missing, and so is cluster.tls; a cluster beyond 127.0.0.1 needs one of them. Use a secret such as "
            "{env: WAMPHA_SECRET} (create it with: openssl rand -hex 32), or certificates (create them with: wampha "
            "certs --node)",
        )


def _is_loopback(address: str) -> bool:
    try:
        return is_loopback(host_of(address))
    except ValueError:
        return True  # the schema reports the invalid address


def _drain(data: Any) -> Iterator[Problem]:
    """Require `deadline_s` >= `spread_s` + `answer_s` + 5 in `node.drain`.

    With a shorter deadline, a stopping node would disconnect its last clients all at once.
    """
    drain = Drain(**{name: _valid(data, Drain, "node", "drain", name) for name in Drain.model_fields})
    needed = drain.spread_s + drain.step_s + DRAIN_END_S
    if drain.deadline_s < needed:
        yield ("node", "drain", "deadline_s"), f"should be at least spread_s + answer_s + {DRAIN_END_S:g} ({needed:g})"


def _limits(data: Any) -> Iterator[Problem]:
    """Check the size limits against each other. For example, a client's queue must hold the largest message."""
    message = _limit(data, "message_bytes_max")
    queue = _limit(data, "client_queue_bytes_max")
    for within in ((), ("paths", EACH)):
        for path, own in select(data, "listeners", EACH, *within, "limits", "message_bytes_max"):
            if type(own) is int and own > message:
                yield path, f"should be at most the node's limits.message_bytes_max ({message})"
    frame = _limit(data, "link_frame_bytes_max")
    link_queue = _limit(data, "link_queue_bytes_max")
    if queue < message:
        yield ("limits", "client_queue_bytes_max"), f"should be at least message_bytes_max ({message})"
    if _limit(data, "clients_queue_bytes_max") < queue:
        yield ("limits", "clients_queue_bytes_max"), f"should be at least client_queue_bytes_max ({queue})"
    if frame < (needed := message + FRAME_HEADER_BYTES):
        yield (
            ("limits", "link_frame_bytes_max"),
            f"should be at least message_bytes_max + {FRAME_HEADER_BYTES} ({needed})",
        )
    if link_queue < 2 * frame:  # senders pause at a quarter; one more frame and unpaused traffic must fit
        yield ("limits", "link_queue_bytes_max"), f"should be at least twice link_frame_bytes_max ({2 * frame})"


def _procedures(data: Any) -> Iterator[Problem]:
    """Reject a realm's `procedures` if two entries have the same pattern."""
    for realm, _ in _of_realms(data, "procedures"):
        seen = set()
        for path, _ in select(data, *realm, EACH):
            match = _string(data, *path, "match")
            uri = _string(data, *path, "uri")
            pattern = parse_stars(uri) if match is None and isinstance(uri, str) else (match, uri)
            if uri is not None and pattern in seen:
                yield (*path, "uri"), f'the realm has an entry for "{uri}" already; merge the two'
            seen.add(pattern)


def _histories(data: Any) -> Iterator[Problem]:
    """Reject a realm's event histories if two have the same pattern, or their `bytes_max` total over 1 GiB."""
    for realm, _ in _of_realms(data, "history"):
        seen = set()
        room = HISTORIES_BYTES_MAX
        for path, _ in select(data, *realm, EACH):
            match = _string(data, *path, "match")
            uri = _string(data, *path, "uri")
            pattern = parse_stars(uri) if match is None and isinstance(uri, str) else (match, uri)
            if pattern in seen:
                yield (*path, "uri"), f'the realm has a history of "{pattern[1]}" already'
            seen.add(pattern)
            fits = room >= 0
            _, bytes_max = next(select(data, *path, "bytes_max"), ((), _HISTORY_BYTES))
            room -= bytes_max if type(bytes_max) is int and bytes_max > 0 else 0
            if fits and room < 0:
                yield (
                    (*path, "bytes_max"),
                    f"the histories of a realm may total at most {HISTORIES_BYTES_MAX} bytes; with this one they "
                    f"total {HISTORIES_BYTES_MAX - room}",
                )


def _limit(data: Any, name: str) -> int:
    return int(_valid(data, Limits, "limits", name))


def _valid(data: Any, section: type[BaseModel], *path: str) -> Any:
    """Return a setting from the file, or its default if the value is missing or invalid."""
    name = path[-1]
    default = section.model_fields[name].default
    _, given = next(select(data, *path), ((), default))
    try:
        section.model_validate({name: given}, strict=True)
    except ValidationError:
        return default
    return given
