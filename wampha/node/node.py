"""One node, wired: the only place where the layers meet.

clients -> transport -> Router -> Delivery -> clients of this node
                          |  ^
          ledger <--------+  +-------- links <-> other nodes
(local, or Raft over the links' control channel)
"""

from __future__ import annotations

import datetime
import random
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

from twisted.internet import defer

from wampha import __version__
from wampha.auth.steps import RandomSource
from wampha.clock import MonotonicClock, ReactorClock
from wampha.cluster.authorities import Admission
from wampha.cluster.dialer import TcpEndpoints
from wampha.config.difference import fingerprint
from wampha.config.load import Loaded
from wampha.config.private_files import PrivateFiles
from wampha.config.schema import Settings
from wampha.errors import StartError
from wampha.ledger.pysyncobj_adapter import Options
from wampha.limits import PresentLimits
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.names.uri import Ids
from wampha.names.workers import node_of
from wampha.node.cluster import ClusterConnection
from wampha.node.components import ComponentHost
from wampha.node.decoy_key import DecoyKey
from wampha.node.entries import Entries
from wampha.node.expiry_watch import ExpiryWatch
from wampha.node.lifecycle import Lifecycle
from wampha.node.listeners import ClientListeners
from wampha.node.page_address import page_address, page_hosts
from wampha.node.reload import Reloaded, Reloading, live_parts
from wampha.node.shutdown import Shutdown
from wampha.observe.logs import Audit
from wampha.observe.monitor import Monitor
from wampha.observe.reactor_lag import ReactorLag
from wampha.observe.recent_events import RecentEvents
from wampha.observe.status import StatusReport, process_usage, table_sizes
from wampha.routing.access.decoy_exchange import DecoyExchange
from wampha.routing.ports import Clock, Differing, Ports
from wampha.routing.realm_rules import rules_of
from wampha.routing.router import Router
from wampha.state.machine import Machine
from wampha.threads import Threads
from wampha.tls import Expiry
from wampha.transport.backpressure import LeaseGate
from wampha.transport.delivery import Delivery
from wampha.transport.listeners import now
from wampha.twisted_internals import NewConnections

AGENT: Final = f"wampha-{__version__}"


class Node:
    """One wampha process: a complete router alone, or a member of a cluster."""

    _log = Logger(namespace="wampha.node")

    def __init__(
        self,
        *,
        settings: Settings,
        reactor: Any,
        chance: random.Random | None = None,
        machine: Callable[[Counters], Machine] = Machine,
        options: Options | None = None,
        clock: Clock | None = None,
        read: Callable[[], Loaded] | None = None,
        files: Callable[[], PrivateFiles] = PrivateFiles,
        show: Callable[[str], None] = lambda level: None,
        log_lines_lost: Callable[[], int] = lambda: 0,
        endpoints: TcpEndpoints | None = None,
        fresh_ids: bool = False,
        compared: Callable[[Settings], Settings] = lambda settings: settings,
    ) -> None:
        """Wire everything and start nothing; `chance` draws every identifier (default: the system's own source).

        `read` reads the configuration file again, for `reload`; `files` returns those that are never served. `show`
        sets the level of the log, and `log_lines_lost` tells how many lines could not be written since one was.
        `endpoints` make the links to other nodes, and `compared` gives the settings that should be the same on those.
        With `fresh_ids` no subscription or registration has the id of one in a former cluster, as at a node alone; all
        members have to agree on that.

        `reactor` provides Twisted's IReactorTime, IReactorTCP and IReactorPluggableNameResolver, and has been made
        `use_boottime`: the node reads no other clock. `machine`, `options` and `clock` are for tests.
        """
        self.settings = settings  # that hold; `reload` puts others in their place
        self._limits: Final = PresentLimits.of(settings.limits)
        self.counters: Final = Counters(MonotonicClock())  # measures durations; nothing depends on them
        self.reactor_lag: Final = ReactorLag(self.counters)
        self.new_connections: Final = NewConnections()
        self._reactor: Final = reactor
        self._files: Final = files
        self._log_lines_lost: Final = log_lines_lost
        self._clock: Final = clock or ReactorClock(reactor)
        self._began: Final = self._clock.now()
        self._began_ms: Final = self._clock.wall_ms()
        self._recent_events: Final = RecentEvents(self._clock)
        self._chance: Final = chance or random.SystemRandom()
        self._audit: Final = Audit(self._clock)

        self._threads: Final = Threads(reactor=reactor, counters=self.counters)
        self.cluster_connection: Final = ClusterConnection(
            node=settings.node,
            cluster=settings.cluster,
            admission=Admission.of(settings),
            parts=self,
            reactor=reactor,
            clock=self._clock,
            chance=self._chance,
            limits=self._limits,
            counters=self.counters,
            machine=machine,
            options=options,
            endpoints=endpoints,
            fresh_ids=fresh_ids,
        )
        self.links: Final = self.cluster_connection.links
        self.ledger: Final = self.cluster_connection.ledger
        self.delivery: Final = self._make_delivery()
        self._decoy_key: Final = DecoyKey(self._chance.randbytes(32), self._clock)
        self._entries: Final = Entries(self._decoy_key.value)  # type: ignore[arg-type]  # it changes in place
        self._expiry_watch: Final = ExpiryWatch(expiries=self._expiries, clock=self._clock)
        self._compared: Final = compared
        self.router: Final = self._make_router()
        self._compare(settings, _fingerprints(compared(settings)))
        self.status_report: Final = StatusReport(
            status=self.status, machine=lambda: self.ledger.machine, clock=self._clock
        )
        self.lease_gate: Final = LeaseGate(serving=self.ledger.serving, reactor=reactor)
        self.client_listeners: Final = self._make_reception()
        self.listeners: Final = self.client_listeners.listeners
        self.components: Final = ComponentHost(
            settings,
            listen=self.client_listeners.private,
            singletons=self.router.singletons,
            counters=self.counters,
            reactor=reactor,
            workers=self._threads,
        )
        self.serving: Final = self._make_serving()
        self._reloading: Final = self._make_reloading(read, show)
        self.monitor: Final = self._make_monitor()

    # ---- start and stop

    def start(self, *, tries_ports: bool = True) -> None:
        """Start to work; clients are let in when this node first serves.

        Raises StartError, with a sentence, when an address is taken. Without `tries_ports` those for clients are left
        alone until then: others share them, and whoever came to this process meanwhile would be cut off.
        """
        self._load_decoy_key()
        if self.settings.monitoring is not None:
            try:
                self.monitor.listen(self.settings.monitoring.endpoint, self._reactor, page_hosts(self.settings))
            except StartError as problem:
                if "monitoring" in self.settings.model_fields_set:
                    raise
                # Nobody has asked for it: another node of this machine may have the default port.
                self._log.warn("this node has no status page and metrics; {problem}", problem=problem)
        if tries_ports:
            self.listeners.bind_now(keep=self.links is None)
        self.client_listeners.start_programs()
        if self.links and self.settings.cluster:
            now(self.links.listen(self.settings.cluster.listen))
            self.links.start()
            self.serving.start()
        self.ledger.start()
        if node_of(self.settings.node.name) == self.settings.node.name:  # further workers have the same
            self._expiry_watch.start()

    def stop(self) -> defer.Deferred[None]:
        """Send the clients away and leave the cluster; fires when all is closed, in `node.drain.deadline_s` at most.

        Components end first, so that another node can have them at once.
        """
        began = self._clock.now()
        self.serving.stopped()
        stopped = self.components.stop().addCallback(lambda _: self._shut_down(self._clock.now() - began))
        return stopped.addCallback(self._stopped)

    def _shut_down(self, late_s: float) -> defer.Deferred[None]:
        drain = self.settings.node.drain
        shutdown = Shutdown(
            name=self.settings.node.name,
            drain=drain.model_copy(update={"deadline_s": max(1.0, drain.deadline_s - late_s)}),
            router=self.router,
            listeners=self.listeners,
            ledger=self.ledger,
            emptied=self.serving.emptied,
            confirm_links=self.links.confirm if self.links else lambda done: done(),
            stop_links=self.links.stop if self.links else lambda: defer.succeed(None),
            clock=self._clock,
        )
        stopped: defer.Deferred[None] = shutdown.go()
        return stopped

    def reload(self) -> defer.Deferred[Reloaded]:
        """Read the configuration again, and its certificates, and change what can be changed while the node runs.

        Fires with what was said about it in the log, and never fails. A file that cannot be used changes nothing.
        """
        return self._reloading.reload()

    def _hold(self, settings: Settings) -> Callable[[], None]:
        def use() -> None:
            self.settings = settings
            self._load_decoy_key()
            # With thousands of users it takes a second, in which the file may be read again.
            make = partial(_fingerprints, self._compared(settings))
            if not self._threads.run(make, partial(self._compare, settings)):
                self._compare(settings, make())

        return use

    def _load_decoy_key(self) -> None:
        exchange = partial(DecoyExchange, ledger=self.ledger, queries=self.router.cluster_queries, clock=self._clock)
        self._decoy_key.load(self._compared(self.settings), exchange)  # a worker's own settings have another secret

    def _compare(self, settings: Settings, fingerprints: tuple[Mapping[str, str], Mapping[str, str]]) -> None:
        """Let other nodes know by what this one can be compared with them, unless there are other settings by now."""
        if settings is self.settings:
            self.router.configuration_check.set_fingerprint(*fingerprints)

    def _expiries(self) -> Mapping[str, Expiry | None]:
        encryption = self.cluster_connection.encryption
        return {"listeners": self._entries.expires(), "links": encryption.expires if encryption else None}

    def _certificates(self) -> dict[str, bytes]:
        encryption = self.cluster_connection.encryption
        links = {f"cluster.tls.{key}": digest for key, digest in encryption.digests.items()} if encryption else {}
        return {**links, **self._entries.digests()}

    def is_linked(self, name: str) -> bool:
        return self.links is not None and name in self.links.connected()

    def report_config_differences(self, differing: Differing) -> None:
        """Say which nodes run another configuration than this one, once, and when they agree again."""
        if not differing:
            self._log.info("all nodes run the same configuration again")
        for name, parts in differing.items():
            self._log.warn(
                "{name} runs another configuration than this node; it differs in: {parts}",
                name=name,
                parts=", ".join(parts),
            )

    def _stopped(self, _: object) -> defer.Deferred[Any]:
        self._expiry_watch.stop()
        self._decoy_key.stop()
        self._audit.stop()
        self._threads.stop()
        if self.cluster_connection.certificate:
            self.cluster_connection.certificate.close()  # this process never serves again
        return defer.DeferredList([self.client_listeners.stop_programs(), self.monitor.stop()])

    def status(self) -> dict[str, Any]:
        """What an operator asks: the ledger's view, how much is held, and what was counted. Cheap."""
        counters = {name: count for name, count in self.counters.snapshot().items() if count}
        ledger = self.ledger.status()
        return {
            "version": __version__,
            "uptime_s": round(self._clock.now() - self._began, 3),
            "started_s": self._began_ms / 1000,
            "stage": self.serving.stage.value,
            "ready": self.serving.ready,
            "listening": self.listeners.open_to_clients,
            "waits_for": None if ledger["serving"] else self.serving.waits_for() or ledger.get("refused"),
            **ledger,
            "lag": ledger["committed"] - ledger["applied"],
            "barrier_lag": max(0, ledger["applied"] - ledger["safe"]),
            "nodes": len(self.ledger.tables.up),
            "links": self.links.status() if self.links else {},
            **table_sizes(self.ledger.tables),
            "config": self.router.configuration_check.status(),
            "config_refused": self._reloading.refuses,
            "realms": self.router.realms(),
            "certificates": {use: expiry and expiry.expires_at for use, expiry in self._expiries().items()},
            "certificates_late": self._expiry_watch.concerns(),
            **self.client_listeners.status(),
            "components": self.components.status(),
            "sessions": self.router.sessions(),
            "detached": self.router.session_manager.resumes.status(),
            **process_usage(),
            "log_lines_lost": self._log_lines_lost(),
            "turns": self.reactor_lag.status(),
            "counters": counters,
        }

    # ---- parts

    def _make_delivery(self) -> Delivery:
        return Delivery(
            links=self.links, cluster=self.cluster_connection, counters=self.counters, reactor=self._reactor
        )

    def _make_router(self) -> Router:
        realms, templates = rules_of(self.settings, self._compared(self.settings).components)
        return Router(
            Ports(
                ledger=self.ledger,
                outbox=self.delivery,
                clock=self._clock,
                ids=Ids(self._chance, random.Random(self._chance.getrandbits(256))),
                limits=self._limits,
                counters=self.counters,
                audit=self._audit,
                node=self,
            ),
            realms=realms,
            templates=templates,
            workers=self._threads,
            chance=RandomSource(self._chance.randbytes, _utc),
            listener_auths=self._entries.listener_auths,
            agent=AGENT,
        )

    def _make_reception(self) -> ClientListeners:
        return ClientListeners(
            name=self.settings.node.name,
            listeners=self.settings.listeners,
            entries=self._entries,
            router=self.router,
            ledger=self.ledger,
            lease_gate=self.lease_gate,
            delivery=self.delivery,
            linked=self.cluster_connection.linked,
            draw=self._chance.randbytes,
            limits=self._limits,
            counters=self.counters,
            audit=self._audit,
            reactor=self._reactor,
            new_connections=self.new_connections,
            opened=lambda: self.components.serves(),  # noqa: PLW0108 - they are made later
            private_files=self._files,
            run_dir=self.settings.node.run_dir,
        )

    def _make_serving(self) -> Lifecycle:
        return Lifecycle(
            name=self.settings.node.name,
            voters=[voter.name for voter in self.settings.cluster.voters] if self.settings.cluster else [],
            connected=self.links.connected if self.links else tuple,
            refusal=self.links.refusal if self.links else lambda: None,
            ledger=self.ledger,
            lease_gate=self.lease_gate,
            listeners=self.listeners,
            sessions=self.router.sessions,
            turn_away=self.router.refuse_new_clients,
            dismiss=self.components.fenced,
            recent_events=self._recent_events,
            counters=self.counters,
            clock=self._clock,
        )

    def _make_reloading(self, read: Callable[[], Loaded] | None, show: Callable[[str], None]) -> Reloading:
        return Reloading(
            read=read,
            settings=lambda: self.settings,
            parts=(
                *live_parts(
                    limits=self._limits,
                    level=self.settings.log.level,
                    show=show,
                    entries=self._entries,
                    encryption=self.cluster_connection.encryption,
                    links=self.links,
                    router=self.router,
                    as_node=self._compared,
                ),
                self.components.prepare,
                self._hold,
            ),
            certificates=self._certificates,
            workers=self._threads,
            counters=self.counters,
            audit=self._audit,
            tells=node_of(self.settings.node.name) == self.settings.node.name,
        )

    def _make_monitor(self) -> Monitor:
        cluster = self.settings.cluster
        return Monitor(
            status=self.status,
            frame={
                "node": self.settings.node.name,
                "version": __version__,
                "cluster": cluster.name if cluster else None,
                "voters": [voter.name for voter in cluster.voters] if cluster else [],
            },
            page=page_address(self.settings),
            show_clients=self.settings.monitoring is not None and self.settings.monitoring.show_clients,
            router=self.router,
            ledger=self.ledger,
            round_trips=self.links.round_trips if self.links else dict,
            counters=self.counters,
            reactor_lag=self.reactor_lag,
            recent_events=self._recent_events,
            clock=self._clock,
        )


def _fingerprints(settings: Settings) -> tuple[Mapping[str, str], Mapping[str, str]]:
    return fingerprint(settings), fingerprint(settings, first=True)


def _utc() -> str:
    return datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
