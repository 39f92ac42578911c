"""Leave costly groups of tests out of the second tier while their files are the same as at their last recorded pass.

    python -m tests.support.groups left-out    name the groups that may be left out
    python -m tests.support.groups options     print the options of pytest that leave them out
    python -m tests.support.groups report      say for each group if it runs, and why
    python -m tests.support.groups record      run the other groups, and record each one that passes

This module imports no package, because make asks it before the installation. If it fails, make leaves nothing out.
"""

from __future__ import annotations

import argparse
import hashlib
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]
RECORDS: Final = "tests/passed"  # has one file for each group, with the digest of its last pass
_COMMON: Final = ("packaging/requirements", "pyproject.toml", "setup.cfg", "tests/conftest.py")


@dataclass(frozen=True)
class Group:
    """Tests, and the paths whose changes make them run."""

    name: str
    tests: Sequence[str]  # files, or ids of single tests
    paths: Sequence[str]  # files and directories, besides the tests' own files

    def digest(self, root: Path) -> str:
        """Return a hash of Python's version, the list of tests, and the group's files, including uncommitted ones."""
        paths = [*_COMMON, *self.paths, *(test.partition("::")[0] for test in self.tests)]
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *paths]
        names = subprocess.check_output(command, cwd=root, text=True, stderr=subprocess.DEVNULL).split("\0")
        digest = hashlib.sha256(repr((sys.version_info[:2], list(self.tests))).encode())
        for name in sorted(set(names)):
            if (root / name).is_file():
                digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
        return digest.hexdigest()

    def has_passed(self, root: Path) -> bool:
        """Return True if a pass is recorded for exactly these files."""
        try:
            return (root / RECORDS / self.name).read_text().strip() == self.digest(root)
        except (FileNotFoundError, subprocess.CalledProcessError):  # no record, no git, or no repository
            return False

    def record(self, root: Path) -> bool:
        """Run the tests. Record the pass and return True if none failed or was skipped."""
        digest = self.digest(root)  # before the run, so that a later edit does not count as tested
        with tempfile.NamedTemporaryFile() as skipped:
            command = [sys.executable, "-m", "pytest", "--quiet", f"--skipped={skipped.name}", *self.tests]
            if subprocess.call(command, cwd=root) != 0 or skipped.read():
                return False
        (root / RECORDS).mkdir(parents=True, exist_ok=True)
        (root / RECORDS / self.name).write_text(f"{digest}\n")
        return True


# A test that guards the router or the pages, such as tests/project/bench/test_bytecodes.py, belongs in no group.
GROUPS: Final = (
    Group(
        "websocket",
        tests=["tests/websocket/test_cases.py"],
        paths=["tests/support/fakerouter.py", "tests/websocket", "wampha/limits.py", "wampha/transport"],
    ),
    Group(
        "images",
        tests=[
            "tests/helm/test_compose.py::test_the_crash_of_a_container_is_noticed_at_once",
            "tests/helm/test_compose.py::test_the_load_balancer_sends_clients_only_to_serving_nodes",
            "tests/helm/test_image.py",
            "tests/helm/test_image_features.py",
        ],
        paths=[
            ".dockerignore",
            "Dockerfile",
            "crossbar.py",
            "docker-compose.yml",
            "helm",
            "packaging/compose",
            "packaging/image",
            "tests/helm",
            "tools/bundle_library.py",
            "twisted",
            "wampha/node/process_one.py",
            "wampha/observe/probe.py",
        ],
    ),
    Group(
        "tools",
        tests=[
            "tests/project/test_docs_lint.py",
            "tests/project/test_make.py",
            "tests/project/test_python_choice.py",
            "tests/project/test_release_check.py",
            "tests/project/test_rule_lint.py",
            "tests/project/test_sbom.py",
        ],
        paths=[".ci", "Makefile", "bench/programs.toml", "tests/faults.toml", "tests/support/locks.py", "tools"],
    ),
    Group(
        "bench",
        tests=[
            "tests/project/bench/test_backends.py",
            "tests/project/bench/test_command.py",
            "tests/project/bench/test_failover_pair.py",
            "tests/project/bench/test_failover_tally.py",
            "tests/project/bench/test_load.py",
            "tests/project/bench/test_mqtt.py",
            "tests/project/bench/test_pair.py",
            "tests/project/bench/test_report.py",
            "tests/project/bench/test_samples.py",
            "tests/project/bench/test_scenarios.py",
        ],
        paths=["bench", "tests/project/bench"],
    ),
)


def report(group: Group, root: Path) -> str:
    """Return a line that says if the second tier includes this group, and why."""
    if group.has_passed(root):
        return f"LEFT OUT: the group {group.name} has passed with the same files. `make release-check` always runs it."
    return f"Included: the group {group.name} has no recorded pass with these files. `make record-groups` records one."


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["left-out", "options", "report", "record"])
    action = parser.parse_args().action
    passed = [group for group in GROUPS if group.has_passed(ROOT)]
    match action:
        case "left-out":
            print(*(group.name for group in passed))
        case "options":
            print(*(f"--deselect={test}" for group in passed for test in group.tests))
        case "report":
            print(*(report(group, ROOT) for group in GROUPS), sep="\n")
        case "record":
            failed = [group.name for group in GROUPS if group not in passed and not group.record(ROOT)]
            if failed:
                sys.exit(f"Not recorded, because a test failed or was skipped: {', '.join(failed)}")
            print(f"All groups have a recorded pass. Commit {RECORDS}/.")


if __name__ == "__main__":
    main()
