"""The output of `wampha dev` while its programs wait for the nodes."""

from __future__ import annotations

import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support.commands import LIMIT_S, environment
from tests.support.nodes import eventually
from tests.support.releases import ROOT

WAITING: Final = "cannot connect yet, because the nodes are starting"
WARNING: Final = "The Wampha client cannot connect"
# Python imports this as sitecustomize, so the test decides how long a node needs to start.
SLOW_START: Final = """
import os, sys, time
while "run" in sys.orig_argv and not os.path.exists("may-start"):
    time.sleep(0.05)
"""
PYTHON: Final = """
import asyncio, os, sys
from wampha_client.asyncio import Client
url = os.environ["WAMPHA_URLS"] + sys.argv[1]
print(f"{url}: my own line")
client = Client([url], realm="realm1")
client.on_state(print)
asyncio.run(client.serve())
"""
JAVASCRIPT: Final = f"""
import {{ Client }} from "{(ROOT / "clients/js/dist/node.js").as_uri()}";
const url = process.env.WAMPHA_URLS + process.argv[1];
console.log(`${{url}}: my own line`);
new Client({{ urls: [url], realm: "realm1" }}).onState(console.log);
"""


@pytest.mark.parametrize(
    "program",
    [
        pytest.param([sys.executable, "-c", PYTHON], id="python"),
        pytest.param(["node", "--input-type=module", "-e", JAVASCRIPT], id="javascript", marks=pytest.mark.javascript),
    ],
)
def test_a_client_s_warning_is_shortened_only_while_its_node_starts(tmp_path: Path, program: list[str]) -> None:
    (tmp_path / "sitecustomize.py").write_text(SLOW_START)
    output = tmp_path / "output.txt"
    variables = environment(PYTHONPATH=f"{tmp_path}:{ROOT}:{ROOT / 'clients/python/src'}", TMPDIR=str(tmp_path))
    command = [sys.executable, "-m", "wampha", "dev", "--isolated", "--nodes", "1"]
    for suffix in ("", "/wrong"):
        command += ["--run", shlex.join([*program, suffix])]

    def shows(text: str) -> None:
        eventually(lambda: text in output.read_text(), LIMIT_S, f"the terminal shows {text!r}", output.read_text)

    with (
        output.open("w") as file,
        subprocess.Popen(command, cwd=tmp_path, env=variables, stdin=subprocess.PIPE, stdout=file, stderr=file) as dev,
    ):
        try:
            shows(f"app1: {WAITING}")
            shows(f"app2: {WARNING}")
            (tmp_path / "may-start").touch()
            shows("app1: connected")
            assert f"app1: {WARNING}" not in output.read_text()
            assert output.read_text().count("my own line") == 2
            (log,) = tmp_path.glob("wampha-*/app1.log")
            assert WARNING in log.read_text()

            dev.stdin.write(b"kill node1\n")
            dev.stdin.flush()
            shows(f"app1: {WARNING}")
        finally:
            dev.terminate()
