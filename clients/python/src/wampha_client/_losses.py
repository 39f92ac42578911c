"""Stop repeating work that ends the backends that run it."""

from __future__ import annotations

from typing import Final

from wampha_client._values import CANCELED, WampError

LOST_CALLEES_MAX: Final = 3


def lost_callees(error: BaseException) -> int:
    """Return how many callees have failed while they ran a call. It is 0 with `limit_repeats: false`."""
    if not isinstance(error, WampError) or error.uri != CANCELED:
        return 0
    count = error.kwargs.get("lost_callees")
    return count if type(count) is int else 0


def too_many_losses(procedure: str, count: int) -> WampError:
    text = (
        f"{count} callees were lost while they ran this call of {procedure}. "
        "Check if the call crashes its callees, or if a deployment ends them without a drain."
    )
    return WampError(CANCELED, text, kwargs={"outcome": "unknown", "lost_callees": count})
