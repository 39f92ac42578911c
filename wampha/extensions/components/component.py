"""Decide when a component runs on this node.

    run: each   from when the node serves until it is fenced or stops
    run: one    while this node holds the cluster-wide lock on the component's name (`routing/proposals/singletons.py`)

The node closes a component's socket as soon as the component may no longer run here, without waiting for its exit. So
two instances of a `run: one` component never act at once, although their processes may overlap briefly. HTTP
forwarders and uplinks are the only exceptions (`overlapping.py`).
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from typing import Any, ClassVar, Final, NamedTuple, Protocol

from twisted.internet import defer

from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.base.clock import Cancellable, ThreadPool
from wampha.base.metrics import Counters
from wampha.base.problems import Problem
from wampha.components import COMPONENT, DRAIN_S, NODE, REALM, SOCKET, URL
from wampha.config.components import ComponentSettings
from wampha.config.endpoints import is_loopback
from wampha.extensions.components.sockets import ComponentSocket, ComponentSockets
from wampha.extensions.components.watching import watch
from wampha.names.uri import MATCHES
from wampha.routing.ports import Ledger
from wampha.routing.proposals.singletons import Singletons
from wampha.routing.rules import auth_procedures
from wampha.routing.sessions.session import Session
from wampha.supervisor.child_process import ALL_OPEN_FILES, Variables, hidden_variables, python_command
from wampha.supervisor.output import Output, OutputLog
from wampha.supervisor.processes import ChildOwner, ChildProcess, ChildProcesses, State
from wampha.system.filewatch import FileWatch
from wampha.system.logger import Logger

ONE: Final = "one"
LOST_STOP_S: Final = 0.5  # between SIGTERM and SIGKILL if another node may already run the component
TRIES: Final = 5  # consecutive quick exits (about 15 s in all) before this node lets another node try
RETRY_S: Final = 30.0  # until this node competes for the component again
RUN_CLASS: Final = python_command("wampha.components.run_class")


class Group(Protocol):
    """The parts that a node's components share."""

    node: str
    singletons: Singletons
    ledger: Ledger
    counters: Counters
    threads: ThreadPool
    children: ChildProcesses
    sockets: ComponentSockets
    clustered: bool
    stop_s: float

    def update_spare(self) -> None: ...


class _ComponentLogin(FixedLogin):
    def __init__(self, realm: str, grant: Grant, component: Component) -> None:
        super().__init__(realm, grant)
        self.component: Final = component

    def on_silent(self) -> None:
        self.component.restart_silent()

    def on_events_dropped(self, count: int) -> None:
        self.component.on_events_dropped(count)


class _Procedure(NamedTuple):
    """A procedure or pattern that a session had registered."""

    realm: str
    uri: str


class Component(ChildOwner):
    """A configured component and its process on this node."""

    _log = Logger(namespace="wampha.components")
    _QUEUE_BYTES: ClassVar[int] = 0  # the node's queue for its connection, if it needs more than other clients

    def __init__(self, settings: ComponentSettings, group: Group) -> None:
        self.settings = settings
        self._group: Final = group
        self._singletons: Final = group.singletons
        self._child = self._make_child()
        self._may_run = False  # it may run on this node
        self._ending = False  # `end` was called, so it never starts again
        self._wants_name = False  # this node has requested, or holds, the component's cluster-wide lock
        self._retry_timer: Cancellable | None = None  # requests the lock again after this node gave it up
        self._old_children: list[ChildProcess] = []  # these have earlier settings and have not exited yet
        self._socket: ComponentSocket | None = None
        self._next_socket: ComponentSocket | None = None  # bound for a run that has not started yet
        self._watch: FileWatch | None = None
        self._started_at = 0.0  # of the process's latest run
        self._closed_as: str | None = None  # the `audit` value with which the router ended a session of that run
        self._lost_procedures: Sequence[_Procedure] = ()  # of the last such session that had any

    # ---- events from the node

    def on_serving(self) -> None:
        """Start the component, or with `run: one` request its cluster-wide lock. Called once the node serves."""
        if self.settings.run != ONE:
            self.won()
        elif not self._wants_name and self._retry_timer is None:
            self._wants_name = True
            self._singletons.want(self.settings.name, self)
            self._group.update_spare()

    def on_fenced(self) -> None:
        """Stop the component if it has `run: each`. Called when the node is fenced: it has lost its cluster membership.

        A `run: one` component is stopped by `Singletons` instead.
        """
        if self.settings.run != ONE:
            self.lost()

    def change(self, settings: ComponentSettings) -> None:
        """Restart with new settings that have the same `name` and `run`. A `run: one` component stays on this node."""
        self._stop_watching()
        old = self._child
        self.settings = settings
        self._child = self._make_child()
        self._old_children.append(old)
        self._group.children.remove(old).addCallback(lambda _: self._on_old_process_exit(old))

    def end(self, within_s: float | None = None) -> defer.Deferred[None]:
        """Stop the component, then let another node take it over if it has `run: one`. The Deferred fires when done."""
        if not self._ending:
            self._group.children.remove(self._child)
        self._may_run = False
        self._ending = True
        self._stop_watching()
        self._set_next_socket(None)
        exits = [child.stop(within_s) for child in (self._child, *self._old_children)]
        return defer.DeferredList(exits).addCallback(lambda _: self._give_up())

    @property
    def on_standby(self) -> bool:
        """Return True if this is a `run: one` class or function component that waits for its cluster-wide lock."""
        return self._wants_name and not self._may_run and self.settings.command is None

    def status(self) -> dict[str, Any]:
        home = self._singletons.home(self.settings.name) if self.settings.run == ONE else self._group.node
        return {"run": self.settings.run, "node": home, **self._child.status()}

    def on_session_closed(self, session: Session, audit: str) -> None:
        """Remember if the router has ended a session that may be this component's."""
        if self._child.state is not State.RUNNING or not self._may_own(session):
            return
        self._closed_as = audit
        if session.registrations:
            self._lost_procedures = [_Procedure(session.realm, uri) for uri in session.registrations.values()]

    def on_events_dropped(self, count: int) -> None:
        """React to events that `slow_clients` has dropped. The router reports them as for any client."""

    def _may_own(self, session: Session) -> bool:
        """Return True for a session on the component's socket, or one that its process may have opened by itself.

        The node cannot tell which process has opened an ordinary connection. So any session counts that has come from
        this machine since the process started.
        """
        if isinstance(session.listener_auth, _ComponentLogin):
            return session.listener_auth.component is self
        peer = session.client.peer
        is_local = peer.endpoint.startswith("unix") or is_loopback(peer.host)
        return self.settings.role is None and is_local and session.since >= self._started_at

    def problems(self) -> Iterator[Problem]:
        """Yield advice if the component is not restarted, although its exit seems to be due to a disconnect.

        The session may have been another program's, or the component may have reconnected and finished its work. So
        this yields only a note unless the session's procedures are still missing. A one-time script would otherwise
        raise an alert that never ends.
        """
        audit = self._closed_as
        if self._child.state is not State.FINISHED or audit is None:
            return
        name = self.settings.name
        message = (
            f"component {name} exited with status 0 and stays down. Before that, the router closed a connection that "
            f'may have been its own; the audit log has the cause under "{audit}". Unless it should run only '
            "once, give it `restart: always` and reload; a Crossbar.io file must be converted first"
        )
        if self._lost_procedures and not any(map(self._has_callee, self._lost_procedures)):
            yield Problem("component_stays_down", message, name)
        else:
            yield Problem("component_finished", message, name)

    def _has_callee(self, procedure: _Procedure) -> bool:
        tables = self._group.ledger.tables
        return any(tables.registration(procedure.realm, match, procedure.uri) is not None for match in MATCHES)

    # ---- starting and stopping

    def won(self) -> None:
        if self._ending:
            return
        self._may_run = True
        self._start()
        self._group.update_spare()

    def lost(self) -> None:
        """Disconnect the component at once and stop it quickly, because another node may take it over."""
        self._may_run = False
        self._stop_watching()
        self._close_socket()
        self._set_next_socket(None)
        for child in (self._child, *self._old_children):
            child.stop(LOST_STOP_S)
        self._group.update_spare()

    def _on_old_process_exit(self, old: ChildProcess) -> None:
        self._old_children.remove(old)
        if self._may_run:
            self._start()

    def _start(self) -> None:
        if self._old_children:
            return
        self._child.start()
        if self.settings.watch and self._watch is None:
            group = self._group
            self._watch = watch(self.settings.watch, self._restart, clock=group.children.clock, threads=group.threads)
            self._watch.start()

    def _restart(self) -> None:
        self._log.info("{component} restarts because its files changed", component=self.settings.name)
        self._child.stop()
        self._child.start()

    def restart_silent(self) -> None:
        """Kill the process and start another one, unless it is already being stopped or replaced."""
        if self._may_run and not self._old_children:
            self._log.warn("{component} restarts: it did not respond within silence_s", component=self.settings.name)
            self._group.counters.add("component_ends")
            self._child.stop(LOST_STOP_S)
            self._child.start()

    def _stop_watching(self) -> None:
        if self._watch is not None:
            self._watch.stop()
            self._watch = None

    def on_failure(self) -> None:
        """Count an unexpected exit or a failed start. Give up a `run: one` component that keeps failing.

        After `TRIES` quick exits in a row, release its cluster-wide lock so that another node can run it, and request
        the lock again after `RETRY_S`. The cluster's only member keeps the lock.
        """
        self._group.counters.add("component_ends")
        if self._wants_name and not self._singletons.serving:
            self._log.warn(
                "{component} cannot run here while this node is out of service; another node may run it",
                component=self.settings.name,
            )
        if self._wants_name and self._child.quick_exits >= TRIES and not self._singletons.is_only_node:
            self._log.warn(
                "{component} keeps exiting on this node; another node may run it", component=self.settings.name
            )
            self.lost()
            self._give_up()
            self._retry_timer = self._group.children.clock.call_later(RETRY_S, self._retry)

    def _retry(self) -> None:
        self._retry_timer = None
        self.on_serving()

    def _give_up(self) -> None:
        if self._retry_timer is not None:
            self._retry_timer.cancel()
            self._retry_timer = None
        if self._wants_name:
            self._wants_name = False
            self._singletons.give_up(self.settings.name)

    # ---- each run of the process

    @property
    def is_exclusive(self) -> bool:
        """Return True if the guard must kill the process before another node may start the component."""
        return self.settings.run == ONE

    def make_exclusive(self) -> None:
        for child in (self._child, *self._old_children):
            child.make_exclusive()

    def _make_child(self) -> ChildProcess:
        settings = self.settings
        return ChildProcess(
            self._group.children,
            settings.name,
            settings.command or RUN_CLASS,
            setting=self._place(),
            directory=settings.directory,
            owner=self,
            stop_s=self._stop_s(),
            always=settings.restart == "always",
            exclusive=self.is_exclusive and self._group.clustered,
            output=self._make_output(),
        )

    def _place(self) -> str:
        """Return the setting that an operator should check if the process keeps failing."""
        return f"components[{self.settings.name}]"

    def _stop_s(self) -> float:
        """Return the time between SIGTERM and SIGKILL at a reload."""
        return self._group.stop_s + (DRAIN_S if self.settings.role and not self.settings.command else 0.0)

    def _make_output(self) -> Output:
        return OutputLog(self.settings.name, self._group.children.clock)

    def may_start(self) -> bool:
        return self.settings.run != ONE or self._singletons.serving

    def prepare(self) -> defer.Deferred[None]:
        """Create the Unix socket for the process's next run in a thread, if the component has a realm and a role."""
        if not (self.settings.realm and self.settings.role):
            return defer.succeed(None)
        return self._group.sockets.bind().addCallback(self._set_next_socket)

    def _set_next_socket(self, made: ComponentSocket | None) -> None:
        if self._next_socket is not None:
            self._next_socket.close()
        self._next_socket = made
        if made is not None and not self._may_run:
            self._set_next_socket(None)

    def environment(self) -> Variables:
        """Return the environment changes for the process's next run. Serve the socket that `prepare` created."""
        settings = self.settings
        self._started_at = self._group.children.clock.now()
        self._closed_as = None
        self._lost_procedures = ()
        given = {NODE: self._group.node, COMPONENT: settings.name}
        if settings.realm and settings.role:
            self._close_socket()
            authid = settings.authid or settings.name
            grant = Grant(authid, settings.role, auth_procedures.COMPONENT, "static", verified=True)
            self._socket = self._next_socket
            self._next_socket = None
            assert self._socket is not None, "`prepare` has just created it"
            self._socket.open(_ComponentLogin(settings.realm, grant, self), self._QUEUE_BYTES)
            path = self._socket.path
            given |= {REALM: settings.realm, SOCKET: path, URL: f"rs://unix:{path}"}
        elif settings.router and settings.realm:
            given |= {REALM: settings.realm, URL: settings.router.url}
        if settings.command and settings.python_path:
            given["PYTHONPATH"] = self._python_path()
        files = {} if settings.command else ALL_OPEN_FILES
        return {**hidden_variables(settings.inherit), "PYTHONUNBUFFERED": "1", **settings.environment, **given, **files}

    def stdin(self, environment: Variables) -> str:
        """Return the process's standard input: a `LaunchConfig` as JSON for a class or function, none for a command."""
        settings = self.settings
        if settings.command:
            return ""
        launch = {
            "name": settings.class_,
            "callbacks": settings.callbacks,
            "create": settings.create,
            "procedure": settings.procedure or "",
            "router": settings.router and {**settings.router.model_dump(), "place": settings.router.place},
            "extra": settings.extra,
            "environment": {**environment, "PYTHONPATH": self._python_path()},
            "directory": settings.directory or ".",
            "python_path": settings.python_path,
        }
        return json.dumps(launch, default=str)

    def _python_path(self) -> str:
        given = self.settings.environment.get("PYTHONPATH") or os.environ.get("PYTHONPATH", "")
        return os.pathsep.join(filter(None, (*self.settings.python_path, given)))

    def on_end(self) -> None:
        self._close_socket()

    def _close_socket(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
