"""The cluster side of a node: its ledger and links, and which part of the node hears what they bring."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, Final, Protocol

from wampha import __version__
from wampha.cluster.authorities import Admission
from wampha.cluster.channels import StreamLink
from wampha.cluster.dialer import TcpEndpoints
from wampha.cluster.encryption import Encryption
from wampha.cluster.links import LinkOwner, Links, configuration_hash, configuration_terms
from wampha.cluster.streams import Gap
from wampha.config.schema import ClusterSettings, NodeSettings
from wampha.ledger.base import NodeLedger
from wampha.ledger.incarnation_lock import IncarnationLock
from wampha.ledger.journal import Journal
from wampha.ledger.local import LocalLedger
from wampha.ledger.pysyncobj_adapter import Options
from wampha.ledger.raft import RaftLedger
from wampha.ledger.timing import Timing
from wampha.limits import Limits
from wampha.messages.relayed import Relayed
from wampha.metrics import Counters
from wampha.names.workers import node_of
from wampha.routing.ports import Clock, LedgerEvents
from wampha.routing.router import Router
from wampha.state.changes import Change, LeaderChanged, NodeGone, NodeUp
from wampha.state.commands import Owner
from wampha.state.machine import Machine
from wampha.state.tables import Tables
from wampha.transport.delivery import Delivery

_OF_MEMBERS: Final = (NodeUp, NodeGone)
_TOLD: Final = frozenset((*_OF_MEMBERS, LeaderChanged))
# Where ids of subscriptions and registrations begin if they are to be fresh. Clients that come back after a restart may
# know those of the former life: Autobahn's session objects do, and end over a repeated one. autobahn-java before 18.3.1
# cannot read smaller ids, and wampy.js writes larger ones than 2^32 as floats in CBOR.
_FIRST_MIN: Final = 1 << 31
_FIRSTS: Final = 1 << 30  # among which chance decides


class LedgerListener(Protocol):
    """What decides whether clients are let in (`lifecycle.py`)."""

    def leader_changed(self, change: LeaderChanged) -> None:
        """Another node leads."""

    def member_changed(self, change: NodeUp | NodeGone) -> None:
        """A member has come up, or is gone."""

    def serving_changed(self, serving: bool) -> None:
        """This node may serve, or may not any longer."""

    def fenced(self, sentence: str) -> None:
        """This incarnation has ended."""


class LedgerEventDispatcher(LedgerEvents):
    """For the links, the router, and who decides whether clients are let in."""

    def __init__(
        self,
        *,
        name: str,
        serving: Callable[[], LedgerListener],
        router: Callable[[], Router],
        links: Links | None,
        tables: Callable[[], Tables],
    ) -> None:
        """`name`: of the node; `serving()` and `router()` are there when the ledger starts; `tables()` are its own."""
        self._name: Final = name
        self._serving: Final = serving
        self._router: Final = router
        self._links: Final = links
        self._tables: Final = tables

    def applied(self, changes: Sequence[Change]) -> None:
        self._router().applied(changes)
        for change in [change for change in changes if type(change) in _TOLD]:  # of others there may be very many
            if isinstance(change, _OF_MEMBERS):
                self._member_changed(change)
            elif isinstance(change, LeaderChanged):
                self._serving().leader_changed(change)

    def _member_changed(self, change: NodeUp | NodeGone) -> None:
        if self._links and isinstance(change, NodeGone):
            self._links.owner_dead(change.owner)
        elif self._links:
            for owner in self._others():
                self._links.owner_up(owner)
        self._locate(change.owner.name)
        self._serving().member_changed(change)

    def installed(self) -> None:
        if self._links:
            self._links.replace_members(self._others())
        for owner in self._tables().up:
            self._locate(owner.name)
        self._router().installed()

    def _others(self) -> list[Owner]:
        """The members beside this node. Messages can be for each of them, whether there is a link to it or not."""
        return [owner for owner in self._tables().up if owner.name != self._name]

    def _locate(self, name: str) -> None:
        """Tell the links where the youngest incarnation of a node can be reached."""
        tables = self._tables()
        if self._links and name != self._name:
            standing = [owner for owner in tables.up if owner.name == name]
            self._links.set_address(name, tables.nodes[standing[-1]].address if standing else None)

    def safe_moved(self) -> None:
        self._router().safe_moved()

    def serving_changed(self, serving: bool) -> None:
        self._router().serving_changed(serving)
        self._serving().serving_changed(serving)

    def fenced(self, sentence: str) -> None:
        self._router().fenced(sentence)
        self._serving().fenced(sentence)

    def ticked(self) -> None:
        try:
            self._router().ticked()
        finally:  # the ledger's heartbeats wait for that, whatever becomes of the rest
            if self._links:
                self._links.on_ledger_tick()


# ---- what links bring


class Parts(Protocol):
    """Those of a node that hear something; they are there when the links start."""

    @property
    def ledger(self) -> NodeLedger:
        """Hears control frames, and which peers are there."""

    @property
    def router(self) -> Router:
        """Hears messages, and what is lost."""

    @property
    def delivery(self) -> Delivery:
        """Gathers what the messages of a chunk cause."""


class LinkMessageDispatcher(LinkOwner):
    """For the ledger, the router, and the ways out."""

    def __init__(self, name: str, parts: Parts) -> None:
        """`name` is the node's."""
        self._name: Final = name
        self._parts: Final = parts

    @cached_property
    def _raft(self) -> RaftLedger:
        ledger = self._parts.ledger
        assert isinstance(ledger, RaftLedger), "a node alone has no links"
        return ledger

    def identity(self) -> tuple[int, int]:
        raft = self._raft
        return raft.life, raft.owner.incarnation

    def is_dead(self, owner: Owner) -> bool:
        return owner.incarnation in self._parts.ledger.tables.dead

    def on_up(self, name: str, life: int, incarnation: int) -> None:
        self._raft.peer_up(name, life, incarnation)

    def on_control(self, name: str, data: bytes) -> None:
        self._raft.received(name, data)

    def on_down(self, name: str, hung_up: bool) -> None:
        self._raft.peer_down(name, hung_up)

    def on_chunk(self, link: StreamLink) -> None:
        self._parts.delivery.write_batcher.begin(link)

    @property
    def on_data(self) -> Callable[[Owner, Relayed], None]:
        return self._parts.router.relayed

    def on_chunk_end(self) -> None:
        self._parts.delivery.flush()

    def on_gap(self, gap: Gap) -> None:
        """Tell clients of lost frames: those everywhere by the sender, who knows first, its own by the receiver."""
        self._parts.router.announce(
            "wampha.link.on_gap",
            [node_of(gap.source), node_of(gap.target)],
            {"frames": gap.frames, "noticed_by": node_of(self._name)},
            everywhere=gap.source == self._name,
        )

    def on_owner_lost(self, owner: Owner) -> None:
        self._parts.router.node_lost(owner)

    def on_relieved(self, owner: Owner) -> None:
        self._parts.delivery.unblock(owner)


# ---- ledger and links


class LinkListener(Parts, Protocol):
    """The parts of a node that hear something; they are there when it starts."""

    @property
    def serving(self) -> LedgerListener:
        """Hears whether it may serve."""


class ClusterConnection:
    """Of one node. One that is alone has a ledger of its own, and no links."""

    def __init__(
        self,
        *,
        node: NodeSettings,
        cluster: ClusterSettings | None,
        parts: LinkListener,
        reactor: Any,
        clock: Clock,
        chance: random.Random,
        limits: Limits,
        counters: Counters,
        machine: Callable[[Counters], Machine],
        options: Options | None,
        admission: Admission | None = None,
        endpoints: TcpEndpoints | None = None,
        fresh_ids: bool = False,
    ) -> None:
        """`fresh_ids`: see `Node`. `machine` and `options` are for tests.

        Raises CertificateError, and StartError for a folder of `node`.
        """
        self._name: Final = node.name
        self._parts: Final = parts
        self._reactor: Final = reactor
        self._clock: Final = clock
        self._chance: Final = chance
        self._limits: Final = limits
        self._counters: Final = counters
        self._machine: Final = machine
        self._endpoints: Final = endpoints
        self._fresh_ids: Final = fresh_ids
        self.certificate: Final = IncarnationLock(Path(node.run_dir), node.name) if cluster and node.run_dir else None
        tls = cluster.tls if cluster else None
        self.encryption: Final = Encryption(tls, node.name, reactor, admission) if tls else None
        self._data_dir: Final = node.data_dir
        self.links: Final = self._make_links(cluster) if cluster else None
        self.ledger: Final = self._raft(cluster, self.links, options) if cluster and self.links else self._local()

    @property
    def flush(self) -> Callable[[], None]:
        """To be called behind each chunk: sends what is for other nodes, or tells a node alone what it has changed."""
        if isinstance(self.ledger, LocalLedger):
            return self.ledger.flush
        assert self.links is not None, "who is not alone has links"
        return self.links.flush

    def linked(self) -> bool:
        """Whether there is a link to each other member."""
        members = {owner.name for owner in self.ledger.tables.up} - {self._name}
        return self.links is None or members.issubset(self.links.connected())

    def _make_links(self, cluster: ClusterSettings) -> Links:
        voters = {voter.name: voter.address for voter in cluster.voters}
        return Links(
            reactor=self._reactor,
            name=self._name,
            cluster=cluster.name,
            voters=voters,
            secret=(cluster.secret or "").encode(),
            node=LinkMessageDispatcher(self._name, self._parts),
            advertise=cluster.advertise,
            limits=self._limits,
            counters=self._counters,
            config_hash=configuration_hash(cluster.name, list(voters), _shared_times(cluster)),
            config_terms=configuration_terms(list(voters), cluster.election_timeout_s),
            rng=self._chance,
            encryption=self.encryption,
            endpoints=self._endpoints,
            flush_follows=self._flush_follows,
        )

    def _local(self) -> LocalLedger:
        machine = self._machine(self._counters)
        machine.set_id_offset(_FIRST_MIN + self._chance.randrange(_FIRSTS))
        journal = Journal(Path(self._data_dir), machine, self._clock.wall_ms) if self._data_dir else None
        return LocalLedger(
            machine=machine,
            owner=Owner(self._name, self._chance.getrandbits(63)),
            clock=self._clock,
            events=self._ledger_event_dispatcher(),
            version=__version__,
            flush_follows=self._flush_follows,
            journal=journal,
        )

    def _flush_follows(self) -> bool:
        ledger = self.ledger
        return self._parts.delivery.write_batcher.in_chunk or (isinstance(ledger, RaftLedger) and ledger.ticking)

    def _raft(self, cluster: ClusterSettings, links: Links, options: Options | None) -> RaftLedger:
        return RaftLedger(
            name=self._name,
            voters=tuple(voter.name for voter in cluster.voters),
            address=cluster.advertise,
            machine_factory=self._machine_of,
            clock=self._clock,
            random=self._chance,
            links=links,
            events=self._ledger_event_dispatcher(),
            counters=self._counters,
            version=__version__,
            incarnations=self.certificate,
            timing=Timing.of(cluster.election_timeout_s),
            options=options,
        )

    def _machine_of(self, cluster: int | None) -> Machine:
        """The tables of a member. Fresh ids begin by the random number of the cluster, which all its members know."""
        machine = self._machine(self._counters)
        if self._fresh_ids and cluster is not None:
            machine.set_id_offset(_FIRST_MIN + cluster % _FIRSTS)
        return machine

    def _ledger_event_dispatcher(self) -> LedgerEventDispatcher:
        return LedgerEventDispatcher(
            name=self._name,
            serving=lambda: self._parts.serving,
            router=lambda: self._parts.router,
            links=self.links,
            tables=lambda: self.ledger.tables,
        )


def _shared_times(cluster: ClusterSettings) -> dict[str, float]:
    """The times that all nodes of a cluster must share (protocol section 2)."""
    timing = dataclasses.asdict(Timing.of(cluster.election_timeout_s))
    return {name: value for name, value in timing.items() if isinstance(value, float)}
