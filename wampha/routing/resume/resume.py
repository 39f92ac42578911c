"""HELLO with `resume-session`: the session is here, at another node, or its node is dead.

    resumption.py   who may, until when; what waits meanwhile is in `session_outbox.py`
    takeover.py      fetches a session from its home, which gives it away (`handing_over.py`)
    recovery.py      lets a session go on of which only the identity is left

All of it ends here: a session goes on with another connection, and its client gets WELCOME.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from wampha.messages.model import Options
from wampha.routing.access.authentication import Authentication
from wampha.routing.access.cookies import KnownCookies
from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.access.revalidation import check_resume
from wampha.routing.cluster_queries import ClusterQueries
from wampha.routing.ports import Ports
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.resume.handing_over import FlushBarrier, HandOffs
from wampha.routing.resume.recovery import Recoveries, Recovery
from wampha.routing.resume.resumption import RESUMED, Key, Resumption, Resumptions, no_such_session
from wampha.routing.resume.takeover import Takeover, Takeovers
from wampha.routing.resume.tokens import cookie_of
from wampha.routing.rpc.calls import Calls
from wampha.routing.sessions.client_features import ClientFeatures
from wampha.routing.sessions.details_like_crossbar import connection_details
from wampha.routing.sessions.ends import LOGGED_OUT, LOST, Ending
from wampha.routing.sessions.kill import SessionKiller
from wampha.routing.sessions.session import Connection, Session, audit_fields
from wampha.routing.sessions.session_registry import SessionRegistry, join_of
from wampha.state.commands import Owner
from wampha.state.session_updates import Modify


class Resumes:
    """The sessions of one node that outlive their connection, and those that come to it for their client's sake."""

    def __init__(
        self,
        ports: Ports,
        *,
        cluster_queries: ClusterQueries,
        session_registry: SessionRegistry,
        calls: Calls,
        realms: Realms,
        sessions: dict[int, Session],
        connections: dict[Connection, None],
        authentication: Authentication,
        session_killer: SessionKiller,
        welcome: Callable[[Realm, Session, str], Options],
        over: Callable[[Session, Ending], None],
        cookies: KnownCookies,
        policy_reload: PolicyReload,
    ) -> None:
        """`sessions` and `connections` are the router's; `welcome` makes WELCOME.Details, `over` ends a session."""
        self._ledger: Final = ports.ledger
        self._session_registry: Final = session_registry
        self._calls: Final = calls
        self._all_realms: Final = realms
        self._realms: Final = realms.by_name
        self._sessions: Final = sessions
        self._connections: Final = connections
        self._audit: Final = ports.audit
        self._welcome: Final = welcome
        self._over: Final = over
        self._cookies: Final = cookies
        self._counters: Final = ports.counters
        self._session_killer: Final = session_killer
        self._policy_reload: Final = policy_reload
        self._resumptions: Final = Resumptions(ports, end=self.end, cookie=cookies.digest)
        flush_barrier = FlushBarrier(ledger=ports.ledger, cluster_queries=cluster_queries, clock=ports.clock)
        self._hand_offs: Final = HandOffs(
            ports,
            cluster_queries=cluster_queries,
            flush_barrier=flush_barrier,
            sessions=sessions,
            realms=realms.by_name,
            resumptions=self._resumptions,
            arriving=lambda session: session in self._takeovers,
            supersede=self._supersede,
            cut=self._part,
            end=self.end,
            session_updates=session_registry.session_updates,
        )
        self._takeovers: Final = Takeovers(
            ports,
            cluster_queries=cluster_queries,
            flush_barrier=flush_barrier,
            resumptions=self._resumptions,
            decide_timeout_s=ports.limits.decide_timeout_s,
            authentication=authentication,
            landed=self._landed,
        )
        self._recoveries: Final = Recoveries(
            ports,
            session_updates=session_registry.session_updates,
            resumptions=self._resumptions,
            authentication=authentication,
            cookies=cookies,
            realms=realms.by_name,
            revived=self._revived,
        )

    # ---- what the router asks

    def status(self) -> dict[str, int]:
        """How many sessions have no connection, and the bytes that wait to be sent when they come back."""
        return self._resumptions.status()

    def open(self, connection: Connection, realm: Realm) -> Resumption:
        """For a session that is about to open, and is to outlive its connection: what belongs to it."""
        assert realm.resumption is not None, "the realm has such sessions"
        return self._resumptions.open(connection, realm.resumption, realm.slow_clients)

    def opened(self, session: Session, resumption: Resumption) -> Options:
        """WELCOME.Details that are added for a session that can be resumed."""
        self._resumptions.begin(resumption, session)
        return self._resumptions.token(resumption, self._ledger.owner.name)

    def key_of(self, session: Session) -> Key:
        """What opens a session that can be resumed."""
        return self._resumptions.by_session[session].key

    def resume(self, hello: Any, connection: Connection) -> None:
        """Let a session go on with another connection; the conversation is told, now or later, what came of it.

        A session of another node comes to this one first. Raises SessionRefused if nothing can come of it.
        """
        session, realm = self._sessions.get(hello.resume_session), self._all_realms.find(hello.realm)
        if session is None and realm is not None and realm.resumption is not None:
            if self._ending(hello) is not None:
                self._counters.add("resumptions_refused")
                raise no_such_session()
            moved_to = self._hand_offs.moved_to(hello.resume_session)
            if moved_to is None and self._recoveries.can(hello, realm.resumption):
                self._recoveries.begin(connection, hello, realm)
            else:
                self._takeovers.begin(connection, hello, realm, moved_to)
            return
        resumption, used = self._resumptions.opened_by(session, hello)
        assert session is not None, "what is opened is there"
        check_resume(session, connection.listener_auth)
        self._supersede(resumption)
        self._session_registry.came(session, join_of(session, connection.client.describe()))
        session.features = ClientFeatures.of(hello.roles, undeclared=self._realms[session.realm].undeclared)
        self._resume(session, resumption, used, connection)

    def flush(self, session: Session) -> None:
        """Send what was delivered to the session in this turn."""
        if session.resumable:
            self._resumptions.by_session[session].session_outbox.flush()

    def proved(self, session: Session) -> None:
        """The client of a session that was resumed has shown that it knows."""
        self._resumptions.by_session[session].proved()

    def lost(self, connection: Connection, session: Session, proved: bool, ending: Ending = LOST) -> None:
        """The connection of a session that can be resumed is lost; `proved`: the client had got WELCOME."""
        resumption = self._resumptions.by_session[session]
        self._connections.pop(connection, None)
        if proved:
            resumption.proved()
        fields = {**audit_fields(session), **ending.told()}
        if not self._resumptions.detach(resumption):
            self._over(session, ending)
            return
        self._audit.record("detached", fields)
        session.connection = None
        self._session_registry.detached(session)

    def may_move(self, session: Session | None) -> bool:
        """Whether the session may go on at another node."""
        return session is not None and session.resumable and len(self._ledger.tables.up) > 1

    def lingers(self) -> bool:
        """Whether sessions wait that may be fetched by other nodes, or are being fetched."""
        return len(self._ledger.tables.up) > 1 and bool(self._resumptions.detached() or self._hand_offs.under_way)

    def end(self, session: Session, ending: Ending) -> None:
        """End a session for good, whether it has a connection or not; harmless if it has ended."""
        if self._sessions.get(session.id) is not session:
            return
        if session.connection is not None:
            session.connection.dismiss(ending)
        else:
            self._over(session, ending)

    def ended(self, session: Session) -> None:
        """A session is over."""
        self._resumptions.ended(session)

    def node_gone(self, owner: Owner) -> None:
        """An incarnation is dead."""
        self._recoveries.node_gone(owner)

    def clear(self, ending: Ending) -> None:
        """End every session that has no connection, those included that are on their way from or to another node."""
        self._takeovers.clear()
        self._hand_offs.clear()
        for session in self._resumptions.detached():
            self._over(session, ending)

    # ---- a session goes on

    def _ending(self, hello: Any) -> Ending | None:
        """Return why the session of another node must not continue here: it was killed, or its user logged out."""
        logged_out = self._cookies.is_logged_out(cookie_of(hello.resume_token))
        return self._session_registry.killed(hello.resume_session) or (LOGGED_OUT if logged_out else None)

    def _stays(self, session: Session, hello: Any, connection: Connection) -> bool:
        """Link an arriving session to its cookie. End it and return False if it was expelled on its way."""
        self._cookies.arrived(session, cookie_of(hello.resume_token))
        ending = self._ending(hello)
        if ending is not None:
            self._counters.add("resumptions_refused")
            connection.refused(no_such_session())
            self._session_killer.expel([(session, ending)])
        return ending is None

    def _supersede(self, resumption: Resumption) -> None:
        """Close the session's connection, if it has one: the client knows better that it is dead."""
        before = resumption.session.connection
        if before is not None:
            self._connections.pop(before, None)
            resumption.session.connection = None
            resumption.session_outbox.flush()
            before.superseded(RESUMED, "The session was resumed by another connection.")

    def _resume(
        self,
        session: Session,
        resumption: Resumption,
        used: Key,
        connection: Connection,
        *,
        lost: Sequence[int] = (),
        node_lost: bool = False,
    ) -> None:
        realm = self._realms[session.realm]
        session.connection = connection
        self._cookies.came_back(session, connection.client.cookie())
        if realm.rules.sessions_like_crossbar:
            headers = connection_details(connection.client.connection_details())
            self._session_registry.session_updates.report(Modify(realm.name, session.id, headers))
        owner = self._ledger.owner.name
        resumed = self._resumptions.resume(resumption, used, connection, owner, lost=lost, node_lost=node_lost)
        self._session_registry.locked(session, resumption.key)
        peer = connection.client.describe()
        details = {**self._welcome(realm, session, peer), **resumed}
        fields = {"session": session.id, "authid": session.authid, "authrole": session.authrole}
        self._audit.record("resumed", {"realm": realm.name, "peer": peer, **fields})
        if connection.resumed(session, details):
            resumption.session_outbox.attach(connection.client)
        else:  # it has gone while the session came
            self.lost(connection, session, proved=False)

    def _landed(self, takeover: Takeover, used: Key) -> None:
        """A session has come from another node."""
        session, connection = takeover.resumption.session, takeover.connection
        self._resumptions.begin(takeover.resumption, session)
        self._sessions[session.id] = session
        self._hand_offs.arrived(session.id)
        self._session_registry.came(session, join_of(session, connection.client.describe()))
        if not self._stays(session, takeover.hello, connection):
            return
        resume = partial(self._resume, session, takeover.resumption, used, connection, lost=takeover.lost)
        self._policy_reload.arrive(takeover.realm, session, resume)

    def _revived(self, recovery: Recovery, resumption: Resumption, used: Key) -> None:
        """A session of a dead node goes on here, and has nothing but its identity."""
        session = resumption.session
        self._resumptions.begin(resumption, session)
        self._sessions[session.id] = session
        recovery.realm.enter(session)
        self._session_registry.revived(session)
        if self._stays(session, recovery.hello, recovery.connection):
            self._resume(session, resumption, used, recovery.connection, node_lost=True)

    def _part(self, session: Session) -> None:
        """A session goes on at another node."""
        session.open = False
        del self._sessions[session.id]
        self._session_registry.parted(session)
        self._cookies.left(session)
        self._calls.caller_dismissed(session)
        unsent = self._resumptions.by_session[session].session_outbox.unsent_invocations()
        self._realms[session.realm].migrate_out(session, sorted(unsent))
