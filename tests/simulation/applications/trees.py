"""Run applications on the checkout or on a commit, each in its own process.

A commit brings its router, its Python client package and its simulated nodes. The applications always come from the
checkout: `tests` is a namespace package, so Python finds them there.
"""

from __future__ import annotations

import ast
import gzip
import hashlib
import json
import os
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path
from typing import Any, Self

import msgspec

from tests.simulation.applications.model.application import Application
from tests.simulation.applications.model.changes import UNCHANGED, Changes
from tests.simulation.applications.model.record import Record
from tests.support import releases

HERE = Path(__file__).parent
CACHE = releases.ROOT / ".pytest_cache" / "applications"
_PACKAGE = "clients/python/src"
_LIBRARIES = ("twisted", "autobahn", "pysyncobj")


class CannotRun(Exception):
    """A commit is missing, or a child process has ended without a record."""


class Tree:
    """A source tree that runs applications. `realm` has further settings of their realm."""

    def __init__(self, name: str, directory: Path, realm: dict[str, Any]) -> None:
        self.name = name
        self._directory = directory
        self._realm = realm
        self._child: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop_child()

    def run(self, application: Application, repetition: int, changes: Changes = UNCHANGED) -> Record:
        inputs = msgspec.to_builtins([application, repetition, changes | Changes(realm=self._realm)])
        order = json.dumps(inputs).encode()  # msgspec's JSON has no infinity
        return msgspec.json.decode(self._run(order), type=Record)

    def _run(self, order: bytes) -> bytes:
        if self._child is None:
            self._child = self._start_child()
        self._child.stdin.write(order + b"\n")
        self._child.stdin.flush()
        line = self._child.stdout.readline()
        if not line.endswith(b"\n"):
            self._stop_child()
            raise CannotRun(f"the process for {self.name} has ended; see its traceback")
        return line

    def _start_child(self) -> subprocess.Popen[bytes]:
        path = os.pathsep.join([str(self._directory), str(self._directory / _PACKAGE), str(releases.ROOT)])
        return subprocess.Popen(
            [sys.executable, "-c", "from tests.simulation.applications.child import serve; serve()"],
            cwd=self._directory,
            env=os.environ | {"PYTHONPATH": path, "PYTHONHASHSEED": "0"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def _stop_child(self) -> None:
        if self._child is not None:
            self._child.kill()
            self._child.communicate()
            self._child = None


class Commit(Tree):
    """The tree of a release or git revision. Its files and runs stay in `cache`, which several processes may share."""

    def __init__(self, name: str, cache: Path, realm: dict[str, Any]) -> None:
        commit = releases.short_id(releases.COMMITS.get(name, name))
        if commit is None:
            raise CannotRun(f"there is no commit {name} here")
        home = cache.resolve() / commit
        super().__init__(name, home / "source", realm)
        self._runs = home / digest(HERE / "model")
        self._runs.mkdir(parents=True, exist_ok=True)
        if not self._directory.exists():
            _unpack(commit, self._directory)

    def _run(self, order: bytes) -> bytes:
        file = self._runs / f"{hashlib.sha256(order).hexdigest()[:20]}.json.gz"
        if not file.exists():
            partial = file.with_suffix(f".{os.getpid()}")
            partial.write_bytes(gzip.compress(super()._run(order)))
            partial.replace(file)
        return gzip.decompress(file.read_bytes())


def digest(model: Path) -> str:
    """Return a hash of the code that a run uses beside its commit."""
    code = [_bare_code(file) for file in sorted(model.rglob("*.py"))]
    versions = [sys.version_info[:2], *map(version, _LIBRARIES)]
    return hashlib.sha256(msgspec.json.encode([code, versions])).hexdigest()[:12]


def _bare_code(file: Path) -> str:
    """Return a module's code without its layout, comments and docstrings."""
    module = ast.parse(file.read_text())
    for node in ast.walk(module):
        can_have_docstring = isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef)
        if can_have_docstring and ast.get_docstring(node) is not None:
            del node.body[0]
    return ast.dump(module)


def _unpack(commit: str, directory: Path) -> None:
    paths = [
        "wampha",
        _PACKAGE,
        "tests/checkers",
        "tests/support",
        "tests/simulation",
        f":!{HERE.relative_to(releases.ROOT)}",
    ]
    archive = subprocess.check_output(["git", "archive", commit, "--", *paths], cwd=releases.ROOT)
    with tempfile.TemporaryDirectory(dir=directory.parent) as partial:
        subprocess.run(["tar", "-x", "-C", partial], input=archive, check=True)
        try:
            Path(partial).rename(directory)
        except OSError:
            if not directory.exists():  # otherwise another process was faster
                raise
