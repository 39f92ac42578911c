"""Read the lock files of the Python dependencies."""

from __future__ import annotations

import re
import sysconfig

from packaging.markers import Marker

from tests.support.releases import ROOT

RUNNING = sysconfig.get_python_version()
LOCKS = ("packaging/requirements/requirements.lock", "packaging/requirements/requirements-dev.lock")


def entries(name: str) -> list[tuple[str, str, str]]:
    """Return the package, version and environment marker of each entry in a lock file."""
    return re.findall(r"^([a-z0-9-]+)==(\S+)(?: ; (.*))? \\$", (ROOT / name).read_text(), flags=re.MULTILINE)


def applies(marker: str, python: str) -> bool:
    """Return True if the marker is empty, or holds for this version of Python."""
    return not marker or Marker(marker).evaluate({"python_version": python, "python_full_version": f"{python}.0"})


def locked(name: str, python: str = RUNNING) -> dict[str, str]:
    """Return package -> the version that a lock file installs on this version of Python."""
    return {package: version for package, version, marker in entries(name) if applies(marker, python)}
