"""After a power failure of all nodes, a subscriber gets each acknowledged event once (protocol rules 593-595)."""

from __future__ import annotations

from itertools import count
from typing import Any, Final

import pytest

from tests.simulation.acknowledged import DiskSite
from tests.support.wampclient import CALL, EVENT, PUBLISH, PUBLISHED, SUBSCRIBE
from wampha.state.stored_event import POSITION_MIN

TOPIC: Final = "history.a"
FAILURES: Final = 3


class Follower:
    """A subscriber that resumes as Wampha's libraries do."""

    def __init__(self, site: DiskSite) -> None:
        self.numbers: Final[list[int]] = []  # of its events
        self._site: Final = site
        self._cursor: list[Any] = []
        self._last = POSITION_MIN
        self._live: list[Any] = []

    def resume(self, node: str) -> bool:
        """Subscribe and catch up. Return True if the node has reported a loss."""
        line, got = self._site.session(node, resumable=False)
        line.send([SUBSCRIBE, 1, {}, TOPIC])
        assert self._site.run(10, lambda: len(got) == 2)
        line.send([CALL, 2, {}, "wampha.history.resume", [got[1][2], *self._cursor], {"last": self._last}])
        assert self._site.run(10, lambda: len(got) == 3)
        (page,) = got[2][3]
        assert not page["more"]
        self.numbers.extend(event["args"][0] for event in page["events"])
        self._cursor = [page["position"], page["epoch"]]
        self._last = page["last"]
        self._live = got
        return bool(page["missed"])

    def take_live_events(self) -> None:
        for message in self._live:
            if message[0] == EVENT:
                self.numbers.append(message[4][0])
                self._cursor[0] = self._last = message[2]
        self._live = []


def publish_until_power_fails(site: DiskSite, numbers: Any) -> set[int]:
    """Return the numbers of the acknowledged events."""
    chance = site.chance
    for name in chance.sample(site.voters, chance.randint(0, len(site.voters) // 2)):
        site.disks[name].hanging = True
    line, got = site.session(chance.choice(site.names))
    for _ in range(chance.randint(5, 20)):
        number = next(numbers)
        line.send([PUBLISH, number, {"acknowledge": True}, TOPIC, [number]])
        site.run(chance.expovariate(50))
    site.cut_power()
    site.run(0.1)
    return {message[1] for message in got if message[0] == PUBLISHED}


@pytest.mark.slow
@pytest.mark.parametrize("voters", [1, 3])
@pytest.mark.parametrize("seeds", [2, pytest.param(30, marks=pytest.mark.release)])
def test_only_an_undone_event_is_reported(voters: int, seeds: int) -> None:
    for seed in range(seeds):
        with DiskSite(seed, voters) as site:
            site.realm["history"][0]["ordered"] = True
            site.serve()
            live = Follower(site)
            absent = Follower(site)
            absent.resume("v0")
            live.resume("v0")
            numbers = count(1)
            acknowledged = set[int]()
            reports = []  # for each failure: the subscriber's last event before it, and if it got a report
            for _ in range(FAILURES):
                site.run(3)
                acknowledged |= publish_until_power_fails(site, numbers)
                live.take_live_events()
                last = live.numbers[-1:]
                majority = site.chance.sample(site.voters, voters // 2 + 1)
                site.serve(*majority)
                site.serve()
                reports.append((last, live.resume(site.chance.choice(site.names))))
            assert not absent.resume("v0"), seed
            assert acknowledged <= set(absent.numbers) <= set(live.numbers), seed
            assert live.numbers == sorted(set(live.numbers)), seed
            for last, is_reported in reports:
                assert is_reported == (not set(last) <= set(absent.numbers)), seed


class MixedSite(DiskSite):
    """Three voters, of which only `v2` acknowledges before the disks."""

    def sections(self, name: str) -> dict[str, Any]:
        given = super().sections(name)
        given["limits"]["acknowledge_on_disk"] = name != "v2"
        return given


@pytest.mark.slow
def test_a_crash_is_reported_if_one_node_acknowledges_before_the_disks() -> None:
    with MixedSite() as site:
        site.realm["history"][0]["ordered"] = True
        site.serve()
        absent = Follower(site)
        absent.resume("v0")
        line, got = site.session("v2")
        site.run(3)
        for disk in site.disks.values():
            disk.hanging = True
        line.send([PUBLISH, 1, {"acknowledge": True}, TOPIC, [1]])
        assert site.run(1, lambda: got[-1][0] == PUBLISHED)
        site.cut_power()
        site.serve()
        assert (absent.resume("v0"), absent.numbers) == (True, [])


@pytest.mark.slow
@pytest.mark.parametrize("voters", [1, 3])
def test_a_subscriber_gets_the_testament_that_a_crash_has_left(voters: int) -> None:
    with DiskSite(voters=voters) as site:
        site.realm["history"][0]["ordered"] = True
        site.serve()
        line, _ = site.session("v0", resumable=False)
        line.send([CALL, 1, {}, "wamp.session.add_testament", [TOPIC, [2], {}, {"retain": True}]])
        line.send([PUBLISH, 2, {"acknowledge": True}, TOPIC, [1]])
        site.run(3)
        follower = Follower(site)
        follower.resume("v0")  # its position is beyond the journal's end
        site.cut_power()
        site.serve()
        assert (follower.resume("v0"), follower.numbers) == (False, [2])
