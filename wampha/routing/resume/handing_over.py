"""Sessions that leave for another node, because their client came back there (`session_state.py`, `takeover.py`).

    GIVEN    frozen: its events wait here, and at the new home too as soon as its rows stand there
    PASSING  everybody is asked whether all is through that may have been sent to this node alone
    CUT      it is no session of this node any more; the new home fetches what has waited

Nothing is lost: whoever publishes after its node has applied the new home's row sends the event to both. Nothing comes
twice: the new home knows publications by their ids.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Cancellable, Clock, Ledger, Ports
from wampha.routing.realm import Realm
from wampha.routing.replies import refusal
from wampha.routing.resume.resumption import Key, Resumption, Resumptions
from wampha.routing.resume.session_state import (
    CutSession,
    LeaveSession,
    RestOfSession,
    SessionState,
    TakeSession,
    TakeSessionAnswer,
    WaitingPiece,
    write,
)
from wampha.routing.sessions.ends import LOST_ON_ITS_WAY, Ending
from wampha.routing.sessions.session import Session
from wampha.routing.sessions.session_updates import SessionUpdates
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.state.commands import Owner
from wampha.state.session_updates import End

_AGAIN_S: Final = 0.1  # until those are asked again who did not answer


class Passed(Question, frozen=True, tag="Passed"):
    """Answer behind all that was forwarded before."""


class FlushBarrier:
    """Asks all living nodes."""

    def __init__(self, *, ledger: Ledger, cluster_queries: ClusterQueries, clock: Clock) -> None:
        self._ledger: Final = ledger
        self._cluster_queries: Final = cluster_queries
        self._clock: Final = clock
        cluster_queries.answer(Passed, lambda _: True, answers=bool)

    def wait(self, wanted: Callable[[], bool], through: Callable[[], None]) -> None:
        """Call `through` when all that was sent before now is here, in a later turn, as long as that is `wanted`."""
        self._ask(tuple(self._ledger.tables.up), wanted, through)

    def _ask(self, nodes: tuple[Owner, ...], wanted: Callable[[], bool], through: Callable[[], None]) -> None:
        if not wanted():
            return

        def answered(query_result: QueryResult) -> None:
            up = self._ledger.tables.up
            behind = tuple(owner for owner in nodes if owner in up and owner not in query_result.answers)
            if behind:
                self._clock.call_later(_AGAIN_S, self._ask, behind, wanted, through)
            elif wanted():
                through()

        try:
            self._cluster_queries.ask(Passed(), answered, nodes=nodes)
        except Unavailable:
            self._clock.call_later(_AGAIN_S, self._ask, nodes, wanted, through)


# ---- handing sessions over

_PIECE_BYTES_MAX: Final = 256 * 1024  # of a session's messages in one answer
_SILENCE_S: Final = 8.0  # after which a new home has given up; a node for which it waits may have to be declared dead
_KEEPING_S: Final = 0.01  # until it is looked again whether its publications have left
_MOVED_MAX: Final = 10_000  # sessions of which is remembered where they went, for a client whose WELCOME was lost
_TOLD_S: Final = 8.0  # for a new home to tell the cluster that a session is there; or for that node to be declared dead


class _Stage(enum.Enum):
    GIVEN = 0
    PASSING = 1
    CUT = 2


class _HandOff:
    """One session on its way."""

    __slots__ = ("out", "resumption", "session_state", "stage", "start", "taker", "timer", "used")

    def __init__(self, resumption: Resumption, used: Key, taker: Owner, session_state: SessionState) -> None:
        self.resumption: Final = resumption
        self.used: Final = used
        self.taker: Final = taker
        self.session_state: Final = session_state
        self.stage = _Stage.GIVEN
        self.out: Final = bytearray()  # written, and perhaps sent, but not known to have arrived
        self.start = 0  # bytes before those
        self.timer: Cancellable | None = None


class HandOffs:
    """All sessions that leave this node, and where those are that have left."""

    def __init__(
        self,
        ports: Ports,
        *,
        cluster_queries: ClusterQueries,
        flush_barrier: FlushBarrier,
        sessions: Mapping[int, Session],
        realms: Mapping[str, Realm],
        resumptions: Resumptions,
        arriving: Callable[[int], bool],
        supersede: Callable[[Resumption], None],
        cut: Callable[[Session], None],
        end: Callable[[Session, Ending], None],
        session_updates: SessionUpdates,
    ) -> None:
        """`arriving`: whether a session is on its way here; `supersede` closes a session's connection.

        `cut` makes it none of this node, `end` ends it for all.
        """
        self._ledger: Final = ports.ledger
        self._flush_barrier: Final = flush_barrier
        self._clock: Final = ports.clock
        self._counters: Final = ports.counters
        self._sessions: Final = sessions
        self._realms: Final = realms
        self._resumptions: Final = resumptions
        self._arriving: Final = arriving
        self._supersede: Final = supersede
        self._cut_off: Final = cut
        self._end: Final = end
        self._session_updates: Final = session_updates
        self._hand_offs: Final[dict[int, _HandOff]] = {}  # by session id
        self._moved: Final[dict[int, Owner]] = {}  # session id -> where it went, oldest first
        cluster_queries.answer(TakeSession, self._take, answers=TakeSessionAnswer)
        cluster_queries.answer(CutSession, self._cut, answers=bool)
        cluster_queries.answer(RestOfSession, self._rest, answers=WaitingPiece)
        cluster_queries.answer(LeaveSession, self._left, answers=bool)

    @property
    def under_way(self) -> int:
        """How many sessions another node has asked for, and has not got as a whole."""
        return len(self._hand_offs)

    def moved_to(self, session: int) -> Owner | None:
        """Where a session went that was here; None also if that node is dead, since it could tell nobody."""
        owner = self._moved.get(session)
        return owner if owner in self._ledger.tables.up else None

    def arrived(self, session: int) -> None:
        """A session is here again."""
        self._moved.pop(session, None)

    def clear(self) -> None:
        """This node's incarnation has ended."""
        for hand_off in list(self._hand_offs.values()):
            self._forget(hand_off)

    # ---- what the new home asks

    def _take(self, ask: TakeSession) -> TakeSessionAnswer:
        session = self._sessions.get(ask.session)
        if session is None or session.realm != ask.realm:
            return TakeSessionAnswer(elsewhere=self.moved_to(ask.session), busy=self._arriving(ask.session))
        resumption = self._resumptions.by_session.get(session)
        used = resumption.opened_by(ask.digest) if resumption is not None else None
        if resumption is None or used is None:
            return TakeSessionAnswer()
        if session.moving or not self._ledger.serving():
            return TakeSessionAnswer(busy=True)
        if ask.session in self._hand_offs:  # it has been back
            self._forget(self._hand_offs[ask.session])
        self._supersede(resumption)
        self._resumptions.give(resumption)
        for pending_request in list(session.pending_requests):
            error = Unavailable("The session moves to another node; ask again there.")
            session.client.send(refusal(pending_request.code, pending_request.request, error))
            pending_request.withdraw()
        hand_off = _HandOff(resumption, used, ask.taker, self._state_of(resumption, used))
        self._hand_offs[session.id] = hand_off
        self._wait(hand_off)
        return TakeSessionAnswer(session_state=hand_off.session_state)

    def _state_of(self, resumption: Resumption, used: Key) -> SessionState:
        session, session_outbox = resumption.session, resumption.session_outbox
        realm, unsent = self._realms[session.realm], session_outbox.unsent_invocations()
        return SessionState(
            grant=msgspec.structs.replace(session.grant, proved=None),
            subscriptions=realm.subscriptions.followed(session),
            registrations=realm.offers.offered(session),
            invoked=min(unsent, default=session.invoked + 1) - 1,
            sent=session_outbox.sent - used.sent,
            dropped=session_outbox.dropped - used.dropped,
            evidence=used.evidence,
        )

    def _cut(self, ask: CutSession) -> bool:
        hand_off = self._standing(ask.session)
        if hand_off is None:
            return False
        self._wait(hand_off)
        if hand_off.stage is _Stage.GIVEN:
            hand_off.stage = _Stage.PASSING
            # A report of this node that followed the new home's report would move the session's row back here.
            self._session_updates.after(lambda: self._wait_for_all(hand_off), soon=True)
        return True

    def _rest(self, ask: RestOfSession) -> WaitingPiece:
        hand_off = self._hand_offs.get(ask.session)
        if hand_off is None or hand_off.stage is not _Stage.CUT:
            return WaitingPiece(ready=False, last=hand_off is None)
        self._wait(hand_off)
        session_outbox, out = hand_off.resumption.session_outbox, hand_off.out
        del out[: ask.start - hand_off.start]
        hand_off.start = ask.start
        while len(out) < _PIECE_BYTES_MAX and session_outbox.held:
            out += write(session_outbox.take())
        data = bytes(out[:_PIECE_BYTES_MAX])
        last = not session_outbox.held and len(data) == len(out)
        unfinished = tuple(hand_off.resumption.session.unfinished) if last else ()
        return WaitingPiece(True, data, last, session_outbox.dropped - hand_off.used.dropped, unfinished)

    def _left(self, ask: LeaveSession) -> bool:
        hand_off = self._standing(ask.session)
        if hand_off is not None:
            self._give_up(hand_off)
        return hand_off is not None

    # ---- one session

    def _standing(self, session: int) -> _HandOff | None:
        """The giving of this session, unless the session has ended before it was cut."""
        hand_off = self._hand_offs.get(session)
        if hand_off is None or hand_off.stage is _Stage.CUT or hand_off.resumption.session.open:
            return hand_off
        self._forget(hand_off)
        return None

    def _wait_for_all(self, hand_off: _HandOff) -> None:
        """For what others sent to the session, and until they have what it published (P3)."""
        session = hand_off.resumption.session
        if self._standing(session.id) is not hand_off:
            return
        if self._realms[session.realm].broker.holds_up(session):
            self._clock.call_later(_KEEPING_S, self._wait_for_all, hand_off)
        else:
            self._flush_barrier.wait(lambda: self._standing(session.id) is hand_off, lambda: self._passed(hand_off))

    def _passed(self, hand_off: _HandOff) -> None:
        hand_off.stage = _Stage.CUT
        session = hand_off.resumption.session
        self._cut_off(session)
        self._resumptions.handed_over(hand_off.resumption)
        self._remember(session.id, hand_off.taker)

    def _remember(self, session: int, taker: Owner) -> None:
        self._counters.add("sessions_moved")
        if len(self._moved) >= _MOVED_MAX:
            del self._moved[next(iter(self._moved))]
        self._moved[session] = taker

    def _wait(self, hand_off: _HandOff) -> None:
        """Begin to wait for the next question anew."""
        if hand_off.timer is not None:
            hand_off.timer.cancel()
        hand_off.timer = StallTolerantTimer(self._clock, _SILENCE_S, self._give_up, hand_off)

    def _give_up(self, hand_off: _HandOff) -> None:
        """Nobody asks any more. What was cut is at its new home, or lost with it; everything else waits on here."""
        stage, resumption = hand_off.stage, hand_off.resumption
        self._forget(hand_off)
        session = resumption.session
        if stage is _Stage.CUT:
            self._clock.call_later(_TOLD_S, self._look_after, session.id, self._ledger.owner)
            return
        if not session.open:
            return
        if all(offered.id in session.registrations for offered in hand_off.session_state.registrations):
            self._resumptions.keep(resumption)
        else:
            self._end(session, LOST_ON_ITS_WAY)

    def _look_after(self, session: int, home: Owner) -> None:
        """If the table still has it here, it was lost on its way, and nobody else would say that it is over."""
        table = self._ledger.tables.session_table
        stands = session in table.owned(home) or session in table.killed(home)
        if stands and home == self._ledger.owner and session not in self._sessions:
            self._session_updates.report(End(session))

    def _forget(self, hand_off: _HandOff) -> None:
        del self._hand_offs[hand_off.resumption.session.id]
        if hand_off.timer is not None:
            hand_off.timer.cancel()
        if hand_off.stage is _Stage.CUT:
            hand_off.resumption.session_outbox.end()
