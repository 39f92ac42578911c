"""Seeded runs of whole nodes in which procedures have several callees: who is called (`checkers/shared.py`, P6)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import msgspec
import pytest

from tests.simulation.marks import RECORDED
from tests.simulation.nodes.run import Setting, first_found, run
from tests.simulation.nodes.world import World
from wampha.routing.rpc.choice import invocation_policy
from wampha.routing.rpc.dealer import Dealer

pytestmark = pytest.mark.slow

Patch = pytest.MonkeyPatch
QUIET = Setting(shares=True, faults=1e-9, seconds=10.0, rate=60.0)
LOST_CALLEES = Setting(shares=True, kinds=("client_unread", "restart_observer"), seconds=4.0)


def callees(world: World) -> dict[str, int]:
    """Return the number of distinct callees that were called, by shared procedure."""
    called = defaultdict(set)
    for invocation in world.history.invocations:
        called[invocation.procedure].add(invocation.session)
    return {procedure: len(sessions) for procedure, sessions in called.items() if procedure.startswith("s.")}


@pytest.mark.fault(42)
@pytest.mark.parametrize("seed", range(2))
def test_without_faults_calls_follow_the_invocation_policy(seed: int) -> None:
    """The same runs check that each subscriber gets the retained events, and all later ones."""
    world = run(seed, replace(QUIET, keeps=True))
    assert max(callees(world).values()) > 2
    assert sum(event.retained for event in world.history.events) > 20


@pytest.mark.fault(42)
@pytest.mark.parametrize("seed", [1, 2])
def test_with_faults_only_registered_callees_are_called_and_only_once(seed: int) -> None:
    called = callees(run(seed, Setting(shares=True)))
    assert max(called.values()) > 2


# ---- the checkers notice


def calls_the_last_for_the_first(patch: Patch) -> None:
    original = invocation_policy.choose

    def choose(policy: str, *args: Any, **kwargs: Any) -> Any:
        return original("last" if policy == "first" else policy, *args, **kwargs)

    patch.setattr(invocation_policy, "choose", choose)


def repeats_what_may_have_been_done(patch: Patch) -> None:
    """P6: retry a call whose callee was lost, although the procedure is not repeatable."""
    original = Dealer.declined

    def declined(self: Any, pending: Any, why: Any) -> None:
        pending.target = msgspec.structs.replace(pending.target, repeatable=True)
        original(self, pending, why)

    patch.setattr(Dealer, "declined", declined)


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("broken", "rule", "setting"),
    [
        (calls_the_last_for_the_first, "P1", replace(QUIET, seconds=4.0)),
        (repeats_what_may_have_been_done, "P6", LOST_CALLEES),
    ],
)
def test_a_broken_node_is_noticed(
    broken: Callable[[Patch], None], rule: str, setting: Setting, monkeypatch: Patch
) -> None:
    broken(monkeypatch)
    found = first_found(setting, 0, range(6))
    assert found is not None, "nobody noticed"
    seen = {violation.rule for violation in found.world.violations}
    assert rule in seen and "log" not in seen, str(found)
