"""Handle a HELLO with `resume-session`, for a session on this node, on another node, or on a dead node.

resumption.py   keeps this node's resumable sessions; `session_outbox.py` queues their messages
takeover.py     fetches a session from another node, where `handing_over.py` releases it
recovery.py     recovers the identity of a session whose node has died

A planned move (`clients/moves.py`) makes an ordinary session resumable for the time of one migration.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, Protocol

from wampha.messages.model import Options
from wampha.names.peer import ClientAddress
from wampha.routing.access.authentication import Authentication
from wampha.routing.access.cookies import KnownCookies
from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.access.resume_tokens import cookie_of, digest_of
from wampha.routing.access.revalidation import check_resume
from wampha.routing.ports import Client, Ports
from wampha.routing.queries.cluster_queries import ClusterQueries
from wampha.routing.realms.realm import Realm
from wampha.routing.realms.realms import Realms
from wampha.routing.resume.handing_over import HandOffs
from wampha.routing.resume.old_connections import OldConnections
from wampha.routing.resume.recovery import Recoveries, Recovery
from wampha.routing.resume.resumption import (
    RESUMED,
    MoveDeclined,
    ResumeServices,
    Resumption,
    Resumptions,
    is_planned_move,
    no_such_session,
)
from wampha.routing.resume.session_outbox import SessionOutbox
from wampha.routing.resume.takeover import Takeover, Takeovers
from wampha.routing.rpc import moving_calls
from wampha.routing.rpc.calls import Calls
from wampha.routing.rules.client_features import ClientFeatures
from wampha.routing.sessions.close_reasons import count_close
from wampha.routing.sessions.details_like_crossbar import connection_details
from wampha.routing.sessions.end_reasons import LOGGED_OUT, LOST, Ending
from wampha.routing.sessions.kill import SessionEnder, SessionKiller
from wampha.routing.sessions.migration_state import Remainder
from wampha.routing.sessions.session import Connection, Session, audit_fields
from wampha.routing.sessions.session_registry import Key, SessionRegistry, join_of
from wampha.state.commands import Incarnation
from wampha.state.session_updates import Modify

_INPUT_POLL_S: Final = 0.1  # between checks whether a replaced connection still has input
_REPLAY_POLL_S: Final = 0.01  # between checks whether a session has got the messages from its planned move


class Manager(SessionEnder, Protocol):
    """The methods of `SessionManager` that resuming needs."""

    def welcome_details(self, realm: Realm, session: Session, peer: ClientAddress) -> Options: ...

    def package_details(self, session: Session, client: Client) -> Options: ...


class ResumeCoordinator:
    """Detaches and resumes sessions, and coordinates their migration and recovery."""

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
        manager: Manager,
        cookies: KnownCookies,
        policy_reload: PolicyReload,
    ) -> None:
        """`sessions` and `connections` are the manager's own tables, which this class changes too."""
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._session_registry: Final = session_registry
        self._calls: Final = calls
        self._all_realms: Final = realms
        self._realms: Final = realms.by_name
        self._sessions: Final = sessions
        self._connections: Final = connections
        self._audit: Final = ports.audit
        self._manager: Final = manager
        self._cookies: Final = cookies
        self._counters: Final = ports.counters
        self._session_killer: Final = session_killer
        self._policy_reload: Final = policy_reload
        self._resumptions: Final = Resumptions(ports, coordinator=self, cookies=cookies)
        services = ResumeServices(
            self._resumptions, cluster_queries, session_registry.session_updates, authentication, cookies, self._realms
        )
        self._hand_offs: Final = HandOffs(ports, services, self, sessions=sessions)
        self._takeovers: Final = Takeovers(ports, services, self)
        self._recoveries: Final = Recoveries(ports, services, self)
        self.old_connections: Final = OldConnections(ports, cluster_queries)

    # ---- called by the session manager and the client handler

    def status(self) -> dict[str, int]:
        """Return the number of sessions that wait to be resumed, and the bytes queued for all resumable sessions."""
        return self._resumptions.status()

    def open(self, connection: Connection, realm: Realm) -> Resumption:
        """Create the state for a new resumable session. Pass it to `opened` once the `Session` exists."""
        assert realm.rules.resumption is not None, "the realm allows resumable sessions"
        return self._resumptions.open(connection, realm.rules.resumption, realm.rules.slow_clients)

    def opened(self, session: Session, resumption: Resumption) -> Options:
        """Register a new resumable session. Return the WELCOME.Details with its first token."""
        self._resumptions.begin(resumption, session)
        return self._resumptions.token(resumption, self._ledger.incarnation.name)

    def key_of(self, session: Session) -> Key:
        return self._resumptions.by_session[session].key

    def resume(self, hello: Any, connection: Connection) -> None:
        """Resume the session that HELLO names, with `connection` as its new one. Fetch it if it is on another node.

        Raises SessionRefused, or calls the connection's `resumed`, `refused` or `resume_later`, now or later.
        """
        session = self._sessions.get(hello.resume_session)
        realm = self._all_realms.find(hello.realm)
        if is_planned_move(hello):
            if session is not None and self._has_optional_token(session, hello.resume_token):
                raise MoveDeclined
            if session is not None or realm is None or not connection.listener_auth.resumes or self._ending(hello):
                self._counters.add("resumptions_refused")
                raise no_such_session()
            self._takeovers.begin(connection, hello, realm, moved_to=None)
            return
        if session is None and realm is not None and realm.rules.resumption is not None:
            if self._ending(hello) is not None:
                self._counters.add("resumptions_refused")
                raise no_such_session()
            moved_to = self._hand_offs.moved_to(hello.resume_session)
            if moved_to is None and self._recoveries.can_recover(hello, realm.rules.resumption):
                self._recoveries.begin(connection, hello, realm)
            else:
                self._takeovers.begin(connection, hello, realm, moved_to)
            return
        resumption, used = self._resumptions.opened_by(session, hello)
        assert session is not None, "a valid token belongs to a session"
        check_resume(session, connection)
        if self.finish_first(resumption):
            connection.resume_later(hello)
            return
        self.supersede(resumption)
        self._session_registry.came(session, join_of(session, connection.client.peer))
        session.features = ClientFeatures.of(hello.roles, undeclared=self._realms[session.realm].rules.undeclared)
        self._resume(session, resumption, used, connection)

    def flush(self, session: Session) -> None:
        """Send a resumable session's events of this event-loop iteration now, or queue them if it is disconnected."""
        if session.resumable:
            self._resumptions.by_session[session].session_outbox.flush()

    def proved(self, session: Session) -> None:
        """Invalidate the session's previous token, because its client has sent a message after resuming."""
        if session.resumable:
            self._resumptions.by_session[session].proved()

    def renewed(self, session: Session) -> None:
        """Give a resumable session's token the new expiry of its login, here and in the cluster."""
        if self._outlives_connection(session):
            resumption = self._resumptions.by_session[session]
            resumption.key = resumption.key.until(session.grant.expires_ms)
            self._session_registry.report_key(session, resumption.key)

    def lost(self, connection: Connection, session: Session, proved: bool, ending: Ending = LOST) -> None:
        """Keep a session whose connection has ended for resuming, or end it if too many sessions are detached.

        `proved` is True if the client is known to have its latest resume token. The previous token then becomes
        invalid.
        """
        resumption = self._resumptions.by_session[session]
        self._connections.pop(connection, None)
        if proved:
            resumption.proved()
        fields = {**audit_fields(session), **ending.audit_fields()}
        if resumption.is_planned or not self._resumptions.detach(resumption):
            self._manager.end_session(session, ending)
            return
        self._audit.record("detached", fields)
        count_close(self._counters.problems, session, ending)
        session.connection = None
        self._session_registry.detached(session)
        self._realms[session.realm].dealer.callees.presence.mark_away(session)

    def detached(self) -> list[Session]:
        return self._resumptions.detached()

    def may_move(self, session: Session | None) -> bool:
        """Return True if the session is resumable and another node is up to take it over."""
        return session is not None and self._outlives_connection(session) and len(self._ledger.tables.up) > 1

    def _outlives_connection(self, session: Session) -> bool:
        return session.resumable and not self._resumptions.by_session[session].is_planned

    def prepare_move(self, session: Session) -> None:
        """Stop sending new INVOCATIONs to a resumable session that a drain is about to disconnect.

        New calls go to other callees if there are any. Otherwise they wait until the session is resumed. If too many
        wait, the session gets them after all.
        """
        self._resumptions.by_session[session].session_outbox.postpone_invocations(after=session.invoked)
        self._realms[session.realm].dealer.callees.presence.mark_away(session)

    def cancel_move(self, session: Session) -> None:
        """Deliver INVOCATIONs to the session again, starting with those that `prepare_move` has postponed."""
        if session.resumable:
            self._resumptions.by_session[session].session_outbox.release_invocations()

    def unsent_invocations(self, session: Session) -> set[int]:
        """Return the request ids of a resumable session's INVOCATIONs that were not sent to its client yet."""
        return self._resumptions.by_session[session].session_outbox.unsent_invocations()

    def awaits_migrations(self) -> bool:
        """Return True if a drain should wait: resumable sessions are left, and another node could take them."""
        return len(self._ledger.tables.up) > 1 and bool(self._resumptions.by_session or self._hand_offs.under_way)

    def end(self, session: Session, ending: Ending) -> None:
        """End a session, with or without a connection. Do nothing if it has already ended."""
        if self._sessions.get(session.id) is not session:
            return
        if session.connection is not None:
            session.connection.dismiss(ending)
        else:
            self._manager.end_session(session, ending)

    def on_call_queued(self, session: Session) -> None:
        """Slow down the session's callers if too many INVOCATIONs wait for its next connection."""
        self._realms[session.realm].dealer.measure_connection(session)

    def ended(self, session: Session) -> None:
        self._resumptions.ended(session)
        self.old_connections.discard(session)

    def has_arrivals_from(self, peer: Incarnation) -> bool:
        """Return True if a session migrates here from `peer`, or has done so but is still listed there (rule 409)."""
        listed = self._ledger.tables.session_table.owned(peer)
        return self._takeovers.asks(peer) or not self._sessions.keys().isdisjoint(listed)

    def node_gone(self, peer: Incarnation) -> None:
        """Start the grace period in which clients can resume the resumable sessions of a dead node."""
        self._recoveries.node_gone(peer)
        self._hand_offs.node_gone(peer)

    def clear(self, ending: Ending) -> None:
        """Abort all migrations to and from this node, and end all sessions that wait here to be resumed."""
        self._takeovers.clear()
        self._hand_offs.clear()
        for session in self._resumptions.detached():
            self._manager.end_session(session, ending)

    # ---- planned moves

    def choose_arrivals(self, wants: Callable[[str, int], bool]) -> None:
        """Let `wants` admit optional moves. It gets the client's `url_host`, and the number of unfinished arrivals."""
        self._takeovers.wants = wants

    def _has_optional_token(self, session: Session, token: str) -> bool:
        resumption = self._resumptions.by_session.get(session)
        return resumption is not None and resumption.is_optional and resumption.opened_by(digest_of(token)) is not None

    def pause(
        self, connection: Connection, session: Session, send_token: Callable[[str], None], *, is_optional: bool
    ) -> SessionOutbox:
        """Issue the token for an ordinary session's move, and return the queue for all later messages (rule 402)."""
        realm = self._realms[session.realm]
        resumption = self._resumptions.open(connection, self._resumptions.planned_rules, realm.rules.slow_clients)
        resumption.is_optional = is_optional
        send_token(self.opened(session, resumption)["resume_token"])
        resumption.session_outbox.mute()
        self._set_client(session, resumption.session_outbox, resumable=True)
        connection.restrict(True)
        realm.dealer.callees.presence.mark_away(session)
        return resumption.session_outbox

    def unpause(self, connection: Connection, session: Session) -> None:
        """Undo `pause` for a session that is not migrating, and send it the queued messages."""
        resumption = self._resumptions.by_session[session]
        resumption.revoke_tokens()
        connection.restrict(False)
        self._realms[session.realm].dealer.callees.presence.mark_present(session)
        resumption.session_outbox.attach(connection.client)
        self._make_ordinary(resumption)

    def has_token(self, session: Session) -> bool:
        """Return True if another node can still take this paused session."""
        return self._resumptions.by_session[session].has_token

    def has_migrated(self, session: Session) -> bool:
        """Return True if the session has left for a node that is still alive."""
        return self._hand_offs.moved_to(session.id) is not None

    def is_handing_over(self, session: Session) -> bool:
        """Return True until the session's new node has finished or abandoned its migration."""
        return session.id in self._hand_offs

    def is_settling(self, session: Session) -> bool:
        """Return True if the session still has its old connection or queued messages from a planned move."""
        return session in self.old_connections or (session.resumable and not self._outlives_connection(session))

    def _make_ordinary(self, resumption: Resumption) -> None:
        """Remove the outbox of a session after its planned move, as soon as that is empty."""
        session = resumption.session
        if session.connection is None:
            return
        resumption.session_outbox.flush()
        if resumption.session_outbox.is_direct():
            self._resumptions.ended(session)
            self._set_client(session, session.connection.client, resumable=False)
        else:
            self._clock.call_later(_REPLAY_POLL_S, self._make_ordinary, resumption)

    def _set_client(self, session: Session, client: Client, *, resumable: bool) -> None:
        session.client = client
        session.resumable = resumable
        for local in self._realms[session.realm].registrations.of(session):
            local.derive_is_direct()

    def _leave_calls(self, resumption: Resumption, connection: Connection, last_sent: int) -> None:
        """Complete the queue of a session that has moved away, and let its running calls use the old connection."""
        session = resumption.session
        session_outbox = resumption.session_outbox
        session_outbox.send(Remainder.of(session, moving_calls.give_back_waiting(session, self._calls)))
        self._set_client(session, connection.client, resumable=False)
        for interrupt in session_outbox.unsent_interrupts():
            if interrupt.request <= last_sent:
                connection.client.send(interrupt)

    def _finish_move(self, takeover: Takeover, remainder: Remainder, used: Key) -> None:
        """Send WELCOME to a session that has moved here, and make it an ordinary one again."""
        resumption = takeover.resumption
        session = resumption.session
        resumption.revoke_tokens()
        remainder.restore(session)
        takeover.finish_revocations()
        self._session_registry.require_row(session)
        if remainder.joins_runs:
            takeover.realm.registrations.named_runs.enter(session)
        slots = [request for requests in takeover.old_slots.values() for request in requests]
        if slots or remainder.has_calls:
            self.old_connections.add(session, takeover.owner, slots)
        self._connect(session, takeover.connection)
        dropped = resumption.session_outbox.dropped - used.dropped
        move = {"repeat": remainder.repeat, "dropped": dropped}
        self._counters.add("moves_arrived")
        details = self._manager.package_details(session, takeover.connection.client)
        self._welcome(resumption, takeover.connection, {**details, "x_handover": move})
        self._make_ordinary(resumption)

    # ---- resuming and migrating

    def is_arriving(self, session: int) -> bool:
        return session in self._takeovers

    def _ending(self, hello: Any) -> Ending | None:
        """Return why a session from another node must not be resumed (a kill or a logout), or None."""
        logged_out = self._cookies.is_logged_out(cookie_of(hello.resume_token))
        return self._session_registry.killed(hello.resume_session) or (LOGGED_OUT if logged_out else None)

    def _admit_arrival(self, session: Session, hello: Any, connection: Connection) -> bool:
        """Link an arriving session to its cookie. If it was killed or logged out meanwhile, end it and return False."""
        self._cookies.on_migration(session, cookie_of(hello.resume_token))
        ending = self._ending(hello)
        if ending is not None:
            self._counters.add("resumptions_refused")
            connection.refused(no_such_session())
            self._session_killer.expel([(session, ending)])
        return ending is None

    def finish_first(self, resumption: Resumption) -> bool:
        """Return True if resuming must wait, because the session's old connection still has unhandled messages.

        Those messages may be waiting for a rate limit or for earlier requests. If this returns True, the router sends
        nothing more on the old connection, and closes it once they are handled.
        """
        previous = resumption.session.connection
        if previous is None or not (previous.client.has_input() or resumption.session.has_waiting_messages()):
            return False
        if resumption.session_outbox.mute():
            self._close_after_input(resumption, previous)
        return True

    def _close_after_input(self, resumption: Resumption, previous: Connection) -> None:
        if resumption.session.connection is not previous:
            return
        if previous.client.has_input() or resumption.session.has_waiting_messages():
            self._clock.call_later(_INPUT_POLL_S, self._close_after_input, resumption, previous)
        else:
            self.supersede(resumption)
            self.lost(previous, resumption.session, proved=False)

    def supersede(self, resumption: Resumption) -> None:
        """Close the session's old connection, if any, because its client resumes on a new one. The session stays."""
        previous = resumption.session.connection
        if previous is not None:
            self._connections.pop(previous, None)
            resumption.session.connection = None
            resumption.session_outbox.flush()
            previous.superseded(RESUMED, "The session was resumed by another connection.")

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
        self._connect(session, connection)
        own_name = self._ledger.incarnation.name
        resumed = self._resumptions.resume(resumption, used, own_name, lost=lost, node_lost=node_lost)
        self._session_registry.report_key(session, resumption.key)
        self._welcome(resumption, connection, resumed)

    def _connect(self, session: Session, connection: Connection) -> None:
        realm = self._realms[session.realm]
        session.connection = connection
        if session.departure is not None:  # an operator drained this node, and has ended the drain
            session.departure = None
            self.cancel_move(session)
            realm.restart_rate_limit(session)
        realm.dealer.callees.presence.mark_present(session)
        realm.subscriptions.resumed(session)
        self._cookies.on_resume(session, connection.client.cookie())
        if realm.rules.sessions_like_crossbar:
            headers = connection_details(connection.client.connection_details())
            self._session_registry.session_updates.report(Modify(realm.name, session.id, headers))

    def _welcome(self, resumption: Resumption, connection: Connection, resumed: Options) -> None:
        session = resumption.session
        realm = self._realms[session.realm]
        peer = connection.client.peer
        details = {**self._manager.welcome_details(realm, session, peer), **resumed}
        fields = {"session": session.id, "authid": session.authid, "authrole": session.authrole}
        self._audit.record("resumed", {"realm": realm.name, "peer": str(peer), **fields})
        if connection.resumed(session, details):
            resumption.session_outbox.attach(connection.client)
        else:  # the client left while its session was migrating
            self.lost(connection, session, proved=False)

    def on_migrated(self, takeover: Takeover, used: Key) -> None:
        """Make a migrated session a local one and resume it. If it was killed or logged out meanwhile, end it."""
        session = takeover.resumption.session
        connection = takeover.connection
        self._resumptions.begin(takeover.resumption, session)
        self._sessions[session.id] = session
        self._hand_offs.arrived(session.id)
        self._session_registry.came(session, join_of(session, connection.client.peer))
        if not self._admit_arrival(session, takeover.hello, connection):
            return
        if takeover.remainder is None:
            resume = partial(self._resume, session, takeover.resumption, used, connection, lost=takeover.lost)
        else:
            resume = partial(self._finish_move, takeover, takeover.remainder, used)
        hold = takeover.resumption.session_outbox.hold
        self._policy_reload.arrive(takeover.realm, session, resume, hold, is_planned=takeover.is_planned)

    def on_recovered(self, recovery: Recovery, resumption: Resumption, used: Key) -> None:
        """Open a dead node's session on this node and resume it.

        It keeps its id and identity, but has lost its subscriptions, registrations and queued messages.
        """
        session = resumption.session
        self._resumptions.begin(resumption, session)
        self._sessions[session.id] = session
        recovery.realm.enter(session)
        self._session_registry.revived(session)
        if self._admit_arrival(session, recovery.hello, recovery.connection):
            self._resume(session, resumption, used, recovery.connection, node_lost=True)

    def migrate_out(self, session: Session, last_sent: int) -> None:
        """Remove a session that moves to another node, and reroute its INVOCATIONs with ids above `last_sent`.

        Its other calls fail, unless a planned move has kept its connection.
        """
        resumption = self._resumptions.by_session[session]
        session.open = False
        del self._sessions[session.id]
        self._session_registry.migrated_out(session)
        self._cookies.on_leave(session)
        if session.connection is None:
            self._calls.caller_dismissed(session)
        self._realms[session.realm].migrate_out(session, sorted(resumption.session_outbox.unsent_invocations()))
        if session.connection is not None:
            self._leave_calls(resumption, session.connection, last_sent)
