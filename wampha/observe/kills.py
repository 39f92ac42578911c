"""POST /kill?session=ID [&message=TEXT]: end a session of any node, for who may open the admin socket."""

from __future__ import annotations

import re
from typing import Final

from wampha.logger import Logger
from wampha.observe.http import HttpRequest, HttpResponse, Respond, Routes, text
from wampha.routing.ports import Clock, Ledger
from wampha.routing.sessions.session_registry import KILLED_REASON
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.state.session_updates import SESSION, Kill

_PATIENCE_S: Final = 8.0  # for the cluster to decide; who asks on a command line waits for ten
_BAD_REQUEST, _NOT_FOUND, _UNAVAILABLE = 400, 404, 503
_ID: Final = re.compile(r"[0-9]{1,16}")  # at most 2**53


class Kills:
    """Ends sessions through the log, as `wamp.session.kill` does."""

    _log = Logger(namespace="wampha.admin")

    def __init__(self, *, ledger: Ledger, session_updates: SessionUpdates, clock: Clock) -> None:
        self._ledger: Final = ledger
        self._session_updates: Final = session_updates
        self._clock: Final = clock

    def routes(self) -> Routes:
        """What can be asked."""
        return {"/kill": {"POST": self._kill}}

    def _kill(self, asked: HttpRequest, tell: Respond) -> None:
        given = asked.query.get("session", "")
        if not _ID.fullmatch(given):
            tell(text("session should be the number of a session.", _BAD_REQUEST))
            return
        session = int(given)
        realm = self._realm_of(session)
        gone = text(f"There is no session {session}.", _NOT_FOUND)
        if realm is None:
            tell(gone if self._ledger.serving() else _APART)
            return

        def told(met: tuple[int, ...] | None) -> None:
            timer.cancel()
            if met:
                self._log.info("session {session} in {realm} was killed by the operator", session=session, realm=realm)
            tell(_UNDECIDED if met is None else text(f"Session {session} has ended.") if met else gone)

        timer = self._clock.call_later(_PATIENCE_S, tell, _UNDECIDED)
        message = asked.query.get("message") or None
        self._session_updates.report_now(Kill(realm, SESSION, session, 0, KILLED_REASON, message), told)

    def _realm_of(self, session: int) -> str | None:
        table = self._ledger.tables.session_table
        live = next((realm for realm in table.realms() if table.get(realm, session) is not None), None)
        return live or next((lost.realm for lost in table.locks if lost.id == session), None)


_APART: Final[HttpResponse] = text(
    "This node does not know such a session, and has no contact with the cluster. `wampha status` says more.",
    _UNAVAILABLE,
)
_UNDECIDED: Final[HttpResponse] = text(
    "The cluster did not decide this in time; it may still come about. `wampha status` says what is wrong.",
    _UNAVAILABLE,
)
