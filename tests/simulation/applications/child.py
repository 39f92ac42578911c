"""The child process of a `Tree`. For each line of its input, it runs an application and prints the record."""

from __future__ import annotations

import gc
import sys
from pathlib import Path

import msgspec
import txaio

txaio.use_twisted()

import wampha  # noqa: E402 - txaio comes first
from tests.simulation.applications.model.application import generate  # noqa: E402 - likewise
from tests.simulation.applications.model.run import run  # noqa: E402 - likewise


def serve() -> None:
    assert Path(wampha.__file__).resolve().parents[1] == Path.cwd(), f"another tree was imported: {wampha.__file__}"
    gc.freeze()
    gc.disable()
    for line in sys.stdin:
        seed, repetition, realm = msgspec.json.decode(line)
        print(msgspec.json.encode(run(generate(seed), repetition, realm)).decode(), flush=True)
        gc.collect()  # so that no finalizer of this run affects the next
