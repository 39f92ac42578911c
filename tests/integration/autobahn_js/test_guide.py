"""The programs of docs/build/autobahn.md keep their sessions through a restart."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.integration.programs import answer, running, says
from tests.support.manual import blocks, files_of
from tests.support.nodes import START_S, Cluster, eventually
from tests.support.releases import ROOT

GUIDE: Final = "docs/build/autobahn.md"


@pytest.mark.javascript
def test_the_backend_and_the_caller_notice_no_restart(fresh_cluster: Callable[[], Cluster], tmp_path: Path) -> None:
    cluster = fresh_cluster().start()
    (tmp_path / "node_modules/@wampha").mkdir(parents=True)
    (tmp_path / "node_modules/@wampha/client").symlink_to(ROOT / "clients/js")

    def start(interpreter: str, name: str) -> Path:
        code = files_of(GUIDE)[name]
        for number, node in enumerate(cluster, start=1):
            code = code.replace(f"ws://127.0.0.1:808{number}/ws", node.url)
        folder = tmp_path / Path(name).stem
        folder.mkdir()
        (folder / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
        (folder / name).write_text(code)
        return stack.enter_context(running([interpreter, name], folder))

    with ExitStack() as stack:
        backend = start(sys.executable, "backend.py")
        assert answer(stack.enter_context(cluster["c"].session()), "com.example.add", 2, 3) == 5
        caller = start("node", "caller.js")
        says(caller, "2 + 3 = 5")
        cluster["a"].stop()
        sums = caller.read_text().count("= 5")
        eventually(lambda: caller.read_text().count("= 5") > sums + 1, START_S, "further calls", caller.read_text)
    assert "failed" not in caller.read_text()
    assert [output.read_text().count("has session") for output in (backend, caller)] == [1, 1]


def test_the_first_lines_are_those_of_the_programs() -> None:
    files = files_of(GUIDE)
    assert blocks(GUIDE, "python")[0].partition("  #")[0] in files["backend.py"]
    assert blocks(GUIDE, "javascript")[0].removesuffix(");\n") in files["caller.js"]
