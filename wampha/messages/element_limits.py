"""Refuse a long message before it is decoded, if its elements would take too much time or memory.

The cost of a message follows its elements, and not its size. A list or map takes about three times as long as a number,
a key of a large map ten times, and a tag twenty times. So each of these has its own limit. `loading.py` counts the
non-string map keys.
"""

from __future__ import annotations

import sys
from typing import Final

from wampha.limits import Limits
from wampha.messages.cbor_items import indefinite_keys_exceed
from wampha.messages.validation import HEADS, Counts, count_of, exceeds, structure_exceeds
from wampha.messages.values import Family

CONTAINERS_MAX: Final = 1_000_000  # lists and maps; a third of `message_elements_max`, if that is more
KEYS_MAX: Final = 500_000  # in all maps; a sixth of `message_elements_max`, if that is more
_FEW_ELEMENTS: Final = 100  # counting so many is faster than one pass over a long binary value
_SEND_LESS: Final = "split it into several messages, or send the data as one binary value"


class ElementLimitExceeded(ValueError):
    """The message has too many elements of some kind. Nothing else about it has been checked."""


def maximum_counts(limits: Limits) -> Counts:
    """Return the number of elements of each kind that one message may have."""
    elements_max = limits.message_elements_max
    return Counts(
        elements=elements_max,
        containers=max(CONTAINERS_MAX, elements_max // 3),
        keys=max(KEYS_MAX, elements_max // 6),
        tags=limits.message_special_values_max or sys.maxsize,
    )


class ElementLimits:
    """The limits on the elements of one message. Each check raises ElementLimitExceeded, which says what to send."""

    def __init__(self, limits: Limits) -> None:
        elements_max = limits.message_elements_max
        self._max: Final = maximum_counts(limits)
        self.counted_bytes: Final = min(elements_max, self._max.containers, 2 * self._max.keys)  # less cannot exceed
        # A message up to this size needs no check. An IP address counts as ten tags, and has at least five bytes.
        self.short_bytes: Final = min(self.counted_bytes, self._max.tags // 2)

    def check_json(self, structure: bytes) -> None:
        """Check a JSON text whose strings were removed."""
        if len(structure) < self.counted_bytes:
            return
        if structure_exceeds(structure, self._max.elements):
            raise self._too_many_elements()
        if count_of(b"[", structure) + count_of(b"{", structure) > self._max.containers:
            raise self._too_many_containers()
        if count_of(b":", structure) > self._max.keys:
            raise self._too_many_keys()

    def check(self, family: Family, data: bytes) -> None:
        """Check a message in MessagePack or CBOR."""
        if self._is_surely_within(family, data):
            return
        counts = HEADS[family].count(data, self._max)
        if counts.elements > self._max.elements:
            raise self._too_many_elements()
        if counts.containers > self._max.containers:
            raise self._too_many_containers()
        if counts.keys > self._max.keys or self._has_too_many_indefinite_keys(data, counts):
            raise self._too_many_keys()
        if counts.tags > self._max.tags:
            raise ElementLimitExceeded(
                f"the message has more than {self._max.tags} dates, decimals and other tagged values "
                "(limits.message_special_values_max); send them as strings or numbers"
            )

    def _has_too_many_indefinite_keys(self, data: bytes, counts: Counts) -> bool:
        """Return True if CBOR maps of indefinite length exceed the limit. Only a second pass can count their keys."""
        may_exceed = counts.has_indefinite_map and counts.elements > 2 * self._max.keys
        return may_exceed and indefinite_keys_exceed(data, self._max.keys - counts.keys)

    def _is_surely_within(self, family: Family, data: bytes) -> bool:
        """Return True if a search for bytes can replace counting many elements, which takes as long as decoding."""
        if len(data) > self.counted_bytes or not exceeds(family, data, _FEW_ELEMENTS):
            return False
        return HEADS[family].tags_at_most(data) <= self._max.tags

    def _too_many_elements(self) -> ElementLimitExceeded:
        return ElementLimitExceeded(
            f"the message has more than {self._max.elements} lists, maps, keys and scalars "
            f"(limits.message_elements_max); {_SEND_LESS}"
        )

    def _too_many_containers(self) -> ElementLimitExceeded:
        return ElementLimitExceeded(
            f"the message has more than {self._max.containers} lists and maps "
            f"(a third of limits.message_elements_max); use fewer and longer lists, {_SEND_LESS}"
        )

    def _too_many_keys(self) -> ElementLimitExceeded:
        return ElementLimitExceeded(
            f"the message has more than {self._max.keys} map keys "
            f"(a sixth of limits.message_elements_max); use lists instead of maps, {_SEND_LESS}"
        )
