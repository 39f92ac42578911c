"""The lifecycle of a node: whether and why it serves clients, and who is told when that changes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from wampha.ledger.base import NodeLedger
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.node.cluster import LedgerListener
from wampha.observe.recent_events import RecentEvents
from wampha.routing.ports import Cancellable, Clock
from wampha.routing.stall_tolerant_timer import StallTolerantTimer
from wampha.stages import Event, Stage, after
from wampha.state.changes import LeaderChanged, NodeGone, NodeUp
from wampha.transport.backpressure import LeaseGate
from wampha.transport.listeners import Listeners

PATIENCE_S: Final = 10.0  # between lines that say why this node does not serve
# So long may those who have no session yet wait for a lease that has ended: as long as one lasts. A leader that was not
# run for half a second has none when it wakes, and has it back one round trip later (rule 16).
NEWCOMERS_WAIT_S: Final = 1.5


class Lifecycle(LedgerListener):
    """Of one node."""

    _log = Logger(namespace="wampha.node")

    def __init__(
        self,
        *,
        name: str,
        voters: Sequence[str],
        connected: Callable[[], Collection[str]],
        refusal: Callable[[], str | None] = lambda: None,
        ledger: NodeLedger,
        lease_gate: LeaseGate,
        listeners: Listeners,
        sessions: Callable[[], int],
        turn_away: Callable[[], None],
        recent_events: RecentEvents,
        counters: Counters,
        clock: Clock,
        dismiss: Callable[[], None] = lambda: None,
    ) -> None:
        """`voters`: none, of a node alone; `connected`: to whom there is a link; `sessions`: how many there are.
        `refusal`: what keeps this node and a voter apart, if one refuses the other.

        `turn_away` refuses clients that are connected and have no session; `dismiss` ends what runs beside this node
        and acts through it.
        """
        self._name: Final = name
        self._voters: Final = voters
        self._connected: Final = connected
        self._refusal: Final = refusal
        self._ledger: Final = ledger
        self._lease_gate: Final = lease_gate
        self._listeners: Final = listeners
        self._sessions: Final = sessions
        self._turn_away: Final = turn_away
        self._dismiss: Final = dismiss
        self._recent_events: Final = recent_events
        self._counters: Final = counters
        self._clock: Final = clock
        self._telling: Cancellable | None = None  # the timer that tells why this node does not serve
        self._hope: StallTolerantTimer | None = None  # while it may serve again in time for newcomers
        self.stage = Stage.JOINING

    @property
    def ready(self) -> bool:
        """Whether clients should be sent here, and, in a rolling restart, the next node may be stopped."""
        return self.stage is Stage.SERVING and self._listeners.open_to_clients and not self._ledger.recovering

    def condition(self) -> str:
        """What this node is doing, in a few words for people."""
        if self.stage in (Stage.JOINING, Stage.SUSPENDED):
            return f"{self.stage.value}: {self.waits_for() or 'it is starting'}"
        return f"{self.stage.value} {self._sessions()} session(s)"

    def start(self) -> None:
        """Say from now on what keeps this node from serving, as long as something does."""
        self._telling = self._clock.call_later(PATIENCE_S, self._tell_waiting)

    def stopped(self) -> None:
        """The process was told to stop."""
        self._move(Event.STOPPED)
        self._recent_events.add("stage", stage=self.stage.value)
        self._lose_hope()
        if self._telling:
            self._telling.cancel()

    def emptied(self) -> None:
        """All clients have gone, or their time is up."""
        self._move(Event.EMPTIED)

    def waits_for(self) -> str | None:
        """What a node of a cluster lacks that does not serve."""
        if not self._voters:
            return None
        missing = set(self._voters) - {self._name, *self._connected()}
        if not missing:
            return "the voters have no leader yet"
        refusal = self._refusal()
        return f"no link to {', '.join(sorted(missing))}" + (f"; it {refusal}" if refusal else "")

    def _tell_waiting(self) -> None:
        if not self._ledger.serving() and (reason := self.waits_for()):
            self._log.warn("{name} does not serve: {reason}", name=self._name, reason=reason)
        self._telling = self._clock.call_later(PATIENCE_S, self._tell_waiting)

    def _move(self, event: Event) -> None:
        self.stage = after(self.stage, event)

    # ---- what the ledger tells

    def serving_changed(self, serving: bool) -> None:
        """Let clients in, or hold what they send (rule 2), and before long refuse new ones."""
        self._move(Event.LEASED if serving else Event.LAPSED)
        if self.stage is not Stage.LEAVING:
            self._log.info("{name} {verb}", name=self._name, verb="serves" if serving else "is suspended")
            self._recent_events.add("stage", stage=self.stage.value)
        self._lose_hope()
        self._lease_gate.changed(serving)
        if self.stage is Stage.SERVING:
            self._lease_gate.rejecting = False
            self._listeners.open()
        elif self.stage is Stage.SUSPENDED:
            self._hope = StallTolerantTimer(self._clock, NEWCOMERS_WAIT_S, self._refuse_newcomers)

    def _refuse_newcomers(self) -> None:
        self._lease_gate.rejecting = True
        self._listeners.refuse_opening()
        self._turn_away()

    def _lose_hope(self) -> None:
        if self._hope:
            self._hope.cancel()

    def fenced(self, sentence: str) -> None:
        """Nobody listens for clients until this node serves again (rule 4)."""
        self._lose_hope()
        self._move(Event.FENCED)
        self._recent_events.add("fenced", reason=sentence)
        self._listeners.close()
        self._dismiss()

    def leader_changed(self, change: LeaderChanged) -> None:
        """Tell in the log who leads."""
        self._log.info("{name} leads the cluster in term {term}", name=change.name, term=change.term)
        self._recent_events.add("leader", name=change.name, term=change.term)
        self._counters.add("raft_leader_changes")

    def member_changed(self, change: NodeUp | NodeGone) -> None:
        """Remember it for who asks what has happened."""
        if isinstance(change, NodeUp):
            self._recent_events.add("up", name=change.owner.name)
        else:
            self._recent_events.add("gone", name=change.owner.name, reason=change.reason)
