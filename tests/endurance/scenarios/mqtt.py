"""Scenarios with many or restless MQTT clients."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from tests.endurance.scenario import Row, Rows, Setup, Size, Step
from tests.endurance.watches.fleet import FailingOver
from tests.endurance.watches.hops import MUTANTS, Hops
from tests.endurance.watches.mqtt_sizes import PARTS, AtSize

_HOPS: Final = Setup(election_timeout_s=2, proxied=True)


def mqtt_fleet(size: Size) -> Rows:
    """The node is a follower, because an election may cost a lease anyway."""
    setup = Setup(election_timeout_s=size(2, None))
    devices = size(100, 10_000)
    for case in ("kept-kill", "asleep-stop", *size((), ("clean-kill", "clean-stop", "kept-stop"))):
        steps = [Step("kill" if case.endswith("kill") else "restart", "follower", 0, case)]
        yield Row(setup, [FailingOver(devices)], steps)
        if not case.startswith("clean"):
            yield Row(setup, [FailingOver(devices, is_durable=False)], steps, title="{}, in memory")


def mqtt_hops(size: Size) -> Rows:
    """After a calm time, each node is drained, and then each is restarted."""
    calm = Step("none", watched_s=size(3, 20))
    steps = [calm, *(Step(kind, at, 0) for kind in ("drain", "restart") for at in size("b", "abc"))]
    yield Row(_HOPS, [Hops(size(1, 3))], steps)
    if size(False, True):
        yield Row(replace(_HOPS, proxied=False, workers=dict.fromkeys("abc", 2)), [Hops(3)], steps, title="2 workers")


def mqtt_mutants(size: Size) -> Rows:
    """The hopping clients must notice each wrong variant of a session's move."""
    for mutant in size(MUTANTS[:1], MUTANTS):
        yield Row(_HOPS, [Hops(3, mutant)], [Step("none", watched_s=size(12, 60))], title=mutant)


def mqtt_limits(size: Size) -> Rows:
    """In the full size, each part gets new nodes."""
    steps, workloads = [Step("none", case=part) for part in PARTS], [AtSize(size(0.02, 1))]
    for some in size([steps], [[step] for step in steps]):
        yield Row(Setup("a"), workloads, some, title="standalone, {}")
    for step in size([], steps):
        yield Row(Setup(election_timeout_s=2), workloads, [step], title="3 voters, {}")


ALL: Final = (mqtt_fleet, mqtt_hops, mqtt_mutants, mqtt_limits)
