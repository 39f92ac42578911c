"""A node with an outdated file destroys nothing (G23). The oracle in `outdated/` also checks each entry of a scene."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.simulation.marks import RECORDED
from tests.simulation.nodes.client import REALM
from tests.simulation.nodes.run import Setting, first_found, run
from tests.simulation.outdated.cluster import MixedCluster
from tests.simulation.outdated.files import KIB, PROBE, TENANT, File, History, Queue, Realm, StartSettings
from tests.simulation.outdated.mutants import MUTANTS
from tests.simulation.outdated.run import Trial
from tests.simulation.outdated.stores import INBOX, LARGE_BYTES, Store
from wampha.routing.storage import settings_exchange

OUTDATED = Setting(outdated=True)
SEEDS = range(60)  # searched if a change to the router's timing makes the named seed miss its mutant
# Fewer seeds notice the other mutants, so those get a scene.
FIRST_SEEDS = {
    "all-queues": 3,
    "no-added-queues": 30,
    "absent-voter-keeps-no-filter": 0,
    "absent-voter-keeps-no-begun-message": 5,
    "own-age": 16,
    "own-order": 35,
    "own-queues": 38,
    "own-limits": 0,
    "own-roles": 0,
    "former-file-counts": 0,
}
ABSENT_S = 20.0  # in place of ten minutes

_LARGE = Realm(
    REALM,
    histories=(History(PROBE), History("a.", ordered=True), History("b.")),
    queues=(Queue("slow", "slow.", "do.slow.1"),),
)
_SMALL = Realm(
    REALM,
    histories=(History(PROBE), History("a.", limit=2, topic_limit=1, bytes_max=128 * KIB), History("b.", age_s=1.0)),
    forbidden=("m.b",),
)
_LOW = StartSettings(client_queue_bytes_max=128 * KIB, cookies_max=1)
LARGE = File("large", (_LARGE, replace(_LARGE, name="tenants.*")))
SMALL = File("small", (_SMALL, replace(_SMALL, name="tenants.*")), at_start=_LOW)
FOREIGN = File("foreign", (replace(_SMALL, name="shop"),), retained_topics_max=1, at_start=_LOW)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_nodes_change_their_files_among_faults(seed: int) -> None:
    counts = run(seed, OUTDATED).counts
    assert counts["acknowledged"] > 50 and counts["deletions"] > 0


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize("name", FIRST_SEEDS)
def test_a_wrong_variant_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[name]
    monkeypatch.setattr(mutant.owner, mutant.name, mutant.value)
    found = first_found(OUTDATED, FIRST_SEEDS[name], SEEDS)
    assert found is not None
    assert {each.rule for each in found.world.violations} & set(mutant.rules), found


@pytest.fixture
def trial(monkeypatch: pytest.MonkeyPatch) -> Iterator[Trial]:
    """Three voters with the large file, and with more data than the small one keeps."""
    monkeypatch.setattr(settings_exchange, "ABSENT_S", ABSENT_S)
    with MixedCluster(1, LARGE) as world:
        trial = Trial(world)
        trial.load.is_active = False
        for node in world.names:
            write_at(trial, node)
        yield trial
        world.check()


def write_at(trial: Trial, node: str) -> None:
    """Let the device and the browser visit a node, and add to each store there."""
    load = trial.load
    load.move(load.device, node)
    load.move(load.browser, node)
    trial.world.run(0.3)
    for resident in load.admitted():
        if resident.node == node:
            for topic in ("a.x", "a.y", "b.x", "slow.x", "m.a", "m.b"):
                resident.publish(topic, LARGE_BYTES)
    trial.world.run(0.3)


def sizes(trial: Trial) -> dict[str, int]:
    contents = trial.oracle.contents
    return {
        "limited": len(contents.events[Store("history", REALM, "a.")]),
        "aging": len(contents.events[Store("history", TENANT, "b.")]),
        "jobs": len(contents.events[Store("queue", REALM, "slow")]),
        "letters": len(contents.events[INBOX]),
        "cookies": len(contents.cookies),
    }


def not_grown(trial: Trial, before: dict[str, int]) -> set[str]:
    return {name for name, size in sizes(trial).items() if size <= before[name]}


def waits(trial: Trial, node: str) -> str:
    """Return the node's notes about settings that wait for other nodes."""
    problems = trial.world.hosts[node].node.counters.problems.current()
    return "\n".join(each.message for each in problems if each.kind == "setting_waits")


def outdate_two_voters(trial: Trial) -> None:
    """Leave the large file only to a voter that is present, then absent, and then unknown."""
    world = trial.world
    for node in ("v0", "v1"):
        world.give(node, SMALL)
        trial.restart(node)
        write_at(trial, node)
    trial.settle()
    world.hosts["v2"].stop()
    trial.wait("v2 to stop", lambda: world.hosts["v2"].gone)
    world.run(1.0)
    write_at(trial, "v0")
    world.start("v2", certified=True)
    trial.settle()
    trial.restart_all(late="v2")


@pytest.mark.slow
def test_the_file_of_one_voter_protects_all_data(trial: Trial) -> None:
    before = sizes(trial)
    outdate_two_voters(trial)
    assert not not_grown(trial, before)


@pytest.mark.release
@pytest.mark.parametrize("name", [name for name in MUTANTS if name not in FIRST_SEEDS])
def test_a_scene_notices_a_wrong_variant(name: str, trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant = MUTANTS[name]
    monkeypatch.setattr(mutant.owner, mutant.name, mutant.value)
    world = trial.world
    with pytest.raises(AssertionError):
        outdate_two_voters(trial)
    assert {each.rule for each in world.violations} & set(mutant.rules)
    world.violations.clear()


@pytest.mark.slow
def test_a_voter_that_never_returns_delays_lower_settings_for_a_limited_time(trial: Trial) -> None:
    world = trial.world
    for node in ("v0", "v1"):
        world.give(node, SMALL)
        trial.restart(node)
    world.kill("v2", power=True)
    before = sizes(trial)
    world.run(ABSENT_S - 2)
    write_at(trial, "v0")
    assert not_grown(trial, before) == {"jobs"}  # only the absent voter has that queue
    assert "start v2 with the current configuration, or wait" in waits(trial, "v0")

    del world.tenures["v2"]
    trial.wait("v2 to stop counting", lambda: not waits(trial, "v0"), 10.0)
    trial.check_followed(SMALL)
    assert sizes(trial)["jobs"] == before["jobs"]


def test_a_leader_with_the_file_of_another_application_deletes_nothing(trial: Trial) -> None:
    world = trial.world
    stranger = world.followers[0]
    world.give(stranger, FOREIGN)
    trial.restart(stranger)
    for _ in range(20):
        if world.leader.name != stranger:
            trial.restart(world.leader.name)
    assert world.leader.name == stranger
    # The stranger can store no event, so `settle` would never see a restarted node's file bind again.
    trial.wait("the clients to reconnect", lambda: all(each.is_ready for each in trial.load.admitted()))
    assert world.protecting().keys() == set(world.followers)
    before = sizes(trial)
    write_at(trial, stranger)
    world.run(12.0)  # the leader sweeps the durable sessions
    write_at(trial, world.followers[0])
    assert not not_grown(trial, before)
    assert all(host.serves() for host in world.hosts.values())
    assert "give all nodes the same configuration" in waits(trial, stranger)

    trial.agree(LARGE)
    trial.check_followed(LARGE)
    assert not any(waits(trial, node) for node in world.names)


@pytest.mark.slow
@pytest.mark.parametrize("is_clean", [True, False], ids=["stop", "power failure"])
@pytest.mark.parametrize("second", [LARGE, SMALL], ids=["one outdated", "two outdated"])
def test_the_outdated_node_starts_first_after_a_stop_of_all(trial: Trial, second: File, is_clean: bool) -> None:
    world = trial.world
    world.run(2.0)  # G7b
    before = sizes(trial)
    for host in world.running:
        if is_clean:
            host.stop()
        else:
            world.kill(host.name, power=True)
    trial.wait("all nodes to stop", lambda: not any(host.process.alive for host in world.hosts.values()))
    for node, file in (("v0", SMALL), ("v1", second)):
        world.give(node, file)
        world.start(node, certified=True)
        world.run(1.0)
    trial.settle()
    write_at(trial, "v0")
    world.run(2.0)
    assert all(size >= before[name] for name, size in sizes(trial).items())
    assert "start v2 with the current configuration, or wait" in waits(trial, "v0")

    world.start("v2", certified=True)
    trial.settle()
    before = sizes(trial)
    write_at(trial, "v0")
    assert not not_grown(trial, before)
