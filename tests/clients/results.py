"""The recorded results: each cell of the table, and the run that produced it."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final

from tests.chaos.results import circumstances
from tests.clients.outcome import Outcome

FILE: Final = Path(__file__).with_name("results.json")


class Results:
    """The cells by scenario and way, and the runs by number."""

    def __init__(self, file: Path = FILE) -> None:
        self._file: Final = file
        kept: dict[str, Any] = (
            json.loads(file.read_text()) if file.exists() else {"runs": {}, "cells": {}, "versions": {}}
        )
        self.runs: Final[dict[str, dict[str, Any]]] = kept["runs"]
        self._cells: Final[dict[str, dict[str, list[Any]]]] = kept["cells"]
        self.versions: Final[dict[str, str]] = kept["versions"]  # by the name of the library
        self._run: Final = str(1 + max(map(int, self.runs), default=0))

    def outcome(self, scenario: str, way: str) -> Outcome | None:
        """Return this client's outcome, or None if it was not tested."""
        found = self._cells.get(scenario, {}).get(way)
        return None if found is None else Outcome(*found[1:])

    def record(self, scenario: str, outcomes: Mapping[str, Outcome], versions: Mapping[str, str]) -> None:
        """Replace the stored outcomes with those of this run. Remove runs that no cell refers to."""
        self.versions.update(versions)
        cells = self._cells.setdefault(scenario, {})
        cells.update({way: [self._run, outcome.seconds, outcome.remark] for way, outcome in outcomes.items()})
        date = datetime.now(UTC).isoformat(timespec="minutes")
        self.runs[self._run] = {"date": date, **circumstances(), "arguments": sys.argv[1:]}
        used = {run for ways in self._cells.values() for run, *_ in ways.values()}
        for run in set(self.runs) - used:
            del self.runs[run]
        kept = {"runs": self.runs, "cells": self._cells, "versions": self.versions}
        self._file.write_text(json.dumps(kept, indent=1) + "\n")
