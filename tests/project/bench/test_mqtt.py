"""The load of the comparison with Mosquitto works against a node."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from bench.rig import load
from bench.rig.process import running
from bench.rig.routers import Wampha


@pytest.mark.skipif(shutil.which(os.environ.get("CC", "cc")) is None, reason="needs a C compiler")
def test_the_load_gets_every_message_with_its_topic_and_qos(tmp_path: Path) -> None:
    program = load.build(tmp_path)
    with running([Wampha(mqtt=True).node()]) as (node,):
        for transport, more in (("mqtt", {"topics": 30}), ("mqtt5", {"object": 1, "qos": 1})):
            options = {
                "payload": 200,
                "window": 20,
                "receivers": 2,
                "warmup": 0,
                "seconds": 60,
                "operations": 500,
                **more,
            }
            reading = load.run(
                program, mode="pubsub", transport=transport, port=node.port, pids=[node.pid], cpu=None, options=options
            )
            assert (reading.faults(), reading.sessions) == ("", 3)
            assert reading.operations
