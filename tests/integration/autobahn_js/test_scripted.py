"""The layer for AutobahnJS against scripted nodes: each step of a move, its failures, bad input and the options."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Final

import pytest

from tests.support.nodes import START_S
from tests.support.releases import ROOT

PROGRAM: Final = Path(__file__).with_name("scripted.mjs")
CHECKS: Final = re.findall(r'^  async "(.*)"\(\) \{$', PROGRAM.read_text(), flags=re.MULTILINE)


@pytest.fixture(scope="module")
def errors() -> dict[str, str | None]:
    command = ["node", "--expose-gc", "--jitless", str(PROGRAM)]  # compiled code would count as the heap's growth
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * START_S, check=False)
    assert not done.returncode, done.stderr
    found: dict[str, str | None] = json.loads(done.stdout)
    assert list(found) == CHECKS
    return found


@pytest.mark.parametrize("check", CHECKS)
def test_the_layer_keeps_its_rule(errors: dict[str, str | None], check: str) -> None:
    assert errors[check] is None, errors[check]


def test_each_export_has_types_for_typescripts_older_resolution() -> None:
    """With `module: commonjs`, TypeScript 5 ignores `exports`. Our version of it no longer has that mode."""
    package = json.loads((ROOT / "clients/js/package.json").read_text())
    exports = {name[2:]: [each["types"]["default"]] for name, each in package["exports"].items() if name != "."}
    assert package["typesVersions"] == {"*": exports}


def test_import_and_require_have_types(tmp_path: Path) -> None:
    (tmp_path / "node_modules/@wampha").mkdir(parents=True)
    (tmp_path / "node_modules/@wampha/client").symlink_to(ROOT / "clients/js")
    program = """
        import { install } from "@wampha/client/autobahn";
        export const version: string = install({ version: "26" }, { heartbeatS: 2, failPending: true }).version;
        // @ts-expect-error
        install({}, { heartbeat_s: 2 });
    """
    files = ["required.cts", "imported.mts"]
    for name in files:
        (tmp_path / name).write_text(program)
    command = [str(ROOT / "clients/js/node_modules/.bin/tsc"), "--noEmit", "--strict", "--module", "nodenext", *files]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr
