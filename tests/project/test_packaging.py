"""Dependencies are pinned, with hashes, and the project files agree about them."""

from __future__ import annotations

import ast
import configparser
import importlib.metadata
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from packaging.specifiers import SpecifierSet

from tests.support.locks import LOCKS, RUNNING, applies, entries, locked
from tests.support.makefiles import makefiles
from tests.support.releases import ROOT
from tests.support.syntax import imports_of

TEST_LOCK = "packaging/requirements/requirements-test.lock"
INBOX_LOCK = "examples/inbox/requirements.lock"
EXAMPLES = sorted(path for path in (ROOT / "examples").rglob("*.py") if "node_modules" not in path.parts)
PYTHONS = re.findall(r"Python :: (3\.\d+)", (ROOT / "setup.cfg").read_text())


def required(section: str, key: str, python: str = RUNNING) -> dict[str, str]:
    """Return package -> what setup.cfg says about its version."""
    setup = configparser.ConfigParser()
    setup.read(ROOT / "setup.cfg")
    lines = [line for line in setup[section][key].splitlines() if line]
    found = (re.fullmatch(r"([A-Za-z0-9-]+)(?:\[\w+\])? ([^;]*);?(.*)", line) for line in lines)
    return {match[1].lower(): match[2] for match in found if match and applies(match[3], python)}


def imported(path: Path) -> set[str]:
    """Return the packages that a file imports, except the standard library."""
    nodes = imports_of(path)
    names = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    names += [node.module or "" for node in nodes if isinstance(node, ast.ImportFrom) and not node.level]
    return {name.split(".")[0] for name in names} - sys.stdlib_module_names


@pytest.mark.parametrize("name", [*LOCKS, TEST_LOCK, INBOX_LOCK])
def test_every_locked_package_has_hashes(name: str) -> None:
    blocks = re.split(r"^(?=[a-z0-9-]+==)", (ROOT / name).read_text(), flags=re.MULTILINE)[1:]
    assert len(blocks) == len(entries(name))
    assert [entry.splitlines()[0] for entry in blocks if "--hash=sha256:" not in entry] == []


def test_pip_installs_only_locked_packages() -> None:
    """If pip resolves dependencies, it may pick a release newer than the locked one, and reject its hash."""
    commands = [
        command
        for text in (makefiles(), (ROOT / "Dockerfile").read_text(), (ROOT / "tools/install.py").read_text())
        for command in re.split(r"\n|&&", text.replace("\\\n", " "))
        if "--require-hashes" in command
    ]
    assert len(commands) == 5
    assert [command for command in commands if "--no-deps" not in command] == []


def test_the_lock_contains_all_dependencies() -> None:
    subprocess.run([sys.executable, "-m", "pip", "check"], check=True)


@pytest.mark.parametrize("name", [*LOCKS, TEST_LOCK, INBOX_LOCK])
def test_a_lock_names_no_index(name: str) -> None:
    lines = (ROOT / name).read_text().splitlines()
    assert [line for line in lines if "://" in line or line.startswith("-")] == []


def test_both_locks_agree_on_runtime_versions() -> None:
    runtime, development = map(locked, LOCKS)
    assert runtime == {package: version for package, version in development.items() if package in runtime}


@pytest.mark.parametrize("python", PYTHONS)
def test_all_requirements_of_setup_cfg_are_locked(python: str) -> None:
    requirements = required("options", "install_requires", python)
    lock = locked(LOCKS[0], python)
    assert len(requirements) == 18
    assert {name for name, versions in requirements.items() if lock[name] not in SpecifierSet(versions)} == set()
    pinned = {name for name, versions in requirements.items() if re.search("[=<]=", versions)}
    assert pinned == {"autobahn", "twisted", "pysyncobj"}


def test_the_workflow_tests_each_python_of_the_classifiers() -> None:
    workflow = yaml.safe_load((ROOT / ".github/workflows/test.yml").read_text())
    assert workflow["jobs"]["test"]["strategy"]["matrix"]["python"] == PYTHONS


def test_the_overrides_of_the_locks_repeat_setup_cfg() -> None:
    lines = (ROOT / "packaging/requirements/overrides.in").read_text().splitlines()
    overrides = dict(line.split(" ", 1) for line in lines if not line.startswith("#"))
    assert overrides.items() <= required("options", "install_requires").items()


def test_requirements_exclude_the_next_breaking_version() -> None:
    """`pip install wampha` ignores the lock file, and takes the newest version that setup.cfg allows."""
    bounded = {
        name for name, versions in required("options", "install_requires").items() if re.search("==|<", versions)
    }
    wanted = importlib.metadata.requires("pyopenssl") or []
    assert any(re.match("cryptography.*<", each) for each in wanted), "it bounds this one for us"
    assert required("options", "install_requires").keys() - bounded == {"cryptography"}


def test_setup_cfg_lists_every_package_that_the_router_imports() -> None:
    """An indirect dependency may disappear with the next version of the package that brings it."""
    names = {name for path in (ROOT / "wampha").rglob("*.py") for name in imported(path)}
    names.remove("wampha_client")  # the wheel has its own copy, which tests/integration/test_packaging.py runs
    owners = importlib.metadata.packages_distributions()
    needed = {re.sub("[_.]", "-", owner.lower()) for name in names for owner in owners[name]}
    # pydantic pins the exact version of pydantic-core. Only pytest itself loads wampha/testing/fixtures.py.
    listed = required("options", "install_requires") | required("options.extras_require", "plugins")
    assert needed - {"wampha", "pydantic-core", "pytest"} == listed.keys()


def test_the_image_gets_the_pinned_wasmtime() -> None:
    version = locked("packaging/requirements/requirements.lock")["wasmtime"]
    assert required("options.extras_require", "plugins") == {"wasmtime": f"== {version}"}


def test_the_tools_are_locked() -> None:
    assert (
        required("options.extras_require", "dev").keys()
        <= locked("packaging/requirements/requirements-dev.lock").keys()
    )


@pytest.mark.parametrize("python", PYTHONS)
def test_the_lock_of_make_test_is_a_part_of_the_development_lock(python: str) -> None:
    """The audit reads only the development lock."""
    wanted = required("options.extras_require", "lint") | required("options.extras_require", "test-core")
    assert wanted.keys() <= locked(TEST_LOCK, python).keys()
    assert locked(TEST_LOCK, python).items() <= locked(LOCKS[1], python).items()


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda path: path.stem)
def test_examples_need_nothing_but_what_the_router_needs(example: Path) -> None:
    """`make run` and `make cluster` install nothing else. The inbox and the orders have other lock files."""
    packages = {{"yaml": "pyyaml", "jwt": "pyjwt"}.get(name, name) for name in imported(example)}
    if example.parent.name == "mqtt":  # no target runs it, and its README installs this
        packages.discard("paho")
    lock = INBOX_LOCK if example == ROOT / "examples/inbox/backend.py" else LOCKS[0]
    if example.is_relative_to(ROOT / "examples/orders"):
        lock = "packaging/requirements/requirements-frameworks.lock"
    assert packages - {"examples", "wampha", "wampha_client"} <= locked(lock).keys()
