"""Scenarios in which WAMP clients come in masses, vanish or misbehave."""

from __future__ import annotations

import itertools
from typing import Final

from tests.endurance.bugs.program import LIBRARIES
from tests.endurance.connections import Way
from tests.endurance.scenario import Row, Rows, Setup, Size, Step
from tests.endurance.sharing.careless import CARELESS
from tests.endurance.unnoticed.watch import PackageUsers
from tests.endurance.watches import bursts as work
from tests.endurance.watches.bugs import ApplicationBugs
from tests.endurance.watches.buildbot import OBSERVERS, Buildbot
from tests.endurance.watches.careless import GROWTH_MB_MAX, CarelessClients, wait_s_max
from tests.endurance.watches.churn import Churn
from tests.endurance.watches.large import LargeMessages
from tests.endurance.watches.leavers import Leavers
from tests.endurance.watches.plugins import MARKS, FaultyPlugin
from tests.endurance.watches.rolling import Roaming
from tests.endurance.watches.rude import HalfOpen, Limits, Oversized
from tests.endurance.watches.slow import BOUND_MIB, POLICIES, SlowClients
from tests.endurance.watches.storms import Storm

_ONCE: Final = (Step("none", "a"),)  # the workload is the fault


def churn(size: Size) -> Rows:
    """Snapshots must keep the Raft log short, and a node must not log each operation."""
    goals = {"highest memory": 1.1, "entries": 100_000, "bytes": 1_000_000}
    yield Row(Setup(), [Churn(size(8_000, 200_000))], _ONCE, goals)


def leavers(size: Size) -> Rows:
    """The goal is the silence until a node is declared dead, plus the preceding lease."""
    steps = [Step("kill", at, 0.5) for at in itertools.islice(itertools.cycle("abcd"), size(2, 25))]
    goals = {"kill of the node.*worst": 8.0}
    without_proof = Setup(observers="d", run_dir=False, proxied=True)  # a voter has no lifeline through a proxy
    yield Row(without_proof, [Leavers()], steps, goals, "")
    yield Row(Setup(observers="d"), [Leavers()], steps, goals, "with certificate")


def reconnects(size: Size) -> Rows:
    """The second storm shows whether the first one has left memory behind."""
    clients, goals = size(200, 5000), {"95% are back": 30.0, "memory after the last": 1.2}
    yield Row(Setup(), [Storm(clients)], [Step("kill", "follower", 0)] * 2, goals, f"{clients} clients")


def rude(size: Size) -> Rows:
    """By default, a node notices a silent client after 30 s."""
    pings = size(Limits(ping_interval_s=1.0, ping_timeout_s=2.0), Limits())
    goals = {"others have": 2.0, "half-open clients": size(8.0, 40.0)}
    yield Row(Setup(), (pings, HalfOpen()), _ONCE, goals, "half-open clients")
    workloads = (Limits(message_bytes_max=1 << 20), Oversized(size(5, 20)))
    yield Row(Setup(), workloads, _ONCE, {"memory": 1.0}, "oversized frames")


def plugins(size: Size) -> Rows:
    """No node may lose its lease."""
    steps = [Step("none", "a", case=case, watched_s=size(0.5, 10)) for case in MARKS]
    yield Row(Setup(election_timeout_s=size(2, None)), [FaultyPlugin(size(1, 4))], steps)


def rolling_restart(size: Size) -> Rows:
    """The goal for a stop is the period of a drain."""
    steps = [Step("restart", at) for at in "abc" * size(1, 3)]
    goals = {"a node stops.*worst": 10.0, "longest failed attempt": 1.0}
    yield Row(Setup(), [Roaming(size(10, 60))], steps, goals, "rolling restart")


def unnoticed_restarts(size: Size) -> Rows:
    """The users of the client packages may notice nothing but a short pause."""
    setup = Setup(workers={"b": 2}, election_timeout_s=size(2, None), distant=True)
    steps = [Step("restart", at) for at in "abc" * size(1, 10)]
    yield Row(setup, [PackageUsers()], steps, {"longest wait": 1.0})


def slow_clients(size: Size) -> Rows:
    """Each time slice is long enough to fill the slow clients' queues."""
    count, goals = size(10, 100), {"memory": BOUND_MIB, "p99": 1.5}
    for policy in POLICIES:
        workload = SlowClients(policy, count, size(1, 4), size(2.5, 30))
        yield Row(Setup("a"), [workload], _ONCE, goals, f"{count} clients that never read, {policy}")


def bursts(size: Size) -> Rows:
    """`ulimit -Hn` must allow a descriptor for each session."""
    impatient = Limits(ping_interval_s=size(1.0, 15.0), ping_timeout_s=size(1.0, 5.0), busy_timeout_s=0.0)
    for each in (work.fan_out, work.forwarded, work.mass_leave, work.many_subscriptions, work.silence):
        setup = Setup("a", observers="b" if each is work.forwarded else "")
        workloads = (work.Burst(each, size(80, 15_000)), impatient if each is work.silence else Limits())
        yield Row(setup, workloads, _ONCE, title=each.__name__.replace("_", "-"))


def large_messages(size: Size) -> Rows:
    """A node forwards the payload unchanged, or it decompresses and converts it."""
    plain, mixed = (Way(transport="websocket"),) * 2, (Way(transport="compressed"), Way(serializer="cbor"))
    cases = {"converted": ("a", mixed), "unchanged": ("a", plain), "converted between three nodes": ("abc", mixed)}
    for title, (voters, ways) in size([*cases.items()][:1], cases.items()):
        yield Row(Setup(voters), [LargeMessages(*ways, size((2,), (1, 4, 8, 16)), size(1, 5))], _ONCE, title=title)


def careless(size: Size) -> Rows:
    """An ordinary user may wait for two of the careless client's calls."""
    setup = Setup(workers=dict.fromkeys(size("a", "abc"), 2), election_timeout_s=size(2, None))
    steps = [
        Step("none", "a", case=case, goals={"longest wait": wait_s_max(case), "largest growth": GROWTH_MB_MAX})
        for case in CARELESS
    ]
    yield Row(setup, [CarelessClients(size(1, 10))], steps)
    setup = Setup(workers=dict.fromkeys(size("", "abc"), 2), election_timeout_s=size(2, None))
    for library in LIBRARIES:
        bugs = ApplicationBugs(library, size(2, 10))
        yield Row(setup, [bugs], [Step("none", "a", case=case) for case in bugs.cases], title=f"{library}, {{}}")


def buildbot(size: Size) -> Rows:
    """The restarts are a rolling upgrade. A failed leader stays away until it is declared dead."""
    setup = Setup(observers=OBSERVERS, election_timeout_s=size(2, None))
    upgrade = [Step("restart", at) for at in size("", "abc")]
    yield Row(setup, [Buildbot()], [*upgrade, Step("kill", "leader", 10), Step("power-off", "leader", 15)])


ALL: Final = (
    buildbot,
    careless,
    churn,
    leavers,
    reconnects,
    rude,
    plugins,
    rolling_restart,
    unnoticed_restarts,
    slow_clients,
    bursts,
    large_messages,
)
