"""Scenarios about stored data and voters."""

from __future__ import annotations

import itertools
from typing import Final

from tests.chaos.dying_founder import STEPS
from tests.chaos.proxy import Weather
from tests.endurance import disk_faults, faults
from tests.endurance.feature import Feature
from tests.endurance.scenario import Row, Rows, Setup, Size, Step
from tests.endurance.watches import power as stops
from tests.endurance.watches.acknowledged import Acknowledged
from tests.endurance.watches.backups import Backups
from tests.endurance.watches.job_workers import JobWorkers
from tests.endurance.watches.power import Outdated, Returning, Writers
from tests.endurance.watches.stored import InMemory, Steady, Upgrades
from tests.endurance.watches.timed_jobs import AUTOBAHN, PACKAGES, BadWorkers, LongJobs
from tests.support.releases import LAST
from wampha.ledger.founding.bootstrap import LONG_WAIT_S


def _kill(at: str, *workloads: Feature) -> Step:
    return Step("kill", at, 0, workloads=workloads)


def power(size: Size) -> Rows:
    """All voters stop under load. The small size has only the first two rows."""
    kept, rounds = {"age of": stops.PROMISE_S}, size(1, 10)
    whole, majority = kept | {"time until all serve, worst": 5.0}, kept | {"time until two serve, worst": 15.0}
    yield Row(Setup(), [Writers()], [_kill("all")] * rounds, whole, "all killed")
    unsynced = Setup(waits_for_disks=False)  # otherwise the cut would remove records that the nodes have synced
    yield Row(unsynced, [Writers()], [_kill("all", stops.CutJournals())] * rounds, whole, "power failure")
    if size(True, False):
        return
    steps = [_kill("b c", Outdated("a"), Returning(names)) for names in ("ab", "ac")]
    yield Row(Setup(), [Writers()], steps, majority, "outdated voter")
    steps = [_kill("all", stops.DyingFounder(step), Returning(names)) for step in STEPS for names in ("a", "")]
    yield Row(Setup(), [Writers(rests=True)], steps, kept, "founder killed")
    yield Row(Setup(), [Writers()], [_kill("a b", Outdated("c"), stops.NewDisk())], whole, "new disk")
    late = kept | {"time until two serve, worst": LONG_WAIT_S + 15.0}
    yield Row(Setup(), [Writers()], [_kill("b", Outdated("c"))], late, "one voter gone")
    yield Row(Setup(), [stops.Standalone(), Writers(rests=True)], [Step("restart", "c")], whole, "one node to three")
    refilled = _kill("all", Returning("ab"))  # the disks that were full must have all data by now
    steps = [step for names in ("a", "ab") for step in (_kill("all", stops.FullDisks(names)), refilled)]
    yield Row(Setup(), [stops.SmallDisks(), Writers()], steps, whole | majority, "full disks")


def acknowledged(size: Size) -> Rows:
    """No fault of `disk_faults.py` may cost an acknowledged message. The last row shows that the checks notice one."""
    kinds = [*disk_faults.KINDS]
    order = itertools.islice(faults.schedule(1, kinds), size(len(kinds), 200))
    steps = [Step("disk-fault", options={"kind": kind}) for kind in order]
    setup = Setup(election_timeout_s=2)
    yield Row(setup, [Acknowledged()], steps, title="voters")
    with_workers = Setup(observers="o", workers={"a": 2, "o": 2}, election_timeout_s=2)
    yield Row(with_workers, [Acknowledged()], steps, title="workers")
    power_failures = [Step("disk-fault", options={"kind": "power"})] * 3
    yield Row(setup, [Acknowledged(on_disk=False)], power_failures, title="unsynced")


def slow_links(size: Size) -> Rows:
    """All links are too slow for an election, for longer than any wait of the voters. No node has a disk."""
    step = Step("weather", "all", size(LONG_WAIT_S + 20, 600), options={"weather": Weather(delay_s=0.35)})
    yield Row(Setup(proxied=True), [InMemory()], [step], {"time until all serve, worst": 10.0})


def backups(size: Size) -> Rows:
    """The voters start in each order. The full size needs about 3 GB of memory."""
    steps = [_kill(" ".join(order)) for order in size(["bca"], itertools.permutations("abc"))]
    yield Row(Setup(election_timeout_s=2), [size(Backups(3000, 0, 3), Backups(500_000, 7, 100))], steps)


def voters(size: Size) -> Rows:
    """The cluster goes from three voters to five and back."""
    steps = [Step("change-voters", options={"voters": names}) for names in ("abcde", "abc")]
    yield Row(Setup(), [Steady()], [*steps, Step("remove", "d"), Step("remove", "e")] * size(1, 20))


def stored_upgrade(size: Size) -> Rows:
    """The nodes are upgraded one by one, and then rolled back."""
    steps = [Step("restart", at) for at in "abcabc"]
    yield Row(Setup(), [Upgrades(LAST)], steps, title=LAST)


def job_queue(size: Size) -> Rows:
    """Nodes and workers fail in turn. If nodes are killed, they acknowledge only what is on disk."""
    setup, killed = Setup(election_timeout_s=2), Step("none", case="worker killed")
    for kind in size(["kill"], ["kill", "restart"]):
        turns = [step for at in size("a", "abcab") for step in (Step(kind, at, 0), killed)]
        steps = [*turns, Step("none", case="worker frozen"), Step(kind, "all", 0), *size([], turns)]
        yield Row(setup, [JobWorkers(size(500, 4500), on_disk=kind == "kill")], steps, title=f"{kind}, {{}}")
    yield Row(setup, [JobWorkers(size(500, 20_000))], [Step("none", case="calm")], title="no fault, {}")


def long_jobs(size: Size) -> Rows:
    """Each batch of long jobs meets one rolling restart, or one kill. In the small size, it meets three kills."""
    setup, job_s = Setup(election_timeout_s=2, distant=True), size(20, 60)
    drain = size({"spread_s": 1, "deadline_s": 8}, {})
    restarts = [Step("restart", at) for at in "abc" * size(1, 10)]
    kills = [_kill(at) for at in size("abc", "abcab")]
    for name, libraries in (("packages", PACKAGES), ("Autobahn", AUTOBAHN)):
        goals = {"wait of a short job, worst": 2.0}
        yield Row(setup, [LongJobs(libraries, job_s, 3, drain)], restarts, goals, f"{name} in restarts")
        yield Row(setup, [LongJobs(libraries, job_s, size(3, 1), drain)], kills, title=f"{name} in kills")


def bad_workers(size: Size) -> Rows:
    """All four workers of a row use the same library."""
    for library in size([PACKAGES[0], AUTOBAHN[1]], [*PACKAGES, *AUTOBAHN]):
        workers = BadWorkers(library, size(200, 1000), timeout_s=size(2, 5))
        yield Row(Setup(election_timeout_s=2), [workers], [Step("none")], {"that time less": 1.2}, library.name)


ALL: Final = (power, acknowledged, slow_links, backups, voters, stored_upgrade, job_queue, long_jobs, bad_workers)
