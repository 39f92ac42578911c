"""A voter that refuses its link is not absent, so the others found no cluster without it (protocol rule 63 d)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.simulation import declined
from tests.simulation.nodes.world import World
from wampha.links.handshake import Refusal
from wampha.observe.status.health import checks

pytestmark = pytest.mark.usefixtures("encrypted_links")

OTHER_SECRET = {"secret": "another secret of the simulation"}
WAIT_S = 8.0  # longer than G and the first election
WITHOUT_DISKS = pytest.mark.declined(declined.ALL)  # voters with new disks wait for a missing voter anyway (rule 63a)


class MistakenWorld(World):
    """Three voters. `mistakes` changes keys in the `cluster` section of single nodes."""

    def __init__(self) -> None:
        super().__init__(1, observers=0)
        self.mistakes: dict[str, dict[str, Any]] = {}

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["cluster"].update(self.mistakes.get(name, {}))
        return given

    def waits_for(self, name: str) -> str | None:
        """Return the reason that `/readyz` gives for the lack of a lease."""
        return dict(checks(self.hosts[name].node.status()))["lease"]


@pytest.fixture
def world() -> Iterator[MistakenWorld]:
    with MistakenWorld() as world:
        yield world


def voters(*names: str, **addresses: str) -> dict[str, Any]:
    return {"voters": [{"name": name, "address": f"{addresses.get(name, name)}:8071"} for name in names]}


@pytest.mark.slow
@pytest.mark.parametrize("new", [("a0", "a1"), ("x0", "x1")], ids=["they are dialled", "they dial"])
def test_two_new_voters_found_no_second_cluster(world: MistakenWorld, new: tuple[str, str]) -> None:
    world.start_all()
    world.until_serving()
    for name in new:
        world.mistakes[name] = voters("v0", *new)
        world.start(name)
    world.run(WAIT_S)
    assert [name for name, host in world.hosts.items() if host.serves()] == world.voters
    for name in new:
        assert "v0 runs and may have one" in world.waits_for(name)
        assert Refusal.CONFIGURATION.value in world.waits_for(name)


@pytest.mark.parametrize("odd", ["v0", "v2"], ids=["it is dialled", "it dials"])
@pytest.mark.parametrize(
    ("mistake", "refusal"),
    [(OTHER_SECRET, Refusal.PROOF), ({"election_timeout_s": 1.0}, Refusal.CONFIGURATION)],
    ids=["secret", "timeout"],
)
def test_a_first_start_waits_until_the_setting_is_corrected(
    world: MistakenWorld, odd: str, mistake: dict[str, Any], refusal: Refusal
) -> None:
    world.mistakes[odd] = mistake
    world.start_all()
    world.run(WAIT_S)
    for name in set(world.voters) - {odd}:
        assert f"{odd} runs and may have one" in world.waits_for(name) and refusal.value in world.waits_for(name)
    world.kill(odd)
    world.mistakes.clear()
    world.start(odd)
    world.until_serving(seconds=4.0)


@pytest.mark.slow
@WITHOUT_DISKS
def test_the_wait_lasts_until_the_refusing_voter_stops(world: MistakenWorld) -> None:
    world.mistakes["v2"] = OTHER_SECRET
    world.start_all()
    assert not world.run(45.0, lambda: any(host.serves() for host in world.running))
    world.kill("v2")
    world.until_serving(["v0", "v1"], seconds=23.0)


@pytest.mark.parametrize(
    ("stranger", "mistake"),
    [("v0", {"name": "staging"}), ("w0", {})],
    ids=["another cluster", "another node"],
)
@WITHOUT_DISKS
def test_a_stranger_at_a_voters_address_delays_nothing(
    world: MistakenWorld, stranger: str, mistake: dict[str, Any]
) -> None:
    world.mistakes = {name: voters(*world.voters, v0=stranger) for name in ("v1", "v2")} | {stranger: mistake}
    for name in world.mistakes:
        world.start(name)
    world.until_serving(["v1", "v2"], seconds=WAIT_S)


@WITHOUT_DISKS
def test_a_node_elsewhere_that_claims_a_voters_name_delays_nothing(world: MistakenWorld) -> None:
    world.network.boot("unused")
    world.mistakes = {name: voters(*world.voters, v2="unused") for name in ("v0", "v1")} | {"v2": OTHER_SECRET}
    world.start_all()
    world.until_serving(["v0", "v1"], seconds=WAIT_S)
    assert Refusal.PROOF.value in world.hosts["v0"].node.cluster.links.refusal()
