"""Both layers keep a session whose message takes longer, in each direction, than the heartbeat allows."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from typing import Final

import pytest

from tests.chaos.proxy import Proxy, Weather
from tests.integration.autobahn_js.scene import Program
from tests.integration.autobahn_python.scene import ENVIRONMENT, HERE
from tests.support.nodes import START_S, NodeProcess

HEARTBEAT_S: Final = 0.5  # ends a session after 2 s of silence
LENGTH: Final = 150_000  # characters of two bytes, which take at least 3 s
SLOW: Final = Weather(bytes_per_s=100_000)


@pytest.mark.javascript
@pytest.mark.long("make release-check")
def test_a_large_message_passes_a_slow_line(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node().launch()
    node.wait_until_serving()
    with Proxy() as proxy, ExitStack() as stack:
        url = f"ws://127.0.0.1:{proxy.before(node.port, SLOW).port}/ws"
        styles = [{"url": url, "serializer": each} for each in ("json", "msgpack")]
        javascript = Program(stack, "slow_line.js", styles=styles, length=LENGTH, options={"heartbeatS": HEARTBEAT_S})
        command = [sys.executable, str(HERE / "slow_line.py"), url, str(LENGTH), str(HEARTBEAT_S)]
        python = subprocess.check_output(command, env=os.environ | ENVIRONMENT, text=True, timeout=START_S)
        assert python.splitlines()[0] == str(LENGTH)
        assert javascript.ask("lengths") == [LENGTH, LENGTH]
