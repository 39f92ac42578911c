"""The child process of a `Tree`. For each line of its input, it runs an application and prints the record."""

from __future__ import annotations

import gc
import json
import sys
from pathlib import Path

import msgspec
import txaio

txaio.use_twisted()

import wampha  # noqa: E402 - txaio comes first
import wampha_client  # noqa: E402 - likewise
from tests.simulation.applications.model.application import Application  # noqa: E402 - likewise
from tests.simulation.applications.model.changes import Changes  # noqa: E402 - likewise
from tests.simulation.applications.model.run import run  # noqa: E402 - likewise


def serve() -> None:
    assert Path(wampha.__file__).resolve().parents[1] == Path.cwd(), f"another tree was imported: {wampha.__file__}"
    assert Path(wampha_client.__file__).resolve().parents[4] == Path.cwd(), wampha_client.__file__
    gc.freeze()
    gc.disable()
    for line in sys.stdin:
        application, repetition, changes = msgspec.convert(json.loads(line), tuple[Application, int, Changes])
        print(msgspec.json.encode(run(application, repetition, changes)).decode(), flush=True)
        gc.collect()  # so that no finalizer of this run affects the next
