"""The second tier leaves out a costly group only while its files are those of a recorded pass."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.groups import GROUPS, ROOT, Group, report
from tools import programs

GROUP = Group("lamp", tests=["test_lamp.py"], paths=["lamp"])
CONFTEST = """
from pathlib import Path
from tests.support.skips import Record

def pytest_addoption(parser):
    parser.addoption("--skipped", type=Path)

def pytest_configure(config):
    config.pluginmanager.register(Record(config.option.skipped))
"""


def shell(script: str, directory: Path) -> None:
    subprocess.run(["sh", "-c", script], cwd=directory, check=True)


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    root = tmp_path / "checkout"
    (root / "lamp").mkdir(parents=True)
    (root / "lamp/code").write_text("on")
    (root / "conftest.py").write_text(CONFTEST)
    (root / "test_lamp.py").write_text("def test_it(): pass")
    shell("git init --quiet && git add .", root)
    return root


def test_a_pass_counts_until_a_file_of_the_group_changes(checkout: Path, tmp_path: Path) -> None:
    assert report(GROUP, checkout).startswith("Included")
    assert GROUP.record(checkout)
    shell("touch unrelated && git add .", checkout)
    assert report(GROUP, checkout).startswith("LEFT OUT")
    changes = (
        "echo off > lamp/code",
        "touch lamp/new",
        "rm lamp/code",
        "git mv lamp/code lamp/other",
        "echo >> test_lamp.py",
        "touch setup.cfg",
        "rm -rf .git",
    )
    for number, change in enumerate(changes):
        copy = shutil.copytree(checkout, tmp_path / str(number))
        assert GROUP.has_passed(copy)
        shell(change, copy)
        assert not GROUP.has_passed(copy), change


@pytest.mark.parametrize("body", ["assert False", "pytest.skip('no podman')", "Path('lamp/code').write_text('off')"])
def test_a_failure_a_skip_or_an_edit_during_the_run_is_no_pass(checkout: Path, body: str) -> None:
    (checkout / "test_lamp.py").write_text(f"import pytest\nfrom pathlib import Path\ndef test_it(): {body}")
    GROUP.record(checkout)
    assert not GROUP.has_passed(checkout)


@pytest.mark.parametrize("left_out", ["", "images", "websocket"])
def test_make_prepares_and_runs_only_the_included_groups(left_out: str, tmp_path: Path) -> None:
    answer = tmp_path / "answer"
    answer.write_text(f'case $1 in left-out) echo "{left_out}";; options) echo --deselect=THESE;; esac')
    command = ["make", "--dry-run", "test-rest", "PYTHON=true", f"GROUPS=sh {answer}"]
    plan = subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)
    assert ("prebuild()" in plan) == (left_out != "images")
    assert ("--silent .venv-websocket/.ready" in plan) == (left_out != "websocket")
    assert plan.count("--deselect=THESE") == plan.count("--tier 2") > 0
    assert f"{answer} report" in plan


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.name)
def test_a_group_names_only_what_exists(group: Group) -> None:
    assert [path for path in group.paths if not (ROOT / path).exists()] == []
    for test in group.tests:
        file, _, name = test.partition("::")
        assert re.search(rf"^(async )?def {name or 'test_'}", (ROOT / file).read_text(), re.MULTILINE), test


def test_the_release_check_runs_each_group() -> None:
    checks = programs.read(ROOT / "tools/release/checks.toml")
    named = {ROOT / word for check in checks.values() if check.skips for word in check.run.split()}
    for group in GROUPS:
        for test in group.tests:
            file = ROOT / test.partition("::")[0]
            assert named & {file, *file.parents}, test
