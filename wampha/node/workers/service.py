"""The process that a node with several workers is for its operator: it starts them, passes signals on, and ends them.

It serves nobody and holds nothing, so it has no reason to die; its workers die with it. What they print goes into its
log. A worker that ends is started again after a pause, which grows while its lives are short.
"""

from __future__ import annotations

import atexit
import base64
import contextlib
import json
import os
import pickle
import secrets
import signal
import socket
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

from twisted.application.service import Service
from twisted.internet import defer
from twisted.logger import FileLogObserver

from wampha.clock import ReactorClock
from wampha.components.entrance import private_folder
from wampha.components.lives import python
from wampha.components.processes import ChildProcess, ChildProcesses
from wampha.config.load import Loaded
from wampha.config.schema import Settings
from wampha.errors import StartError
from wampha.logger import Logger
from wampha.names.workers import worker_name
from wampha.node.orphans import release_orphans
from wampha.node.run_dir import make_run_dir
from wampha.node.signals import let_through, stop, stop_once
from wampha.node.systemd import Reports, manager
from wampha.node.terminal import own_terminal
from wampha.node.workers.cores import cores
from wampha.node.workers.counts import clear_table, create_tables
from wampha.node.workers.output import WorkerOutput
from wampha.node.workers.plan import LOST, Worker, processes
from wampha.node.workers.ports import bind
from wampha.node.workers.reports import WorkerReports, added
from wampha.observe.logs import AUTO, JSON, TEXT, Logs
from wampha.transport.connection_limits import descriptors, raise_descriptor_limit
from wampha.twisted_internals import use_boottime

COMMAND: Final = python("wampha.node.workers.process")
SPARE_S: Final = 20.0  # after which there is time to get a process ready for a worker that dies
_FAILED: Final = "ended with status 1"  # as a node does that says why it cannot start
_FORWARDED: Final = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
_STOP_SPARE_S: Final = 5.0  # beyond the deadline of a worker's own stop
_FILES: Final = 32  # that a worker has open beside clients and links


def count_of(settings: Settings) -> int:
    """How many workers a node with these settings has."""
    workers = settings.node.workers
    return cores() if workers == "auto" else workers


def check_room(workers: int, files: int) -> None:
    """Whether so many open files are enough for a worker, its links and some clients; raises StartError."""
    needed = _FILES + 2 * workers
    if needed > files // 2:
        raise StartError(
            f"node.workers: each of {workers} workers needs {needed} open files beside those of its clients, and may "
            f"have {files} in all; allow more (ulimit -n, LimitNOFILE), or take fewer workers"
        )


def make_folder(place: str | None) -> str:
    """For the sockets between workers, in `node.run_dir` if there is one; raises StartError."""
    make_run_dir(place)
    try:
        return private_folder(place)
    except OSError as error:
        raise StartError(
            f"node.run_dir: no folder for the sockets between workers can be made: {error}; name a place where this "
            "user may write"
        ) from None


class SharedLogs(Logs):
    """Those of this process, and a way into the same file for what its workers have written."""

    out: IO[Any] | None = None
    _log = Logger(namespace="wampha.node")
    _losses: Path | None = None  # the file that tells them
    _losses_told = 0

    def observer(self, out: IO[Any], *_: Any, **__: Any) -> FileLogObserver:
        self.out = out
        return super().observer(out)

    def form(self, configured: str) -> str:
        """How the workers' lines look, so that they do as these."""
        if configured != AUTO:
            return configured
        return TEXT if self.out is not None and getattr(self.out, "isatty", bool)() else JSON

    def tell(self, lines: str) -> None:
        """Add lines of a worker."""
        if not self.write(lines):  # twistd writes to the system's log
            self._log.info("{lines}", lines=lines.rstrip())
        if self._losses is not None and self.lost != self._losses_told:
            with contextlib.suppress(OSError):
                os.truncate(self._losses, self.lost)
                self._losses_told = self.lost

    def tell_losses(self, folder: str) -> None:
        """Let the workers know there how many lines could not be written (`Worker.log_lines_lost`)."""
        self._losses = Path(folder, LOST)
        with contextlib.suppress(OSError):
            self._losses.touch()


class _Process:
    """One worker, over all its lives."""

    def __init__(self, worker: Worker, child: ChildProcess, reports: WorkerReports) -> None:
        self.worker: Final = worker
        self.child: Final = child
        self.reports: Final = reports


class WorkersService(Service):
    """All workers of a node as one Twisted service."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, loaded: Loaded, count: int, options: Sequence[str], *, stop_after_s: int | None) -> None:
        """`options` are those of `twistd wampha` by which each worker finds the same configuration."""
        self._settings: Final = loaded.settings
        self._warnings: Final = loaded.warnings
        self._remarks: Final = loaded.remarks
        self._said: Final = base64.b64encode(pickle.dumps(loaded.settings)).decode()  # what `WorkerProcess.begin` reads
        self._count: Final = count
        self._options: Final = tuple(options)
        self._stop_after_s: Final = stop_after_s
        self._logs: Final = SharedLogs(self._settings.log.level, self._settings.log.format, self._settings.node.name)
        self._logs.take_over()
        self._manager: Final = manager()
        self._reports: Reports | None = None
        self._children: ChildProcesses | None = None
        self._command: list[str] = []  # of every worker
        self._processes: list[_Process] = []
        self._paths: dict[str, socket.socket] = {}  # of listeners that are no TCP ports
        self._stop: Callable[[], None] = lambda: None  # ends the reactor
        self._stopping = False

    # ---- start

    def startService(self) -> None:  # noqa: N802 - Twisted's name
        """Start the workers; what is in the way is said in one line and ends the process with 1."""
        from twisted.internet import reactor  # noqa: PLC0415 - twistd may have been told to choose another one

        super().startService()  # type: ignore[no-untyped-call]  # of Twisted
        for warning in self._warnings:
            self._log.warn("{warning}", warning=warning)
        for remark in self._remarks:
            self._log.info("{remark}", remark=remark)
        use_boottime(reactor)
        stop_once(reactor)
        release_orphans(reactor)
        clock = ReactorClock(reactor)
        try:
            self._check()
            folder = make_folder(self._settings.node.run_dir)
        except StartError as error:
            self._log.critical("wampha cannot start: {error}", error=error)
            raise SystemExit(1) from None
        total = processes(self._count, alone=self._settings.cluster is None)
        counts = create_tables(total)
        self._children = ChildProcesses(reactor, files=[counts, *(each.fileno() for each in self._paths.values())])
        self._children.clean(folder)
        self._logs.tell_losses(folder)
        self._command = [*COMMAND, _reactor_option(reactor), *self._options]
        secret = secrets.token_hex(32)
        self._log.info("{name} has {count} workers", name=self._settings.node.name, count=self._count)
        for number in range(1, total + 1):
            worker = Worker(
                number=number,
                count=self._count,
                folder=folder,
                secret=secret,
                log=self._logs.form(self._settings.log.format),
                paths={path: each.fileno() for path, each in self._paths.items()},
                fresh_ids=self._settings.cluster is None,
                counts=counts,
            )
            self._processes.append(self._make(worker, reactor, clock))
        self._heed_signals(reactor, clock)
        clock.call_later(SPARE_S, self._children.keep_spare, self._command)
        any_reactor: Any = reactor
        self._stop = partial(stop, reactor)
        any_reactor.callWhenRunning(self._start_workers)
        if self._stop_after_s is not None:
            clock.call_later(self._stop_after_s, self._stop)
        if self._manager is not None:
            self._reports = Reports(
                self._manager, clock=clock, ready=lambda: self._ready, condition=lambda: self._condition
            )
            self._reports.start()

    def _check(self) -> None:
        """Whether there is room for so many workers, and for their clients; raises StartError."""
        raise_descriptor_limit()
        check_room(self._count, descriptors())
        self._paths = bind(listener.endpoint for listener in self._settings.listeners)

    def _make(self, worker: Worker, reactor: Any, clock: ReactorClock) -> _Process:
        assert self._children is not None, "it was made before"
        name = f"worker {worker.number}"
        reports = WorkerReports(
            f"{worker.folder}/told-{worker.number}",
            silent=lambda: self._silent(made),
            stopping=lambda within_s: self._let_stop(made, within_s),
            log_levels=self._logs.take_by_hand,
            clock=clock,
        )

        def begin() -> dict[str, str]:
            reports.began()
            told = replace(worker, log_levels=self._logs.by_hand).told()
            return {"PYTHONUNBUFFERED": "1", **told, **reports.variables()}

        def ended() -> None:
            assert worker.counts is not None, "this process has made them"
            clear_table(worker.counts, worker.number)
            reports.ended()

        child = self._children.add(
            name,
            self._command,
            place="what it printed before",
            environment=begin,
            on_end=ended,
            on_failure=lambda: self._failed(made),
            output=WorkerOutput(self._logs.tell),
            said=lambda environment: f"{json.dumps(dict(environment))}\n{self._said}",
            stop_s=self._settings.node.drain.deadline_s + _STOP_SPARE_S,
        )
        made = _Process(worker, child, reports)
        reports.listen(reactor)
        return made

    def _start_workers(self) -> None:
        for process in self._processes:
            process.child.start()

    # ---- while they run

    @property
    def _ready(self) -> bool:
        """Whether every worker serves."""
        return all(process.reports.ready for process in self._processes if process.worker.serves)

    @property
    def _condition(self) -> str:
        """What the node is doing, in a few words for people."""
        serving = [process for process in self._processes if process.worker.serves]
        others = [process for process in serving if not process.reports.ready]
        if (together := added([process.reports.condition for process in serving])) is not None:
            return f"{together}, by {len(serving)} workers"
        told = [f"{len(serving) - len(others)} of {len(serving)} workers serve"]
        return "; ".join(told + [f"worker {each.worker.number}: {each.reports.condition}" for each in others])

    def _failed(self, process: _Process) -> None:
        """A node that cannot start says why and ends; so does this one, if that worker has never served."""
        if process.reports.has_served or self._stopping or process.child.last_end != _FAILED:
            return
        self._stopping = True
        self._log.critical(
            "wampha cannot start: worker {number} has ended, and says above why", number=process.worker.number
        )
        # twistd knows no other way to end with a status once its reactor runs.
        atexit.register(_end_with, 1)
        self._stop()

    def _silent(self, process: _Process) -> None:
        name = worker_name(self._settings.node.name, process.worker.number)
        self._log.error("{name} stands still, and is killed", name=name)
        process.child.signal(signal.SIGKILL)

    def _heed_signals(self, reactor: Any, clock: ReactorClock) -> None:
        terminal = own_terminal(clock)

        def forward(number: int) -> None:
            if number == signal.SIGHUP and terminal is not None and terminal.has_just_gone():
                self._log.warn("the terminal has gone, so this node ends; `nohup` keeps one running")
                os.kill(os.getpid(), signal.SIGTERM)
            elif number == signal.SIGHUP and self._reports is not None:
                self._signal(number)
                self._reports.reload(lambda: defer.succeed(None))
            else:
                self._signal(number)

        for number in _FORWARDED:
            if number != signal.SIGUSR1 or signal.getsignal(number) is signal.SIG_DFL:  # with --logfile it is twistd's
                signal.signal(number, partial(_in_reactor, reactor, forward))
        let_through()

    def _signal(self, number: int) -> None:
        for process in self._processes:
            if process.reports.heard:  # else it would die of it, and will read the configuration anyway
                process.child.signal(number)

    # ---- the end

    def _let_stop(self, process: _Process, within_s: float) -> None:
        """A reload may have changed `node.drain`, of which only the workers know."""
        process.child.let_stop(within_s)
        if self._reports is not None:
            self._reports.stopping(within_s)

    def stopService(self) -> defer.Deferred[None]:  # noqa: N802 - Twisted's name
        """Let each worker send its clients away; fires when all are gone."""
        super().stopService()  # type: ignore[no-untyped-call]  # of Twisted
        self._stopping = True
        for path, each in self._paths.items():  # whoever comes now is refused
            with contextlib.suppress(OSError):  # somebody has tidied up, or nothing can be written there any more
                os.unlink(path)
            each.close()
        if self._children is None:
            return defer.succeed(None)
        if self._reports is not None:
            self._reports.stopping(self._settings.node.drain.deadline_s + _STOP_SPARE_S)
        serving: defer.Deferred[Any] = defer.DeferredList(
            [process.child.stop() for process in self._processes if process.worker.serves]
        )
        return serving.addCallback(lambda _: self._end_others()).addBoth(self._stopped)

    def _end_others(self) -> defer.Deferred[None]:
        """Who only votes has nobody to take leave of, and could not leave alone."""
        assert self._children is not None, "it was made before"
        for process in self._processes:
            process.child.kill()
        return self._children.stop()

    def _stopped(self, result: Any) -> None:
        if self._reports is not None:
            self._reports.stop()
        self._log.info("{name} has stopped", name=self._settings.node.name)


def _in_reactor(reactor: Any, call: Callable[[int], None], number: int, _: object) -> None:
    reactor.callFromThread(call, number)


def _reactor_option(reactor: Any) -> str:
    """Its short name, as `twistd --reactor` takes it, is that of the module."""
    name = type(reactor).__module__.rpartition(".")[2].removesuffix("reactor")
    return f"--reactor={name}"


def _end_with(status: int) -> None:
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(status)
