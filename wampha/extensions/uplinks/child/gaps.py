"""Report stored events that will never cross, to both sites (protocol rule 643)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from wampha.extensions.uplinks.child.marks import publish
from wampha.extensions.uplinks.child.status import Status
from wampha.names.uplinks import GAP
from wampha_client.relay import Publication, RelaySession, pack


class Gap(NamedTuple):
    """A loss. Programs read `cause` and `events`, and operators `message`."""

    cause: str
    message: str
    events: int | None = None  # the least number that are lost, if that is known

    async def report(self, status: Status, sessions: Iterable[RelaySession], prefix: str, route_name: str) -> None:
        """Report the gap to the node, and retain a notice at both sites. Raises WampError or Lost."""
        status.counts["gaps"] += 1
        status.report("gap", route_name, self.message)
        direction, pattern = route_name.split(" ", 1)
        payload = pack(direction=direction, pattern=pattern, cause=self.cause, message=self.message, count=self.events)
        for session in sessions:
            await publish(session, Publication(prefix + GAP, {"retain": True}, payload))


DROPPED: Final = "history_dropped"
SENDER_RESET: Final = Gap(
    "sender_reset",
    "the sending site may have lost events before they could cross, by a restore, a new disk or its history's limits",
)
RECEIVER_RESET: Final = Gap(
    "receiver_reset",
    "the receiving site has lost its mark, as after a restore or with a new disk. The events that had left are not "
    "sent again, so that no command runs twice",
)


def dropped(count: int = 0) -> Gap:
    """Return the gap of events that have left the sending site's history. `count` is 0 if their number is unknown."""
    remedy = "raise its `bytes_max`, `age_s` or `topic_limit`"
    if count:
        loss = f"the sending site's history has dropped at least {_events(count)} that had yet to cross"
        return Gap(DROPPED, f"{loss}. If no deletion or lost file is the cause, {remedy}", count)
    loss = "the sending site's history has dropped events that had yet to cross, or is new and cannot rule that out"
    return Gap(DROPPED, f"{loss}. If no deletion, lost file or change of its `uri` is the cause, {remedy}")


def refused(topic: str, reason: str) -> Gap:
    """Return the gap of one event that the receiving site has not taken."""
    return Gap("event_refused", f"has skipped a stored event of {topic}: {reason}", 1)


def expired(topic: str, count: int) -> Gap:
    """Return the gap of MQTT messages whose `message_expiry` has passed. `topic` is that of the first."""
    message = f"MQTT messages have expired before they could cross: {count}, first on {topic}"
    return Gap("request_expired", message, count)


def moved(count: int) -> Gap:
    """Return the gap of old events that a pattern skips after its move from `topics` to `stored`."""
    message = f"has skipped {_events(count)} from before its move to `stored`. Some may never have crossed"
    return Gap("pattern_changed", message)


def abandoned(count: int) -> Gap:
    """Return the gap of a pattern that was narrowed, or removed from `stored`, while events waited."""
    return Gap("pattern_changed", f"is no longer under `stored`, so {_events(count)} of it will not cross", count)


def _events(count: int) -> str:
    return "1 event" if count == 1 else f"{count} events"
