"""Compare two configurations, decide which changes a reload can apply, and hash settings to compare nodes.

List entries are matched by identity instead of position: a listener by its endpoint, a realm or role by its name. A
changed path therefore reads like `realms[realm1].roles[guest]`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar

from pydantic import BaseModel

from wampha.config.authentication import Auth
from wampha.config.schema import Settings
from wampha.limits import LIVE as LIVE_LIMITS
from wampha.routing.config_check import SECRETS

Path = tuple[str, ...]  # keys; a list entry appears as its identity in brackets

_EACH: Final = "*"
_ENTRIES: Final[tuple[Path, ...]] = (("listeners", _EACH), ("listeners", _EACH, "paths", _EACH))
# Paths that a reload can change, with everything below them. All other changes need a restart.
LIVE: Final[tuple[Path, ...]] = (
    ("node", "drain"),
    ("cluster", "voters"),
    ("cluster", "secret"),
    ("cluster", "tls", "mode"),
    ("realms",),
    ("realm_templates",),
    ("components",),
    *((*entry, "auth", method) for entry in _ENTRIES for method in sorted(set(Auth.model_fields) - {"cookie"})),
    *((*entry, key) for entry in _ENTRIES for key in ("origins", "limits")),
    ("listeners", _EACH, "tls", _EACH),
    ("listeners", _EACH, "trusted_proxies", "addresses"),
    *(("monitoring", "auth", key) for key in ("operators", "lifetime_s")),
    ("log",),
    *(("limits", name) for name in sorted(LIVE_LIMITS)),
)
_NAMES: Final = ("name", "endpoint", "path", "uri")  # the first of these keys that a list entry has identifies it

_Value = TypeVar("_Value")


class Difference(NamedTuple):
    """The path of a setting that was added, removed or changed. It omits the value, which may be a secret."""

    path: Path
    how: str = ""  # "added", "removed", or "" for a changed value

    @property
    def live(self) -> bool:
        """True if a reload can apply this change without a restart."""
        return _is_live(self.path)

    def __str__(self) -> str:
        text = "".join(step if step.startswith("[") else f".{step}" for step in self.path).removeprefix(".")
        return f"{text} ({self.how})" if self.how else text


def differences(before: Settings, after: Settings) -> list[Difference]:
    """List the settings that were added, removed or changed, including those that need a restart."""
    return list(_compare(before, after, ()))


def merged(before: Settings, after: Settings) -> Settings:
    """Return the settings that a reload applies: `after`, but with `before`'s values wherever a restart is needed.

    Keep the whole `cluster` section of `before` if the result would no longer make other nodes authenticate.
    """
    result = _merged(before, after, ())
    if before.cluster and result.cluster and before.cluster.authenticates and not result.cluster.authenticates:
        # For example, `after` replaces the secret with TLS. TLS needs a restart, and until then anyone could join.
        return result.model_copy(update={"cluster": before.cluster})
    return result


def _compare(before: Any, after: Any, path: Path) -> Iterator[Difference]:
    if before == after:
        return
    if not _has_parts(before, after):
        how = "added" if before is None else "removed" if after is None else ""
        yield Difference(path, how)
        return
    old, new = parts(before), parts(after)
    found = [difference for step in {**old, **new} for difference in _compare_part(old, new, step, (*path, step))]
    yield from found or [Difference(path)]  # the same entries in another order


def _compare_part(old: dict[str, Any], new: dict[str, Any], step: str, path: Path) -> Iterator[Difference]:
    if step not in old:
        yield Difference(path, "added")
    elif step not in new:
        yield Difference(path, "removed")
    else:
        yield from _compare(old[step], new[step], path)


def _merged(before: _Value, after: _Value, path: Path) -> _Value:
    if before == after or _is_live(path):
        return after
    if not _has_parts(before, after):
        return before
    new = parts(after)
    result = {
        step: _merged(part, new[step], (*path, step)) if step in new else part for step, part in parts(before).items()
    }
    if isinstance(before, BaseModel):
        names = {field.alias or name: name for name, field in type(before).model_fields.items()}
        return before.model_copy(update={names[step]: part for step, part in result.items()})
    return tuple(result.values())  # type: ignore[return-value]  # dicts occur only below live paths


def _has_parts(before: Any, after: Any) -> bool:
    """Return True if both values are sections, mappings or lists of sections, which are compared entry by entry."""
    if isinstance(before, BaseModel):
        return type(before) is type(after)
    if isinstance(before, dict):
        return isinstance(after, dict)
    return all(isinstance(each, tuple) and all(isinstance(one, BaseModel) for one in each) for each in (before, after))


def parts(value: Any) -> dict[str, Any]:
    if isinstance(value, BaseModel):
        return {field.alias or name: getattr(value, name) for name, field in type(value).model_fields.items()}
    if isinstance(value, dict):
        return {f"[{key}]": each for key, each in value.items()}
    return _entries(value)


def _entries(value: Sequence[BaseModel]) -> dict[str, Any]:
    """Return a list's entries by a key such as `[realm1]`: the entry's name, endpoint, path or URI, in brackets.

    A repeated key gets a number, as in `[realm1 #2]`.
    """
    entries: dict[str, Any] = {}
    for each in value:
        step = plain = _name(each)
        count = 1
        while f"[{step}]" in entries:
            count += 1
            step = f"{plain} #{count}"
        entries[f"[{step}]"] = each
    return entries


def _name(entry: BaseModel) -> str:
    name = next(str(getattr(entry, key)) for key in _NAMES if hasattr(entry, key))
    match = getattr(entry, "match", "exact")
    return name if match == "exact" else f"{match} {name}"


def _is_live(path: Path) -> bool:
    return any(
        len(live) <= len(path) and all(step in (_EACH, there) for step, there in zip(live, path, strict=False))
        for live in LIVE
    )


# Nodes compare fingerprints to detect configuration drift. A fingerprint has one digest for each part that should be
# the same on all nodes. It omits node-specific settings: names, addresses, files and `_NODE_SPECIFIC_LIMITS`.
#
# Secrets have a separate digest, keyed with all cluster secrets. It reveals a change, but an outsider cannot use it to
# test guesses. It is sent only to other nodes, and never shown.
#
# The first release lacks later keys and had other defaults. Its nodes get the digests that they would compute from the
# same file, so a rolling upgrade causes no warning. Later nodes get the current digests, which include a key that some
# of them don't know only if it is in use.

_BYTES: Final = 8  # per digest; it only distinguishes versions of a file, and need not resist attacks
_NODE_SPECIFIC_LIMITS: Final = frozenset(
    (
        "connections_max",
        "clients_queue_bytes_max",
        "detached_sessions_max",
        "detached_bytes_max",
        "descriptors_reserved",
        "link_queue_bytes_max",
        "link_ring_bytes_max",
        "link_handshakes_max",
        "standalone_event_bytes_max",  # has no effect in a cluster
        "busy_timeout_s",  # depends on the proxies in front of a node
    )
)


_WAITING: Final = ("call_wait_s", "calls_waiting_max", "calls_waiting_bytes_max")
# Keys added after the first release, by the name of their model class.
_LATER: Final[Mapping[str, frozenset[str]]] = {
    "Limits": frozenset(("authenticator_wait_s", "busy_timeout_s", "logins_waiting_max", "order_wait_s", *_WAITING)),
    "Realm": frozenset(("pattern_subscriptions", "procedures", "session_details")),
    "HistorySettings": frozenset(("age_s", "ordered", "topic_limit")),
    "Auth": frozenset(("reasons",)),
    "Anonymous": frozenset(("authid",)),
    "CookieAuth": frozenset(("login", "authmethod")),
}
# Keys from `_LATER` that are newer than the current digest format. They are omitted while they have their default.
_LATEST: Final[Mapping[str, frozenset[str]]] = {
    "Limits": frozenset(("authenticator_wait_s", "order_wait_s", *_WAITING)),
    "Realm": frozenset(("procedures", "session_details")),
    "HistorySettings": frozenset(("age_s", "ordered", "topic_limit")),
    "CookieAuth": frozenset(("authmethod",)),
}
# Changed defaults: key -> (current, first release). The current default was not a valid value in the first release.
_FORMERLY: Final[Mapping[str, tuple[str, str]]] = {
    "undeclared_features": ("tolerated", "refused"),
    "call_timeout_unit": ("library", "ms"),
}


def fingerprint(settings: Settings, *, first: bool = False) -> Mapping[str, str]:
    """Return a digest for each part of the configuration that should be the same on all nodes, by part name.

    With `first`, return the digests that a node of Wampha's first release would compute, for rolling upgrades. They
    never equal the current digests.
    """
    entries: list[Any] = [entry for listener in settings.listeners for entry in (listener, *listener.paths)]
    auths = [entry.auth for entry in entries if isinstance(getattr(entry, "auth", None), Auth)]
    limits = {
        name: value for name, value in _json_data(settings.limits, first).items() if name not in _NODE_SPECIFIC_LIMITS
    }
    secret = b"\0".join(settings.cluster.secrets) if settings.cluster else b""
    # Ignore listener addresses: different listeners may admit the same principals.
    texts = {
        "realms": _text(settings.realms, first) + _text(settings.realm_templates, first),
        "limits": _text(limits, first),
        "principals": "".join(sorted({_text(auth, first) for auth in auths})),
        SECRETS: "".join(sorted({_text(list(_secrets(auth, first)), first) for auth in auths})),
    }
    kind = "" if first else "now "
    return {part: _digest(kind + text, secret if part == SECRETS else b"") for part, text in texts.items()}


def _digest(text: str, key: bytes) -> str:
    hashed = hashlib.blake2b(digest_size=_BYTES, key=hashlib.sha256(key).digest() if key else b"")
    hashed.update(text.encode())
    return hashed.hexdigest()


def _text(value: Any, first: bool) -> str:
    return json.dumps(_json_data(value, first), sort_keys=True)


def _json_data(value: Any, first: bool) -> Any:
    """Convert settings to JSON data without secrets. Lists of sections become dicts, so their order is ignored."""
    if isinstance(value, BaseModel):
        plain = {each.step: _json_data(getattr(value, each.name), first) for each in _keys(value, first) if each.shown}
        return _with_old_defaults(plain) if first else plain
    if isinstance(value, tuple) and value and isinstance(value[0], BaseModel):
        return {step: _json_data(part, first) for step, part in parts(value).items()}
    if isinstance(value, dict):
        return {f"[{key}]": _json_data(part, first) for key, part in value.items()}
    return list(value) if isinstance(value, tuple) else value


def _with_old_defaults(section: dict[str, Any]) -> dict[str, Any]:
    return {
        key: _FORMERLY[key][1] if key in _FORMERLY and value == _FORMERLY[key][0] else value
        for key, value in section.items()
    }


_NOTHING: Final = object()


class _Key(NamedTuple):
    """A setting that nodes include in a digest to compare their configurations."""

    name: str
    step: str  # as written in the file
    shown: bool  # False for a secret
    omit_if: Any = _NOTHING  # the key is omitted if it has this value


def _keys(section: BaseModel, first: bool) -> Iterable[_Key]:
    """Return the settings of `section` that go into the digest with which nodes compare their configurations.

    With `first`, return those that Wampha's first release used, so that a comparison with such a node works.
    """
    keys = _keys_of(type(section), first)
    if keys.optional:
        return [each for each in keys.all if each.omit_if is _NOTHING or getattr(section, each.name) != each.omit_if]
    return keys.all


class _Keys(NamedTuple):
    all: Sequence[_Key]
    optional: bool  # True if some keys are omitted at their default


@cache
def _keys_of(section: type[BaseModel], first: bool) -> _Keys:
    table = _LATER if first else _LATEST
    later = {name for kind in section.__mro__ for name in table.get(kind.__name__, ())}
    keys = [
        _Key(name, field.alias or name, field.repr, field.default if name in later else _NOTHING)
        for name, field in section.model_fields.items()
        if not (first and name in later)
    ]
    return _Keys(keys, any(each.omit_if is not _NOTHING for each in keys))


def _secrets(value: Any, first: bool, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield (path, value) for each secret in nested settings, in a fixed order."""
    if isinstance(value, BaseModel):
        for each in _keys(value, first):
            part = getattr(value, each.name)
            if not each.shown:
                yield f"{path}.{each.name}", str(part)
            elif not isinstance(part, str):
                yield from _secrets(part, first, f"{path}.{each.name}")
    elif isinstance(value, dict):
        for key in sorted(value):
            yield from _secrets(value[key], first, f"{path}[{key}]")
