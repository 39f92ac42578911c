"""pytest collects every file with tests. Each test belongs to one tier, and a regular check runs each tier."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

import pytest

from tests.helm.kubernetes.__main__ import FILES as KUBERNETES_FILES
from tests.support.makefiles import has_target
from tests.support.releases import ROOT
from tools import programs

SOURCES = ("bench", "clients", "examples", "helm", "packaging", "tests", "tools", "wampha")
TEST = re.compile(r"^(?:(?:async )?def test_|class Test[A-Z]\w*:)", re.MULTILINE)
LONG = re.compile(r'^(?:@|pytestmark = .*)pytest\.mark\.long\("([^"]+)"\)', re.MULTILINE)
CONFTEST = """
from tests.support.tiers import Tiers

def pytest_addoption(parser):
    parser.addoption("--tier", type=int, action="append")

def pytest_configure(config):
    config.pluginmanager.register(Tiers(config))
"""
UNIT_TESTS = """
from pytest import mark

def test_quick(): pass
@mark.slow
def test_slow(): pass
@mark.slow
@mark.release
def test_mutant(): pass
"""
BROWSER_TESTS = """
from pytest import mark

print("imported the browser")
def test_page(): pass
@mark.long("make pages")
def test_long(): pass
"""
PROJECT = {
    "pytest.ini": "[pytest]\ntestpaths = tests\n",
    "conftest.py": CONFTEST,
    "tests/unit/test_some.py": UNIT_TESTS,
    "tests/browser/test_pages.py": BROWSER_TESTS,
}


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def python_files(root: Path) -> Iterator[Path]:
    for source in SOURCES:
        for directory, children, names in os.walk(root / source):
            children[:] = [name for name in children if name != "node_modules" and not name.startswith(".")]
            yield from (Path(directory, name) for name in names if name.endswith(".py"))


def is_collected(file: Path, config: pytest.Config) -> bool:
    top, *directories, name = file.parts
    is_skipped = any(fnmatch(each, pattern) for each in directories for pattern in config.getini("norecursedirs"))
    has_test_name = any(fnmatch(name, pattern) for pattern in config.getini("python_files"))
    return top in config.getini("testpaths") and has_test_name and not is_skipped


def uncollected(root: Path, config: pytest.Config) -> list[str]:
    with_tests = [file.relative_to(root) for file in python_files(root) if TEST.search(file.read_text())]
    return sorted(str(file) for file in with_tests if not is_collected(file, config))


def test_every_file_with_tests_is_collected(pytestconfig: pytest.Config) -> None:
    assert uncollected(ROOT, pytestconfig) == [], "name the file tests/**/test_*.py, and mark a long test `long`"


def test_the_search_finds_a_wrong_name_and_a_wrong_directory(tmp_path: Path, pytestconfig: pytest.Config) -> None:
    missed = ["bench/test_a.py", "tests/build/test_b.py", "tests/unit/c.py"]
    write(tmp_path, dict.fromkeys([*missed, "tests/unit/test_d.py"], "def test_it(): pass"))
    write(tmp_path, {"tests/unit/helper.py": "def connect(): pass"})
    assert uncollected(tmp_path, pytestconfig) == missed


def run_project(root: Path, arguments: str) -> str:
    write(root, PROJECT)
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "--verbose", "--capture=no", *arguments.split()]
    return subprocess.check_output(command, cwd=root, env=environment, text=True)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("", "quick"),
        ("--tier 1", "quick"),
        ("--tier 2", "page slow"),
        ("--tier 3", "long mutant"),
        ("-m slow", "slow"),
        ("--last-failed", "page quick slow"),
        ("tests", "page quick slow"),
        ("tests/unit/test_some.py tests/browser/test_pages.py::test_long", "quick slow mutant long"),
        ("--tier 2 tests/unit/test_some.py", "slow"),
    ],
)
def test_the_command_line_selects_the_tiers(tmp_path: Path, arguments: str, expected: str) -> None:
    assert re.findall(r"::test_(\w+) PASSED", run_project(tmp_path, arguments)) == expected.split()


def test_the_first_tier_imports_no_other_directory(tmp_path: Path) -> None:
    assert "imported the browser" not in run_project(tmp_path, "")
    assert "imported the browser" in run_project(tmp_path, "--tier 2")


def files_by_command() -> dict[str, list[str]]:
    """Return the files with long tests for each command that runs some."""
    files = defaultdict(list)
    for file in sorted(ROOT.glob("tests/**/test_*.py")):
        for command in set(LONG.findall(file.read_text())):
            files[command].append(str(file.relative_to(ROOT)))
    return files


def test_the_release_check_runs_each_long_test() -> None:
    checks = programs.read(ROOT / "tools/release/checks.toml")
    named = {ROOT / word for check in checks.values() for word in check.run.split()}
    named.update(ROOT / file for file in KUBERNETES_FILES)
    named.update(checks["planted-faults"].source().rglob("test_*.py"))
    long = {ROOT / file for files in files_by_command().values() for file in files}
    assert long
    assert long - named == set(), "add a row to tools/release/checks.toml"


def test_each_listed_command_exists() -> None:
    for command, files in files_by_command().items():
        match command.split():
            case ["make", "faults", only]:
                program = programs.read(ROOT / "tests/faults.toml")[only.removeprefix("ONLY=")]
                assert [program.source()] == [ROOT / file for file in files]
            case ["make", target]:
                assert has_target(target), command
            case words:
                assert words == [".venv/bin/pytest", *files]
