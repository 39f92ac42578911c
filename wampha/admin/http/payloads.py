"""Converts a client's payload for a JSON response. The arguments become strings, so they cannot make it unreadable."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from wampha.limits import KIB
from wampha.messages.payload import Family, Payload, Untranscodable

PAYLOAD_SHOWN_MAX: Final = 64 * KIB  # for a larger payload, only the size is shown


def payload_json(payload: Payload) -> dict[str, Any]:
    """Return a payload's size, and `args` and `kwargs` as JSON strings, or a `note` that says why they are missing."""
    size = len(payload.data)
    if size > PAYLOAD_SHOWN_MAX:
        return {"bytes": size, "note": "The payload is too large to show."}
    try:
        data = payload.readable(takes_binary=False).data_in(Family.JSON)
        parts = msgspec.json.decode(b"[%b]" % data, type=list[msgspec.Raw])
    except (Untranscodable, ValueError, RecursionError) as error:
        return {"bytes": size, "note": f"The payload cannot be shown as JSON: {error}"}
    texts = (bytes(part).decode(errors="replace") for part in parts)
    return {"bytes": size, **dict(zip(("args", "kwargs"), texts, strict=False))}
