"""Print the figures of chaos runs, and store them as JSON lines for the page of figures."""

from __future__ import annotations

import fcntl
import json
import os
import platform
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

FILE: Final = Path(__file__).with_name("results.jsonl")
_ROOT: Final = Path(__file__).parents[2]

Run = dict[str, Any]  # a line of the file


@dataclass(frozen=True)
class Figure:
    """A measured or counted value.

    `goal` is an upper limit for `value`, or a lower limit if `least` is set. None means no goal.
    """

    name: str
    value: float
    unit: str = ""
    goal: float | None = None
    least: bool = False

    @property
    def kept(self) -> bool:
        """Return True if the goal was met."""
        if self.goal is None:
            return True
        return self.value >= self.goal if self.least else self.value <= self.goal

    @property
    def reached(self) -> str:
        """Format the value with its unit."""
        return self._told(self.value)

    @property
    def bound(self) -> str:
        """Describe the goal, and say if it was missed. Without a goal, return an empty string."""
        if self.goal is None:
            return ""
        return f"{'at least' if self.least else 'at most'} {self._told(self.goal)}{'' if self.kept else ': MISSED'}"

    def __str__(self) -> str:
        return f"{self.name}: {self.reached}" + (f" ({self.bound})" if self.bound else "")

    def _told(self, value: float) -> str:
        return f"{number(value)} {self.unit}".rstrip()


def number(value: float) -> str:
    """Format with three significant digits, but keep all digits of the integer part."""
    return f"{value:.0f}" if abs(value) >= 100 or value == int(value) else f"{value:.3g}"


@dataclass
class Report:
    """The results of one run of a command."""

    command: str
    case: str = ""
    figures: list[Figure] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)  # violated guarantees; there must be none

    @property
    def verdict(self) -> str:
        """Summarize the run in one line."""
        missed = [figure.name for figure in self.figures if not figure.kept]
        if self.violations:
            return f"BROKEN: {len(self.violations)} violations of promises"
        return "kept: every promise and every goal" if not missed else f"every promise kept; {len(missed)} goals missed"

    def print(self) -> None:
        """Print the report."""
        for violation in self.violations[:20]:
            print(f"  VIOLATION {violation}")
        for figure in self.figures:
            print(f"  {figure}")
        print(f"{self.command} {self.case}: {self.verdict}".replace(" :", ":"), flush=True)


def recorded(file: Path = FILE) -> list[Run]:
    """Return the recorded run of each command and case."""
    return [json.loads(line) for line in file.read_text().splitlines()] if file.exists() else []


def record(reports: Sequence[Report], file: Path = FILE, *, is_whole: bool = False) -> None:
    """Replace the recorded runs of the reports' cases. A whole run also removes its command's other cases."""
    origin = {"date": datetime.now(UTC).isoformat(timespec="seconds"), **circumstances()}
    with file.open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # scenarios may run at the same time
        commands = {report.command for report in reports if is_whole}
        runs = {(run["command"], run["case"]): run for run in recorded(file) if run["command"] not in commands}
        for report in reports:
            runs[report.command, report.case] = {**asdict(report), "violations": report.violations[:20], **origin}
        file.write_text("".join(json.dumps(run) + "\n" for run in runs.values()))


def circumstances() -> dict[str, Any]:
    """Describe the code version and the machine."""
    return {
        "arguments": sys.argv[1:],
        "commit": _git("rev-parse", "--short", "HEAD") + ("+" if _git("status", "--porcelain", "wampha") else ""),
        "cores": os.cpu_count(),
        "memory_gib": round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30),
        "python": platform.python_version(),
        "load": [round(load, 1) for load in os.getloadavg()],
    }


def _git(*arguments: str) -> str:
    return subprocess.run(("git", *arguments), cwd=_ROOT, capture_output=True, text=True, check=False).stdout.strip()
