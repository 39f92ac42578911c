"""Report stored events that will never cross, to both sites (protocol rule 643)."""

from __future__ import annotations

from typing import Final, NamedTuple

from wampha.extensions.uplinks.child.route import Route
from wampha.names.uplinks import GAP
from wampha_client.relay import Publication, pack


class Gap(NamedTuple):
    """A loss. Programs read `cause`, and operators `message`."""

    cause: str
    message: str

    def notice(self, route: Route) -> Publication:
        direction, pattern = route.name.split(" ", 1)
        payload = pack(direction=direction, pattern=pattern, cause=self.cause, message=self.message)
        return Publication(route.prefix + GAP, {"retain": True}, payload)


DROPPED: Final = Gap(
    "history_dropped",
    "the sending site's history has dropped events before they could cross. Raise its `limit`, `bytes_max` or `age_s`",
)
SENDER_RESET: Final = Gap(
    "sender_reset",
    "the sending site may have lost events before they could cross, by a restore, a new disk or its history's limits",
)
RECEIVER_RESET: Final = Gap(
    "receiver_reset",
    "the receiving site has lost its mark, as after a restore or with a new disk. The events that had left are not "
    "sent again, so that no command runs twice",
)


def refused(topic: str, reason: str) -> Gap:
    """Return the gap of one event that the receiving site can never take."""
    return Gap("event_refused", f"has skipped a stored event of {topic}: {reason}")


def expired(topic: str, count: int) -> Gap:
    """Return the gap of MQTT requests whose `message_expiry` has passed. `topic` is that of the first."""
    return Gap("request_expired", f"MQTT requests have expired before they could cross: {count}, first on {topic}")
