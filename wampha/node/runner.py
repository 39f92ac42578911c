"""Run a node in this process with `twistd`'s runner."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any

from twisted.application import app
from twisted.scripts._twistd_unix import ServerOptions
from twisted.scripts.twistd import runApp

from twisted.plugins.wampha_plugin import wampha
from wampha.node.signals import block_control_signals
from wampha.node.terminal import has_terminal


class _Options(ServerOptions):
    """`twistd`'s options without plugin discovery, which writes a cache where this user may lack permission."""

    @property
    def subCommands(self) -> list[Any]:  # noqa: N802 - Twisted's name
        plugin: Any = wampha
        self.loadedPlugins = {plugin.tapname: plugin}  # twistd finds the service maker here
        return [(plugin.tapname, None, plugin.options, plugin.description)]


def run_twistd(
    runner: Iterable[str], node: Iterable[str], on_start: Callable[[Any], Callable[[], None]] | None = None
) -> None:
    """Run a node in this process. `runner` holds options for `twistd`, and `node` options for `twistd wampha`.

    `on_start(reactor)` is called once the reactor runs. It returns a function that is called after shutdown. Use that
    for cleanup, because `twistd` may then end the process with a signal.
    """
    block_control_signals(hangup=not has_terminal())
    sys.argv = ["twistd", "-n", "--pidfile=", *runner, "wampha", *node]

    def run_app(options: Any) -> None:
        from twisted.internet import reactor  # noqa: PLC0415 - the options select the reactor

        loop: Any = reactor
        if on_start is not None:
            loop.callWhenRunning(lambda: loop.addSystemEventTrigger("after", "shutdown", on_start(loop)))
        runApp(options)  # type: ignore[no-untyped-call]  # of Twisted

    try:
        app.run(run_app, _Options)  # type: ignore[no-untyped-call]  # of Twisted
    except KeyboardInterrupt:  # after a clean stop, twistd raises the signal that it received
        raise SystemExit(0) from None
