"""Create the extensions that a node's settings use, and notify them as the node serves, reloads and stops."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, cast

from twisted.internet import defer

from wampha.base.status import NodeStatus, gauge_summaries
from wampha.config.extensions import used_by
from wampha.config.schema import Settings
from wampha.extensions.interface import Extension, Host
from wampha.system.logger import Logger


class Extensions:
    """The extensions of one process. Each method calls the `Extension` method of the same name on all of them."""

    _log = Logger(namespace="wampha.node")

    def __init__(self, host: Host) -> None:
        self._loaded: Mapping[str, Extension] = {}  # name -> extension; a reload never removes one
        self._host: Final = host
        self._started = False
        self._serving = False
        self._stopping = False

    def __getitem__(self, name: str) -> Extension:
        return self._loaded[name]

    def prepare(self, settings: Settings) -> Callable[[], None]:
        new = {name: kind(self._host) for name, kind in used_by(settings) if name not in self._loaded}
        loaded = {**self._loaded, **new}
        updates = [each.prepare(settings) for each in loaded.values()]

        def apply() -> None:
            if self._stopping:
                return
            self._loaded = loaded
            for each in new.values():
                self._host.counters.define(each.COUNTERS)
                self._host.counters.extra_gauges.update(each.GAUGES)
            for update in updates:
                update()
            if self._started:
                for each in new.values():
                    each.start()
            if self._serving:
                for each in new.values():
                    each.on_serving()

        return apply

    def start(self) -> None:
        if not self._started:
            self._started = True
            for each in self._loaded.values():
                each.start()

    def on_serving(self) -> None:
        """Notify the extensions that the node serves. Further calls do nothing until `on_fenced`."""
        if not self._serving and not self._stopping:
            self.start()  # a standalone node serves as soon as its ports are bound
            self._serving = True
            for each in self._loaded.values():
                each.on_serving()

    def on_clustered(self) -> None:
        for each in self._loaded.values():
            each.on_clustered()

    def on_fenced(self) -> None:
        self._serving = False
        for each in self._loaded.values():
            each.on_fenced()

    def drain(self) -> defer.Deferred[Any]:
        self._stopping = True
        return self._wait_for_all(lambda each: each.drain())

    def finish(self) -> defer.Deferred[Any]:
        return self._wait_for_all(lambda each: each.finish())

    def stop(self) -> defer.Deferred[Any]:
        return self._wait_for_all(lambda each: each.stop())

    def _wait_for_all(self, step: Callable[[Extension], defer.Deferred[Any]]) -> defer.Deferred[Any]:
        """Run `step` for all extensions at once. Only log a failure, because the node must still stop."""
        steps = {name: defer.maybeDeferred(step, each) for name, each in self._loaded.items()}
        for name, each in steps.items():
            each.addErrback(partial(self._log.failure, "the extension {name} has failed to stop"), name=name)
        return defer.gatherResults(steps.values())

    def status(self) -> NodeStatus:
        """Return the extensions' fields of the node's status, and their summaries under `extensions`."""
        fields = {key: value for each in self._loaded.values() for key, value in each.status().items()}
        summaries = {name: line for name, each in self._loaded.items() if (line := each.summary())}
        if gauges := {name: value for each in self._loaded.values() for name, value in each.gauges().items()}:
            fields["gauges"] = gauges
        return cast("NodeStatus", {**fields, "extensions": summaries | gauge_summaries(gauges)})
