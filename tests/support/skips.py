"""Skip the tests that need a missing Node.js, and list all skipped tests: `python -m tests.support.skips FILE`.

With CI set, the command fails if a test was skipped for a reason that `_ALLOWED_IN_CI` does not list.
"""

from __future__ import annotations

import json
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import Generator
from pathlib import Path
from typing import Any, Final

import pytest

ROOT: Final = Path(__file__).parents[2]
NO_JAVASCRIPT: Final = "needs Node.js 26 or newer, and the packages that `make js` installs"
NOT_SHARED: Final = "needs shared subscriptions"
TOO_BUSY: Final = "this machine is too busy to keep a client alive"
NO_COMPILER: Final = "needs `opa` on the PATH, or the built Rust template; see docs/reference/plugins.md"
_ALLOWED_IN_CI: Final = {NO_COMPILER, NOT_SHARED, TOO_BUSY}
_INSTALLED: Final = ("tests/integration/js/node_modules", "clients/js/dist")
_FILES_MAX: Final = 3  # that the list names for one reason


def has_javascript() -> bool:
    """Return True if Node.js and the JavaScript clients are installed."""
    return shutil.which("node") is not None and all((ROOT / name).exists() for name in _INSTALLED)


class WithoutJavaScript:
    """A pytest plugin that skips a test when it starts Node.js or npm, or reads a file that `make js` installs.

    A test needs the marker `javascript` if another process or thread does that.
    """

    def __init__(self) -> None:
        self._is_testing = False
        sys.addaudithook(self._audit)

    def _audit(self, event: str, arguments: tuple[Any, ...]) -> None:
        if self._is_testing and _needs_javascript(event, arguments):
            pytest.skip(NO_JAVASCRIPT)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self) -> Generator[None, object, object]:
        self._is_testing = True
        try:
            return (yield)
        finally:
            self._is_testing = False

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if item.get_closest_marker("javascript"):
            pytest.skip(NO_JAVASCRIPT)


def _needs_javascript(event: str, arguments: tuple[Any, ...]) -> bool:
    if event == "subprocess.Popen":
        return os.fsdecode(arguments[0]) in ("node", "npm") or _is_missing_package(arguments[0])
    return event in ("open", "shutil.copytree") and _is_missing_package(arguments[0])


def _is_missing_package(path: object) -> bool:
    name = str(path)
    is_of_npm = name.startswith(str(ROOT)) and ("/node_modules" in name or "/clients/js/dist" in name)
    return is_of_npm and not os.path.exists(name)


class Record:
    """A pytest plugin that appends a line of JSON to a file for each skipped test: its file and the reason."""

    def __init__(self, path: Path) -> None:
        self._path: Final = path
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()

    def pytest_runtest_logreport(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if report.skipped and isinstance(report.longrepr, tuple):  # an expected failure has no tuple
            with self._path.open("a") as file:
                print(json.dumps([report.fspath, report.longrepr[2].removeprefix("Skipped: ")]), file=file)

    pytest_collectreport = pytest_runtest_logreport


def summary(record: str) -> str:
    """Return the reasons in a record, each with the number of its tests and their files."""
    tests: dict[str, list[str]] = defaultdict(list)  # reason -> the file of each test
    for file, reason in map(json.loads, record.splitlines()):
        tests[reason].append(file)
    if not tests:
        return "No test was skipped."
    lines = ["Skipped tests (`make tools` installs the tools that CI requires):"]
    for reason in sorted(tests, key=lambda reason: (-len(tests[reason]), reason)):
        files = sorted(set(tests[reason]))
        more = f" and {len(files) - _FILES_MAX} more" if len(files) > _FILES_MAX else ""
        lines += [f"{len(tests[reason]):5}  {reason}", f"       in {', '.join(files[:_FILES_MAX])}{more}"]
    return "\n".join(lines)


if __name__ == "__main__":
    text = Path(sys.argv[1]).read_text()
    print(summary(text), flush=True)
    if os.environ.get("CI") and (reasons := {json.loads(line)[1] for line in text.splitlines()} - _ALLOWED_IN_CI):
        sys.exit(f"CI must not skip tests for these reasons: {sorted(reasons)}")
