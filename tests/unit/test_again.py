"""`tests.again` passes a flaky test, fails a test that also fails alone, and reports both."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow  # each starts pytest twice
ROOT = Path(__file__).parents[2]
BROKEN = "def test_{name}():\n    assert {holds}\n"
ONCE = """
from pathlib import Path
def test_busy():
    flag = Path(__file__).with_suffix(".seen")
    seen = flag.exists()
    flag.touch()
    assert seen
"""


def run(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=folder,
        env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )


def both(folder: Path) -> subprocess.CompletedProcess[str]:
    """Run pytest, and then `tests.again` on its failures."""
    (folder / "pytest.ini").write_text("[pytest]")
    first = run(folder, "pytest", "-o", "cache_dir=notes", ".")
    return run(folder, "tests.again", "notes", "0", str(first.returncode))


def test_a_test_that_also_fails_alone_is_a_failure(tmp_path: Path) -> None:
    (tmp_path / "test_busy.py").write_text(ONCE)
    done = both(tmp_path)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "test_busy.py::test_busy" in done.stdout and "1 passed" in done.stdout
    (tmp_path / "test_broken.py").write_text(BROKEN.format(name="broken", holds=False))
    done = both(tmp_path)
    assert (done.returncode, "1 failed" in done.stdout) == (1, True)


@pytest.mark.parametrize("text", ["import nothing_of_this_name", "def test_x(: pass"])
def test_a_collection_error_is_a_failure(tmp_path: Path, text: str) -> None:
    (tmp_path / "test_x.py").write_text(text)
    assert both(tmp_path).returncode == 1


def test_many_failures_are_not_retried(tmp_path: Path) -> None:
    for name in "abcdefg":
        (tmp_path / f"test_{name}.py").write_text(BROKEN.format(name=name, holds=False))
    done = both(tmp_path)
    assert (done.returncode, done.stdout) == (1, "")


def test_nothing_is_retried_if_all_tests_passed(tmp_path: Path) -> None:
    (tmp_path / "test_a.py").write_text(BROKEN.format(name="a", holds=True))
    done = both(tmp_path)
    assert (done.returncode, done.stdout) == (0, "")
