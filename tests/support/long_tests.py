"""Keep the long tests out of ordinary runs, and list them: `python -m tests.support.long_tests`.

A long test has the marker `long`, with the command that runs it. It runs only if pytest's command line names its file.
"""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parents[2]
_MARKER: Final = re.compile(r'^(?:@|pytestmark = .*)pytest\.mark\.long\("([^"]+)"\)', re.MULTILINE)


class OnlyIfNamed:
    """A pytest plugin that deselects each long test whose file the command line does not name."""

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        named = {(config.invocation_params.dir / each.partition("::")[0]).resolve() for each in config.args}
        selected = []
        deselected = []
        for item in items:
            if item.get_closest_marker("long") is None or item.path.resolve() in named:
                selected.append(item)
            else:
                deselected.append(item)
        config.hook.pytest_deselected(items=deselected)
        items[:] = selected


def files_by_command(root: Path = ROOT) -> dict[str, list[str]]:
    """Return the files with long tests for each command that runs some."""
    files = defaultdict(list)
    for file in sorted(root.glob("tests/**/test_*.py")):
        for command in set(_MARKER.findall(file.read_text())):
            files[command].append(str(file.relative_to(root)))
    return dict(sorted(files.items()))


def summary(root: Path = ROOT) -> str:
    """Return each command for long tests, followed by its files."""
    lines = ["Long tests did not run. These commands run them:"]
    for command, files in files_by_command(root).items():
        lines.append(f"  {command}")
        lines += [f"       {file}" for file in files]
    return "\n".join(lines)


if __name__ == "__main__":
    print(summary())
