"""The sessions of this node: WELCOME, and what happens to all of them at once (basic profile, "Sessions")."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final

from wampha.auth.cookie import came_by_cookie
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, LoginRequest, RandomSource, RealmGrant, postponed
from wampha.errors import SessionRefused, SessionUnavailable, Unavailable
from wampha.messages.model import Options, TextMap
from wampha.routing.access.authentication import Authentication
from wampha.routing.access.cookies import KnownCookies
from wampha.routing.access.internal_session import InternalSessions
from wampha.routing.access.policy_reload import PolicyReload
from wampha.routing.access.revalidation import Revalidation, holds
from wampha.routing.cluster_queries import ClusterQueries
from wampha.routing.meta.cluster import Announce
from wampha.routing.ports import Cancellable, Client, Ports, Workers
from wampha.routing.realm import Realm
from wampha.routing.realms import Realms
from wampha.routing.resume.resume import Resumes
from wampha.routing.resume.resumption import OFFERED
from wampha.routing.rpc.calls import Calls
from wampha.routing.sessions.client_features import ClientFeatures
from wampha.routing.sessions.details_like_crossbar import added_details, welcoming
from wampha.routing.sessions.drain import SessionDrain
from wampha.routing.sessions.ends import LOGGED_OUT, STOPPING, SUSPENDED, Ending, How, Word, fenced
from wampha.routing.sessions.kill import SessionKiller
from wampha.routing.sessions.session import NOWHERE, Connection, Session, audit_fields
from wampha.routing.sessions.session_registry import SessionRegistry, join_of
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.commands import Owner

# WELCOME.Details.roles: only what a test proves is announced.
_BROKER_FEATURES: Final = (
    "event_history",
    "event_retention",
    "pattern_based_subscription",
    "payload_passthru_mode",
    "payload_transparency",
    "publication_trustlevels",
    "publisher_exclusion",
    "publisher_identification",
    "session_meta_api",
    "subscriber_blackwhite_listing",
    "subscription_meta_api",
    "subscription_revocation",
)
_DEALER_FEATURES: Final = (
    "call_canceling",
    "call_reroute",
    "call_timeout",
    "call_trustlevels",
    "caller_identification",
    "pattern_based_registration",
    "payload_passthru_mode",
    "payload_transparency",
    "progressive_call_invocations",
    "progressive_call_results",
    "registration_meta_api",
    "registration_revocation",
    "session_meta_api",
    "shared_registration",
    "testament_meta_api",
)
_ROLES: Final = TextMap(
    broker={"features": dict.fromkeys(_BROKER_FEATURES, True)},
    dealer={"features": dict.fromkeys(_DEALER_FEATURES, True)},
)
_NO_EXTRA: Final = TextMap()
_HASHING_TIMES: Final = 6  # `hello_timeout_s`: a minute for what takes a fast processor two seconds
_REFUSED_MAX: Final = 500  # clients without a session that are sent away per reactor turn, some 25 ms
_LONGEST_TICK_S: Final = 1.0  # from one tick to the next; in what is more this process stood still


def details_of(realm: Realm, grant: Grant, agent: str) -> dict[str, Any]:
    """WELCOME.Details, but for what belongs to one session only; `agent` names the software."""
    details: dict[str, Any] = {
        "realm": realm.name,
        "authid": grant.authid,
        "authrole": grant.authrole,
        "authmethod": grant.authmethod,
        "authprovider": grant.authprovider,
        # Crossbar's always has something in it, and programs made for it look there without asking whether it exists.
        "authextra": grant.authextra or _NO_EXTRA,
        "roles": _ROLES,
        "agent": agent,
    }
    if realm.resumption:
        details[OFFERED] = realm.resumption.grace_s
    return details


# ---- the sessions


class SessionManager:
    """One per node."""

    def __init__(
        self,
        ports: Ports,
        *,
        realms: Realms,
        calls: Calls,
        cluster_queries: ClusterQueries,
        internal_sessions: InternalSessions,
        workers: Workers,
        chance: RandomSource,
        listener_auths: Sequence[ListenerAuth],
        agent: str,
        announce: Announce,
    ) -> None:
        """`listener_auths` are those of all listeners, `agent` names the software in WELCOME.

        `announce` is `Router.announce`.
        """
        self.counters: Final = ports.counters
        self._audit: Final = ports.audit
        self._limits: Final = ports.limits
        self._clock: Final = ports.clock
        self._ledger: Final = ports.ledger
        self._realms: Final = realms
        self._calls: Final = calls
        self._agent: Final = agent
        self._announce: Final = announce
        self._connections: Final[dict[Connection, None]] = {}  # with a client each, oldest first
        self._newcomers: Final[dict[Connection, float]] = {}  # who have no session -> until when, by `_run_s`
        self._run_s = 0.0  # for which this process had run at the last tick
        self._ticked_at = ports.clock.now()
        self._admitted: Final[dict[Connection, Callable[[None], None]]] = {}  # let in while this node did not serve
        self.sessions: Final[dict[int, Session]] = {}  # session id -> sessions of this node
        self._session_drain: SessionDrain | None = None  # once the node stops
        self._session_killer: Final = SessionKiller(clock=ports.clock, over=self.over, log_out=self.log_out)
        self.session_registry: Final = SessionRegistry(ports, session_killer=self._session_killer)
        self._cookies: Final = KnownCookies(ports, listener_auths)
        self.authentication: Final = Authentication(
            ports,
            workers=workers,
            chance=chance,
            internal_sessions=internal_sessions,
            cookies=self._cookies,
            realms=realms,
        )
        self.policy_reload: Final = PolicyReload(
            sessions=self.sessions,
            realms=realms.by_name,
            authentication=self.authentication,
            revalidation=Revalidation(listener_auths),
            session_killer=self._session_killer,
            clock=ports.clock,
        )
        self.resumes: Final = Resumes(
            ports,
            cluster_queries=cluster_queries,
            session_registry=self.session_registry,
            calls=calls,
            realms=realms,
            sessions=self.sessions,
            connections=self._connections,
            authentication=self.authentication,
            session_killer=self._session_killer,
            welcome=self._details_of,
            over=self.over,
            cookies=self._cookies,
            policy_reload=self.policy_reload,
        )

    # ---- connections

    def connected(self, connection: Connection) -> None:
        """A client's transport is open."""
        self._connections[connection] = None
        self.await_session(connection)

    def await_session(self, connection: Connection) -> None:
        """Tell the connection when its client has had its time to open a session, from now on."""
        self._newcomers.pop(connection, None)
        self._newcomers[connection] = self._run_s + self._limits.hello_timeout_s

    def hashing_deadline(self, connection: Connection) -> Cancellable:
        """The same for a client that has to calculate for long."""
        self._newcomers.pop(connection, None)
        return StallTolerantTimer(self._clock, _HASHING_TIMES * self._limits.hello_timeout_s, connection.too_late)

    def goodbye_deadline(self, expired: Callable[[], None]) -> Cancellable:
        """Call `expired` when a client has had its time to close, or to say HELLO again, after GOODBYE."""
        return StallTolerantTimer(self._clock, self._limits.goodbye_timeout_s, expired)

    def serving(self) -> bool:
        """Whether this node serves at this instant (rule 1)."""
        return self._ledger.serving()

    def ended(self, connection: Connection, session: Session | None, ending: Ending) -> None:
        """A conversation is over, and with it its session, if there was one."""
        for each in (self._connections, self._newcomers, self._admitted):
            each.pop(connection, None)
        if session is not None:
            self.over(session, ending)
        elif ending.how in (How.VIOLATION, How.CUT):
            self._audit.record(ending.how.value, {"peer": connection.client.describe(), **ending.told()})

    # ---- sessions begin

    def check_open(self) -> None:
        """Raise SessionRefused if no session can be opened any more, whoever it is."""
        if self._session_drain:
            raise _unavailable(STOPPING)

    def when_serving(self, connection: Connection, go_on: Callable[[None], None]) -> None:
        """Open the session of a client that was let in as soon as this node serves (rule 2), if it is still there."""
        self._admitted[connection] = go_on

    def open_sessions(self) -> None:
        """Open the sessions that have waited for this node to serve, if it does."""
        for connection in list(self._admitted) if self._admitted and self.serving() else ():
            go_on = self._admitted.pop(connection, None)  # None: it ended because of another one
            if go_on is not None:
                go_on(None)

    def join(self, hello: Any, claim: LoginRequest, grant: Grant, connection: Connection) -> tuple[Session, Options]:
        """Open a session for who was let in; returns it with WELCOME.Details, or raises SessionRefused."""
        name = grant.realm if isinstance(grant, RealmGrant) else claim.realm
        self.check_open()
        listener_auth = connection.listener_auth
        if claim.edition != listener_auth.edition and not holds(grant, name, listener_auth):
            raise postponed("the configuration has changed meanwhile")
        if came_by_cookie(grant) and self._cookies.identity(claim.cookie, claim.realm, listener_auth) != claim.identity:
            raise postponed("the user of the cookie has logged out meanwhile")
        realm = self._realms.get_or_open(name, grant.authrole)
        if claim.session in self.sessions:
            raise SessionUnavailable(Unavailable.uri, "The session's id is taken; try again.")
        resumes = hello.resumable and realm.resumption and listener_auth.resumes
        resumption = self.resumes.open(connection, realm) if resumes else None
        client = resumption.session_outbox if resumption else connection.client
        permissions = self.authentication.permissions(realm, claim.session, grant, client)
        session = Session(
            session_id=claim.session,
            realm=realm.name,
            grant=grant.kept(),
            permissions=permissions,
            client=client,
            features=ClientFeatures.of(hello.roles, undeclared=realm.undeclared),
            resumable=resumption is not None,
            listener_auth=listener_auth,
        )
        self.sessions[session.id] = session
        self._newcomers.pop(connection, None)
        realm.enter(session)
        session.connection = connection
        if claim.cookie is not None:
            self._cookies.came_in(session, claim, grant, listener_auth)
        details = self._details_of(realm, session, claim.peer)
        if resumption is not None:
            details |= self.resumes.opened(session, resumption)
        return session, details

    def _details_of(self, realm: Realm, session: Session, peer: str) -> dict[str, Any]:
        """WELCOME.Details; `peer`: see `Client.describe`."""
        details = details_of(realm, session.grant, self._agent)
        if realm.rules.sessions_like_crossbar:
            details["authextra"] = welcoming(session.grant.authextra, self._ledger.owner, peer)
        return details

    def welcomed(self, session: Session, claim: LoginRequest) -> None:
        """The session's WELCOME is on its way: the cluster is told of it."""
        key = self.resumes.key_of(session) if session.resumable else None
        like_crossbar = self.realm_of(session).rules.sessions_like_crossbar
        more = added_details(session.grant, claim) if like_crossbar else {}
        self.session_registry.joined(session, join_of(session, claim.peer), key, more)
        self.counters.values["sessions_opened"] += 1

    def realm_of(self, session: Session) -> Realm:
        """Its realm."""
        return self._realms.by_name[session.realm]

    def knows_cookie(self, cookie: str) -> bool:
        """Whether somebody has proved who they are with this cookie."""
        return self._cookies.knows(cookie)

    def announce_slow(self, realm: str, session: int, topic: str, details: Mapping[str, Any]) -> None:
        """Tell the realm's subscribers on every node of a session that does not read; `topic`: see `slow_policy.py`."""
        self._announce(topic, [session], details, realm=realm, everywhere=True)

    # ---- sessions outlive their connection

    def resume(self, hello: Any, connection: Connection) -> None:
        """Let a session go on with another connection; the conversation is told, now or later, what came of it.

        A session of another node comes to this one first. Raises SessionRefused if nothing can come of it.
        """
        self.check_open()
        if not self.serving():
            raise _unavailable(SUSPENDED)
        self._newcomers.pop(connection, None)  # whoever is asked has a deadline
        self.resumes.resume(hello, connection)

    def unresumed(self, client: Client, refused: SessionRefused) -> None:
        """A client did not get the session that it wanted."""
        self._audit.record("resumption_refused", {"peer": client.describe(), "reason": refused.reason})

    def proved(self, session: Session) -> None:
        """The client of a session that was resumed has shown that it knows."""
        self.resumes.proved(session)

    def flush(self, session: Session) -> None:
        """Send what was delivered to the session in this turn."""
        self.resumes.flush(session)

    def detached(self, connection: Connection, session: Session, proved: bool, ending: Ending) -> None:
        """The connection of a session that can be resumed is lost; `proved`: the client had got WELCOME."""
        self.resumes.lost(connection, session, proved, ending)

    def may_move(self, session: Session | None) -> bool:
        """Whether the session may go on at another node."""
        return self.resumes.may_move(session)

    def waiting(self) -> dict[str, int]:
        """How many sessions have no connection, and the bytes that wait to be sent when they come back."""
        return self.resumes.status()

    # ---- sessions end

    def caller_dismissed(self, session: Session) -> None:
        """Answer the calls of a session that is about to get GOODBYE."""
        self._calls.caller_dismissed(session)

    def log_out(self, session: Session) -> None:
        """The user of this session, which is about to end, shall not be let in again by a cookie."""
        self._cookies.log_out(session)

    def over(self, session: Session, ending: Ending) -> None:
        """A session has ended; its connection may stay, and get another one."""
        lasted_s = round(self._clock.now() - session.since, 1)
        self._audit.record(ending.how.value, {**audit_fields(session), "lasted_s": lasted_s, **ending.told()})
        session.open = False
        del self.sessions[session.id]
        self.counters.values["sessions_closed"] += 1
        session.connection = None
        self._cookies.left(session)
        self.resumes.ended(session)
        self._realms.by_name[session.realm].leave(session)
        self.session_registry.ended(session)
        session.client = NOWHERE

    # ---- the node stops

    def refuse_newcomers(self, ending: Ending) -> None:
        """Send every client away that has not opened a session; of very many the rest in the next turns."""
        self._refuse_some(deque(each for each in self._connections if not each.established), ending)

    def _refuse_some(self, newcomers: deque[Connection], ending: Ending) -> None:
        for _ in range(min(_REFUSED_MAX, len(newcomers))):
            connection = newcomers.popleft()
            if not connection.established:
                connection.dismiss(ending)
        if newcomers:
            self._clock.call_later(0, self._refuse_some, newcomers, ending)

    def drain(self, *, spread_s: float, answer_s: float, done: Callable[[], None]) -> None:
        """The node stops: open no session any more, and end those that are open, one after the other (`SessionDrain`).

        `done` is called when all are over, perhaps before this returns; not after `close`.
        """
        self.refuse_newcomers(STOPPING)
        self._session_drain = SessionDrain(
            connections=self._connections,
            clock=self._clock,
            spread_s=spread_s,
            answer_s=answer_s,
            dismiss=lambda connection: connection.send_away(STOPPING),
            lingers=self.resumes.lingers,
            done=done,
        )
        self._session_drain.start()

    def close(self) -> None:
        """End every conversation that is left."""
        if self._session_drain:
            self._session_drain.stop()
        for connection in list(self._connections):
            connection.dismiss(STOPPING)
        self.resumes.clear(STOPPING)

    # ---- what happens to the cluster and its configuration

    def revise(self, changed: Mapping[Realm, Collection[str]]) -> None:
        """Something else is said of these roles of these realms; what that means for sessions: `policy_reload.py`."""
        self.policy_reload.revise(changed)

    def node_gone(self, owner: Owner) -> None:
        """An incarnation is dead: who can prove that a session of it is theirs may go on with it here."""
        self.resumes.node_gone(owner)

    def installed(self) -> None:
        """Apply the logouts and node deaths that a snapshot has skipped."""
        for digest in self._cookies.logged_out():
            self.logged_out(digest)
        for owner in dict.fromkeys(lost.owner for lost in self._ledger.tables.session_table.locks):
            self.node_gone(owner)

    def logged_out(self, digest: bytes) -> None:
        """The sessions end that the same cookie has let in, in other windows of the same browser."""
        for session in self._cookies.let_in_by(digest):
            if session.connection is not None:
                session.connection.dismiss(LOGGED_OUT)
            elif session.open:
                self.over(session, LOGGED_OUT)

    def fenced(self, answers: Mapping[Session, Word], sentence: str) -> None:
        """This incarnation is dead: every session ends (rule 4); `answers` end the calls of some before they do."""
        ending, words = fenced(sentence), list[Word]()
        for connection in list(self._connections):
            session = connection.session
            if session is not None and session in answers:
                words.append(answers[session])
            words.append(connection.expel(ending))
        self._session_killer.tell(words)
        self.resumes.clear(ending)

    def on_tick(self) -> None:
        """Look for cookies that have expired, for a lease that came back unnoticed, and for who opens no session."""
        self._cookies.ticked()
        self.open_sessions()
        # Who was late at the last tick already: behind a pause of this process, what came meanwhile is read first.
        while self._newcomers and next(iter(self._newcomers.values())) <= self._run_s:
            connection = next(iter(self._newcomers))
            del self._newcomers[connection]
            connection.too_late()
        now = self._clock.now()
        self._run_s += min(now - self._ticked_at, _LONGEST_TICK_S)
        self._ticked_at = now


def _unavailable(ending: Ending) -> SessionUnavailable:
    return SessionUnavailable(ending.reason, ending.message or "")
