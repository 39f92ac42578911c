"""A lagging node with little free memory frees its stored data before it takes the leader's (protocol rule 250)."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from itertools import permutations
from unittest.mock import patch

import pytest

from tests.simulation.file_site import FileSite
from tests.support.wampclient import EVENT
from wampha.base.gc_pause import uncollected
from wampha.ledger.disk.journal_load import LoadingPhase
from wampha.limits import MIB
from wampha.node import cluster as cluster_layer

EVENTS = 60
EVENT_BYTES = 50_000
LIMIT_BYTES = 20 * MIB
SHORT = (LIMIT_BYTES, 0.24 * LIMIT_BYTES)  # a memory limit, and its free bytes


class LaggingSite(FileSite):
    """Three voters, of which one has missed the replacement of all events."""

    def __init__(self) -> None:
        super().__init__(3, ledger_options={"log_bytes_max": 100_000})
        self.source = self.leader.name
        self.lagging, self.other = self.followers
        self.ledger = self.hosts[self.lagging].node.ledger
        self.life = self.ledger.life
        self.publish("a")
        self.network.cut("test", [link for link in permutations(self.voters, 2) if self.lagging in link])
        self.run(6.0)
        self.publish("b")
        for name in (self.source, self.other):
            self.network.limit_bandwidth([(name, self.lagging)], 1_000_000)
            self.network.path(name, self.lagging).delay_s = (0.02, 0.02)  # so a tick falls between two links

    def publish(self, letter: str) -> None:
        publisher = self.join(self.source)
        for number in range(EVENTS):
            publisher.publish(f"large.{number}", [letter * EVENT_BYTES], retain=True)
        self.run(2.0)

    def copy_half(self) -> None:
        self.network.heal("test")
        assert self.run(10.0, lambda: "(1.5 MB)" in str(self.ledger.status()["founding"]))

    def retained_letter(self, name: str) -> str:
        reader = self.join(name)
        reader.subscribe("large.0", get_retained=True)
        return str(reader.next(EVENT)[4][0][0])


@pytest.fixture
def memory() -> list[tuple[int, float]]:
    return [SHORT]


@pytest.fixture
def site(monkeypatch: pytest.MonkeyPatch, memory: list[tuple[int, float]]) -> Iterator[LaggingSite]:
    monkeypatch.setattr(cluster_layer, "all_memory_limits", lambda: memory)
    with LaggingSite() as site:
        yield site


@pytest.mark.parametrize("memory", [[]])
def test_a_voter_frees_its_data_and_gets_its_vote_back(site: LaggingSite, memory: list[tuple[int, float]]) -> None:
    (former,) = site.ledger.tables.kept.archives["realm1"].retained.of("large.0")
    with patch.object(LoadingPhase, "read_again") as read_again, uncollected():
        site.network.heal("test")
        assert site.run(5.0, lambda: "0 % of its data" in str(site.ledger.status()["founding"]))
        memory.append(SHORT)
        site.copy_half()
        unshared = object()
        assert sys.getrefcount(former) == sys.getrefcount(unshared)
    assert not read_again.called
    site.until_serving()
    assert site.run(5.0, lambda: not site.ledger.recovering and site.ledger.journal.tables is site.ledger.tables)
    site.run(2.0)
    site.watch.check_equal_tables()
    assert not site.ledger.journal.status()["kept"]
    site.kill(site.source)
    site.until_serving([site.lagging, site.other])
    assert site.retained_letter(site.lagging) == "b"


@pytest.mark.slow
def test_it_loads_its_journal_again_if_the_copy_fails(site: LaggingSite) -> None:
    site.copy_half()
    site.kill(site.source)
    site.kill(site.other)
    assert site.run(10.0, lambda: site.ledger._cluster_identity.storage.has_events)
    site.start(site.other)
    site.until_serving([site.lagging, site.other], seconds=30.0)
    assert site.retained_letter(site.lagging) == "b"


@pytest.mark.slow
@pytest.mark.parametrize("memory", [[(LIMIT_BYTES, 0.26 * LIMIT_BYTES)], [(4 * LIMIT_BYTES, 0)]], ids=["room", "small"])
def test_a_voter_keeps_its_vote_if_freeing_is_needless_or_useless(site: LaggingSite) -> None:
    check_keeps_its_state(site)


@pytest.mark.slow
@pytest.mark.declined("node.data_dir")
def test_a_voter_without_a_journal_keeps_its_only_copy(site: LaggingSite) -> None:
    check_keeps_its_state(site)


@pytest.mark.slow
def test_a_voter_keeps_a_vote_that_the_leader_needs(site: LaggingSite) -> None:
    site.kill(site.other)
    site.copy_half()
    site.until_serving([site.source, site.lagging])
    assert site.ledger.life == site.life


def check_keeps_its_state(site: LaggingSite) -> None:
    site.copy_half()
    site.until_serving()
    assert site.ledger.life == site.life
