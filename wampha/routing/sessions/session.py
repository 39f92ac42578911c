"""One session, its requests that wait for the cluster, and the calls that it makes or works on.

These records point at each other, and so stand together. Who keeps them: `session_manager.py`, `pending_requests.py`,
`rpc/calls.py`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, SendChallenge, no_channel
from wampha.errors import SessionRefused, WampError
from wampha.limits import Limits, SessionBounds
from wampha.messages.headers import Unwanted
from wampha.messages.model import NO_OPTIONS, Call, Options
from wampha.messages.payload import Payload
from wampha.messages.relayed import Originator
from wampha.routing.access.permissions import Rights
from wampha.routing.access.rate_limit import RateLimiter
from wampha.routing.ports import Client
from wampha.routing.replies import refusal
from wampha.routing.rpc.rerouting import FailedAttempts
from wampha.routing.rpc.timeouts import Timeout
from wampha.routing.sessions.client_features import NO_FEATURES, ClientFeatures
from wampha.routing.sessions.ends import Ending, Word
from wampha.state.commands import Owner
from wampha.state.session_table import Load
from wampha.state.tables import Callee

_BOUNDS: Final = SessionBounds.of(Limits())


class Connection(Protocol):
    """A client's connection, for who ends sessions or lets them go on (`handshake.ClientHandler`)."""

    @property
    def client(self) -> Client:
        """What it is sent goes here."""

    @property
    def listener_auth(self) -> ListenerAuth:
        """How its listener lets clients in."""

    @property
    def established(self) -> bool:
        """Whether WELCOME was sent and neither side has ended the session."""

    @property
    def session(self) -> Session | None:
        """The session, while there is one."""

    def settled(self) -> bool:
        """Prepare the end from our side; whether nothing is in progress any more. Asked again until it is so."""

    def send_away(self, ending: Ending) -> None:
        """This node stops: the session ends, or goes on at another node."""

    def dismiss(self, ending: Ending) -> None:
        """End the session from our side, or the way to one, and tell the client what is due."""

    def expel(self, ending: Ending) -> Word:
        """`dismiss`, but without a word; what is returned says it, in this turn or a later one."""

    def lost(self) -> None:
        """The client has closed its connection."""

    def too_late(self) -> None:
        """The client has had its time to open a session."""

    def challenge(self, step: SendChallenge) -> None:
        """Send CHALLENGE."""

    def welcome(self, session: Session, details: Options) -> None:
        """The client has logged in: send WELCOME."""

    def refused(self, refused: SessionRefused) -> None:
        """The HELLO cannot be granted; nothing happens if the client has gone meanwhile."""

    def resumed(self, session: Session, details: Options) -> bool:
        """The session goes on here; False if the client has gone meanwhile."""

    def superseded(self, reason: str, sentence: str) -> None:
        """The session goes on with another connection: this one is told so and closed."""


class _Nowhere:
    """Where messages go for sessions that are over (`ports.Client`)."""

    group = None
    slow = False
    kind = ("", "")

    def send_frames(self, frames: list[bytes]) -> None:
        """Nobody gets them."""

    def send(self, message: Any) -> None:
        """Nobody gets it."""

    def recall(self, unwanted: Unwanted) -> int:
        """Return 0: nothing is queued."""
        return 0

    def failed(self) -> None:
        """There is nothing to lose."""

    def finish(self) -> None:
        """There is nothing to close."""

    def close_for_reconnect(self, message: str, *, clean: bool) -> None:
        """There is nobody."""

    def certificate(self) -> None:
        """None was shown."""

    def channel_data(self, binding: str) -> bytes:
        """There is no channel."""
        return no_channel(binding)

    def connection_details(self) -> Mapping[str, Any]:
        """There is no connection."""
        return {}

    def cookie(self) -> None:
        """There is none."""

    def probe(self, callback: Callable[[bool], None]) -> None:
        """There is nobody any more."""
        callback(False)

    def has_left(self) -> bool:
        """It is over."""
        return True

    def describe(self) -> str:
        """For a log line that comes late."""
        return "gone"


NOWHERE: Final = _Nowhere()


class Session:
    """What the router knows of one session; small, since there are many."""

    __slots__ = (
        "authid",
        "authrole",
        "bounds",
        "calls",
        "client",
        "connection",
        "features",
        "grant",
        "id",
        "invocations",
        "invoked",
        "last_calls",
        "listener_auth",
        "moving",
        "open",
        "originator",
        "pending_requests",
        "permissions",
        "rate_limiter",
        "realm",
        "registrations",
        "removals",
        "resumable",
        "since",
        "slots",
        "subscriptions",
        "testaments",
        "unfinished",
    )

    def __init__(
        self,
        *,
        session_id: int,
        realm: str,
        grant: Grant,
        permissions: Rights,
        client: Client,
        features: ClientFeatures = NO_FEATURES,
        resumable: bool = False,
        listener_auth: ListenerAuth | None = None,
    ) -> None:
        """`listener_auth` is the listener by whose principals it is judged when they change; None: it is not."""
        self.id: Final = session_id
        self.realm: Final = realm
        self.grant: Final = grant
        self.authid: Final = grant.authid
        self.authrole: Final = grant.authrole
        self.permissions = permissions  # others, when the configuration has changed
        self.client = client  # NOWHERE, once the session is over: its client may have another one
        self.listener_auth: Final = listener_auth
        self.features = features
        self.resumable: Final = resumable  # it may outlive its connection
        self.moving = False  # it is on its way to another node
        self.bounds = _BOUNDS  # those of its role, once it has entered its realm
        self.rate_limiter: RateLimiter | None = None  # None: it may send as fast as it likes
        self.originator: Final = Originator(session_id, grant.authid, grant.authrole)
        self.open = True
        self.since = 0.0  # when it began here, by the node's clock
        self.connection: Connection | None = None  # None: it has no connection
        self.subscriptions: Final[dict[int, str]] = {}  # id -> topic or pattern; SUBSCRIBED was queued
        self.registrations: Final[dict[int, str]] = {}  # id -> procedure or pattern; REGISTERED was queued
        self.removals = 0  # registrations whose removal has not been applied, once the session is being sent away
        self.calls: Final[dict[int, PendingCall]] = {}  # CALL.Request -> calls that wait for their end
        # callee's session -> order of the last call there, and where that was (`Calls.hand`)
        self.last_calls: dict[int, tuple[int, Owner | None]] | None = None
        self.invocations: Final[dict[int, PendingCall | IncomingCall]] = {}  # INVOCATION.Request -> not answered yet
        self.slots: Final[dict[int, ConcurrencySlots]] = {}  # INVOCATION.Request -> where it takes a place
        self.unfinished: dict[int, None] = {}  # progressive calls that ended before their last part came, oldest first
        self.invoked = 0  # INVOCATION.Request of the last one; they count from 1 (basic profile, "IDs")
        self.testaments: Final[dict[str, Load]] = {}  # scope -> how much it leaves behind, asked for and not taken back
        self.pending_requests: Final[dict[PendingRequest, None]] = {}  # that wait for the cluster, oldest first

    def release_slot(self, invocation: int) -> None:
        """The session works no longer on this INVOCATION, if it counted for a `concurrency`."""
        slots = self.slots.pop(invocation, None)
        if slots is not None:
            slots.leave()


# ---- requests that wait for the cluster


class PendingRequest:
    """One SUBSCRIBE, REGISTER or UNREGISTER; it is answered exactly once, or its session ends."""

    __slots__ = ("_withdraw", "code", "deadline", "open", "request", "session")

    def __init__(self, session: Session, code: int, request: int, withdraw: Callable[[PendingRequest], None]) -> None:
        """`withdraw` is called when nobody waits for the answer any longer."""
        self.session: Final = session
        self.code: Final = code
        self.request: Final = request
        self.deadline = math.inf  # until it is given one
        self.open = True
        self._withdraw = withdraw  # until it is closed: who is behind this may keep the request, and both would stay

    def answer(self, message: Any) -> None:
        """Answer the request; nothing happens if it is closed already."""
        if self.open:
            self._close()
            self.session.client.send(message)

    def refuse(self, error: WampError) -> None:
        """Answer with ERROR, likewise."""
        self.answer(refusal(self.code, self.request, error))

    def deny(self, error: WampError) -> None:
        """Answer with ERROR, and let go of what it wanted."""
        if self.open:
            self.session.client.send(refusal(self.code, self.request, error))
            self.withdraw()

    def withdraw(self) -> None:
        """Close it without a word and let go of what it wanted."""
        if self.open:
            let_go = self._withdraw
            self._close()
            let_go(self)

    def _close(self) -> None:
        self.open = False
        self._withdraw = no_cleanup
        self.session.pending_requests.pop(self, None)


def no_cleanup(_: PendingRequest) -> None:
    """There is nothing to let go of."""


# ---- calls in progress, as the caller's node and the callee's node know them


class Work:
    """What the callee's home knows of a call while one of its sessions works on it."""

    __slots__ = ("callee", "interrupted", "invocation", "parts", "queued_in", "registration", "shown")

    queued_in: ConcurrencySlots | None  # in whose queue it is, until the callee has a place for it
    callee: Session | None  # while it is worked on; then the rest is there, too
    invocation: int  # the id of its INVOCATION
    registration: int  # INVOCATION.Registration, likewise
    shown: Options  # INVOCATION.Details, likewise
    interrupted: bool  # its end was asked for by mode `kill`
    parts: int  # of a progressive call, sent so far; 1 for any other


class PendingCall(Work):
    """A CALL of a session of this node that waits for its end."""

    __slots__ = (
        "attempts",
        "began",
        "call",
        "caller",
        "details",
        "ended",
        "more",
        "number",
        "order",
        "refusals",
        "target",
        "timeout",
    )

    def __init__(self, caller: Session, call: Call, details: Options = NO_OPTIONS, order: int = 0) -> None:
        self.callee = None
        self.queued_in = None
        self.interrupted = False
        self.order: Final = order  # ascends with each call of this node
        self.caller: Final = caller
        self.call: Final = call  # its first part, if it is a progressive one
        self.details: Final = details  # of any INVOCATION for it
        self.ended = False
        self.began = 0.0  # when the turn began in which it came
        self.more = False  # another part will follow
        self.parts = 1
        self.attempts = 0
        self.target: Callee | None = None  # whom it was sent to last
        self.refusals: FailedAttempts | None = None  # what stands against asking somebody else, once there is any of it
        self.number = 0  # at another node: the number under which that node knows it
        self.timeout: Timeout[PendingCall] | None = None

    def failed_attempts(self) -> FailedAttempts:
        """What became of it at those who were asked."""
        if self.refusals is None:
            self.refusals = FailedAttempts()
        return self.refusals


class IncomingCall(Work):
    """A call that came from another node, while a callee of this one works on it."""

    __slots__ = ("number", "source")

    def __init__(self, source: Owner, number: int) -> None:
        self.callee = None
        self.queued_in = None
        self.interrupted = False
        self.parts = 1
        self.source: Final = source
        self.number: Final = number


class ConcurrencySlots:
    """The concurrency of a callee: how many calls of one registration it works on at once, and those that wait.

    REGISTER.Options.concurrency, as Crossbar has it. The callee's home counts, and it alone knows. A place is taken by
    an INVOCATION, and free again when the callee has answered it, or was told by INTERRUPT that nobody waits for the
    answer.
    """

    __slots__ = ("_freed", "_limit", "_taken", "queue")

    def __init__(self, limit: int, freed: Callable[[], None]) -> None:
        """`freed` is called when a place is free again."""
        self.queue: Final[dict[PendingCall | IncomingCall, tuple[Options, Payload]]] = {}  # -> INVOCATION; oldest first
        self._limit: Final = limit
        self._taken = 0
        self._freed = freed

    @property
    def full(self) -> bool:
        """Whether the callee works on as many calls as it wants to."""
        return self._taken >= self._limit

    def take(self, session: Session, invocation: int) -> None:
        """The callee's session gets this INVOCATION."""
        self._taken += 1
        session.slots[invocation] = self

    def leave(self) -> None:
        """One INVOCATION has ended."""
        self._taken -= 1
        self._freed()

    def hand_out(self) -> None:
        """Places that are free may be given now."""
        self._freed()

    def close(self) -> None:
        """The registration is gone, and nobody gets its places any more."""
        self._freed = _nobody_waits

    def enqueue(self, work: PendingCall | IncomingCall, details: Options, payload: Payload) -> None:
        """Let a call wait for a place."""
        self.queue[work] = (details, payload)
        work.queued_in = self

    def dequeue(self, work: PendingCall | IncomingCall) -> tuple[Options, Payload]:
        """A call waits no longer."""
        work.queued_in = None
        return self.queue.pop(work)


def _nobody_waits() -> None:
    """A place is free that nobody wants."""


def audit_fields(session: Session) -> dict[str, object]:
    """What the audit log says of a session."""
    return {
        "realm": session.realm,
        "session": session.id,
        "authid": session.authid,
        "authrole": session.authrole,
        "peer": session.client.describe(),
    }
