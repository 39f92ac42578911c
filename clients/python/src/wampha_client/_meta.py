"""Metadata: the custom options of a call or publication, which the router forwards as details."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

from wampha_client._json import encode_payload
from wampha_client._values import Encoder

_BYTES_MAX: Final = 16 << 10  # a node refuses a request whose options exceed `limits.options_bytes_max`
_DEPTH_MAX: Final = 16  # or `limits.nesting_depth_max`
_ROUTERS: Final = frozenset(("_acknowledge", "_retain", "_publication", "_key", "_delay_s"))


def meta_of(details: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metadata among the details of a call or event."""
    return {name: value for name, value in details.items() if _is_custom(name)} if details else {}


def options_of(meta: Mapping[str, Any], encoder: Encoder | None) -> dict[str, Any]:
    """Return a copy with only JSON's types. Raises TypeError or ValueError if the client cannot send the metadata."""
    for name in meta:
        if not _is_custom(name):
            raise ValueError(f"{name!r} is no name for `meta`. Use one that starts with _, and is not the router's.")
    options: dict[str, Any] = json.loads(encode_payload([dict(meta)], {}, encoder))[0]
    if (size := len(json.dumps(options))) > _BYTES_MAX:
        raise ValueError(f"`meta` has {size} bytes, and the limit is {_BYTES_MAX}. Pass large values as arguments.")
    if max(map(_depth, options.values())) > _DEPTH_MAX:
        raise ValueError(f"`meta` nests more than {_DEPTH_MAX} lists and dicts. Pass such values as arguments.")
    return options


def _depth(value: object) -> int:
    if isinstance(value, dict):
        value = list(value.values())
    return 1 + max(map(_depth, value), default=0) if isinstance(value, list) else 0


def _is_custom(name: object) -> bool:
    return isinstance(name, str) and name.startswith("_") and name not in _ROUTERS
