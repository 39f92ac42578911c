"""`twistd wampha`: the options, and the service that runs one node."""

# ruff: noqa: E402 - SIGTERM is heeded before the imports that take long

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final

import txaio
from twisted.application.service import Service
from twisted.internet import defer
from twisted.logger import globalLogPublisher
from twisted.python import usage

from wampha.node import process_one

process_one.heed_stop()

from wampha import __version__
from wampha.clock import ReactorClock, steady
from wampha.config.load import ConfigFile, Loaded, development
from wampha.config.private_files import PrivateFiles
from wampha.errors import ConfigError, StartError
from wampha.filewatch import FileWatch, Stamps, marks_of
from wampha.logger import Logger
from wampha.memory import keep_freed_memory, tune_collector
from wampha.node import standard_files
from wampha.node.dead_sockets import remove_dead_sockets
from wampha.node.orphans import release_orphans
from wampha.node.run_dir import make_run_dir
from wampha.node.signals import let_through, stop, stop_once
from wampha.node.systemd import Reports, manager
from wampha.node.terminal import Terminal, own_terminal
from wampha.node.twistd_files import pass_to_workers, process_files, try_files
from wampha.observe import log_file, system_log
from wampha.observe.admin import Admin
from wampha.observe.logs import Logs
from wampha.observe.status import as_line
from wampha.reactor import forget_cancelled, shorten_turns
from wampha.threads import Threads
from wampha.transport.connection_limits import take_all_descriptors

if TYPE_CHECKING:
    from wampha.node.reload import Reloaded
    from wampha.node.workers.process import WorkerProcess


class Options(usage.Options):
    """Command line of `twistd wampha`."""

    synopsis = "[-c config.yaml]"
    longdesc = "Run one wampha node. Without a configuration: a single development node on 127.0.0.1:8080."
    optParameters: ClassVar = [  # noqa: N815 - Twisted's name
        ["config", "c", None, "the configuration file (YAML); `wampha check -c FILE` tells what is wrong with it"],
        # What `wampha start` passes on.
        ["crossbar", None, None, "instead of it: the configuration of a Crossbar.io node"],
        ["cbdir", None, None, "its node directory, at which relative paths start; else the folder of the file"],
        ["loglevel", None, "info", "with --crossbar: log.level"],
        ["logformat", None, "text", "with --crossbar: log.format"],
        ["monitoring", None, None, "with --crossbar: monitoring.endpoint; else there is no monitoring"],
        ["shutdownafter", None, None, "seconds after which the node stops", int],
    ]

    def postOptions(self) -> None:  # noqa: N802 - Twisted's name
        """`twistd --rundir` enters its folder behind the first look at the files, which are read again later."""
        for name in ("config", "crossbar", "cbdir"):
            if self[name] and getattr(self, "parent", {}).get("rundir", ".") != ".":
                self[name] = os.path.abspath(self[name])


def makeService(options: Options) -> Service:  # noqa: N802 - the name that twistd calls
    """Read the configuration and make the service; problems go to stderr, one a line, and end the process with 1."""
    standard_files.complete()
    standard_files.take_all_letters()
    standard_files.write_at_the_end()
    log_file.use()
    system_log.use()
    _check_places(getattr(options, "parent", {}))
    file = _file(options)
    before = marks_of(file.files) if file else {}
    try:
        try_files(getattr(options, "parent", None) or {})
    except StartError as error:
        sys.stderr.write(f"wampha cannot start: {error}\n")
        raise SystemExit(1) from None
    own_files = process_files(getattr(options, "parent", None) or {})
    if file:
        file.private |= PrivateFiles.named(own_files)
    worker = _worker()
    if worker and file:
        loaded = worker.begin(file)
        file.private |= PrivateFiles.of(worker.as_node(loaded.settings))  # the file may have changed since the start
        return NodeService(loaded, worker.file(file), before, worker=worker)
    try:
        loaded = file.read() if file else Loaded(development())
    except ConfigError as error:
        sys.stderr.write(f"wampha: the configuration cannot be used:\n{error}\n")
        raise SystemExit(1) from None
    if file is None:
        _introduce_development()
    if loaded.settings.node.workers != 1:
        from wampha.node.workers.service import WorkersService, count_of  # noqa: PLC0415 - most nodes are one process

        if (count := count_of(loaded.settings)) > 1:
            pass_to_workers(own_files)
            return WorkersService(loaded, count, _again(options), stop_after_s=options["shutdownafter"])
    return NodeService(loaded, file, before, stop_after_s=options["shutdownafter"])


def _check_places(twistd: Mapping[str, Any]) -> None:
    """Whether `twistd` can write its files, which are in the current folder unless it is told otherwise."""
    files = {"pidfile": twistd.get("pidfile")}
    if not (twistd.get("nodaemon", True) or twistd.get("syslog")):
        files["logfile"] = twistd.get("logfile") or "twistd.log"
    for option, file in files.items():
        if file and not os.access(file if os.path.exists(file) else os.path.dirname(file) or ".", os.W_OK):
            sys.stderr.write(
                f"wampha: {os.path.abspath(file)} cannot be written; name another place, as in: "
                f"twistd --{option}=FILE wampha ...\n"
            )
            raise SystemExit(1)


def _worker() -> WorkerProcess | None:
    """What this process is, if a node with several has started it."""
    if "WAMPHA_WORKER" not in os.environ:
        return None
    from wampha.node.workers.plan import Worker  # noqa: PLC0415 - most nodes are one process
    from wampha.node.workers.process import WorkerProcess  # noqa: PLC0415 - likewise

    worker = Worker.of(os.environ)
    return WorkerProcess(worker) if worker else None


def _again(options: Options) -> list[str]:
    """The same options, for who reads the same configuration."""
    return [f"--{name}={value}" for name, value in options.items() if value is not None and name != "shutdownafter"]


def _file(options: Options) -> ConfigFile | None:
    if options["crossbar"] is None:
        return ConfigFile(options["config"]) if options["config"] else None
    from wampha.config.crossbar.load import examine  # noqa: PLC0415 - only such a node needs it

    monitoring = {"endpoint": options["monitoring"]} if options["monitoring"] else None
    read = partial(
        examine,
        folder=Path(options["cbdir"]) if options["cbdir"] else None,
        given={
            "log": {"level": options["loglevel"], "format": options["logformat"]},
            "monitoring": monitoring,
        },
    )
    return ConfigFile(options["crossbar"], read)


def _introduce_development() -> None:
    sys.stdout.write(
        f"wampha {__version__}: a WAMP router, one node, in DEVELOPMENT mode (no configuration was given)\n"
        "  WebSocket ws://127.0.0.1:8080/ws and RawSocket on the same port 127.0.0.1:8080, realm `realm1`\n"
        "  anyone on this machine may do anything; for more: wampha run -c config.yaml\n"
        "  status page http://127.0.0.1:9180/; Ctrl-C ends it\n"
    )
    sys.stdout.flush()


class NodeService(Service):
    """A node as a Twisted service: starts with the reactor, and drains before it stops."""

    _log = Logger(namespace="wampha")

    def __init__(
        self,
        loaded: Loaded,
        file: ConfigFile | None = None,
        before: Stamps | None = None,
        *,
        stop_after_s: int | None = None,
        worker: WorkerProcess | None = None,
    ) -> None:
        """`file` is what `loaded` was read from, and `before` what was there then.

        `worker`: what this process is, if it is one of several.
        """
        self._worker: Final = worker
        self._settings: Final = loaded.settings
        self._warnings: Final = loaded.warnings
        self._remarks: Final = loaded.remarks
        self._stop_after_s: Final = stop_after_s
        self._file: Final = file
        self._before: Final = before
        self._threads: Threads | None = None  # for the watch
        self._watch: FileWatch | None = None
        self._logs: Final = Logs(self._settings.log.level, self._settings.log.format, self._settings.node.name)
        if worker is not None:
            self._logs.take_by_hand(worker.worker.log_levels)
        self._logs.take_over()
        self._node: Any = None
        self._manager: Final = manager()
        self._reports: Reports | None = None
        self._admin: Admin | None = None
        self._terminal: Terminal | None = None

    def startService(self) -> None:  # noqa: N802 - Twisted's name
        """Start the node; what is in the way is said in one line and ends the process with 1."""
        txaio.use_twisted()  # type: ignore[no-untyped-call]  # Autobahn's serializers ask for it when imported
        # Importing the reactor installs one, and twistd may have been told to choose another than the default.
        from twisted.internet import reactor  # noqa: PLC0415

        super().startService()  # type: ignore[no-untyped-call]  # of Twisted
        steady(reactor)
        # Before what takes long: the pid file is there, and who finds it may send a signal at once.
        self._heed_signals(reactor)

        from wampha.cluster.resolver import limit_lookups  # noqa: PLC0415 - needs the reactor
        from wampha.node.node import Node  # noqa: PLC0415 - imports protocols, which import the reactor

        self._logs.hold(globalLogPublisher)
        for warning in self._warnings:
            self._log.warn("{warning}", warning=warning)
        for remark in self._remarks:
            self._log.info("{remark}", remark=remark)
        shorten_turns(reactor)
        forget_cancelled(reactor)
        take_all_descriptors()
        tune_collector()
        keep_freed_memory()
        stop_once(reactor)
        release_orphans(reactor)
        if self._worker is not None:
            self._worker.share_ports(reactor, self._settings)
        try:
            make_run_dir(self._settings.node.run_dir)
            self._node = Node(
                settings=self._settings,
                reactor=reactor,
                endpoints=self._worker.endpoints(reactor) if self._worker else None,
                fresh_ids=self._worker is not None and self._worker.worker.fresh_ids,
                compared=self._worker.as_node if self._worker else lambda settings: settings,
                read=self._file.read if self._file else None,
                files=lambda: self._file.private if self._file else PrivateFiles(),
                show=self._logs.configure,
                log_lines_lost=self._log_lines_lost,
            )
            self._node.newcomers.watch(reactor)
            self._node.reactor_lag.watch(reactor)
            limit_lookups(reactor, self._node.counters)
            if self._worker is not None:
                self._worker.join(self._node, reactor, reload=self._reload_told, level=self._logs)
            self._admin = self._make_admin(reactor)
            if self._worker is None:  # else the parent has made them
                remove_dead_sockets(listener.endpoint for listener in self._settings.listeners)
            self._node.start(tries_ports=self._worker is None)
            self._watch_files(reactor)
            if self._stop_after_s is not None:
                ReactorClock(reactor).call_later(self._stop_after_s, stop, reactor)
        except StartError as error:
            self._log.critical("wampha cannot start: {error}", error=error)
            raise SystemExit(1) from None
        if self._manager is not None:
            self._reports = Reports(
                self._manager,
                clock=ReactorClock(reactor),
                ready=lambda: self._node.serving.ready,
                condition=self._node.serving.condition,
                facts=self._worker.facts(self._logs) if self._worker else {},
            )
            self._reports.start()

    def _log_lines_lost(self) -> int:
        """What a worker writes passes through the parent, which may not be able to write it."""
        return self._logs.lost + (self._worker.worker.log_lines_lost if self._worker else 0)

    def _heed_signals(self, reactor: Any) -> None:
        """Do what signals ask for as soon as the node runs."""
        if signal.getsignal(signal.SIGUSR1) is signal.SIG_DFL:  # with --logfile it rotates the file
            signal.signal(signal.SIGUSR1, lambda *_: reactor.callFromThread(self._toggle_debug))
        signal.signal(signal.SIGUSR2, lambda *_: reactor.callFromThread(self._tell_status))
        self._terminal = own_terminal(ReactorClock(reactor))
        signal.signal(signal.SIGHUP, lambda *_: reactor.callFromThread(self._hang_up))
        let_through()

    def _hang_up(self) -> None:
        """SIGHUP: the window of the terminal was closed, or somebody wants the configuration to be read again."""
        if self._terminal is None or not self._terminal.has_just_gone():
            self._reload()
            return
        self._log.warn("the terminal has gone, so this node ends; `nohup` before its command keeps one running")
        os.kill(os.getpid(), signal.SIGTERM)

    def _reload(self) -> defer.Deferred[Any]:
        reloaded: defer.Deferred[Any] = (
            self._node.reload() if self._reports is None else self._reports.reload(self._node.reload)
        )
        return reloaded

    def _reload_changed(self) -> None:
        """Reload since files have changed; nobody else would ask again a node that is too busy to read them."""

        def judge(reloaded: Reloaded) -> None:
            if not reloaded.was_read and self._watch is not None:
                self._watch.tell_again()

        self._reload().addCallback(judge)

    def _reload_told(self) -> defer.Deferred[dict[str, Any]]:
        """Reload, and tell what came of it."""
        return self._reload().addCallback(lambda reloaded: reloaded.as_dict())

    def _watch_files(self, reactor: Any) -> None:
        """Read the configuration again when it has changed, if that is wished."""
        every_s = self._settings.node.watch_files_s
        if self._file is None or every_s == 0:
            return
        file = self._file
        # Threads of its own: a file system that hangs holds up no authentication.
        self._threads = Threads(reactor=reactor, counters=self._node.counters)
        self._watch = FileWatch(
            files=lambda: file.files,
            changed=self._reload_changed,
            every_s=every_s,
            clock=ReactorClock(reactor),
            workers=self._threads,
            known=self._before,
        )
        reactor.callWhenRunning(self._watch.start)

    def _make_admin(self, reactor: Any) -> Admin | None:
        """The socket for changes, if there is a folder for it; raises StartError."""
        folder = self._settings.node.run_dir
        if folder is None or (self._worker is not None and not self._worker.is_first):
            return None
        admin = Admin(
            folder=Path(folder),
            routes={**self._node.monitor.routes(), **self._node.monitor.operators_routes()},
            # So that it ends in the same way.
            drain=self._worker.stop_node if self._worker else lambda: os.kill(os.getpid(), signal.SIGTERM),
            reload=self._worker.orders.reload if self._worker else self._reload_told,
            level=self._worker.orders if self._worker else self._logs,
            counters=self._node.counters,
            reactor=reactor,
        )
        admin.listen()
        return admin

    def _tell_status(self) -> None:
        self._node.status_report.ask(
            lambda status: self._log.info("status {status}", status=as_line(status), asked=True)
        )

    def _toggle_debug(self) -> None:
        self._logs.toggle_debug()
        self._log.warn("the log shows lines from {shown} on", shown=self._logs.level)

    def stopService(self) -> defer.Deferred[None]:  # noqa: N802 - Twisted's name
        """Send clients away, leave the cluster and close everything; fires when all is closed."""
        super().stopService()  # type: ignore[no-untyped-call]  # of Twisted
        if self._node is None:
            return defer.succeed(None)
        if self._watch is not None:
            self._watch.stop()
        if self._reports is not None:
            self._reports.stopping(self._node.settings.node.drain.deadline_s)
        stopped: defer.Deferred[None] = self._node.stop()
        return stopped.addCallback(lambda _: self._admin.stop() if self._admin else None).addBoth(self._stopped)

    def _stopped(self, result: Any) -> Any:
        if self._threads is not None:
            self._threads.stop()
        if self._reports is not None:
            self._reports.stop()
        return result
