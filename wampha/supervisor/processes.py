"""Supervise a node's child processes: start them, restart them with exponential backoff, and stop them.

    children = ChildProcesses(reactor)      # one per node
    child = ChildProcess(children, "backend", ["python3", "backend.py"], setting="components[backend]")
    child.start()
    child.stop()                            # fires when the child and its descendants have exited
    children.stop()                         # the same for all children

A child dies with its node, even after `kill -9`. Linux kills the child itself. The guard (`guard.py`) kills its
descendants, and the child on other systems. Only a process that leaves its process group (`setsid`) can survive.
"""

from __future__ import annotations

import contextlib
import errno
import signal
from collections.abc import Sequence
from enum import Enum
from typing import Any, Final

import attrs
from twisted.internet import defer
from twisted.python.failure import Failure

from wampha.base.clock import Cancellable
from wampha.errors import StartError
from wampha.supervisor.child_process import ALL_OPEN_FILES, SUCCESS, Launcher, Lease, ProcessRun, Variables
from wampha.supervisor.output import Output, OutputLog
from wampha.system.clock import ReactorClock
from wampha.system.logger import Logger

FIRST_PAUSE_S: Final = 0.5  # before the first restart; each further delay doubles
PAUSE_MAX_S: Final = 30.0  # the longest that an operator waits after fixing the cause
STABLE_S: Final = 20.0  # a run of this length resets the backoff
PREPARE_S: Final = 5.0  # for the files of a run; after that, another node may take a `run: one` component
STOP_S: Final = 5.0  # between SIGTERM and SIGKILL
SPARE_S: Final = 5.0  # before starting a spare process, since the one just used needs the CPU
_ASK_S: Final = 0.05  # between two calls of `ChildOwner.may_start`


class State(Enum):
    STOPPED = "stopped"  # not meant to run
    STARTING = "starting"  # waiting for `ChildOwner.prepare`
    RUNNING = "running"
    PAUSED = "paused"  # exited; waiting for its restart
    STOPPING = "stopping"
    FINISHED = "finished"  # exited successfully; not restarted


class ChildOwner:
    """Prepares each run of a child process and reacts to its exit. Override the methods that you need."""

    def may_start(self) -> bool:
        """Return False to delay a start that cannot succeed now. That does not count as a failure."""
        return True

    def prepare(self) -> defer.Deferred[None]:
        """Create the files that the next run needs, in a thread. The process starts when the Deferred fires.

        If it fails with OSError or StartError, that counts as a failed start. The default does nothing.
        """
        return defer.succeed(None)

    def environment(self) -> Variables:
        """Return the changes to the node's environment for the next run. May raise OSError or StartError."""
        return {}

    def stdin(self, environment: Variables) -> str:
        """Return the complete standard input for the next run."""
        return ""

    def on_end(self) -> None:
        """Clean up after any run that has ended or could not start."""

    def on_failure(self) -> None:
        """React to the child's unexpected exit or failed start. Its restart is already scheduled."""


class ChildProcesses:
    """All child processes of one supervisor, and optionally a spare: a process started in advance to save time."""

    def __init__(self, reactor: Any, lease: Lease | None = None, files: Sequence[int] = ()) -> None:
        """`reactor` provides IReactorProcess and IReactorTime. Call all methods in its thread.

        `exclusive` children are killed if `lease` stays lost. All children inherit the `files` descriptors.
        """
        self.clock: Final = ReactorClock(reactor)
        self._launcher: Final = Launcher(reactor, self.clock, lease, files)
        self._spare_command: tuple[str, ...] = ()
        self._spare: ProcessRun | None = None
        self._spare_timer: Cancellable | None = None
        self._spare_waiters: Final[list[defer.Deferred[None]]] = []  # fire when the spare has exited
        self._children: Final[list[ChildProcess]] = []

    def add(self, child: ChildProcess) -> None:
        self._children.append(child)

    def keep_spare(self, command: Sequence[str]) -> None:
        """Start `command` in advance after `SPARE_S` seconds, so that a later `launch` can use that spare process.

        With an empty `command`, kill the spare process instead.
        """
        self._spare_command = tuple(command)
        if not command and self._spare is not None:
            self._spare.signal(signal.SIGKILL)
        elif command and self._spare is None and self._spare_timer is None:
            self._spare_timer = self.clock.call_later(SPARE_S, self._make_spare)

    def _make_spare(self) -> None:
        self._spare_timer = None
        if self._spare_command and self._spare is None:
            with contextlib.suppress(OSError):  # a spare is optional
                environment = {"PYTHONUNBUFFERED": "1", **ALL_OPEN_FILES}
                self._spare = self._launcher.launch(self._spare_command, ".", environment)
                self._spare.keep_as_spare(self._on_spare_exit)

    def _on_spare_exit(self) -> None:
        self._spare = None
        while self._spare_waiters:
            self._spare_waiters.pop().callback(None)

    def launch(self, command: Sequence[str], directory: str, environment: Variables) -> ProcessRun:
        """Start a process and return it. Raises OSError.

        Use the spare process, which was started in advance, if it runs the same command. That is impossible if
        `environment` changes a variable that is read only at process start.
        """
        spare = self._spare
        if spare is None or command != self._spare_command or any(map(_applies_at_start, environment)):
            return self._launcher.launch(command, directory, environment)
        self._spare = None
        self.keep_spare(command)
        return spare

    def remove_on_exit(self, directory: str) -> None:
        """Have a directory and its files deleted when this process exits, even if it is killed."""
        self._launcher.guard.remove_on_exit(directory)

    def remove(self, child: ChildProcess) -> defer.Deferred[None]:
        """Stop a child and forget it. The Deferred fires when it has exited."""
        self._children.remove(child)
        return child.stop()

    def stop(self) -> defer.Deferred[None]:
        """Stop all children and the spare process, and then the guard process that kills them if the node dies.

        The Deferred fires when they have exited, within about the longest `stop_s` of any child.
        """
        self.keep_spare(())
        ends = [child.stop() for child in self._children]
        if self._spare is not None:  # Twisted logs an error if the reactor stops before it has seen the exit
            self._spare_waiters.append(defer.Deferred())
            ends.append(self._spare_waiters[-1])
        gone: defer.Deferred[Any] = defer.DeferredList(ends)
        return gone.addCallback(lambda _: self._launcher.guard.stop())


@attrs.define(eq=False, repr=False, slots=False)
class ChildProcess:
    """A supervised command, across its restarts. It adds itself to `children`, and runs once `start` is called."""

    _log = Logger(namespace="wampha.components")

    _children: ChildProcesses
    name: str  # the prefix of its log lines
    _command: Sequence[str]
    _setting: str  # what the operator should check if it keeps failing
    _directory: str | None = None  # default: the node's
    _owner: ChildOwner = attrs.field(factory=ChildOwner)
    _always: bool = True  # restart it even after exit status 0
    _exclusive: bool = False  # it may run on only one node, so it is killed if this node stops serving
    _stop_s: float = STOP_S  # between SIGTERM and SIGKILL
    _output: Output = attrs.Factory(lambda self: OutputLog(self.name, self._children.clock), takes_self=True)

    def __attrs_post_init__(self) -> None:
        self._children.add(self)
        self._clock = self._children.clock
        self._wanted = False
        self._finished = False
        self._preparing = False
        self._run: ProcessRun | None = None
        self._started_at = 0.0
        self._pause_s = FIRST_PAUSE_S  # before the next restart
        self._timer: Cancellable | None = None  # restarts or kills the process
        self._kill_at = 0.0  # when a stopping process gets SIGKILL
        self._stopped: list[defer.Deferred[None]] = []  # fire when the process has exited
        self.restarts = 0
        self.quick_exits = 0  # consecutive runs shorter than STABLE_S
        self.last_end = ""  # how the last run ended, if any has

    def __repr__(self) -> str:
        return f"<ChildProcess {self.name} {self.state.value} pid={self.pid} restarts={self.restarts}>"

    @property
    def state(self) -> State:
        if self._run is not None:
            return State.RUNNING if self._wanted else State.STOPPING
        if self._finished:
            return State.FINISHED
        if not self._wanted:
            return State.STOPPED
        return State.STARTING if self._preparing else State.PAUSED

    @property
    def pid(self) -> int | None:
        """Return the id of the running process, which is also the id of its process group."""
        return self._run.pid if self._run else None

    def status(self) -> dict[str, Any]:
        return {
            "state": self.state.value,
            "pid": self.pid,
            "restarts": self.restarts,
            "last_end": self.last_end or None,
        }

    def start(self) -> None:
        """Start the child, and restart it with backoff when it exits. Without `always`, status 0 is final.

        Do nothing if the child was already started. If it is stopping, start it after it has exited.
        """
        if self._wanted:
            return
        self._wanted = True
        self._finished = False
        self._pause_s = FIRST_PAUSE_S
        self.quick_exits = 0
        if self._run is None:
            self._start_run()

    def stop(self, within_s: float | None = None) -> defer.Deferred[None]:
        """Send SIGTERM, and SIGKILL after `within_s` (default: `stop_s`); don't restart. The Deferred fires on exit.

        If the child is already stopping, keep its deadline unless `within_s` gives an earlier one.
        """
        gone: defer.Deferred[None] = defer.Deferred()
        self._wanted = False
        self._finished = False
        if self._run is None:
            self._cancel_timer()
            gone.callback(None)
            return gone
        if not self._stopped:  # many programs abandon their drain at a second SIGTERM
            self._run.signal(signal.SIGTERM)
        if not self._stopped or (within_s is not None and self._clock.now() + within_s < self._kill_at):
            self.set_stop_deadline(self._stop_s if within_s is None else within_s)
        self._stopped.append(gone)
        return gone

    def set_stop_deadline(self, within_s: float) -> None:
        """If the child is stopping, reschedule its SIGKILL to `within_s` from now."""
        if self._run is not None and not self._wanted:
            self._cancel_timer()
            self._kill_at = self._clock.now() + within_s
            self._timer = self._clock.call_later(within_s, self._kill)

    def signal(self, number: int) -> None:
        if self._run is not None:
            self._run.signal(number)

    def kill(self) -> defer.Deferred[None]:
        """Kill the child's process group at once, without a restart. The Deferred fires on exit."""
        gone = self.stop()
        self._kill()
        return gone

    def _kill(self) -> None:
        self.signal(signal.SIGKILL)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _start_run(self) -> None:
        self._timer = None
        if not self._preparing:
            self._preparing = True
            self._owner.prepare().addBoth(self._launch)
        if self._preparing:
            self._started_at = self._clock.now()
            self._timer = self._clock.call_later(
                PREPARE_S, self._fail_start, "the disk of node.run_dir does not respond"
            )

    def _fail_start(self, cause: str) -> None:
        self._timer = None
        self.last_end = f"could not be started ({cause})"
        self._owner.on_end()
        self._schedule_restart(self.last_end)

    def _launch(self, prepared: Failure | None) -> None:
        self._preparing = False
        if not self._wanted:
            return
        self._cancel_timer()
        if not self._owner.may_start():
            self._timer = self._clock.call_later(_ASK_S, self._launch, prepared)
            return
        self._started_at = self._clock.now()
        self._output.last.clear()
        try:
            if prepared is not None:
                prepared.raiseException()
            environment = self._owner.environment()
            run = self._children.launch(tuple(self._command), self._directory or ".", environment)
        # The system is out of processes, descriptors or space, or rejects a variable or argument.
        except (OSError, StartError, ValueError, TypeError) as error:
            self._fail_start(_error_text(error))
            return
        self._run = run
        run.begin(self._owner.stdin(environment), self._output, self._ended, exclusive=self._exclusive)
        self._log.info("{component} was started, pid {pid}", component=self.name, pid=run.pid)

    def make_exclusive(self) -> None:
        """Have the guard process kill this child once the node has not served for a while, as another may then run it.

        This applies to the current run and to all later ones.
        """
        self._exclusive = True
        if self._run is not None:
            self._run.make_exclusive()

    def _ended(self, how: str) -> None:
        assert self._run is not None, "a run ends only once"
        self._run = None
        self._cancel_timer()
        self.last_end = how
        self._owner.on_end()
        stopped = list(self._stopped)
        self._stopped.clear()
        if stopped:
            self._log.info("{component} was stopped", component=self.name)
            if self._wanted:
                self._start_run()
        elif how == SUCCESS and not self._always:
            self._finished = True
            self._log.info("{component} exited successfully and is not restarted", component=self.name)
        else:
            self._schedule_restart(how)
        for gone in stopped:
            gone.callback(None)

    def _schedule_restart(self, how: str) -> None:
        ran_s = self._clock.now() - self._started_at
        self.quick_exits += 1
        if ran_s >= STABLE_S:
            self._pause_s = FIRST_PAUSE_S
            self.quick_exits = 0
        last = " | ".join(self._output.last)
        self._log.error(
            "{component} {how} after {ran:.1f} s and restarts in {pause:g} s; {told}. If this continues, check {place}",
            component=self.name,
            how=how,
            ran=ran_s,
            pause=self._pause_s,
            told=f"its last output: {last}" if last else "it printed nothing",
            place=self._setting,
            asked=True,
        )
        self._timer = self._clock.call_later(self._pause_s, self._restart)
        self._pause_s = min(PAUSE_MAX_S, 2 * self._pause_s)
        self._owner.on_failure()

    def _restart(self) -> None:
        self.restarts += 1
        self._start_run()


def _error_text(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno == errno.EAGAIN:  # fork(2)
        return "process limit reached; raise the service's TasksMax, the container's --pids-limit, or ulimit -u"
    return str(error)


def _applies_at_start(variable: str) -> bool:
    """Return True if an environment variable is read only at process start, too early for a process already running."""
    return variable.startswith(("LD_", "MALLOC_")) or (variable.startswith("PYTHON") and variable != "PYTHONUNBUFFERED")
