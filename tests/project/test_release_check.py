"""`make release-check` continues an earlier run, and shows only a complete check of the same code as passed."""

from __future__ import annotations

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tools import programs
from tools.results import CheckoutError

TABLE = """
good = { run = "shell_step 'echo good >> ../ran'" }
second = { run = "shell_step '. ../second.sh'" }
unprepared = { run = "shell_step true", needs = "PYTHON=true no-such-target" }
skipping = { run = "shell_step '. ../skipping.sh'", skips = true }
"""
SHELL_STEP = "import os, sys; os.chdir(os.path.dirname(__file__)); os.execvp('sh', ['sh', '-c', *sys.argv[1:]])"
COMMIT = (
    "git add . && git -c user.name=a -c user.email=a@example.com commit --quiet --no-gpg-sign --allow-empty --message=a"
)


class Checkout:
    """A git repository with a table of checks. The tests control them through scripts in the parent directory."""

    def __init__(self, path: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.path = path
        self._capsys = capsys
        path.mkdir()
        (path / "checks.toml").write_text(TABLE)
        (path / "shell_step.py").write_text(SHELL_STEP)
        (path / ".gitignore").write_text("__pycache__\nresults\n")
        self.shell(f"git init --quiet && {COMMIT}")

    def shell(self, script: str) -> None:
        subprocess.run(["sh", "-c", script], cwd=self.path, check=True)

    def check(self, *names: str, status: int = 0) -> dict[str, str]:
        """Run these checks, and return each line's outcome without its duration and log."""
        assert programs.main([f"--results={self.path}/results", f"{self.path}/checks.toml", *names]) == status
        text = re.sub(r" \w+ \d:\d\d:\d\d|; see .*", "", self._capsys.readouterr().out)
        return dict(line.split(maxsplit=1) for line in text.splitlines())


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Checkout:
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "checkout"))
    return Checkout(tmp_path / "checkout", capsys)


def test_a_second_run_repeats_only_the_failed_check(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / "second.sh").write_text("echo the cause >&2; exit 1")
    lines = checkout.check("second", "unprepared", "good", status=1)
    assert lines == {"good": "passed", "second": "FAILED", "unprepared": "FAILED", "skipping": "NOT RUN"}
    (tmp_path / "second.sh").write_text("true")
    assert checkout.check("good", "second") == lines | {"second": "passed, but only in attempt 2"}
    assert (tmp_path / "ran").read_text() == "good\n"
    (log,) = checkout.path.glob("results/*/second.log")
    assert "the cause" in log.read_text()


def test_an_interrupted_run_keeps_only_the_finished_checks(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / "second.sh").write_text("kill -KILL $PPID")
    arguments = [f"--results={checkout.path}/results", f"{checkout.path}/checks.toml", "all"]
    assert subprocess.call([sys.executable, "-m", "tools.programs", *arguments], cwd=programs.ROOT) == -signal.SIGKILL
    assert checkout.check("good")["second"] == "NOT RUN"
    assert (tmp_path / "ran").read_text() == "good\n"


def test_sigterm_lets_the_running_check_clean_up_and_starts_no_other(checkout: Checkout, tmp_path: Path) -> None:
    script = "sleep 20 & trap 'kill $!; touch ../cleaned' TERM; kill -TERM $PPID; wait"
    (tmp_path / "second.sh").write_text(script)
    command = [sys.executable, "-m", "tools.programs", f"{checkout.path}/checks.toml", "second", "good"]
    assert subprocess.call(command, cwd=programs.ROOT) == 128 + signal.SIGTERM
    assert (tmp_path / "cleaned").exists()
    assert not (tmp_path / "ran").exists()


def test_a_result_counts_only_for_the_same_files(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / "second.sh").write_text("true")
    checkout.check("good")
    checkout.shell(COMMIT)
    assert checkout.check("second")["good"] == "passed"
    checkout.shell("touch new.py")
    with pytest.raises(CheckoutError, match=r"new\.py"):
        checkout.check("good")
    checkout.shell(COMMIT)
    assert checkout.check("second")["good"] == "NOT RUN"


@pytest.mark.parametrize("change", ["echo >> checks.toml", f"touch new.py && {COMMIT}"], ids=["edit", "commit"])
def test_a_change_during_a_check_voids_its_result(checkout: Checkout, tmp_path: Path, change: str) -> None:
    (tmp_path / "second.sh").write_text(change)
    with pytest.raises(CheckoutError, match="changed while second ran"):
        checkout.check("second")
    assert not list(checkout.path.glob("results/*/*.jsonl"))


def test_a_skipped_test_fails_its_check(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / "skipping.sh").write_text("""echo '["test_a.py", "needs root"]' > "${0#--skipped=}" """)
    assert checkout.check("skipping", status=1)["skipping"] == "FAILED"
    (tmp_path / "skipping.sh").write_text('touch "${0#--skipped=}"')
    assert checkout.check("skipping")["skipping"].startswith("passed")


def test_a_failed_test_fails_its_check_although_none_was_skipped(checkout: Checkout, tmp_path: Path) -> None:
    (tmp_path / "skipping.sh").write_text('touch "${0#--skipped=}"; exit 1')
    assert checkout.check("skipping", status=1)["skipping"] == "FAILED"


@pytest.mark.parametrize("arguments", [["--size=small"], ["--", "--faults=1"]])
def test_a_shorter_run_is_no_result(checkout: Checkout, arguments: list[str]) -> None:
    with pytest.raises(SystemExit):
        checkout.check("good", *arguments)


def test_each_check_names_an_existing_program() -> None:
    for check in programs.read(programs.ROOT / "tools/release/checks.toml").values():
        assert check.source().exists()
        match check.run.split():
            case ["tools.programs", table, name, *_]:
                assert name in programs.read(programs.ROOT / table)
