"""Run generated cases with two versions of a client package."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.released.packages import cases
from tests.released.packages.versions import BUNDLE, NEW, PYTHON, copy

LANGUAGES: Final = {"javascript": cases.JAVASCRIPT, "python": cases.PYTHON}
_HERE: Final = Path(__file__).parent
_RUN_S: Final = 240


def _outcomes(language: str, root: Path, url: str, sources: list[str]) -> list[str]:
    command = [sys.executable, _HERE / "probe.py"]
    if language == "javascript":
        command = ["node", _HERE / "probe.mjs", root / BUNDLE]
    environment, given = os.environ | {"PYTHONPATH": str(root / PYTHON)}, json.dumps(sources)
    done = subprocess.run(
        [*command, url], input=given, env=environment, capture_output=True, text=True, timeout=_RUN_S, check=False
    )
    assert not done.returncode, done.stderr[-2000:]
    return done.stdout.splitlines()


def compare(language: str, commit: str, url: str, folder: Path, *, seed: int, count: int) -> None:
    """Fail unless each case that works with the commit's package has the same outcome with the new one."""
    old, new = copy(commit, folder / "old", BUNDLE, PYTHON), copy(NEW, folder / "new", BUNDLE, PYTHON)
    parts = LANGUAGES[language]
    if language == "javascript":
        parts = parts._replace(values=parts.values + cases.JAVASCRIPT_BYTES)
    sources = cases.generate(parts, seed, count)
    before = zip(sources, _outcomes(language, old, url, sources), strict=True)
    accepted = {source: outcome for source, outcome in before if not outcome.startswith("refused")}
    assert len(accepted) > 100, "the old package refuses nearly all cases; check the probe"
    breaks = [
        f"{source}\n    was: {accepted[source]}\n    now: {outcome}"
        for source, outcome in zip(accepted, _outcomes(language, new, url, list(accepted)), strict=True)
        if accepted[source] != outcome
    ]
    print(*breaks, sep="\n")
    assert not breaks, f"{len(breaks)} of the {len(accepted)} cases that worked with {commit} have changed"
