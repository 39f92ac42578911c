"""Recover the sessions of dead nodes: a client with a valid token gets its session id and identity back.

The rest of the session's state died with its node. The cluster keeps the identity and the token's hash
(`state/session_table.py`). The log decides which node gets the session, so it is never on two nodes
(docs/reference/wamp-extensions.md#resumable-sessions).

Killing such a session leaves its record in the table. The node that proposed the kill then removes them
(`session_registry.discarding`).
"""

from __future__ import annotations

import hmac
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from wampha.auth.cookie import LOGOUT
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, PortableGrant
from wampha.errors import SessionRefused, SessionUnavailable, Unavailable
from wampha.routing.access.resume_tokens import cookie_of, digest_of
from wampha.routing.access.revalidation import readmit
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.resume.resumption import ResumeServices, Resumption, no_such_session
from wampha.routing.rules.client_features import ClientFeatures
from wampha.routing.rules.permissions import Rights
from wampha.routing.rules.realm_rules import ResumptionRules
from wampha.routing.sessions.session import Connection, Session
from wampha.routing.sessions.session_registry import Key, discarding, transport_of
from wampha.routing.sessions.session_updates import OnMatched
from wampha.state.changes import SessionsMatched
from wampha.state.commands import Incarnation
from wampha.state.session_table import LostSession
from wampha.state.session_updates import End, Revive
from wampha.state.tables import DEAD_MAX


class Recovery(NamedTuple):
    """A client's request to resume a session of a dead node."""

    connection: Connection
    hello: Any
    realm: Realm
    lost: LostSession


class Coordinator(Protocol):
    def on_recovered(self, recovery: Recovery, resumption: Resumption, used: Key) -> None: ...


class Recoveries:
    """Handles requests to resume, on this node, the sessions of dead nodes."""

    def __init__(self, ports: Ports, services: ResumeServices, coordinator: Coordinator) -> None:
        self._ledger: Final = ports.ledger
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._session_updates: Final = services.session_updates
        self._resumptions: Final = services.resumptions
        self._authentication: Final = services.authentication
        self._cookies: Final = services.cookies
        self._realms: Final = services.realms
        self._coordinator: Final = coordinator
        self._deaths: Final[dict[Incarnation, float]] = {}  # dead incarnation -> the start of its grace period
        services.session_updates.kill_lost = self._kill

    def node_gone(self, peer: Incarnation) -> None:
        """Start the grace period in which a dead node's sessions can be resumed, unless it has started already."""
        if peer not in self._deaths and len(self._deaths) >= DEAD_MAX:
            del self._deaths[next(iter(self._deaths))]
        self._deaths.setdefault(peer, self._clock.now() + self._ledger.grace_delay_s())

    def can_recover(self, hello: Any, rules: ResumptionRules) -> bool:
        """Return True if HELLO has the valid resume token of a session whose node has died.

        The grace period must still run, and the session's login cookie must not be logged out.
        """
        lost = self._ledger.tables.session_table.locks.lost(hello.realm, hello.resume_session)
        if lost is None or not hmac.compare_digest(lost.digest, digest_of(hello.resume_token)):
            return False
        # The record of a logout expires with its cookie, so an unknown cookie may have been logged out.
        cookie = cookie_of(hello.resume_token)
        return self._in_time(lost, rules) and not (cookie and self._cookies.is_logged_out(cookie, if_unknown=True))

    def _in_time(self, lost: LostSession, rules: ResumptionRules) -> bool:
        self.node_gone(lost.owner)  # needed if this node learned of the death from a snapshot
        return self._clock.now() - self._deaths[lost.owner] <= rules.grace_s

    def begin(self, connection: Connection, hello: Any, realm: Realm) -> None:
        """Ask the cluster to assign a dead node's session to this node. Then resume it, or refuse the client.

        Raises SessionRefused at once if this listener or realm does not accept the session's login.
        """
        lost = self._ledger.tables.session_table.locks.lost(hello.realm, hello.resume_session)
        assert lost is not None, "`can_recover` has just found the record"
        recovery = Recovery(connection, hello, realm, lost)
        self._admit(recovery)  # before the record is used up: another node or path may admit the session
        transport = transport_of(connection.client.peer)
        names = (lost.authid, lost.authrole, lost.authmethod, lost.authprovider)
        revive = Revive(lost.id, lost.realm, *names, transport, lost.digest)
        realm.resuming += 1
        self._session_updates.report_now(revive, partial(self._decided, recovery))

    def _admit(self, recovery: Recovery) -> tuple[Grant, ListenerAuth | None, Rights]:
        lost = recovery.lost
        connection = recovery.connection
        realm = recovery.realm
        token = recovery.hello.resume_token
        portable = PortableGrant(lost.authid, lost.authrole, lost.authmethod, lost.authprovider)
        grant, listener_auth = readmit(portable, realm.name, token, lost.evidence, connection)
        self._authentication.check_expiry(grant)
        return grant, listener_auth, self._authentication.permissions(realm, lost.id, grant, connection.client)

    def _kill(self, change: SessionsMatched, callback: OnMatched) -> None:
        """Complete a kill request of this node that also matched resumable sessions of dead nodes.

        Remove their records, so that they cannot be resumed. `callback` gets the ids of all killed sessions, live ones
        included, or None if the outcome is unknown.
        """
        assert change.kill is not None, "only a Kill matches lost sessions"
        realm = self._realms.get(change.kill.realm)
        rules = None if realm is None else realm.rules.resumption
        # Expired records go too, because a node that joins later does not know their age. The answer omits them.
        waiting = [lost for lost in change.lost if rules is None or self._in_time(lost, rules)]
        if change.kill.reason == LOGOUT:  # only its token names the cookie of a lost session
            users = {(lost.evidence.method, lost.evidence.name) for lost in waiting if lost.evidence}
            self._cookies.log_out_users(change.kill.realm, users)
        ended = tuple(dict.fromkeys((*change.sessions, *(lost.id for lost in waiting))))
        *facts, last = (fact for lost in change.lost for fact in discarding(lost))
        self._session_updates.report(*facts)
        self._session_updates.report_now(last, lambda met: callback(None if met is None else ended))

    def _decline(self, lost: LostSession) -> None:
        """End a dead node's session in the cluster's table, because resuming it here has failed.

        The cluster may already have assigned the session to this node.
        """
        self._session_updates.report(End(lost.id))

    def _decided(self, recovery: Recovery, met: tuple[int, ...] | None) -> None:
        lost = recovery.lost
        connection = recovery.connection
        realm = recovery.realm
        realm.resuming -= 1
        if met is None:
            self._decline(lost)
            connection.refused(
                SessionUnavailable(Unavailable.uri, "The cluster did not confirm the resumption in time; try again.")
            )
            return
        own = self._ledger.incarnation
        here = lost.id in self._ledger.tables.session_table.owned(own)  # else it was killed meanwhile
        rules = realm.rules.resumption  # None: the configuration has changed meanwhile
        if lost.id not in met or not here or rules is None:
            if met:
                self._decline(lost)
            self._counters.add("resumptions_refused")
            connection.refused(no_such_session())
            return
        try:
            grant, listener_auth, permissions = self._admit(recovery)
        except SessionRefused as refused:
            self._decline(lost)
            connection.refused(refused)
            return
        self._counters.add("sessions_revived")
        resumption = self._resumptions.arrive(rules, realm.rules.slow_clients, lost.digest, 0, lost.evidence)
        resumption.session = Session(
            session_id=lost.id,
            realm=realm.name,
            grant=grant,
            permissions=permissions,
            client=resumption.session_outbox,
            features=ClientFeatures.of(recovery.hello.roles, undeclared=realm.rules.undeclared),
            resumable=True,
            listener_auth=listener_auth,
        )
        assert resumption.former is not None, "`arrive` sets the previous key"
        self._coordinator.on_recovered(recovery, resumption, resumption.former)
