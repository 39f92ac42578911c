"""A few seeds of the liveness simulation. `python -m tests.simulation.liveness` runs more."""

from __future__ import annotations

from tests.simulation.liveness.run import Setting, run


def test_the_status_shows_a_dead_worker_if_no_other_second_worker_runs() -> None:
    world = run(2)
    assert world.doubled == ["v0"]
    assert any(line.endswith("lasting hung: worker-2.v0") for line in world.trace)


def test_a_seed_always_gives_the_same_run() -> None:
    setting = Setting(voters=3, observers=0, doubled=0, seconds=2.0, lasting=("slow_disk",))
    assert run(1, setting).digest() == run(1, setting).digest()
