"""Sessions of the router itself, without a client: they call users' procedures, e.g. an authenticator."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from typing import Any, Final

from wampha.auth.principals import ROUTER_AUTHID
from wampha.auth.steps import CallProcedure, Grant, ProcedureResult
from wampha.errors import Unavailable, WampError
from wampha.messages.model import Call, Error
from wampha.messages.payload import Payload, Untranscodable
from wampha.names.uri import Ids
from wampha.routing.access.permissions import ACTIONS, Permission, Permissions
from wampha.routing.access.unconnected import Unconnected
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.rpc.calls import Calls
from wampha.routing.sessions.session import Session

_EVERYTHING: Final = Permissions([Permission(uri="", match="prefix", allow=frozenset(ACTIONS))])
_GRANT: Final = Grant(ROUTER_AUTHID, "trusted", "internal", "internal")  # the role as Crossbar calls it


class InternalSession(Unconnected):
    """Calls procedures of one realm, on whatever node they are; `routing.ports.Client` of its own session."""

    def __init__(self, realm: Realm, session_id: int) -> None:
        """`session_id`: what callees see as the caller."""
        self._realm: Final = realm
        self._requests: Final = itertools.count(1)
        self._waiting: Final[dict[int, Callable[[ProcedureResult], None]]] = {}  # CALL.Request -> whom to tell
        self.session: Final = Session(
            session_id=session_id, realm=realm.name, grant=_GRANT, permissions=_EVERYTHING, client=self
        )

    def call(
        self, procedure: str, args: Sequence[Any], timeout_s: float, told: Callable[[ProcedureResult], None]
    ) -> None:
        """Call a procedure; `told` is called once, with its first result or the URI of an error, perhaps at once.

        It is called within `timeout_s`, whatever becomes of the callee and its node.
        """
        request = next(self._requests)
        self._waiting[request] = told
        # Who calls is told unasked, as by Crossbar: procedures that are for the router alone refuse all others.
        options = {"timeout": max(1, round(timeout_s / self._realm.timeout_unit_s)), "disclose_me": True}
        try:
            self._realm.dealer.call(self.session, Call(request, options, procedure, Payload.of(args)))
        except WampError as error:
            self._tell(request, ProcedureResult(error=error.uri))

    @property
    def waits(self) -> bool:
        """Whether an answer is awaited."""
        return bool(self._waiting)

    # ---- the client of the session

    def send(self, message: Any) -> None:
        """A RESULT or an ERROR has come for one of the calls."""
        if isinstance(message, Error):
            self._tell(message.request, ProcedureResult(error=message.error, text=_text(message.payload)))
            return
        try:
            args = message.payload.args()
        except Untranscodable:
            self._tell(message.request, ProcedureResult(error=Unavailable.uri))
        else:
            self._tell(message.request, ProcedureResult(value=args[0] if args else None))

    def _tell(self, request: int, asked: ProcedureResult) -> None:
        told = self._waiting.pop(request, None)
        if told is not None:
            told(asked)


def _text(payload: Payload) -> str | None:
    """The first argument of an error, as text."""
    try:
        args = payload.args()
    except Untranscodable:
        return None
    return None if not args or args[0] is None else str(args[0])


class InternalSessions:
    """Those of all realms, each made when it is first needed."""

    def __init__(self, *, realms: Realms, ids: Ids, calls: Calls, timeout_s: float) -> None:
        self._realms: Final = realms
        self._ids: Final = ids
        self._calls: Final = calls
        self._timeout_s: Final = timeout_s
        self._by_realm: Final[dict[str, InternalSession]] = {}

    def ask(self, ask: CallProcedure, told: Callable[[ProcedureResult], None]) -> None:
        """Call the procedure; `told` is called once, within the time, perhaps before this returns."""
        realm = self._realms.find(ask.realm)
        if realm is None:
            told(ProcedureResult(error="wamp.error.no_such_realm"))
            return
        internal_session = self._by_realm.get(ask.realm)
        if internal_session is None:
            internal_session = self._by_realm[ask.realm] = InternalSession(realm, self._ids.session())
        internal_session.call(ask.procedure, ask.args, self._timeout_s, told)

    def waits(self, realm: str) -> bool:
        """Whether an answer is awaited in the realm of this name."""
        internal_session = self._by_realm.get(realm)
        return internal_session is not None and internal_session.waits

    def forget(self, realm: str) -> None:
        """The realm is there no longer: errors answer what was asked there."""
        internal_session = self._by_realm.pop(realm, None)
        if internal_session is not None:
            self._calls.caller_dismissed(internal_session.session)
            internal_session.session.open = False

    def reset(self) -> None:
        """This node's incarnation has ended: errors answer what was asked, and new sessions ask what follows."""
        for realm in list(self._by_realm):
            self.forget(realm)
