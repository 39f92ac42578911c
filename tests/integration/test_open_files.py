"""The limit on open files that the node's child processes get."""

from __future__ import annotations

import json
import resource
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import ALL_RIGHTS, eventually, free_ports

SOFT: Final = 500
PROGRAM: Final = """
import pathlib, resource
from autobahn.twisted.wamp import ApplicationSession as Backend

def application(environ, start_response): ...

pathlib.Path(__file__).with_suffix(".limit").write_text(str(resource.getrlimit(resource.RLIMIT_NOFILE)[0]))
"""


def test_python_programs_get_the_raised_limit_and_commands_the_original_one(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard <= SOFT:
        pytest.skip("needs a finite hard limit above the soft one")
    for name in ("backend", "pages"):
        (tmp_path / f"{name}.py").write_text(PROGRAM)
    (port,) = free_ports(1)
    pages = {"path": "/", "type": "wsgi", "module": "pages", "object": "application"}
    settings = {
        "realms": [{"name": "realm1", "roles": [ALL_RIGHTS]}],
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "paths": [pages]}],
        "components": [
            {"name": "class", "class": "backend.Backend", "realm": "realm1", "role": ALL_RIGHTS["name"]},
            {"name": "command", "command": ["sh", "-c", "ulimit -Sn > command.limit; exec sleep 600"]},
        ],
        "monitoring": None,
    }
    (tmp_path / "node.yaml").write_text(json.dumps(settings))

    def limits() -> dict[str, int]:
        return {file.stem: int(text) for file in tmp_path.glob("*.limit") if (text := file.read_text())}

    limited = ("sh", "-c", f'ulimit -Sn {SOFT} && exec "$@"', "sh")
    with subprocess.Popen([*limited, sys.executable, "-m", "wampha", "run", "-c", tmp_path / "node.yaml"]) as node:
        try:
            eventually(lambda: len(limits()) == 3, 60, "all programs have started")
        finally:
            node.terminate()
    assert limits() == {"backend": hard, "pages": hard, "command": SOFT}
