"""The handshake with one client: HELLO, CHALLENGE, WELCOME, GOODBYE, ABORT (basic profile, "Sessions").

    AWAITING_HELLO -- HELLO --> AUTHENTICATING -- granted --> OPEN -- GOODBYE, ours or theirs --> LEFT
          |                          ^                         ^                                   |
          |                          `------------- HELLO again, another session ------------------|
          `--> RESUMING -- the session is here --> RESUMED -- any message                          |
                                                                                                   v
                   ABORT, violation, loss, and what passes (`ends.py`): from everywhere --------> CLOSED

A session that can be resumed outlives the loss of its connection, and that only (`resumption.py`).
After GOODBYE it is the client's turn: to close, or to say HELLO again. Whatever else arrives then is ignored, as the
specification asks of a peer that has said GOODBYE.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from autobahn.wamp import message as autobahn

from wampha.auth.cookie import LOGOUT
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Authenticate, SendChallenge
from wampha.errors import ProtocolViolation, SessionRefused, SessionUnavailable
from wampha.messages.model import NO_OPTIONS, Abort, Challenge, Error, Goodbye, Options, Uncarried, Welcome, Yield
from wampha.routing.ports import Cancellable, Client
from wampha.routing.realm import Realm
from wampha.routing.replies import CALL, INVOCATION
from wampha.routing.resume.resumption import no_such_session
from wampha.routing.sessions.client_features import hopes_after_abort
from wampha.routing.sessions.ends import LOST, Ending, How, Word
from wampha.routing.sessions.login import Login
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_manager import SessionManager
from wampha.routing.sessions.slow_policy import SlowPolicy

GOODBYE_AND_OUT: Final = "wamp.close.goodbye_and_out"
# What Autobahn's clients say by default, and hear from Crossbar: many programs end if that is the reason in `onLeave`,
# and take any other for a loss.
_NORMAL: Final = "wamp.close.normal"


class State(enum.Enum):
    """Where the conversation stands."""

    AWAITING_HELLO = "awaiting HELLO"
    AUTHENTICATING = "authenticating"
    RESUMING = "its session is on its way here, or will be told that it is not"
    RESUMED = "resumed, and the client has not shown yet that it knows"
    OPEN = "open"
    EXPELLED = "its session is over, and the client will be told so in this turn or a later one"
    LEFT = "GOODBYE was said"
    CLOSED = "closed"


_IS_OPEN: Final = State.OPEN  # for the hot path: to look a member up in its enum costs ten times as much


class ClientHandler:
    """What the transport talks to: one per connection. None of its methods raises, but `receive` in one case."""

    __slots__ = (
        "_deadline",
        "_hopes_after_abort",
        "_listener_auth",
        "_login",
        "_realm",
        "_session",
        "_session_manager",
        "_state",
        "client",
    )

    def __init__(self, *, session_manager: SessionManager, client: Client, listener_auth: ListenerAuth) -> None:
        self.client: Final = client
        self._session_manager: Final = session_manager
        self._listener_auth: Final = listener_auth
        self._login: Login | None = None  # while AUTHENTICATING
        self._hopes_after_abort = False  # see `client_features.py`
        self._state = State.AWAITING_HELLO
        self._realm: Realm | None = None
        self._session: Session | None = None
        self._deadline: Cancellable | None = None  # for what takes another time than opening a session

    @property
    def established(self) -> bool:
        """Whether WELCOME was sent and neither side has ended the session."""
        return self._state in (State.OPEN, State.RESUMED)

    @property
    def listener_auth(self) -> ListenerAuth:
        """How its listener lets clients in."""
        return self._listener_auth

    @property
    def session(self) -> Session | None:
        """The session, while there is one."""
        return self._session

    # ---- what the transport tells

    def receive(self, message: Any) -> None:
        """Handle one message of the client, or raise Later and have done nothing: hand it in again later."""
        try:
            if self._state is _IS_OPEN:
                step = _OPEN.get(type(message))
                if step is None:
                    assert self._realm is not None and self._session is not None, "an open session has a realm"
                    self._realm.receive(self._session, message)
                    return
            else:
                step = _STEPS[self._state].get(type(message), _OTHERWISE[self._state])
            step(self, message)
        except ProtocolViolation as violation:
            self.violated(violation)

    def violated(self, violation: ProtocolViolation) -> None:
        """The client broke the protocol: ABORT, then the close; but what comes behind GOODBYE is ignored."""
        if self._state not in (State.EXPELLED, State.LEFT, State.CLOSED):
            self._session_manager.counters.add("protocol_violations")
            self._abort(Ending(How.VIOLATION, violation.uri, str(violation)))

    def undelivered(self, error: Any) -> None:
        """A progressive RESULT, or an INVOCATION, could not be sent; `error` ends the call in place of an answer."""
        if self.established:
            assert self._realm is not None and self._session is not None, "an open session has a realm"
            dealer = self._realm.dealer
            tell = dealer.undelivered if error.request_type == CALL else dealer.callees.undelivered
            tell(self._session, error)

    def lost(self, ending: Ending = LOST) -> None:
        """The connection is gone; the session may outlive it."""
        session = self._session
        if session is None or not session.resumable:
            if self._state in (State.AUTHENTICATING, State.RESUMING):
                self._session_manager.counters.add("logins_abandoned")
            self._end(ending)
            return
        proved = self._state is State.OPEN
        self._close()
        self._session_manager.detached(self, session, proved, ending)

    def slow_policy(self) -> SlowPolicy:
        """What the realm does if this client does not read; without a session everything is owed."""
        return SlowPolicy.DISCONNECT if self._realm is None else self._realm.slow_clients

    def slow_teller(self) -> Callable[[str, Mapping[str, Any]], None] | None:
        """Announces something about the session in its realm, even when it has ended meanwhile; None without one."""
        if self._realm is None or self._session is None:
            return None
        return partial(self._session_manager.announce_slow, self._realm.name, self._session.id)

    # ---- what the core tells

    def settled(self) -> bool:
        """Prepare the end from our side; whether nothing is in progress any more. Asked again until it is so."""
        if self._session_manager.may_move(self._session):
            return True
        return self._realm is None or self._session is None or self._realm.settled(self._session)

    def send_away(self, ending: Ending) -> None:
        """This node stops: `dismiss`, unless the session may go on at another node; then only the connection ends."""
        if not self._session_manager.may_move(self._session):
            self.dismiss(ending)
            return
        clean = self._may_end_cleanly()
        self.lost(ending)
        self.client.close_for_reconnect(ending.message or "", clean=clean)

    def dismiss(self, ending: Ending) -> None:
        """End the session from our side, or the way to one, and tell the client what is due."""
        self.expel(ending)()

    def expel(self, ending: Ending) -> Word:
        """`dismiss`, but without a word; what is returned says it, in this turn or a later one."""
        if self._state in (State.CLOSED, State.EXPELLED):
            return _nothing
        welcomed, clean = self.established, self._may_end_cleanly()
        if self._session is not None:
            self._session_manager.caller_dismissed(self._session)
            self._flush()
        if welcomed and not ending.how.passes:
            self._leave(State.EXPELLED, ending)
            return partial(self._say_goodbye, ending)
        left = self._state is State.LEFT
        self._end(ending)
        if left:
            return self.client.finish
        if ending.how.passes and (welcomed or not self._hopes_after_abort):
            return partial(self.client.close_for_reconnect, ending.message or "", clean=clean)
        return partial(self._say_abort, ending)

    def superseded(self, reason: str, sentence: str) -> None:
        """The session goes on with another connection: this one is told so and closed."""
        self._close()
        self.client.send(Goodbye({"message": sentence}, reason))
        self.client.finish()

    def _may_end_cleanly(self) -> bool:
        """Whether a clean end makes the client come back: to Autobahn|Python it means "done" before WELCOME."""
        session = self._session
        if session is None or not self.established:
            return False
        return not (session.features.misses_end_of_stream and self.client.kind[0] == "rawsocket")

    def _say_goodbye(self, ending: Ending) -> None:
        if self._state is State.EXPELLED:
            self.client.send(Goodbye(_details(ending), ending.reason))
            self._await_client()

    def _say_abort(self, ending: Ending) -> None:
        self.client.send(Abort(_details(ending), ending.reason))
        self.client.finish()

    def _flush(self) -> None:
        """What was delivered in this turn comes before the end."""
        if self._session is not None:
            self._session_manager.flush(self._session)

    # ---- steps

    def _hello_again(self, hello: Any) -> None:
        """A session has ended on this connection, and there may be another one."""
        self._forget_deadline()
        self._session_manager.await_session(self)
        self._hello(hello)

    def _hello(self, hello: Any) -> None:
        self._hopes_after_abort = hopes_after_abort(hello.roles)
        if hello.resume_session is not None:
            self._resume(hello)
            return
        self._state = State.AUTHENTICATING
        self._login = Login(hello, self, self._session_manager)
        self._login.begin()

    def challenge(self, step: SendChallenge) -> None:
        """Send CHALLENGE."""
        self.client.send(Challenge(step.method, step.extra))
        if "kdf" in step.extra:  # of SCRAM: a hash that may take a small client very long
            self._forget_deadline()
            self._deadline = self._session_manager.hashing_deadline(self)

    def _authenticate(self, message: Any) -> None:
        assert self._login is not None, "who is authenticating logs in"
        self._login.answer(Authenticate(message.signature, message.extra or NO_OPTIONS))

    def welcome(self, session: Session, details: Options) -> None:
        """The client has logged in: send WELCOME."""
        self._login = None
        self._realm, self._session = self._session_manager.realm_of(session), session
        self._state = State.OPEN
        self.client.send(Welcome(session.id, details))
        self._forget_deadline()

    def _resume(self, hello: Any) -> None:
        self._state = State.RESUMING
        if self.client.has_left():
            self.lost()
            return
        try:
            if not hello.realm:
                raise no_such_session()
            self._session_manager.resume(hello, self)
        except SessionRefused as refused:
            self.refused(refused)

    def resumed(self, session: Session, details: Options) -> bool:
        """The session goes on here: WELCOME, and then what has waited; False if the client has gone meanwhile."""
        if self._state is not State.RESUMING:
            return False
        self._realm, self._session = self._session_manager.realm_of(session), session
        self._state = State.RESUMED
        self.client.send(Welcome(session.id, details))
        return True

    def _proved(self, message: Any) -> None:
        """No client sends anything before it has got WELCOME."""
        assert self._session is not None, "a session was resumed"
        self._session_manager.proved(self._session)
        self._state = State.OPEN
        self.receive(message)

    def refused(self, refused: SessionRefused) -> None:
        """The HELLO cannot be granted; nothing happens if the client has gone meanwhile."""
        if self._state is State.CLOSED:
            return
        self._login = None
        if self._state is State.RESUMING:
            self._session_manager.unresumed(self.client, refused)
        self._session_manager.counters.add("hello_refused")
        how = How.UNAVAILABLE if isinstance(refused, SessionUnavailable) else How.REFUSED
        self.dismiss(Ending(how, self._listener_auth.reason(refused), str(refused)))

    def _goodbye(self, goodbye: Any) -> None:
        if goodbye.reason == LOGOUT and self._session is not None:
            self._session_manager.log_out(self._session)
            if self._session is None:  # a node alone ends all sessions of the cookie at once, and has told this one
                return
        self._flush()
        self.client.send(Goodbye(NO_OPTIONS, _NORMAL if goodbye.reason == _NORMAL else GOODBYE_AND_OUT))
        self._leave(State.LEFT, Ending(How.LEFT, goodbye.reason, goodbye.message))
        self._await_client()

    def _await_client(self) -> None:
        """It closes the connection, or says HELLO again; in the end we close."""
        self._state = State.LEFT
        self._deadline = self._session_manager.goodbye_deadline(self._stayed)

    def _stayed(self) -> None:
        self._end(LOST)
        self.client.finish()

    def _aborted(self, abort: Any) -> None:
        self._end(Ending(How.ABORTED, abort.reason, abort.message))
        self.client.finish()

    def _second_hello(self, _: Any) -> None:
        raise ProtocolViolation("A second HELLO.")

    def _misplaced(self, message: Any) -> None:
        sent = message.message if isinstance(message, Uncarried) else message
        if isinstance(sent, Yield) or (isinstance(sent, Error) and sent.request_type == INVOCATION):
            self._session_manager.counters.add("late_yields")  # a handler's answer to the client's last session
            return
        raise ProtocolViolation(f"{type(sent).__name__.upper()} before the session was opened.")

    def _ignore(self, _: Any) -> None:
        """What arrives behind the end is of no interest."""

    # ---- the end

    def too_late(self) -> None:
        """The client has had its time to open a session."""
        if not self._session_manager.serving():
            # Nothing is read from clients now (rule 2): the HELLO may lie here already.
            self._forget_deadline()
            self._session_manager.await_session(self)
            return
        self._session_manager.counters.add("hello_timeouts")
        if self._login is not None:
            self._login.expire()
        else:
            self._abort(Ending(How.REFUSED, "wamp.error.timeout", "No HELLO arrived in time."))

    def _abort(self, ending: Ending) -> None:
        self.client.send(Abort(_details(ending), ending.reason))
        self._end(ending)
        self.client.finish()

    def _leave(self, state: State, ending: Ending) -> None:
        """The session is over, and the connection stays."""
        session = self._session
        assert session is not None, "there is a session to leave"
        self._state = state
        self._realm = self._session = None
        self._session_manager.over(session, ending)

    def _end(self, ending: Ending) -> None:
        if self._state is State.CLOSED:
            return
        session = self._session
        self._close()
        self._session_manager.ended(self, session, ending)

    def _close(self) -> None:
        self._state = State.CLOSED
        self._forget_deadline()
        if self._login is not None:
            self._login.stop()
            self._login = None
        self._realm = self._session = None

    def _forget_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None


def _nothing() -> None:
    """Who has ended already is told nothing."""


def _details(ending: Ending) -> Options:
    return NO_OPTIONS if ending.message is None else {"message": ending.message}


_Step = Callable[[ClientHandler, Any], None]

# An open session's other messages go to its realm.
_OPEN: Final[Mapping[type, _Step]] = {
    autobahn.Goodbye: ClientHandler._goodbye,
    autobahn.Abort: ClientHandler._aborted,
    autobahn.Hello: ClientHandler._second_hello,
}
_STEPS: Final[Mapping[State, Mapping[type, _Step]]] = {
    State.AWAITING_HELLO: {autobahn.Hello: ClientHandler._hello, autobahn.Abort: ClientHandler._aborted},
    State.AUTHENTICATING: {
        autobahn.Authenticate: ClientHandler._authenticate,
        autobahn.Hello: ClientHandler._second_hello,
        autobahn.Abort: ClientHandler._aborted,
    },
    State.RESUMING: {autobahn.Abort: ClientHandler._aborted},
    State.RESUMED: {},
    State.OPEN: _OPEN,
    State.EXPELLED: {autobahn.Abort: ClientHandler._aborted},
    State.LEFT: {autobahn.Hello: ClientHandler._hello_again, autobahn.Abort: ClientHandler._aborted},
    State.CLOSED: {},
}
_OTHERWISE: Final[Mapping[State, _Step]] = {
    State.AWAITING_HELLO: ClientHandler._misplaced,
    State.AUTHENTICATING: ClientHandler._misplaced,
    State.RESUMING: ClientHandler._misplaced,
    State.RESUMED: ClientHandler._proved,
    State.EXPELLED: ClientHandler._ignore,
    State.LEFT: ClientHandler._ignore,
    State.CLOSED: ClientHandler._ignore,
}
