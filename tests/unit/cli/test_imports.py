"""A command loads only the libraries that it needs, and the garbage collector does not walk them."""

from __future__ import annotations

import gc
import subprocess
import sys
from pathlib import Path

import pytest

from wampha.system.imports import importing

_ROUTER = {"pydantic", "wampha.state", "wampha.routing", "wampha.ledger"}
_SLOW = {*_ROUTER, "twisted", "autobahn", "cryptography", "yaml", "importlib.metadata"}
_RUN = """
import contextlib, io, sys
from wampha.cli import main
for command in sys.argv[1:]:
    with contextlib.redirect_stdout(io.StringIO()), contextlib.suppress(SystemExit):
        main(command.split())
"""


def _python(script: str, *arguments: str, cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", script, *arguments]
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=True)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "unwanted"),
    [("status problems sessions jobs trace reload kill", _SLOW), ("pub sub call register", _ROUTER)],
    ids=["operator", "client"],
)
def test_commands_avoid_slow_imports(commands: str, unwanted: set[str]) -> None:
    done = _python(f"{_RUN}print(*sys.modules)", *(f"{name} --help" for name in commands.split()))
    assert not done.stderr
    assert not unwanted.intersection(done.stdout.split())


@pytest.mark.slow
def test_status_reads_a_configuration_without_the_schema(tmp_path: Path) -> None:
    (tmp_path / "a.yaml").write_text("monitoring: {endpoint: 'unix:none.sock'}")
    done = _python(f"{_RUN}print(*sys.modules)", "status -c a.yaml", cwd=tmp_path)
    assert "cannot reach a node at none.sock" in done.stderr
    assert not _ROUTER.intersection(done.stdout.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "module"),
    [(_RUN, "wampha.cli.operate.status"), ("import wampha.tap", "wampha.config.schema")],
    ids=["command", "node"],
)
def test_the_collector_runs_after_a_start_but_skips_the_modules(start: str, module: str) -> None:
    is_walked = f"any(each is sys.modules['{module}'] for each in gc.get_objects())"
    done = _python(f"{start}\nimport gc, sys\nprint(gc.isenabled(), {is_walked})", "status --help")
    assert done.stdout == "True False\n"


def test_a_block_that_loads_no_module_exempts_nothing() -> None:
    with importing():
        assert not gc.isenabled()
        created: list[int] = []
    assert any(each is created for each in gc.get_objects())
