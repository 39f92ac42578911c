"""Changed permissions: what a reload of the configuration means for sessions that are there.

A session ends if its realm or role is there no longer, or its principal is not as it was. One whose role may do
something else keeps its id, and loses what its role may not have any more, as if the meta API had taken it away; also
what it has asked for and not got yet, and the events and calls that are queued for it (`recall.py`).
All others notice nothing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final

from wampha.errors import AwaitingAuthorization, NotAuthorized, SessionRefused
from wampha.routing.access.authentication import Authentication
from wampha.routing.access.authorizer import Authorization
from wampha.routing.access.entitlement import Entitlement
from wampha.routing.access.permissions import Permissions, Rights
from wampha.routing.access.recall import recall
from wampha.routing.access.revalidation import GONE, NO_SUCH_PRINCIPAL, Revalidation
from wampha.routing.ports import Clock
from wampha.routing.realm import Realm
from wampha.routing.sessions.end_reasons import Ending, EndReason
from wampha.routing.sessions.kill import SessionKiller
from wampha.routing.sessions.session import Session

CLOSE_REALM: Final = "wamp.close.close_realm"
NO_SUCH_ROLE: Final = "wamp.error.no_such_role"
_LOOKED_AT_MAX: Final = 500  # subscriptions and registrations per reactor turn: some 10 ms if all are taken away
_EXAMINED_MAX: Final = 10_000  # queued messages after which further sessions wait for the next turn: some 40 ms
_ASKED_MAX: Final = 100  # of which authorizers are asked at once
_NOTHING: Final = Permissions(())
_KNOWN_MAX: Final = 10_000  # answers of permissions that are remembered while one looks; more empty the memory


class PolicyReload:
    """One per node."""

    def __init__(
        self,
        *,
        sessions: Mapping[int, Session],
        realms: Mapping[str, Realm],
        authentication: Authentication,
        revalidation: Revalidation,
        session_killer: SessionKiller,
        clock: Clock,
    ) -> None:
        """`sessions` are those of the node."""
        self._sessions: Final = sessions
        self._realms: Final = realms
        self._authentication: Final = authentication
        self._revalidation: Final = revalidation
        self._session_killer: Final = session_killer
        self._clock: Final = clock
        self._holdings: Final[deque[Iterator[Entitlement]]] = deque()  # that have not been looked at
        self._told: Final[deque[Entitlement]] = deque()  # that an authorizer was asked about, and has answered
        self._asked = 0  # that it has not answered
        self._looking = False  # in this turn or a later one
        self._recalls: Final[dict[Session, bool]] = {}  # sessions whose queues are unchecked -> lost a registration
        self._endings: Final[dict[Session, Ending]] = {}  # those among them that end afterwards
        self._recalling = False  # in a later turn
        self._known: Final[dict[tuple[Permissions, str, str, str], NotAuthorized | None]] = {}

    def revise(self, changed: Mapping[Realm, Collection[str]]) -> None:
        """The configuration has changed; these are the realms with their roles of which something else is said.

        No decision of an authorizer outlives this.
        """
        for session in self._sessions.values():
            if isinstance(session.permissions, Authorization):
                session.permissions.purge()
        for realm, roles in changed.items():
            for session in self._present(realm):
                if session.authrole in roles:
                    self._check_queues(session, self._judge(realm, session))
        listeners = self._revalidation.changed()
        for session in self._sessions.values() if listeners else ():
            if session.listener_auth in listeners and (end := self._judge_principal(session)) is not None:
                self._check_queues(session, end)
        for realm, roles in changed.items():
            if realm.open:
                self._holdings.append(_of_roles(realm.entitlements(), frozenset(roles)))
        self._start()

    def arrive(self, realm: Realm, session: Session, resume: Callable[[], None]) -> None:
        """Apply this node's configuration to a session from another node. `resume` sends WELCOME and the queue."""
        end = self._judge(realm, session) or self._judge_principal(session)
        recall(session, realm.dealer.callees, unregistered=False)
        resume()
        if end is not None:
            self._session_killer.expel([(session, end)])
        elif isinstance(session.permissions, Permissions):
            self._holdings.append(realm.entitlements(session))
            self._start()

    def ask_again(self, realm: Realm, sessions: Iterable[Session]) -> None:
        """Ask the authorizer about the sessions' subscriptions and registrations, and revoke those that it denies."""
        self._holdings.extend(realm.entitlements(session) for session in sessions)
        self._start()

    def _judge_principal(self, session: Session) -> Ending | None:
        """Return why the session must end if its principal has changed."""
        if self._revalidation.is_valid(session):
            return None
        session.permissions = _NOTHING
        return _ended(NO_SUCH_PRINCIPAL, GONE)

    def _present(self, realm: Realm) -> list[Session]:
        """Its sessions, but for those that are still on their way here."""
        return [session for session in realm.sessions if self._sessions.get(session.id) is session]

    def _judge(self, realm: Realm, session: Session) -> Ending | None:
        """Let the present permissions of its role be the session's; why it must end if there are none."""
        session.permissions = _NOTHING
        if not realm.open:
            return _ended(CLOSE_REALM, f"Realm {realm.name!r} is closed: the configuration has it no longer.")
        try:
            session.permissions = self._authentication.permissions(realm, session.id, session.grant, session.client)
        except SessionRefused as refused:
            return _ended(refused.reason, f"{refused} The configuration has changed.")
        return None

    # ---- what they have

    def _start(self) -> None:
        if not self._looking:
            self._look_at_some()
        elif not self._recalling:
            self._recall_some()

    def _look_at_some(self) -> None:
        self._looking = False
        for _ in range(_LOOKED_AT_MAX):
            if self._asked >= _ASKED_MAX and not self._told:
                break  # an answer goes on
            entitlement = self._told.popleft() if self._told else self._next()
            if entitlement is None:
                self._known.clear()
                break
            self._look(entitlement)
        else:
            self._looking = True
            self._clock.call_later(0, self._look_at_some)
        if not self._recalling:
            self._recall_some()

    def _next(self) -> Entitlement | None:
        while self._holdings:
            entitlement = next(self._holdings[0], None)
            if entitlement is not None:
                return entitlement
            self._holdings.popleft()
        return None

    def _look(self, entitlement: Entitlement) -> None:
        session = entitlement.session
        if not session.open or session in self._endings:
            return
        try:
            refused = self._refusal(entitlement)
        except AwaitingAuthorization as awaiting:
            self._asked += 1
            awaiting.awaited.then(lambda: self._answered(entitlement))
        else:
            if refused is not None:
                entitlement.take(refused)
                self._recalls[session] = entitlement.action == "register" or self._recalls.get(session, False)

    def _refusal(self, entitlement: Entitlement) -> NotAuthorized | None:
        """What its permissions say; of those of the configuration it is remembered. May raise AwaitingAuthorization."""
        permissions, action, match, uri = (
            entitlement.session.permissions,
            entitlement.action,
            entitlement.match,
            entitlement.uri,
        )
        if not isinstance(permissions, Permissions):
            return _refusal(permissions, action, match, uri)
        key = (permissions, action, match, uri)
        if key not in self._known:
            if len(self._known) >= _KNOWN_MAX:
                self._known.clear()
            self._known[key] = _refusal(permissions, action, match, uri)
        return self._known[key]

    def _answered(self, entitlement: Entitlement) -> None:
        self._asked -= 1
        self._told.append(entitlement)
        if not self._looking:
            self._looking = True
            self._clock.call_later(0, self._look_at_some)

    # ---- queued messages

    def _check_queues(self, session: Session, end: Ending | None) -> None:
        self._recalls.setdefault(session, False)
        if end is not None:
            self._endings.setdefault(session, end)

    def _recall_some(self) -> None:
        examined, ended = 0, []
        for session in list(self._recalls):
            if examined > _EXAMINED_MAX:
                break
            unregistered, end = self._recalls.pop(session), self._endings.pop(session, None)
            if session.open:
                callees = self._realms[session.realm].dealer.callees
                examined += recall(session, callees, unregistered=unregistered or end is not None)
                if end is not None:
                    ended.append((session, end))
        self._recalling = bool(self._recalls)
        if self._recalling:
            self._clock.call_later(0, self._recall_some)
        self._session_killer.expel(ended)


def _of_roles(holdings: Iterator[Entitlement], roles: Collection[str]) -> Iterator[Entitlement]:
    return (entitlement for entitlement in holdings if entitlement.session.authrole in roles)


def _refusal(permissions: Rights, action: str, match: str, uri: str) -> NotAuthorized | None:
    try:
        permissions.require_pattern(action, match, uri)
    except NotAuthorized as refused:
        return refused
    return None


def _ended(reason: str, sentence: str) -> Ending:
    return Ending(EndReason.EXPELLED, reason, sentence)
