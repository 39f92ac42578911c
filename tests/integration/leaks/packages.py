"""Find leaks in a program that uses a client package."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Final

from tests.integration.leaks.growth import Census, census_of, leaks
from tests.integration.leaks.service import Service, token
from tests.support.releases import ROOT
from tests.support.wampclient import CALL

_PROGRAM: Final = Path(__file__).with_name("package_user")
# Without these options, V8 allocates for each function that becomes hot, and frees the code of cold ones.
_STEADY_HEAP: Final = (
    "--no-opt",
    "--no-maglev",
    "--no-sparkplug",
    "--no-lazy-feedback-allocation",
    "--no-flush-bytecode",
)
PACKAGES: Final = {
    "asyncio": (sys.executable, f"{_PROGRAM}.py", "asyncio"),
    "twisted": (sys.executable, f"{_PROGRAM}.py", "twisted"),
    "javascript": ("node", "--expose-gc", *_STEADY_HEAP, f"{_PROGRAM}.mjs"),
}
_ROUND_S: Final = 600.0
_SETTLE_S: Final = 1.0


def package_leaks(service: Service, package: str, times: int) -> dict[str, int]:
    """Return what keeps growing in the package's process, in rounds of `times` repetitions."""
    session = service.actors[0].client

    def repeat() -> int:
        session.answer(session.start(CALL, {}, "control.repeat", [times]), _ROUND_S)
        return times

    def count() -> Census:
        time.sleep(_SETTLE_S)
        if package == "javascript":
            return {package: Counter(session.call("control.count")[0][0])}
        return {package: census_of(process.pid, service.folder)}

    command = [*PACKAGES[package], service.node.url, token(package, "backend")]
    environment = {**os.environ, "PYTHONPATH": str(ROOT / "clients/python/src")}
    with subprocess.Popen(command, env=environment, cwd=service.folder, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            return leaks(repeat, count)
        finally:
            process.kill()
