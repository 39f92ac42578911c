"""The code to examine: a release from the git history, or the working tree."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

from tests.released.record import Surface
from tests.support.commands import LIMIT_S
from tests.support.releases import ROOT, file_at, unpacked

OTHER_FILES: Final = ("crossbar.py", "helm/wampha/values.yaml", "helm/wampha/values.schema.json")
# The headings that `declared.py` finds begin with these words.
DECLARED: Final = ("chart", "command", "config", "digests", "labels", "python", "reasons", "topics")


class Checkout(NamedTuple):
    """A directory with the package `wampha` and the chart's values."""

    root: Path = ROOT

    @classmethod
    def of(cls, commit: str, folder: Path) -> Checkout:
        """Unpack a commit into the new directory `folder`."""
        unpacked(commit, folder)
        (folder / "helm" / "wampha").mkdir(parents=True)
        for path in OTHER_FILES:
            if (content := file_at(commit, path)) is not None:
                (folder / path).write_bytes(content)
        return cls(folder)

    @property
    def environment(self) -> dict[str, str]:
        """The variables that make a process import this code."""
        return {} if self.root == ROOT else {"PYTHONPATH": str(self.root)}

    def declared(self) -> Surface:
        """Return the interfaces that `declared.py` finds without a running node."""
        command = [sys.executable, str(Path(__file__).with_name("declared.py")), str(self.root)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert done.returncode == 0, done.stderr
        found = json.loads(done.stdout)
        return {(heading, name): value for heading, entries in found.items() for name, value in entries.items()}
