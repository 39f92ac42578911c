"""End many sessions and notify their clients, in batches that do not block the event loop."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final, Protocol

import attrs

from wampha.auth.cookie import LOGOUT
from wampha.routing.ports import Clock
from wampha.routing.sessions.end_reasons import Ending, Notify
from wampha.routing.sessions.session import Session

_NOTIFIED_MAX: Final = 500  # clients that are notified per event-loop iteration
_EXPELLED_MAX: Final = 1000  # sessions that end per event-loop iteration, about 30 ms


class SessionEnder(Protocol):
    """The `SessionManager` methods that `SessionKiller` needs: end a disconnected session, and invalidate a cookie."""

    def end_session(self, session: Session, ending: Ending) -> None: ...

    def log_out(self, session: Session) -> None: ...


@attrs.define(eq=False, repr=False)
class SessionKiller:
    _clock: Clock
    _manager: SessionEnder

    def expel(self, expelled: Sequence[tuple[Session, Ending]]) -> None:
        """End each session for the reason paired with it, and notify its client. Skip sessions that have ended.

        If the reason is `wamp.close.logout`, also invalidate the session's login cookie.
        """
        self._expel_some(deque(expelled))

    def notify(self, notifications: Iterable[Notify]) -> None:
        """Call these functions in order and in batches. Each sends a client its last messages."""
        self._notify_some(deque(notifications))

    def _expel_some(self, expelled: deque[tuple[Session, Ending]]) -> None:
        notifications = deque[Notify]()
        for _ in range(min(_EXPELLED_MAX, len(expelled))):
            session, ending = expelled.popleft()
            if ending.reason == LOGOUT:
                self._manager.log_out(session)
            if session.connection is not None:
                notifications.append(session.connection.expel(ending))
            elif session.open:  # detached
                self._manager.end_session(session, ending)
        self._notify_some(notifications)
        if expelled:
            self._clock.call_later(0, self._expel_some, expelled)

    def _notify_some(self, notifications: deque[Notify]) -> None:
        for _ in range(min(_NOTIFIED_MAX, len(notifications))):
            notifications.popleft()()
        if notifications:
            self._clock.call_later(0, self._notify_some, notifications)
