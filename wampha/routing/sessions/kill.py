"""End many sessions and notify their clients, in slices (protocol rule 211).

Ending thousands of sessions in one event-loop iteration could cost the node its lease. So one step ends about
`_STEP_SESSIONS`, and fewer if they have many subscriptions and registrations. The others stay open until their turn.

All these ends share one lane of the scheduler (`runtime/work.py`), so other parts can wait until they are finished.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol

import attrs

from wampha.auth.cookie import LOGOUT
from wampha.routing.runtime.work import ENDS, Work, in_steps
from wampha.routing.sessions.end_reasons import Ending, Notify
from wampha.routing.sessions.session import Connection, Session

_STEP_SESSIONS: Final = 200  # so many end at once, in about 6 ms
_ROWS_PER_SESSION: Final = 25  # subscriptions and registrations that count as one more session


class SessionEnder(Protocol):
    """The `SessionManager` methods that `SessionKiller` needs: end a disconnected session, and invalidate a cookie."""

    def end_session(self, session: Session, ending: Ending) -> None: ...

    def log_out(self, session: Session) -> None: ...


@attrs.define(eq=False, repr=False)
class SessionKiller:
    _work: Work
    _manager: SessionEnder

    def expel(self, expelled: Sequence[tuple[Session, Ending]]) -> None:
        """End each session for the reason paired with it, and notify its client. Skip sessions that have ended.

        If the reason is `wamp.close.logout`, also invalidate the session's login cookie.
        """
        left = deque(expelled)  # a list would free all the sessions in the last step
        self._work.begin(ENDS, in_steps((left.popleft() for _ in range(len(left))), self._end, _STEP_SESSIONS))

    def notify(self, notifications: Sequence[Notify]) -> None:
        """Call these functions in order. Each sends a client its last messages."""
        self._work.begin(ENDS, in_steps(notifications, lambda notify: notify(), _STEP_SESSIONS))

    def dismiss(self, connections: Sequence[Connection], ending: Ending) -> None:
        """End the session or login of each connection, and notify its client."""

        def dismiss(connection: Connection) -> int:
            weight = weight_of(connection.session)
            connection.dismiss(ending)
            return weight

        self._work.begin(ENDS, in_steps(connections, dismiss, _STEP_SESSIONS))

    def _end(self, expelled: tuple[Session, Ending]) -> int:
        session, ending = expelled
        weight = weight_of(session)
        if ending.reason == LOGOUT:
            self._manager.log_out(session)
        if session.connection is not None:
            session.connection.dismiss(ending)
        elif session.open:  # detached
            self._manager.end_session(session, ending)
        return weight


def weight_of(session: Session | None) -> int:
    """Return how many further sessions could end in the time that this one's rows take."""
    return 0 if session is None else (len(session.subscriptions) + len(session.registrations)) // _ROWS_PER_SESSION
