"""pytest collects every file with tests. A marker keeps the long ones out, and `make test` lists them."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from fnmatch import fnmatch
from pathlib import Path

import pytest

from tests.support.long_tests import ROOT, files_by_command, summary
from tests.support.makefiles import has_target
from tools import programs

SOURCES = ("bench", "clients", "examples", "helm", "packaging", "tests", "tools", "wampha")
TEST = re.compile(r"^(?:(?:async )?def test_|class Test[A-Z]\w*:)", re.MULTILINE)
CONFTEST = """
from tests.support import long_tests

def pytest_configure(config):
    config.addinivalue_line("markers", "long")
    config.pluginmanager.register(long_tests.OnlyIfNamed())
"""
PROJECT = {
    "test_all_long.py": 'import pytest\npytestmark = pytest.mark.long("make all")\ndef test_a(): pass\n',
    "test_one_long.py": 'import pytest\n@pytest.mark.long("make one")\ndef test_b(): pass\ndef test_quick(): pass\n',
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


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ([], ["test_quick"]),
        (["tests/test_all_long.py", "tests/test_one_long.py::test_b"], ["test_a", "test_b"]),
    ],
)
def test_a_long_test_runs_only_if_its_file_is_named(tmp_path: Path, arguments: list[str], expected: list[str]) -> None:
    write(tmp_path / "tests", PROJECT)
    write(tmp_path, {"conftest.py": CONFTEST})
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "--verbose", *arguments]
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    assert re.findall(r"::(\w+) PASSED", output) == expected


def test_the_list_has_each_command_with_its_files(tmp_path: Path) -> None:
    write(tmp_path / "tests", PROJECT)
    lines = [line.strip() for line in summary(tmp_path).splitlines()]
    assert lines[1:] == ["make all", "tests/test_all_long.py", "make one", "tests/test_one_long.py"]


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
