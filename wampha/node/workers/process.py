"""The process of a worker: `python -m wampha.node.workers.process --reactor=NAME OPTION...`, started by its parent."""

from __future__ import annotations

import base64
import json
import os
import pickle
import signal
import sys
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final

from twisted.internet import defer

from wampha.auth.throttle import Unshared
from wampha.clock import ReactorClock
from wampha.config.consistency import missing_roles
from wampha.config.difference import merged
from wampha.config.load import ConfigFile, Loaded
from wampha.config.schema import Settings
from wampha.errors import ConfigError
from wampha.filewatch import Fingerprints, stat_fingerprints
from wampha.node.dead_sockets import remove_dead_sockets
from wampha.node.signals import stop_never
from wampha.node.workers.counts import WorkerCounts
from wampha.node.workers.limits import CommonLimits, divided
from wampha.node.workers.links import WorkerEndpoints
from wampha.node.workers.metrics import NodeMetrics
from wampha.node.workers.orders import Orders, reload_missed
from wampha.node.workers.plan import Worker, settings_of, sockets
from wampha.node.workers.ports import share
from wampha.node.workers.reports import LOG_LEVELS
from wampha.observe.logs import Logs

if TYPE_CHECKING:
    from wampha.node.node import Node


class WorkerProcess:
    """What is different in a node that is a worker."""

    def __init__(self, worker: Worker) -> None:
        self.worker: Final = worker
        self._node: Settings | None = None  # as the file says
        self._read: Fingerprints = {}  # what was there when it was read
        self.orders: Orders
        """What is asked of the node, and holds for all its workers; there after `join`."""

    def begin(self, file: ConfigFile) -> Loaded:
        """Its settings when it starts.

        What cannot change while the node runs is as the node began with it: the file may say something else by now, and
        the other workers have not heard of it. If it cannot be used, all is so.
        """
        self._read = stat_fingerprints(file.files)
        before: Settings = pickle.loads(base64.b64decode(sys.stdin.buffer.read()))
        try:
            now = merged(before, file.read().settings)
        except ConfigError as error:
            sys.stderr.write(
                f"wampha: the configuration cannot be used, so this worker takes the former one:\n{error}\n"
            )
            now = before
        self._read = {**stat_fingerprints(file.files), **self._read}
        return self.settings(Loaded(before if missing_roles(now) else now))

    def settings(self, loaded: Loaded) -> Loaded:
        """Those of this worker, made of the node's. Only the first says what it thinks of the file."""
        self._node = loaded.settings
        own = settings_of(self.worker, divided(loaded.settings, self.worker.count))
        return loaded._replace(settings=own, warnings=loaded.warnings if self.is_first else (), remarks=())

    def as_node(self, own: Settings) -> Settings:
        """The node's settings, which are compared with those of other nodes."""
        return self._node or own

    def file(self, file: ConfigFile) -> ConfigFile:
        """The same file, read as this worker's."""
        return file.transformed(self.settings)

    def share_ports(self, reactor: Any, settings: Settings) -> None:
        """Let the other workers have the same ports."""
        endpoints = [listener.endpoint for listener in settings.listeners]
        if not self.worker.serves:  # else they are the node's, and the parent has made them
            remove_dead_sockets(endpoints)
        share(reactor, endpoints, self.worker.paths)

    def endpoints(self, reactor: Any) -> WorkerEndpoints:
        """How the other workers are reached."""
        assert self._node is not None, "it was read before"
        return WorkerEndpoints(
            reactor,
            own=self.worker.socket(self.worker.number),
            sockets=sockets(self.worker, self._node),
            alone=self._node.cluster is None,
        )

    @property
    def is_first(self) -> bool:
        """Whether it speaks for all: to the operator, by the admin socket and the status page."""
        return self.worker.number == 1

    def join(
        self, node: Node, reactor: Any, *, reload: Callable[[], defer.Deferred[dict[str, Any]]], level: Logs
    ) -> None:
        """Speak for all workers, or to the one that does; `reload` reads this one's configuration again."""
        monitor, queries, clock = node.monitor, node.router.cluster_queries, ReactorClock(reactor)
        monitor.workers = self.worker.count
        metrics = NodeMetrics(ledger=node.ledger, cluster_queries=queries, read=monitor.read, clock=clock)
        reload_missed(self._read, ledger=node.ledger, reload=reload, clock=clock)
        self.orders = Orders(ledger=node.ledger, cluster_queries=queries, reload=reload, level=level)
        worker = self.worker
        CommonLimits(
            ledger=node.ledger,
            cluster_queries=queries,
            logins=node.router.session_manager.authentication.limits,
            connections=node.client_listeners.connection_limit,
            counts=Unshared() if worker.counts is None else WorkerCounts(worker.counts, worker.number, worker.secret),
            clock=clock,
        )
        if not self.worker.serves:
            stop_never(reactor)  # systemd may tell all processes to end, and the others need its vote until they have
        if self.is_first:
            monitor.gather = metrics.gather
            metrics.watch()
        else:  # nobody opens its status page, which would begin with this
            monitor.keep_history()

    def facts(self, logs: Logs) -> Mapping[str, Callable[[], str]]:
        """What the parent is told beside what any node tells a service manager: see `WorkerReports`."""
        return {LOG_LEVELS: lambda: logs.by_hand}

    def stop_node(self) -> None:
        """End all workers, as SIGTERM does for the node."""
        os.kill(os.getppid(), signal.SIGTERM)


def main(arguments: list[str]) -> None:
    """Load all that a node needs, wait to hear which worker this is, and be that until the parent says it is over.

    The first line of the input has the variables of the environment, as JSON; `WorkerProcess.begin` reads the rest.
    """
    import txaio  # noqa: PLC0415 - all of these need not be there for who only imports this module

    txaio.use_twisted()  # type: ignore[no-untyped-call]  # of txaio
    import wampha.node.node  # noqa: F401, PLC0415
    from wampha.node.runner import run_twistd  # noqa: PLC0415

    runner, *node = arguments
    line = sys.stdin.buffer.readline()
    if line:  # else it was only kept ready, and is not needed
        os.environ.update(json.loads(line))
        run_twistd([runner], node)


if __name__ == "__main__":
    main(sys.argv[1:])
