"""Convert a payload, and divide it into its serialized `args` and `kwargs`, so that they can enter another value."""

from __future__ import annotations

from collections.abc import Generator
from typing import Final

import msgspec

from wampha.messages.cbor_items import BREAK, BYTES, LIST, MAP, TAG, TEXT, argument
from wampha.messages.loading import replace_lone_surrogates
from wampha.messages.payload import Payload
from wampha.messages.values import CBOR, JSON, Family

STEP_HEADS: Final = 10_000  # of CBOR items; about 4 ms
_INDEFINITE: Final = 31  # in the low five bits of a head


def parts_in(payload: Payload, family: Family) -> Generator[None, None, list[msgspec.Raw]]:
    """Return args and kwargs, if present, as a subscriber with this format gets them. Yield between long steps.

    Raise Untranscodable if the format cannot hold a value.
    """
    converted = Payload(family, payload.count, payload.data_in(family))
    if not converted.count:
        return []
    if converted.count == 1:
        return [msgspec.Raw(converted.data)]
    if family is CBOR:
        end = yield from _end_of_first(converted.data)
        return [msgspec.Raw(converted.data[:end]), msgspec.Raw(converted.data[end:])]
    if family is JSON:  # msgspec rejects lone surrogates
        return msgspec.json.decode(replace_lone_surrogates(converted.as_list()), type=list[msgspec.Raw])
    return msgspec.msgpack.decode(converted.as_list(), type=list[msgspec.Raw])


def _end_of_first(data: bytes) -> Generator[None, None, int]:
    """Return the end of the first of some well-formed CBOR items. Unlike `cbor_items.skip`, this can pause."""
    at = 0
    heads = 0
    pending = 1  # items; inside an item of indefinite length, only those that its present element still lacks
    outer: list[int] = []  # the `pending` after each open item of indefinite length
    while pending or outer:
        heads += 1
        if not heads % STEP_HEADS:
            yield
        if data[at] == BREAK:
            at += 1
            pending = outer.pop()
            continue
        if pending:
            pending -= 1
        if data[at] & 31 == _INDEFINITE:
            at += 1
            outer.append(pending)
            pending = 0
            continue
        major = data[at] >> 5
        count, at = argument(data, at, major)
        if major in (BYTES, TEXT):
            at += count
        elif major == LIST:
            pending += count
        elif major == MAP:
            pending += 2 * count
        elif major == TAG:
            pending += 1
    return at
