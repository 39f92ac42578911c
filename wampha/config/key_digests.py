"""Hash each key of a configuration, so that nodes can name the keys in which they differ.

A key is a path in the schema, such as `realms.history.limit`. It has one digest for all realms, principals or other
entries. So the result stays small, and the status can show a key without revealing a user or a URL.

Keys at their default are omitted. All digests are keyed with the cluster's secrets, and only other nodes get them.
"""

from __future__ import annotations

import hashlib
import json
from collections import defaultdict
from collections.abc import Sequence
from functools import cache
from typing import Any, Final

from pydantic import BaseModel

from wampha.base.key_marks import Mark
from wampha.config.difference import parts
from wampha.config.schema import Settings
from wampha.routing.queries.config_keys import Digests, KeyDigests

_BYTES: Final = 8  # per digest
_to_json: Final = json.JSONEncoder(sort_keys=True, default=str).encode


def key_digests(settings: Settings) -> KeyDigests:
    """Return the digests of all keys that are not marked `PerNode`. The settings must have a `cluster` section."""
    assert settings.cluster is not None, "a standalone node compares nothing"
    secret = hashlib.sha256(b"\0".join(settings.cluster.secrets)).digest()
    cluster = settings.cluster.model_copy(update={"secret": secret.hex()})  # one secret equals a list of one
    general = settings.model_copy(update={"cluster": cluster, "listeners": (), "monitoring": None})
    return KeyDigests(
        general=_digests(general, "", secret),
        listeners=[_digests(each, "listeners.", secret) for each in settings.listeners],
        monitoring=_digests(settings.monitoring, "monitoring.", secret) if settings.monitoring else None,
    )


def _digests(section: BaseModel, prefix: str, secret: bytes) -> Digests:
    hashes = _Hashes(secret)
    hashes.add_section(section, prefix, "")
    return hashes.digests()


class _Hashes:
    """A running hash for each key. A value's `place` names the entries that contain it, as in `[realm1][guest]`."""

    def __init__(self, secret: bytes) -> None:
        self._hashes: Final[dict[str, hashlib.blake2b]] = defaultdict(  # key -> the hash of its places and values
            lambda: hashlib.blake2b(digest_size=_BYTES, key=secret)
        )

    def digests(self) -> Digests:
        return {key: each.digest() for key, each in self._hashes.items()}

    def add_section(self, section: BaseModel, prefix: str, place: str) -> None:
        for name, step, default in _compared_keys(type(section)):
            value = getattr(section, name)
            key = prefix + step
            if isinstance(value, BaseModel):
                if default is None:  # even an empty section turns a feature on
                    self._add(key, place, "")
                self.add_section(value, f"{key}.", place)
            elif _has_sections(value):
                self._add_entries(parts(value), key, place)
            elif value != default:
                self._add(key, place, _text(value))

    def _add_entries(self, entries: dict[str, BaseModel], key: str, place: str) -> None:
        for name in sorted(entries):
            self._add(key, place, name)
            self.add_section(entries[name], f"{key}.", place + name)

    def _add(self, key: str, place: str, text: str) -> None:
        self._hashes[key].update(f"{place!a}{text!a}".encode())


def _text(value: Any) -> str:
    try:
        return _to_json(value)
    except TypeError:  # free-form data can have keys of mixed types, which cannot be sorted
        return repr(value)


def _has_sections(value: Any) -> bool:
    if isinstance(value, dict):
        return isinstance(next(iter(value.values()), None), BaseModel)
    return isinstance(value, tuple) and bool(value) and isinstance(value[0], BaseModel)


@cache
def _compared_keys(section: type[BaseModel]) -> Sequence[tuple[str, str, Any]]:
    """Return the attribute, the name in the file, and the default of each key that nodes compare."""
    return [
        (name, field.alias or name, field.get_default(call_default_factory=True))
        for name, field in section.model_fields.items()
        if Mark.PER_NODE not in field.metadata
    ]
