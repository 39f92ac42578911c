"""An attempt holds its job's payload, so it must not wait for the garbage collector."""

from __future__ import annotations

import gc

from tests.support.jobs import World, fill, finish
from wampha.extensions.jobs.attempts import Attempt


def attempts() -> int:
    return sum(type(each) is Attempt for each in gc.get_objects())


def test_a_finished_attempt_is_freed_at_once():
    world = World("a")
    worker = world.worker("a")
    gc.collect()
    gc.disable()
    try:
        before = attempts()
        fill(world, world.client("a"), 3)
        assert len(finish(world, worker)) == 3
        assert attempts() == before
    finally:
        gc.enable()
