"""The make targets that contributors start with, and their tables of programs."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tools import programs
from tools.install import install

ROOT = Path(__file__).parents[2]
TABLES = ("tests/faults.toml", "bench/programs.toml")


def installations(*targets: str) -> list[str]:
    """Return the commands of these targets that could install a system package."""
    environment = {"PATH": os.environ["PATH"]}
    command = ["make", "--dry-run", "PYTHON=python3", *targets]
    plan = subprocess.check_output(command, cwd=ROOT, env=environment, text=True)
    return re.findall(r"^sh tools/debian_packages\.sh (?!--check).*", plan, re.MULTILINE)


def link_makefiles(directory: Path) -> None:
    """Let a directory look like a checkout in which nothing is installed."""
    for name in ("Makefile", "packaging", "pyproject.toml", "setup.cfg", "tools"):
        (directory / name).symlink_to(ROOT / name)


def test_only_make_tools_installs_system_packages() -> None:
    assert len(installations("tools", "test")) == 1
    assert installations("test-all", "clients", "scenarios", "endurance", "test-pages", "test-kubernetes") == []


def test_an_unsuitable_python_gets_one_line_before_anything_else_starts(tmp_path: Path) -> None:
    link_makefiles(tmp_path)
    command = ["make", "test", "PYTHON=false"]
    environment = {"PATH": os.environ["PATH"]}
    done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    advice, _error_of_make = (done.stdout + done.stderr).splitlines()
    assert advice.startswith("wampha needs Python 3.15 or newer")


def test_make_test_installs_only_the_first_tiers_packages(tmp_path: Path) -> None:
    link_makefiles(tmp_path)
    command = ["make", "--dry-run", "test", "PYTHON=true"]
    plan = subprocess.check_output(command, cwd=tmp_path, env={"PATH": os.environ["PATH"]}, text=True)
    assert re.findall(r"-r packaging/requirements/(\S+)", plan) == ["requirements.lock", "requirements-test.lock"]
    assert "npm" not in plan


@pytest.mark.parametrize("target", ["test", "lint"])
def test_the_lint_includes_the_pages(target: str) -> None:
    command = ["make", "--dry-run", target, "PYTHON=true"]
    plan = subprocess.check_output(command, cwd=ROOT, env={"PATH": os.environ["PATH"]}, text=True)
    assert "-m tools.docs.lint\n" in plan


def test_ci_runs_the_first_tier_and_then_the_steps_of_the_second_in_parallel() -> None:
    environment = {"PATH": os.environ["PATH"], "MAKEFLAGS": "--dry-run", "PYTHON": "python3"}
    plan = subprocess.check_output(["bash", ".ci/run"], cwd=ROOT, env=environment, text=True)
    assert re.findall(r"--tier \d|--jobs", plan) == ["--tier 1", "--jobs", "--tier 2", "--tier 2", "--tier 2"]


def test_the_images_can_be_built_before_any_package_is_installed() -> None:
    """`make test-images` ignores errors, so a new import would only make the run slower."""
    subprocess.run([sys.executable, "-S", "-c", "from tests.helm.images import prebuild"], cwd=ROOT, check=True)


@pytest.mark.parametrize("arguments", [["chaos"], ["--check", "chaos"]])
def test_a_tool_that_stays_missing_is_an_error(arguments: list[str], tmp_path: Path) -> None:
    for name, body in {"id": "echo 0", "apt-get": f'echo "$1" >> {tmp_path}/log'}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{body}\n")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "log").touch()
    command = ["/bin/sh", ROOT / "tools/debian_packages.sh", *arguments]
    done = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and "iproute2 nftables faketime" in done.stderr
    assert (tmp_path / "log").read_text().split() == ([] if "--check" in arguments else ["update", "install"])


def test_a_failed_source_build_gets_one_line_and_a_wrong_hash_gets_pips_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    source = tmp_path / "native-1.0"
    source.mkdir()
    (source / "pyproject.toml").write_text('[build-system]\nrequires = []\nbuild-backend = "b"\nbackend-path = ["."]')
    (source / "b.py").write_text("raise FileNotFoundError('cc')")
    archive = Path(shutil.make_archive(str(source), "gztar", tmp_path, source.name))
    lock = tmp_path / "lock"
    log = tmp_path / "log"

    def errors(digest: str) -> str:
        lock.write_text(f"native==1.0 --hash=sha256:{digest}")
        assert install(["--no-index", "--find-links", str(tmp_path), "-r", str(lock)], log) == 1
        return capsys.readouterr().err

    (line,) = errors(hashlib.sha256(archive.read_bytes()).hexdigest()).splitlines()
    assert "no wheel of native-1.0" in line and "Install a C compiler" in line
    assert "FileNotFoundError" in log.read_text()
    assert "DO NOT MATCH THE HASHES" in errors("0" * 64)


def test_the_chosen_python_may_have_a_space_in_its_path() -> None:
    program = (
        "import runpy, sys, sysconfig; sys.executable = '/my code/python'; "
        "sysconfig.get_config_vars()['CONFIG_ARGS'] = '--enable-optimizations'; "
        "runpy.run_path('tools/python.py', run_name='__main__')"
    )
    assert subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True) == "'/my code/python'\n"


@pytest.mark.parametrize("table", TABLES)
def test_each_row_names_a_program_and_its_options(table: str) -> None:
    for name, program in programs.read(ROOT / table).items():
        source = program.source().read_text()
        options = re.findall(r"--[a-z-]+", f"{program.run} {program.small or ''} {program.full}")
        assert [option for option in options if f'"{option}"' not in source] == [], name


def test_all_chosen_programs_run_and_a_failure_is_named(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    table = tmp_path / "table.toml"
    table.write_text(
        'a-bad = { run = "no_such_module" }\n'
        'a-year = { run = "calendar", small = "2001", full = "2002" }\n'
        'other = { run = "calendar 2003" }\n'
    )
    assert programs.main(["--size", "small", str(table), "a-*", "--", "2"]) == 1
    out, errors = capfd.readouterr()
    assert "February 2001" in out and "2003" not in out and errors.endswith("failed: a-bad\n")
    assert programs.main([str(table), "a-year"]) == 0
    assert "2002" in capfd.readouterr().out
    with pytest.raises(SystemExit):
        programs.main([str(table), "b"])
    assert "no program named 'b'; choose from a-bad, a-year, other" in capfd.readouterr().err
