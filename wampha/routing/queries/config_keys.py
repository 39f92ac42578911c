"""Find the keys in which two nodes' configurations differ, from their digests (`config/key_digests.py`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

Digests = dict[str, bytes]  # a key such as `listeners.tls.crl` -> the digest of its values; never show a digest

_CLUSTER_SECRET: Final = "cluster.secret"


class KeyDigests(msgspec.Struct, frozen=True, array_like=True):
    """The digests of the settings that are in effect on one node."""

    general: Digests  # all sections but the following
    listeners: list[Digests]
    monitoring: Digests | None


def differing_keys(own: KeyDigests, other: KeyDigests) -> list[str]:
    """Return the differing keys in order. A node may lack all listeners, or the monitoring port, without differing."""
    if own.general.get(_CLUSTER_SECRET) != other.general.get(_CLUSTER_SECRET):  # all digests depend on it
        return [_CLUSTER_SECRET]
    keys = _differing(own.general, other.general)
    if own.listeners and other.listeners:
        keys |= _differing_in_listeners(own.listeners, other.listeners)
    if own.monitoring is not None and other.monitoring is not None:
        keys |= _differing(own.monitoring, other.monitoring)
    return sorted(keys)


def _differing_in_listeners(own: Sequence[Digests], other: Sequence[Digests]) -> set[str]:
    """Compare the most similar listeners with each other, because their addresses and their order may differ."""
    pairs = [
        (len(mine.items() ^ theirs.items()), own_index, other_index)
        for own_index, mine in enumerate(own)
        for other_index, theirs in enumerate(other)
    ]
    partners: dict[int, int] = {}  # index in `own` -> index in `other`
    keys = set() if len(own) == len(other) else {"listeners"}
    for _, own_index, other_index in sorted(pairs):
        if own_index not in partners and other_index not in partners.values():
            partners[own_index] = other_index
            keys |= _differing(own[own_index], other[other_index])
    return keys


def _differing(own: Digests, other: Digests) -> set[str]:
    """Return the differing keys. If only one node has an entry or a section, omit the keys inside it."""
    keys = {key for key, _ in own.items() ^ other.items()}
    sections = tuple(f"{key}." for key in keys)
    return {key for key in keys if not key.startswith(sections)}
