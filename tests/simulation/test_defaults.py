"""Simulated nodes get the values of their profile, and random runs draw one."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.simulation import defaults
from tests.simulation.file_site import FileSite
from tests.simulation.mqtt_site import Site
from tests.support import profiles
from tests.support.wampclient import EVENT, PUBLISH, PUBLISHED
from wampha.config.defaults import NEWEST
from wampha.ledger.disk.displacement import CHANGED
from wampha.ledger.disk.journal_file import FILE

STORED = {"acknowledge": True, "retain": True}


def survives_a_power_failure(site: FileSite, topic: str) -> bool:
    """Restart a standalone node, and return True if it still retains an event of this topic."""
    site.kill("v0", power=True)
    site.start("v0")
    site.until_serving()
    reader = site.join()
    reader.subscribe(topic, get_retained=True)
    site.run(0.1)
    reader.synchronize()
    return any(message[0] == EVENT for message in reader.inbox)


def test_an_acknowledged_event_survives_only_with_a_profile(each_profile: str | None) -> None:
    with FileSite() as site:
        publisher = site.join()
        publisher.answer(publisher.start(PUBLISH, STORED, "a", [1]))
        assert survives_a_power_failure(site, "a") == (each_profile is not None)


def test_a_cluster_waits_for_a_majority_of_its_disks() -> None:
    with Site() as site:
        line, got = site.session(site.z)
        site.disks[site.x].hanging = True
        site.disks[site.y].hanging = True
        line.send([PUBLISH, 1, STORED, "a"])
        assert not site.run(1, lambda: got[-1][0] == PUBLISHED)
        site.disks[site.y].hanging = False
        assert site.run(1, lambda: got[-1][0] == PUBLISHED)


@pytest.mark.parametrize("is_protected", [True, pytest.param(False, marks=pytest.mark.defaults("0.12"))])
def test_only_a_protected_node_writes_a_deleted_journal_again(is_protected: bool) -> None:
    with FileSite() as site:
        publisher = site.join()
        publisher.answer(publisher.start(PUBLISH, STORED, "a", [1]))
        site.run(2)
        disk = site.disks["v0"]
        del disk.files[FILE]
        del disk.synced_files[FILE]
        site.timeline.run(20)  # `site.run` would fail at the logged error
        assert all(CHANGED in str(each) for each in site.violations), site.violations
        site.violations.clear()
        assert survives_a_power_failure(site, "a") == is_protected


def test_seeds_draw_each_profile_and_mostly_the_newest() -> None:
    drawn = Counter(map(defaults.draw_profile, range(200)))
    assert set(drawn) == set(profiles.PROFILES)
    assert drawn[NEWEST] > 120


def test_the_option_repeats_the_profile_whatever_the_seed_draws(each_profile: str | None) -> None:
    _, choice = defaults.option().split()
    with defaults.for_seed(0), defaults.for_seed(0, choice):
        assert profiles.current() == each_profile
