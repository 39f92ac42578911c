"""The two versions to compare, and their files."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support.releases import LAST, ROOT, short_id

OLD: Final = os.environ.get("RELEASED_OLD", LAST)
NEW: Final = os.environ.get("RELEASED_NEW", "")  # empty for the working tree
BUNDLE: Final = "examples/chat/www/wampha-client.js"  # another test compares it with its source
PYTHON: Final = "clients/python/src"
_PRODUCT: Final = ("wampha", "twisted", "crossbar.py", "clients", BUNDLE)
# The rigs import the router's modules, so they must come from the same version.
_RIGS: Final = ("tests/support", "tests/conftest.py", "tests/integration/conftest.py", "pyproject.toml")
_INSTALLED: Final = (".venv", "clients/js/node_modules", "tests/integration/js/node_modules")
_RUN_S: Final = 1800
# These checks demand that the packages refuse an input. A later release may accept more.
_REFUSALS: Final = {
    "tests/integration/js/package_features.mjs": ('async "errors for bad options and values"(ann) {', " return;"),
    "tests/integration/clients/package_features.py": (
        '@feature("errors for bad options and values")\nasync def _(ann: Any, bob: Any) -> None:',
        "\n    return",
    ),
}


def copy(commit: str, folder: Path, *paths: str) -> Path:
    """Copy paths of a commit, or else of the working tree, into `folder`. Skips the test if git lacks the commit."""
    folder.mkdir(exist_ok=True)
    if commit and short_id(commit) is None:
        assert commit not in (os.environ.get("RELEASED_OLD"), NEW), f"{commit} is no commit of this repository"
        pytest.skip(f"there is no commit {commit} here")
    if not commit:
        for path in paths:
            _copy_working(ROOT / path, folder / path)
        return folder
    archive = subprocess.run(["git", "archive", commit, "--", *paths], cwd=ROOT, capture_output=True, check=True).stdout
    subprocess.run(["tar", "-x", "-C", folder], input=archive, check=True)
    return folder


def _copy_working(source: Path, target: Path) -> None:
    """Omit the bytecode, which other tests write meanwhile. `tar` fails if a directory changes."""
    target.parent.mkdir(parents=True, exist_ok=True)
    if source.is_dir():
        ignore = shutil.ignore_patterns("node_modules", "__pycache__")
        shutil.copytree(source, target, symlinks=True, ignore=ignore, dirs_exist_ok=True)
    else:
        shutil.copy2(source, target)


def mixed(folder: Path) -> Path:
    """Build a checkout with the old tests, pages and examples, and with the new router, packages and rigs."""
    copy(OLD, folder, ".", *(f":!{path}" for path in (*_PRODUCT, *_RIGS)))
    copy(NEW, folder, *_PRODUCT, *_RIGS)
    copy(OLD, folder, "clients/js/README.md", "clients/python/README.md")
    for path in _INSTALLED:
        (folder / path).symlink_to(ROOT / path)
    if NEW:
        subprocess.run(["npm", "run", "--silent", "--prefix", folder / "clients/js", "prepare"], check=True)
    for path, (start, skip) in _REFUSALS.items():
        file = folder / path
        file.write_text(file.read_text().replace(start, start + skip))
    return folder


def run_tests(checkout: Path, name: str, *options: str) -> None:
    """Run a file of the checkout's integration tests, and fail with its output."""
    file = checkout / "tests/integration" / name
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "--maxfail=3", file, *options]
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    done = subprocess.run(
        command, cwd=checkout, env=environment, capture_output=True, text=True, timeout=_RUN_S, check=False
    )
    print(done.stdout, done.stderr)
    assert not done.returncode, f"{name} of {OLD} fails with {NEW or 'the working tree'}"
