"""Find this node's subscribers for which publishers must wait (protocol rule 611).

A *backend* serves calls, or asks for reliable delivery in its own protocol. Any other subscriber may be a viewer of a
live feed. A backend must also read fast (`rules/reading_credit.py`), so that none slows a publisher much.
"""

from __future__ import annotations

from typing import Final

from wampha.base.clock import Cancellable
from wampha.routing.ports import Ports
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rules.reading_credit import Reader
from wampha.routing.rules.slow_policy import QUEUE_STEPS
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.sessions.session import Session

_TRIAL_S: Final = 0.5  # the first credit, because a fast publisher fills a queue before its reader's speed shows
_RESUME_SHARE: Final = 0.75  # of a full queue
_CHECK_S: Final = 0.05


def _is_viewer(session: Session) -> bool:
    """Return True if the session only subscribes. Other protocols report no queue for their own viewers."""
    return not (session.registrations or session.features.is_protocol_client)


class Backends(Part):
    """The local subscribers that are behind. `AwayCallees` reports the backends with a full queue to all nodes."""

    def __init__(self, ports: Ports, away: AwayCallees) -> None:
        self._readers: Final[dict[Session, Reader]] = {}
        self._full: Final[dict[Session, tuple[int, ...]]] = {}  # backend that publishers wait for -> subscription ids
        self._away: Final = away
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._timer: Cancellable | None = None

    def measure(self, session: Session) -> None:
        """Decide if publishers must wait for a subscriber. Call this whenever its queue has grown by a step."""
        if not self._is_behind(session):
            self._readers.pop(session, None)
            self._set_full(session, is_full=False)
            return
        now = self._clock.now()
        read_bytes = session.client.read_bytes
        reader = self._readers.setdefault(session, Reader(read_bytes, now, _TRIAL_S))
        reader.update(read_bytes, now)
        if session in self._full:
            lacks_room = self.is_nearly_full(session)
        else:
            lacks_room = session.client.behind_bytes >= self._limits.client_queue_bytes_max
        self._set_full(session, is_full=lacks_room and reader.is_fast(now) and not _is_viewer(session))

    def is_nearly_full(self, session: Session) -> bool:
        """Return True if the session has so many unread events that publishers may be waiting for it."""
        return session.client.behind_bytes >= _RESUME_SHARE * self._limits.client_queue_bytes_max

    def _is_behind(self, session: Session) -> bool:
        return session.client.behind_bytes >= self._limits.client_queue_bytes_max // QUEUE_STEPS

    def _set_full(self, session: Session, *, is_full: bool) -> None:
        subscriptions = tuple(session.subscriptions) if is_full else ()
        if subscriptions != self._full.pop(session, ()):
            self._away.set_full_subscriptions(session, subscriptions)
        if subscriptions:
            self._full[session] = subscriptions
        if subscriptions and self._timer is None:
            self._timer = self._clock.call_later(_CHECK_S, self._measure_full)

    def _measure_full(self) -> None:
        self._timer = None
        for session in list(self._full):
            self.measure(session)

    def ticked(self) -> None:
        """Forget the subscribers that have caught up or left."""
        for session in [each for each in self._readers if not self._is_behind(each)]:
            self.measure(session)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
