"""Let new clients wait while a forwarder or uplink starts, because it would miss their events (rules 575, 636)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from wampha.base.clock import Cancellable, Clock
from wampha.base.problems import Problems
from wampha.config.forwarders import LOSS_SHOWN_S, ForwardedTopic
from wampha.routing.ports import Ledger
from wampha.system.logger import Logger
from wampha.transport.listeners import Listeners

WAIT_S: Final = 10.0  # a broken forwarder must not keep the clients away
_POLL_S: Final = 0.05


@attrs.define(eq=False, repr=False, kw_only=True)
class ForwarderWait:
    """Keeps new connections in the ports' backlog until each forwarded topic has a subscriber in the cluster."""

    _log = Logger(namespace="wampha.node")

    _listeners: Listeners
    _ledger: Ledger
    _problems: Problems
    _clock: Clock
    _timer: Cancellable | None = attrs.field(default=None, init=False)

    def start(self, topics: Sequence[ForwardedTopic]) -> None:
        """Begin the wait. Called each time that the client ports have opened."""
        self.stop()
        if topics:
            self._check(topics, self._clock.now() + WAIT_S)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _check(self, topics: Sequence[ForwardedTopic], until: float) -> None:
        tables = self._ledger.tables
        missing = [each for each in topics if tables.route(each.realm, each.match, each.topic) is None]
        must_wait = bool(missing) and self._clock.now() < until
        self._listeners.set_accepting(not must_wait)
        if must_wait:
            self._timer = self._clock.call_later(_POLL_S, self._check, topics, until)
            return
        for name, problem in {each.component: each.problem for each in missing}.items():
            cause = f"it did not subscribe within {WAIT_S:g} s of this node's start. The log has the cause"
            message = f"{name} may have missed events: {cause}"
            self._log.warn("{message}", message=message)
            self._problems.report(problem, message, f"{name} start", for_s=LOSS_SHOWN_S)
