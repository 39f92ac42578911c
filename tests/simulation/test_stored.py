"""Subscribers get every stored event once and in order, or learn that they missed some (`stored/`)."""

from __future__ import annotations

import pytest

from tests.simulation.acknowledged import DiskSite
from tests.simulation.marks import RECORDED
from tests.simulation.nodes.network import Path
from tests.simulation.nodes.run import FoundViolationsError
from tests.simulation.stored.mutants import LAGS, MUTANTS, OVERFLOWS, STALLS, TESTAMENTS
from tests.simulation.stored.run import Setting, links_of, run
from tests.support.seed_search import search
from tests.support.wampclient import EVENT, PUBLISH, SUBSCRIBE

SEEDS = range(60)  # searched if a change to the router's timing makes the named seed miss its mutant
DIRECTED = "move-ignores-the-log"  # few seeds notice this mutant, so it has its own scene
FIRST_SEEDS = {  # 0 for the others
    "snapshot-delivers-nothing": 3,
    "snapshot-disconnects-nobody": 1,
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", [2, 3])
def test_with_faults_no_event_is_missed_without_notice(seed: int) -> None:
    counts = run(seed).counts
    assert counts["live"] > 100 and counts["replayed"] > 0


@pytest.mark.slow
@pytest.mark.parametrize("setting", [STALLS, LAGS, OVERFLOWS], ids=["slow clients", "snapshots", "lost events"])
def test_slow_clients_and_lagging_nodes_miss_none_without_notice(setting: Setting) -> None:
    assert any(run(seed, setting).counts["snapshots"] > 0 or setting is STALLS for seed in SEEDS)


@pytest.mark.slow
def test_testaments_keep_an_ordered_history_complete() -> None:
    assert run(0, TESTAMENTS).counts["live"] > 100


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize("name", [name for name in MUTANTS if name != DIRECTED])
def test_a_wrong_variant_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[name]
    mutant.apply(monkeypatch)
    with pytest.raises(FoundViolationsError) as found:
        for seed in search(FIRST_SEEDS.get(name, 0), SEEDS):
            run(seed, mutant.setting)
    assert {each.rule for each in found.value.world.violations} & set(mutant.rules), found.value


@pytest.mark.parametrize("is_mutated", [False, True])
def test_a_move_to_a_lagging_node_repeats_no_event(is_mutated: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    if is_mutated:
        MUTANTS[DIRECTED].apply(monkeypatch)
    with DiskSite(observers=2, on_disk=False) as site:
        site.serve()
        mover, before = site.session("v0")
        resident, _ = site.session("w0")  # with its subscription, the move needs no log entry
        publisher, _ = site.session("w1")
        for subscriber in (mover, resident):
            subscriber.send([SUBSCRIBE, 1, {}, "history.a"])
        site.run(1.0)
        for socket, channel in links_of(site):
            if socket.there not in site.voters and channel == "control":
                socket.path = Path((0.2, 0.2))  # the publisher's node lags too, and so sends no marker
        publisher.send([PUBLISH, 1, {}, "history.a", []])
        assert site.run(2.0, lambda: before[-1][0] == EVENT)
        _, session, details = before[0]
        _, after = site.session("w0", **{"resume-session": session, "resume-token": details["resume_token"]})
        site.run(2.0)
    assert after[0][1] == session
    assert any(each[0] == EVENT for each in after) is is_mutated
