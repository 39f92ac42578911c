"""Both client libraries pause a stream for a caller on another node that does not read (protocol rule 249)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.nodes import REALM, START_S, eventually
from tests.support.releases import ROOT
from tests.support.wampclient import CALL, RESULT

HERE = Path(__file__).parent
BACKENDS = {"javascript": ["node", HERE / "streaming.mjs"], "python": [sys.executable, HERE / "streaming.py"]}
PIECES = 160  # 80 MB, which is more than the queue and its reserve hold


@pytest.fixture(params=BACKENDS)
def prefix(cluster, request):
    """Start a backend, and return the prefix of its procedures."""
    name = f"{request.param}.{request.function.__name__}"
    command = [*BACKENDS[request.param], cluster["b"].url, REALM, name]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as backend:
        try:
            assert backend.stdout.readline() == "ready\n"
            yield name
        finally:
            backend.kill()


def fill_queue(cluster, caller, prefix):
    caller.start(CALL, {"receive_progress": True}, f"{prefix}.file", [PIECES])
    eventually(lambda: cluster["a"].status()["slow"]["bytes"] > 11 << 20, START_S, "the queue is nearly full")


def test_a_paused_stream_arrives_whole_and_delays_no_other_caller(cluster, prefix):
    with cluster["a"].session() as caller, cluster["a"].session() as other:
        fill_queue(cluster, caller, prefix)
        for _ in range(PIECES):  # a generator that ran on would make a piece in each of these round trips
            assert other.call(f"{prefix}.running") == [[1]]
        assert [caller.next(RESULT)[3][0][0] for _ in range(PIECES)] == list(range(PIECES))
        assert "progress" not in caller.next(RESULT)[2]


def test_a_paused_generator_ends_with_its_caller(cluster, prefix):
    with cluster["a"].session() as caller, cluster["a"].session() as other:
        fill_queue(cluster, caller, prefix)
        caller.connection.socket.close()
        eventually(lambda: other.call(f"{prefix}.running") == [[0]], START_S, "the generator ends")
