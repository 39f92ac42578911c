"""Which cluster this process is a member of, and as whom (rules 4, 40-57).

life          what other voters know about this process ends with it: it forgets everything, as a crash would
incarnation   whom clients are served as; it ends when the cluster declares it dead, or when it served too long ago
member        all that was heard and decided in one cluster
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final, Protocol

from wampha.ledger.bootstrap import Bootstrap
from wampha.ledger.context import LedgerContext
from wampha.ledger.frames import AnyFrame, Raft, RaftBody, Reply, encode
from wampha.ledger.incarnation_lock import IncarnationLog
from wampha.ledger.member import RaftMember
from wampha.logger import Logger
from wampha.state.commands import Owner
from wampha.state.machine import Machine

SUPERSEDED: Final = "this node's cluster was superseded"
PREDECESSORS_MAX: Final = 20  # own dead incarnations that `up` names; older ones fall by rule 26


class ControlLinks(Protocol):
    """The links to the other nodes, as the ledger uses them."""

    def send_control(self, name: str, data: bytes, /) -> bool:
        """Queue a control frame for a peer, without calling back. Return False if there is no link to the peer."""

    def identity_changed(self) -> None:
        """Repeat the handshake on every link, because this node has a new life id or incarnation."""


class IdentityEvents(Protocol):
    """What the ledger hears; each call comes in the midst of the change that it tells of."""

    def entered(self) -> None:
        """This process is a member of another cluster than before."""

    def exited(self) -> None:
        """It is a member of none; `fenced` follows."""

    def fenced(self, reason: str) -> None:
        """The incarnation has ended; `owner` is the next one already."""

    def safe_moved(self) -> None:
        """Handle a rise of `safe`, the log index that all nodes with a lease have applied."""


class ClusterIdentity:
    """Of one process; the cluster, the life and the incarnation change."""

    _log = Logger(namespace="wampha.ledger")

    def __init__(
        self,
        context: LedgerContext,
        *,
        machine_factory: Callable[[int | None], Machine],
        links: ControlLinks,
        events: IdentityEvents,
        incarnations: IncarnationLog | None,
    ) -> None:
        self._context: Final = context
        self._name: Final = context.name
        self._machine_factory: Final = machine_factory
        self._links: Final = links
        self._events: Final = events
        self._incarnations: Final = incarnations
        self.connected: Final[dict[str, int]] = {}  # connected peer -> its life id; `Peers` keeps it up to date
        self._empty_machine: Final = machine_factory(None)  # the tables of a node that is in no cluster
        self.life = context.rng.getrandbits(63)
        self.owner = self._new_owner()
        self.predecessors = list(
            incarnations.predecessors[-PREDECESSORS_MAX:] if incarnations else ()
        )  # known to be dead
        self.member: RaftMember | None = None
        self.bootstrap = self._new_bootstrap() if context.name in context.voters else None
        self.leaving = False  # for good: nothing is joined any more
        self.refused: str | None = None  # why this process is in no cluster and never will be

    @property
    def cluster(self) -> int | None:
        return self.member.cluster if self.member else None

    @property
    def machine(self) -> Machine:
        """What holds the tables of the present membership."""
        return self.member.machine if self.member else self._empty_machine

    @property
    def recovering(self) -> bool:
        """Rule 40: a voter that has not been opened; an observer never is one."""
        return self.bootstrap is not None and self.bootstrap.recovering

    # ---- what changes it

    def restore_vote(self, leader: str, reply: Reply, member: RaftMember) -> None:
        """Rule 44; never after a pledge, which is for another cluster."""
        bootstrap = self.bootstrap
        if bootstrap and bootstrap.pledge is None and member.restore_vote(leader, reply, self.life):
            bootstrap.on_vote_restored()
            self._log.info("{name} votes again", name=self._name)

    def on_other_cluster(self, reply: Reply) -> None:
        """Rule 55: a cluster with a quorum supersedes one without a leader; who is in none joins it."""
        member, bootstrap, timing = self.member, self.bootstrap, self._context.timing
        if self.leaving or not reply.quorate or (member and member.engine.heard_leader(timing.election_max_s)):
            return
        if bootstrap and bootstrap.pledge is not None and bootstrap.recovering:
            return  # a pledge is exclusive; without `go` this life ends soon
        if bootstrap and (member or not bootstrap.recovering):
            self.drop_life()
        self._enter(reply.cluster, recovering=bootstrap is not None, held_until=-math.inf)

    def refuse(self, reason: str) -> None:
        """This release cannot know the tables: serve nobody, follow nobody, until it is replaced."""
        self.refused = f"wampha on this node is too old: {reason}"
        self._context.counters.add("versions_refused")
        self._log.critical("{sentence}", sentence=self.refused)
        self._exit(self.refused)

    def reset_state(self, reason: str) -> None:
        """An invariant does not hold: forget everything, as a crash would, and join again."""
        self._context.counters.add("invariants_violated")
        self._log.critical("{name} forgets its state: {sentence}", name=self._name, sentence=reason)
        self.drop_life(reason)

    def fence(self, reason: str) -> None:
        """Rule 4: this incarnation has ended; the next one begins to join."""
        self.predecessors = [*self.predecessors, self.owner.incarnation][-PREDECESSORS_MAX:]
        self.owner = self._new_owner()
        if self.member:
            self.member.lease_end = -math.inf
        self._events.fenced(reason)
        self._links.identity_changed()

    # ---- inner

    def on_founded(self, cluster: int, held_until: float) -> None:
        self._log.info("{name} is a founding member of a new cluster", name=self._name)
        self._enter(cluster, recovering=False, held_until=held_until)

    def drop_life(self, reason: str = SUPERSEDED) -> None:
        """Forget everything this process knows, as a crash would: always safe (rule 56)."""
        self._log.warn("{name} begins without memory again", name=self._name)
        self.life = self._context.rng.getrandbits(63)
        if self.bootstrap:
            self.bootstrap = self._new_bootstrap()
        self._exit(reason)
        self._links.identity_changed()

    def _enter(self, cluster: int, *, recovering: bool, held_until: float) -> None:
        self._exit()
        machine = self._machine_factory(cluster)
        self.member = RaftMember(
            self._context, self, machine, cluster=cluster, recovering=recovering, held_until=held_until
        )
        for peer in sorted(self.connected):
            self.member.engine.peer_up(peer)
        self._events.entered()

    def _exit(self, reason: str = SUPERSEDED) -> None:
        """Rule 57: nothing of a cluster outlives it, the incarnation included."""
        if self.member:
            self.member.stop()
            self.member = None
            self._events.exited()
            self.fence(reason)

    def _new_bootstrap(self) -> Bootstrap:
        return Bootstrap(self._context, self, life=self.life, now=self._context.clock.now())

    def _new_owner(self) -> Owner:
        incarnation = self._context.rng.getrandbits(63)
        if self._incarnations:
            self._incarnations.add(incarnation)
        return Owner(self._name, incarnation)

    def send(self, peer: str, frame: AnyFrame) -> bool:
        return self._links.send_control(peer, encode(frame))

    def send_raft(self, peer: str, body: RaftBody) -> bool:
        member = self.member
        return member is not None and self.send(peer, Raft(member.cluster, self.life, member.engine.recovering, body))
