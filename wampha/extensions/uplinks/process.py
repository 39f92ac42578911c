"""Run one uplink's process as a component, and turn its reports into the node's status, counters and problems."""

from __future__ import annotations

import hashlib
import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from wampha.base.problems import MESSAGE_CHARACTERS_MAX, Problem
from wampha.config.components import ComponentSettings
from wampha.config.forwarders import LOSS_SHOWN_S
from wampha.config.uplinks import UplinkSettings
from wampha.errors import ConfigError
from wampha.extensions.components.component import ONE
from wampha.extensions.components.components import Components
from wampha.extensions.components.handover import ForwarderLoss, Handovers
from wampha.extensions.components.overlapping import OverlappingComponent, OverlappingGroup, ReportReader
from wampha.extensions.uplinks.reports import COUNTER_OF, LOSSES, Progress, Report, Trouble
from wampha.names.uplinks import own_prefix
from wampha.observe.status.gaps import gap_text, is_recent, plain_text, recent_gap, route_of, time_text
from wampha.routing.queries.cluster_queries import Question
from wampha.supervisor.child_process import Variables, python_command
from wampha.supervisor.output import Output

STOP_S: Final = 25.0  # between SIGTERM and SIGKILL; the process ends its work within 20 s
_COMMAND: Final = python_command("wampha.extensions.uplinks.child")
# The process inherits only these variables and Python's own, because any other may hold a secret (protocol rule 646).
_INHERITED: Final = ("HOME", "LANG", "LC_ALL", "LD_LIBRARY_PATH", "PATH", "SSL_CERT_DIR", "SSL_CERT_FILE", "TZ")


class Uplinks(Question, frozen=True, tag="Uplinks"):
    """Asks a node for the uplinks that it runs or may take over. The answer says for each if it is ready."""


class UplinkLoss(ForwarderLoss, frozen=True, tag="UplinkLoss"):
    """Events that an uplink has lost. A stopping node sends this to the others, because its own status ends."""


class _Gap(NamedTuple):
    time_ms: int
    text: str


def component_of(uplink: UplinkSettings) -> ComponentSettings:
    """Return the component that runs an uplink. It changes with the TLS files, so that a reload applies new ones."""
    try:
        digests = [hashlib.sha256(Path(name).read_bytes()).digest() for name in uplink.tls.files]
    except OSError as error:
        raise ConfigError([f"uplinks[{uplink.name}].tls: cannot read {error.filename}: {error.strerror}"]) from None
    return ComponentSettings.model_construct(
        name=f"uplink {uplink.name}",  # no component can have this name, or take its lock
        command=_COMMAND,
        realm=uplink.realm,
        role=uplink.role,
        authid=uplink.authid,
        run=ONE,
        inherit=(*_INHERITED, *(name for name in os.environ if name.startswith("PYTHON"))),
        extra={"uplink": uplink, "tls_digests": digests},
    )


class UplinkProcess(OverlappingComponent):
    """An uplink with one set of settings, and its process on this node."""

    def __init__(self, settings: ComponentSettings, group: OverlappingGroup) -> None:
        self._uplink: Final[UplinkSettings] = settings.extra["uplink"]
        self._troubles: Final[dict[tuple[str, str], str]] = {}  # kind and subject -> message, of the running process
        self._gaps: Final[dict[str, _Gap]] = {}  # direction and pattern -> the latest gap that was reported here
        self._totals: Final = Counter[str]()  # name of a count -> its sum over all runs
        self._progress = Progress()  # of the running process
        super().__init__(settings, group)

    @property
    def is_subscribed(self) -> bool:
        return self._progress.is_ready and self._may_run

    def stdin(self, environment: Variables) -> str:
        return self._uplink.model_dump_json(by_alias=True) + "\n"

    def _place(self) -> str:
        return f"uplinks[{self._uplink.name}]"

    def _stop_s(self) -> float:
        return STOP_S

    def _make_output(self) -> Output:
        return ReportReader(self.settings.name, self._group.children.clock, Report, self._on_report)

    # ---- reports

    def _on_report(self, report: Report) -> None:
        if isinstance(report, Progress):
            self._on_progress(report)
        else:
            self._on_trouble(report)

    def _on_progress(self, progress: Progress) -> None:
        for name, counter in COUNTER_OF.items():
            added = progress.counts.get(name, 0) - self._progress.counts.get(name, 0)
            self._totals[name] += added
            self._group.counters.add(counter, added)
        if progress.is_up and not self._progress.is_up:
            self._log.info("{uplink} is connected", uplink=self.settings.name)
        self._progress = progress

    def _on_trouble(self, trouble: Trouble) -> None:
        key = (trouble.kind, trouble.subject)
        if trouble.message is None:
            self._troubles.pop(key, None)
        elif trouble.kind == "gap":
            gap = _Gap(self._group.ledger.time.now_ms(), f"{trouble.subject}: {trouble.message}")
            self._gaps[trouble.subject] = gap
            self._log.warn("{message}", message=f"{self.settings.name}: {gap.text}")
        elif trouble.kind in LOSSES:
            self._report_loss(f"{trouble.kind} {trouble.subject}", f"{trouble.subject}: {trouble.message}")
        else:
            if trouble.message not in self._troubles.values():
                self._log.warn("{message}", message=self._describe(*key, trouble.message))
            self._troubles[key] = trouble.message

    def on_events_dropped(self, count: int) -> None:
        self._totals["events_dropped"] += count
        loss = "the realm's `slow_clients` has dropped events that arrived faster than its process reads"
        self._report_loss("slow_clients", f"{loss}. Publish more slowly, or list these topics under `stored`", count)

    def _report_loss(self, subject: str, loss: str, count: int = 0) -> None:
        name = self.settings.name
        self._handovers.report(UplinkLoss(name, f"{name} {subject}", f"{name}: {loss}", count))

    def on_end(self) -> None:
        super().on_end()
        self._progress = Progress()
        self._troubles.clear()

    # ---- the status

    def problems(self) -> Iterator[Problem]:
        """Yield one problem for each cause. The connections of one line usually fail for the same one."""
        has_given_up = self._retry_timer is not None  # its process has kept failing here
        if self._has_stepped_down or not (self._may_run or has_given_up):
            return
        yield from self._gap_problems()
        name = self.settings.name
        if self._child.pid is None and self._child.last_end:
            message = f"{name} is down: its process {self._child.last_end}. The log of this node has the cause"
            yield Problem("uplink_down", message, name)
        causes = {message: key for key, message in self._troubles.items()}
        for message, (kind, subject) in causes.items():
            text = self._describe(kind, subject, message)
            yield Problem("uplink_refused" if kind == "refused" else "uplink_down", text, f"{name} {subject}")

    def _gap_problems(self) -> Iterator[Problem]:
        """Yield each pattern's latest gap of the last hour. A restart keeps only the retained one (rule 649)."""
        ledger = self._group.ledger
        now_ms = ledger.time.now_ms()
        gaps = {route: gap for route, gap in self._gaps.items() if is_recent(gap.time_ms, now_ms)}
        archive = ledger.tables.kept.archives.get(self._uplink.realm)
        if archive and (notice := recent_gap(archive.retained, own_prefix(self._uplink.authid), now_ms)):
            gaps[route_of(notice)] = _Gap(notice.time_ms, gap_text(notice))
        name = self.settings.name
        for route, gap in gaps.items():
            message = f"{name} found a gap at {time_text(gap.time_ms)}: {gap.text}"
            yield Problem("uplink_gap", message, f"{name} gap {plain_text(route, MESSAGE_CHARACTERS_MAX)}")

    def _describe(self, kind: str, subject: str, message: str) -> str:
        if kind == "down":
            return f"{self.settings.name} is down: {message}"
        return f"{self.settings.name} is refused ({subject}): {message}"

    def _state(self) -> str:
        kinds = {kind for kind, _ in self._troubles}
        if "refused" in kinds:
            return "refused"
        if self._progress.is_up and not kinds:
            return "up"
        return "down" if kinds or self._child.last_end else "connecting"

    def status(self) -> dict[str, Any]:
        """Return the uplink's entry in the node's status. Only one node has a state other than `standby`."""
        entry = {"name": self._uplink.authid, "realm": self._uplink.realm}
        if not self._may_run:
            return {**entry, "state": "standby"}
        return {
            **entry,
            "state": self._state(),
            "backlog_bytes": self._progress.backlog_bytes,
            "backlog_age_s": self._progress.backlog_age_s,
            **{name: self._totals[name] for name in COUNTER_OF},
            "pid": self._child.pid,
            "restarts": self._child.restarts,
        }


class _UplinkHandovers(Handovers):
    _QUESTION = Uplinks
    _LOSS = UplinkLoss
    _COUNTER = COUNTER_OF["events_dropped"]
    _MISSED = "{name} may have missed plain events"

    def _show(self, loss: ForwarderLoss) -> None:
        if loss.subject.startswith(f"{loss.name} gap "):  # from release 0.16.0; the retained notice shows it too
            return
        self._counters.problems.report("uplink_gap", loss.message, loss.subject, for_s=LOSS_SHOWN_S)


class UplinkProcesses(Components):
    """The uplinks of one node."""

    _HANDOVERS = _UplinkHandovers

    def _create(self, settings: ComponentSettings) -> UplinkProcess:
        return UplinkProcess(settings, self)
