"""Resumable sessions: which outlive their connection, until when, and what that may cost.

A session that asked for it is *detached* when its connection ends without GOODBYE or ABORT. It keeps its
subscriptions, registrations, calls and invocations; what it is sent waits (`session_outbox.py`). Who brings its id and
its token within the grace time gets it back. The specification has no such thing; see docs/guide/resumable-sessions.md.

A token is drawn at each WELCOME and works once. Of a token only its hash is kept.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from wampha.errors import SessionRefused, SessionUnavailable, Unavailable
from wampha.messages.model import Options
from wampha.routing.access.revalidation import authenticator_digest, evidence_of
from wampha.routing.ports import Cancellable, Ports
from wampha.routing.realm_rules import ResumptionRules
from wampha.routing.resume.session_outbox import SessionOutbox
from wampha.routing.resume.tokens import digest_of, make_token
from wampha.routing.sessions.ends import NOT_RESUMED, OVERFLOWED, Ending
from wampha.routing.sessions.session import Connection, Session
from wampha.routing.sessions.slow_policy import SlowPolicy
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.session_updates import Evidence

OFFERED: Final = "x_resumable_sessions"  # WELCOME.Details: the realm has them; seconds of grace
GAP: Final = "x_gap"  # WELCOME.Details of a resumed session
RESUMED: Final = "wampha.close.resumed"  # to the connection that a session had before
_ENOUGH: Final = 7 / 8  # of the node's bound is held after it was passed, so that this is not done for every message


class Key(NamedTuple):
    """What opens a session, and what the session had been sent when it was handed out."""

    digest: bytes
    sent: int
    dropped: int
    evidence: Evidence | None = None  # by what the session was let in


class Resumption:
    """What belongs to one session because it can be resumed."""

    __slots__ = (
        "_all",
        "accounted_bytes",
        "dropped",
        "former",
        "key",
        "rules",
        "session",
        "session_outbox",
        "timer",
    )

    session_outbox: SessionOutbox
    session: Session

    def __init__(self, resumptions: Resumptions, rules: ResumptionRules) -> None:
        """`session_outbox` and `session` must be set before anything else."""
        self._all: Final = resumptions
        self.rules: Final = rules
        self.key = Key(b"", 0, 0)
        # The key that was used last, until the client has shown that it got its successor: if the new connection is
        # lost before, WELCOME may not have arrived.
        self.former: Key | None = None
        self.timer: Cancellable | None = None  # of the grace time
        self.accounted_bytes = 0  # the part of the node's total that waits here
        self.dropped = 0  # events that were counted as dropped

    def opened_by(self, digest: bytes) -> Key | None:
        """The key of the token with this digest, if it may be used now, or as soon as it is known whether it moves."""
        if self.session_outbox.ended:
            return None
        keys = [self.key] if self.session.connection or self.former is None else [self.key, self.former]
        return next((key for key in keys if hmac.compare_digest(key.digest, digest)), None)

    def proved(self) -> None:
        """The client has got WELCOME: the token before it is void."""
        self.former = None

    # ---- session_outbox.QueueOwner

    @property
    def room_bytes(self) -> int:
        """What may wait for this session."""
        return self.rules.buffer_bytes

    def held(self) -> None:
        """What waits has changed."""
        self._all.held(self)

    def overflowed(self) -> None:
        """Too much waits: the session ends."""
        self._all.overflowed(self)


class Resumptions:
    """The sessions of one node that can be resumed, and those that wait for it."""

    def __init__(
        self, ports: Ports, *, end: Callable[[Session, Ending], None], cookie: Callable[[Session], bytes]
    ) -> None:
        """`end` ends a session for good; `cookie` returns the digest of a session's login cookie."""
        self._limits: Final = ports.limits
        self._counters: Final = ports.counters
        self._ids: Final = ports.ids
        self._clock: Final = ports.clock
        self._end: Final = end
        self._cookie: Final = cookie
        self._detached: Final[dict[Resumption, None]] = {}  # without a connection, oldest first
        self._of_realm: Final[dict[str, int]] = {}  # realm -> how many of them
        self._holders: Final[dict[Resumption, None]] = {}  # for which something waits
        self._held_bytes = 0
        self.by_session: Final[dict[Session, Resumption]] = {}  # those of this node's open sessions

    def status(self) -> dict[str, int]:
        """How many sessions have no connection, and the bytes that wait for these and for those that came back."""
        return {"sessions": len(self._detached), "bytes": self._held_bytes}

    def detached(self) -> list[Session]:
        """The sessions that have no connection."""
        return [resumption.session for resumption in self._detached]

    # ---- a session's way

    def open(self, connection: Connection, rules: ResumptionRules, policy: SlowPolicy) -> Resumption:
        """Let a session that is about to open be resumed later; its way out is `session_outbox`."""
        resumption = Resumption(self, rules)
        resumption.session_outbox = SessionOutbox(
            client=connection.client, policy=policy, owner=resumption, clock=self._clock
        )
        return resumption

    def begin(self, resumption: Resumption, session: Session) -> None:
        """It belongs to this session, which is open here from now on."""
        resumption.session = session
        self.by_session[session] = resumption

    def token(self, resumption: Resumption, node: str) -> Options:
        """WELCOME.Details with a new token; `node` is where the session is."""
        session = resumption.session
        token = make_token(node, self._ids.secret(), self._cookie(session), authenticator_digest(session))
        session_outbox, evidence = resumption.session_outbox, evidence_of(session.grant, token)
        resumption.key = Key(digest_of(token), session_outbox.sent, session_outbox.dropped, evidence)
        return {"resumable": True, "resume_token": token}

    def opened_by(self, session: Session | None, hello: Any) -> tuple[Resumption, Key]:
        """What a HELLO for this session opens, and by which key; SessionRefused says no more than that it is none."""
        resumption = self.by_session.get(session) if session is not None and session.realm == hello.realm else None
        key = resumption.opened_by(digest_of(hello.resume_token)) if resumption is not None else None
        if resumption is None or key is None:
            self._counters.add("resumptions_refused")
            raise no_such_session()
        if resumption.session.moving:
            raise SessionUnavailable(Unavailable.uri, "The session is on its way to another node; try again.")
        return resumption, key

    def detach(self, resumption: Resumption) -> bool:
        """The connection is lost. False if no more sessions can wait, and so this one ends."""
        realm = resumption.session.realm
        others = self._of_realm.get(realm, 0)
        if others >= resumption.rules.sessions_max or len(self._detached) >= self._limits.detached_sessions_max:
            self._counters.add("sessions_not_kept")
            return False
        self._counters.add("sessions_detached")
        self._park(resumption)
        self._start(resumption)
        return True

    def resume(
        self,
        resumption: Resumption,
        used: Key,
        connection: Connection,
        node: str,
        *,
        lost: Sequence[int],
        node_lost: bool,
    ) -> Options:
        """The session goes on with another connection, which `SessionOutbox.attach` tells; WELCOME.Details of it.

        `lost`: registrations that it could not keep on its way from another node; `node_lost`: all that it had.
        """
        self._counters.add("sessions_resumed")
        self._forget(resumption)
        session_outbox = resumption.session_outbox
        session_outbox.detach()
        gap = {**_gap(resumption, used, lost), "node_lost": node_lost}
        resumption.former = used
        return {**self.token(resumption, node), "resumed": True, GAP: gap}

    # ---- a session's way to another node

    def give(self, resumption: Resumption) -> None:
        """The session goes to another node: nobody resumes it here meanwhile, and its time stands still."""
        if resumption not in self._detached:
            self._park(resumption)
        self._stop(resumption)
        resumption.session.moving = True

    def keep(self, resumption: Resumption) -> None:
        """It does not go after all."""
        resumption.session.moving = False
        self._start(resumption)

    def handed_over(self, resumption: Resumption) -> None:
        """It has gone, but for what waits in its line."""
        self._forget(resumption)
        del self.by_session[resumption.session]
        resumption.session_outbox.forget_work()

    def arrive(self, rules: ResumptionRules, policy: SlowPolicy, digest: bytes, sent: int) -> Resumption:
        """A session comes by this token, after which it was sent so many messages."""
        resumption = Resumption(self, rules)
        resumption.session_outbox = SessionOutbox(client=None, policy=policy, owner=resumption, clock=self._clock)
        resumption.former = Key(digest, -sent, 0)
        return resumption

    def ended(self, session: Session) -> None:
        """The session is over."""
        resumption = self.by_session.pop(session, None)
        if resumption is not None:
            self._forget(resumption)
            resumption.session_outbox.end()

    def _expired(self, resumption: Resumption) -> None:
        self._counters.add("resumable_sessions_expired")
        self._end(resumption.session, NOT_RESUMED)

    def _park(self, resumption: Resumption) -> None:
        realm = resumption.session.realm
        self._detached[resumption] = None
        self._of_realm[realm] = self._of_realm.get(realm, 0) + 1
        resumption.session_outbox.detach()

    def _start(self, resumption: Resumption) -> None:
        resumption.timer = StallTolerantTimer(self._clock, resumption.rules.grace_s, self._expired, resumption)

    @staticmethod
    def _stop(resumption: Resumption) -> None:
        if resumption.timer is not None:
            resumption.timer.cancel()
            resumption.timer = None

    def _forget(self, resumption: Resumption) -> None:
        self._stop(resumption)
        if resumption in self._detached:
            realm = resumption.session.realm
            del self._detached[resumption]
            self._of_realm[realm] -= 1
            if not self._of_realm[realm]:
                del self._of_realm[realm]  # it may be of a template, and never be there again

    # ---- memory

    def held(self, resumption: Resumption) -> None:
        """What waits for a session has changed; if it is too much for the node, those with most hold less."""
        session_outbox = resumption.session_outbox
        self._counters.add("resumable_events_dropped", session_outbox.dropped - resumption.dropped)
        resumption.dropped = session_outbox.dropped
        more = session_outbox.held_bytes - resumption.accounted_bytes
        resumption.accounted_bytes = session_outbox.held_bytes
        self._held_bytes += more
        if session_outbox.held_bytes:
            self._holders[resumption] = None
        else:
            self._holders.pop(resumption, None)
        if more > 0 and self._held_bytes > self._limits.detached_bytes_max:
            self._relieve()

    def _relieve(self) -> None:
        enough = self._limits.detached_bytes_max * _ENOUGH
        while self._held_bytes > enough:
            for each in sorted(self._holders, key=lambda each: each.accounted_bytes, reverse=True):
                if self._held_bytes <= enough:
                    break
                each.session_outbox.shrink(each.accounted_bytes // 2)

    def overflowed(self, resumption: Resumption) -> None:
        """Too much waits that must not be dropped: the session ends, in a later turn."""
        self._counters.add("resumable_sessions_overflowed")
        self._clock.call_later(0, self._end, resumption.session, OVERFLOWED)


def _gap(resumption: Resumption, used: Key, lost: Sequence[int]) -> Options:
    """What the client may have lost, and what will not be answered unless it remembers."""
    session, session_outbox = resumption.session, resumption.session_outbox
    waiting = session_outbox.unsent_invocations()
    return {
        "sent": session_outbox.sent - used.sent,
        "dropped": session_outbox.dropped - used.dropped,
        "replayed": session_outbox.held,
        "calls": list(session.calls),
        "invocations": [each for each in session.invocations if each not in waiting],
        "unregistered": list(lost),
    }


def no_such_session() -> SessionRefused:
    """The refusal of every id and token that open nothing; it says no more than that."""
    return SessionRefused("wamp.error.no_such_session", "No session can be resumed by this id and token.")
