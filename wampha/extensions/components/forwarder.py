"""Run the HTTP forwarder (`components/to_http.py`), and show its failures and losses in the status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import Final

from wampha.base.problems import Problem
from wampha.components.reports import Dropped, Progress, Report
from wampha.config.components import ComponentSettings
from wampha.extensions.components.handover import ForwarderLoss
from wampha.extensions.components.overlapping import OverlappingComponent, OverlappingGroup, ReportReader
from wampha.supervisor.output import Output

EMPTYING_S: Final = 300.0  # for the queue of a forwarder that a reload has replaced; a healthy server needs less


class ForwarderComponent(OverlappingComponent):
    """A forwarder with one set of settings."""

    def __init__(self, settings: ComponentSettings, group: OverlappingGroup) -> None:
        self._dropped: Final = Counter[str]()  # URL and reason -> events
        self._progress = Progress()  # of the running process
        super().__init__(settings, group)

    @property
    def is_subscribed(self) -> bool:
        return self._progress.is_subscribed and self._may_run

    @property
    def is_ordinary_client(self) -> bool:
        return self._progress.is_subscribed and self.settings.router is not None

    @property
    def is_exclusive(self) -> bool:
        """Return False with the node's own socket: the process then gets no events while the node does not serve."""
        return super().is_exclusive and self.settings.router is not None

    def _stop_s(self) -> float:
        return EMPTYING_S

    # ---- failures and losses

    def problems(self) -> Iterator[Problem]:
        yield from super().problems()
        name = self.settings.name
        progress = self._progress
        if progress.failure:
            message = (
                f"component {name} has queued {progress.queued} event(s), and repeats its failed requests to "
                f"{progress.failure}. Check that web server"
            )
            yield Problem("forwarder_failing", message, name)

    def _make_output(self) -> Output:
        return ReportReader(self.settings.name, self._group.children.clock, Report, self._on_report)

    def _on_report(self, report: Report) -> None:
        if isinstance(report, Dropped):
            cause = f"for {report.url}: {report.cause}. Check that web server"
            self._report_drop(f"{report.url} {report.reason}", cause, report.count)
        else:
            self._progress = report

    def on_events_dropped(self, count: int) -> None:
        cause = "by the realm's `slow_clients`: they arrived faster than its process reads. Publish more slowly"
        self._report_drop("slow_clients", cause, count)

    def _report_drop(self, kind: str, cause: str, count: int) -> None:
        self._dropped[kind] += count
        self._report_loss(f"{self.settings.name} {kind}", f"has dropped {self._dropped[kind]} event(s) {cause}", count)

    def on_end(self) -> None:
        """Report the events that the process has taken with it, or that it misses now."""
        super().on_end()
        progress = self._progress
        self._progress = Progress()
        subject = f"{self.settings.name} on {self._group.node}"
        if progress.is_subscribed and not self._is_released:
            loss = (
                f"{self._child.last_end} on {self._group.node} with {progress.queued} queued event(s), and has missed "
                f"the events until its next start. {self._cause_of_end()}"
            )
            self._report_loss(subject, loss, progress.queued)
        elif progress.queued:
            cause = "the web server had not accepted them"
            if progress.failure:
                cause = f"requests failed to {progress.failure}"
            loss = f"has dropped {progress.queued} event(s) when its time to stop on {self._group.node} ended: {cause}"
            self._report_loss(subject, f"{loss}. Check that web server", progress.queued)

    def _cause_of_end(self) -> str:
        if self._closed_as is not None:
            return f'The router closed its connection; the audit log has the cause under "{self._closed_as}"'
        return "The log of that node has the cause"

    def _report_loss(self, subject: str, loss: str, count: int) -> None:
        name = self.settings.name
        self._handovers.report(ForwarderLoss(name, subject, f"component {name} {loss}", count))
