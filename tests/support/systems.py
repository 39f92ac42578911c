"""Run programs on a simulated macOS or Windows. `other_system/sitecustomize.py` says what is simulated."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Literal


def simulated(system: Literal["macos", "windows"], variables: Mapping[str, str]) -> dict[str, str]:
    """Extend an environment so that its Python programs and their children see `system`. A real Mac needs no change."""
    if system == "macos" and sys.platform == "darwin":
        return dict(variables)
    paths = (str(Path(__file__).with_name("other_system")), variables.get("PYTHONPATH"))
    return {**variables, "SIMULATED_SYSTEM": system, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
