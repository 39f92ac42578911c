"""The components of a node: which of them run here, and when.

    run: each   from when the node serves until it is fenced or stops
    run: one    while this node has the component's name in the whole cluster (`routing/singletons.py`)

A component reaches its router through an entrance that is closed as soon as it may not run here any more, and not only
when its process has ended: so no two components of one name act at a time, though two processes may run for a moment.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Sequence
from typing import Any, Final

from twisted.internet import defer

from wampha.clock import ReactorClock
from wampha.components import COMPONENT, NODE, REALM, SOCKET, URL
from wampha.components.entrance import Entrance, Identity, Listen, Sockets
from wampha.components.lives import Variables, kept_back, python
from wampha.components.processes import STOP_S, ChildProcess, ChildProcesses
from wampha.components.watching import watch
from wampha.config.components import ComponentSettings
from wampha.errors import StartError
from wampha.filewatch import FileWatch
from wampha.logger import Logger
from wampha.metrics import Counters
from wampha.routing.ports import Cancellable, Clock, Workers
from wampha.routing.singletons import Singletons

ONE: Final = "one"
LOST_S: Final = 0.5  # between SIGTERM and SIGKILL for one that another node may have started by now
TRIES: Final = 5  # quick ends in a row after which another node may have better luck; they take some 15 s
AGAIN_S: Final = 30.0  # after which this node tries again if no other one does
RUN_CLASS: Final = python("wampha.components.run_class")


class Component:
    """One section of the configuration."""

    _log = Logger(namespace="wampha.components")

    def __init__(
        self,
        settings: ComponentSettings,
        *,
        node: str,
        children: ChildProcesses,
        sockets: Sockets,
        singletons: Singletons,
        counters: Counters,
        stop_s: float,
        changed: Callable[[], None],
        clock: Clock,
        workers: Workers,
        clustered: bool,
    ) -> None:
        """`node` is the name of this node; `changed` is called when `waits` may have."""
        self._node: Final = node
        self._children: Final = children
        self._sockets: Final = sockets
        self._singletons: Final = singletons
        self._counters: Final = counters
        self._stop_s: Final = stop_s
        self._changed: Final = changed
        self._clock: Final = clock
        self._workers: Final = workers
        self._clustered: Final = clustered
        self.settings = settings
        self._child = self._make()
        self._runs = False  # whether it may run here
        self._wants = False  # whether this node has asked for its name
        self._again: Cancellable | None = None  # when it will, after it has left it to others
        self._former = 0  # children by an earlier configuration that have not ended yet
        self._entrance: Entrance | None = None
        self._watch: FileWatch | None = None

    # ---- what the node tells

    def serves(self) -> None:
        """The node serves, for the first time or again."""
        if self.settings.run != ONE:
            self._begin()
        elif not self._wants and self._again is None:
            self._wants = True
            self._singletons.want(self.settings.name, self)
            self._changed()

    def won(self) -> None:
        self._begin()

    def lost(self) -> None:
        self._lose()

    def fenced(self) -> None:
        """The node's incarnation has ended; of a name that it had `_lose` is told."""
        if self.settings.run != ONE:
            self._lose()

    def change(self, settings: ComponentSettings) -> None:
        """Begin anew by other settings, which have the same name and `run`; the name stays with this node."""
        self._watch_nothing()
        former, self.settings = self._child, settings
        self._child = self._make()
        self._former += 1
        self._children.remove(former).addCallback(lambda _: self._ended_former())

    def end(self) -> defer.Deferred[None]:
        """Stop it, and then let another node have it; fires when it is gone."""
        self._runs = False
        self._watch_nothing()
        return self._children.remove(self._child).addCallback(lambda _: self._give_up())

    @property
    def waits(self) -> bool:
        """Whether it may have to run here at any moment, and would take long to start."""
        return self._wants and not self._runs and self.settings.command is None

    def status(self) -> dict[str, Any]:
        """What an operator asks."""
        child = self._child
        home = self._singletons.home(self.settings.name) if self.settings.run == ONE else self._node
        return {
            "run": self.settings.run,
            "state": child.state.value,
            "node": home,
            "pid": child.pid,
            "restarts": child.restarts,
            "last_end": child.last_end or None,
        }

    # ---- whether it runs

    def _begin(self) -> None:
        self._runs = True
        self._start()
        self._changed()

    def _lose(self) -> None:
        """It may not act here from now on: another node may have it."""
        self._runs = False
        self._watch_nothing()
        self._close()
        self._child.stop(LOST_S)
        self._changed()

    def _ended_former(self) -> None:
        self._former -= 1
        if self._runs:
            self._start()

    def _start(self) -> None:
        if self._former:
            return
        self._child.start()
        if self.settings.watch and self._watch is None:
            self._watch = watch(self.settings.watch, self._renew, clock=self._clock, workers=self._workers)
            self._watch.start()

    def _renew(self) -> None:
        """Its files have changed."""
        self._log.info("{component} begins anew: its files have changed", component=self.settings.name)
        self._child.stop()
        self._child.start()

    def _watch_nothing(self) -> None:
        if self._watch is not None:
            self._watch.stop()
            self._watch = None

    def _failed(self) -> None:
        """It has ended though nobody had told it to; if that goes on, the reason may be this node."""
        self._counters.add("component_ends")
        if self._wants and not self._singletons.serving:
            self._log.warn(
                "{component} does not run while this node does not serve: another one may have it",
                component=self.settings.name,
            )
        if self._wants and self._child.quick_ends >= TRIES and not self._singletons.alone:
            self._log.warn("{component} does not stay up here; another node may have it", component=self.settings.name)
            self._lose()
            self._give_up()
            self._again = self._clock.call_later(AGAIN_S, self._try_again)

    def _try_again(self) -> None:
        self._again = None
        self.serves()

    def _give_up(self) -> None:
        if self._again is not None:
            self._again.cancel()
            self._again = None
        if self._wants:
            self._wants = False
            self._singletons.give_up(self.settings.name)

    # ---- one life of its process

    def _make(self) -> ChildProcess:
        settings = self.settings
        return self._children.add(
            settings.name,
            settings.command or RUN_CLASS,
            place=f"components[{settings.name}]",
            directory=settings.directory,
            environment=self._environment,
            said=(lambda _: "") if settings.command else self._said,
            on_end=self._close,
            on_failure=self._failed,
            stop_s=self._stop_s,
            always=settings.restart == "always",
            exclusive=settings.run == ONE and self._clustered,
        )

    def _environment(self) -> Variables:
        """Asked at the start of each life, which gets an entrance of its own."""
        settings = self.settings
        if settings.run == ONE and not self._singletons.serving:
            raise StartError("this node may not serve at the moment, and another one may have it")
        given = {NODE: self._node, COMPONENT: settings.name}
        if settings.realm and settings.role:
            self._close()
            identity = Identity(realm=settings.realm, role=settings.role, authid=settings.authid or settings.name)
            self._entrance = self._sockets.open(identity)
            path = self._entrance.path
            given |= {REALM: settings.realm, SOCKET: path, URL: f"rs://unix:{path}"}
        elif settings.router and settings.realm:
            given |= {REALM: settings.realm, URL: settings.router.url}
        if settings.command and settings.python_path:
            given["PYTHONPATH"] = self._python_path()
        return {**kept_back(settings.inherit), "PYTHONUNBUFFERED": "1", **settings.environment, **given}

    def _said(self, environment: Variables) -> str:
        """What `run_class.py` reads."""
        settings = self.settings
        told = {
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
        return json.dumps(told, default=str)

    def _python_path(self) -> str:
        given = self.settings.environment.get("PYTHONPATH") or os.environ.get("PYTHONPATH", "")
        return os.pathsep.join(filter(None, (*self.settings.python_path, given)))

    def _close(self) -> None:
        if self._entrance is not None:
            self._entrance.close()
            self._entrance = None


class Components:
    """Those of one node."""

    def __init__(
        self,
        *,
        node: str,
        listen: Listen,
        singletons: Singletons,
        counters: Counters,
        reactor: Any,
        workers: Workers,
        clustered: bool = True,
        place: str | None = None,
        stop_s: float = STOP_S,
    ) -> None:
        """`node` is this node's name, `clustered` whether there may be others.

        `stop_s`: what a component has between SIGTERM and SIGKILL. `place`: where their sockets should be.
        """
        self._children: Final = ChildProcesses(reactor, lambda: singletons.serving)
        self._sockets: Final = Sockets(listen, self._children.clean, place)
        self._make: Final[Callable[[ComponentSettings], Component]] = lambda settings: Component(
            settings,
            node=node,
            children=self._children,
            sockets=self._sockets,
            singletons=singletons,
            counters=counters,
            stop_s=stop_s,
            changed=self._look_for_waiting,
            clock=ReactorClock(reactor),
            workers=workers,
            clustered=clustered,
        )
        self._components: Final[dict[str, Component]] = {}
        self._ending: Final[dict[str, defer.Deferred[None]]] = {}  # those that are wanted no more, or in another way
        self._wanted: Sequence[ComponentSettings] = ()
        self._serving = False
        self._stopped = False

    def adapt(self, wanted: Sequence[ComponentSettings]) -> None:
        """These are the components from now on; what is said of them as before is left alone."""
        self._wanted = wanted
        by_name = {settings.name: settings for settings in wanted}
        for name, component in list(self._components.items()):
            settings = by_name.get(name)
            if settings is None or settings.run != component.settings.run:
                del self._components[name]
                self._ending[name] = component.end().addCallback(self._ended, name)
            elif settings != component.settings:
                component.change(settings)
        for name, settings in by_name.items():
            if name not in self._components and name not in self._ending:
                component = self._components[name] = self._make(settings)
                if self._serving:
                    component.serves()

    def _ended(self, _: None, name: str) -> None:
        self._ending.pop(name, None)
        if not self._stopped:
            self.adapt(self._wanted)

    def serves(self) -> None:
        """The node serves; called each time that it begins to."""
        self._serving = True
        for component in self._components.values():
            component.serves()

    def fenced(self) -> None:
        """The node's incarnation has ended."""
        self._serving = False
        for component in self._components.values():
            component.fenced()

    def stop(self) -> defer.Deferred[None]:
        """End all, and let other nodes have those that run once; fires when they are gone."""
        self._stopped = True
        ends = [component.end() for component in self._components.values()]
        gone: defer.Deferred[Any] = defer.DeferredList([*ends, *self._ending.values()])
        gone.addCallback(lambda _: self._children.stop())
        return gone.addCallback(lambda _: self._sockets.remove())

    def _look_for_waiting(self) -> None:
        """Keep a process ready while a class may have to run here at once, since another node has died."""
        waits = any(component.waits for component in self._components.values())
        self._children.keep_spare(RUN_CLASS if waits and not self._stopped else ())

    def status(self) -> dict[str, Any]:
        """By name, what an operator asks."""
        return {name: component.status() for name, component in self._components.items()}
