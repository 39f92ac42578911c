"""Components that overlap with their successors, so that a planned stop or a reload loses no event.

Such a component gives up its lock first, stays subscribed until the successor is, and then empties its queue (protocol
rule 573). HTTP forwarders and uplinks work like that. Both send reports in their output (`components/reports.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any, Final, Protocol

from wampha.base.clock import Clock
from wampha.components import QUEUE_BYTES
from wampha.components.reports import REPORTS, report_in
from wampha.config.components import ComponentSettings
from wampha.extensions.components.component import Component, Group
from wampha.extensions.components.handover import Handovers
from wampha.supervisor.child_process import Variables
from wampha.supervisor.output import OutputLog


class OverlappingGroup(Group, Protocol):
    handovers: Handovers

    def replace(self, forwarder: OverlappingComponent) -> None: ...


class ReportReader(OutputLog):
    """Logs a process's output, except for its reports, which have the type `kinds`."""

    def __init__(self, name: str, clock: Clock, kinds: Any, on_report: Callable[[Any], None]) -> None:
        super().__init__(name, clock)
        self._kinds: Final = kinds
        self._on_report: Final = on_report

    def _log_line(self, line: bytes) -> None:
        report = report_in(line, self._kinds)
        if report is None:
            super()._log_line(line)
        else:
            self._on_report(report)


class OverlappingComponent(Component):
    """A component with one set of settings. For new settings, the node creates another one and retires this one."""

    _QUEUE_BYTES = QUEUE_BYTES  # a burst that fits into the process's queue may arrive faster than the process reads

    def __init__(self, settings: ComponentSettings, group: OverlappingGroup) -> None:
        self._handovers: Final = group.handovers
        self._replace: Final = group.replace
        self._has_stepped_down = False
        self._is_released = False  # it may unsubscribe without a loss
        super().__init__(settings, group)

    @property
    def is_subscribed(self) -> bool:
        """Return True while the process receives all its events, so that a predecessor may stop."""
        raise NotImplementedError

    @property
    def is_ordinary_client(self) -> bool:
        """Return True while it gets events through a connection that the drain of this node's clients may close."""
        return False

    def step_down(self) -> None:
        """Let a successor start, here or on another node. The process keeps running, but is not started again."""
        self._has_stepped_down = True
        self._stop_watching()
        self._give_up()

    async def retire(self, successors: Collection[str]) -> None:
        """Stop the process once the components named `successors` have subscribed, and wait for its exit."""
        if self.is_subscribed:
            await self._handovers.wait(self.settings, successors, needed=lambda: self.is_subscribed)
        self._is_released = True
        await self.end()

    def _restart(self) -> None:
        self._log.info("{component} restarts because its files changed", component=self.settings.name)
        self._replace(self)

    def may_start(self) -> bool:
        return super().may_start() and not self._has_stepped_down

    def environment(self) -> Variables:
        return {**super().environment(), REPORTS: "1"}
