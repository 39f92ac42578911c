"""Scenarios in which nodes, links or backends fail."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from tests.chaos.proxy import Weather
from tests.endurance.features import backends, calls, durable, long_calls, sessions
from tests.endurance.features.every import FEATURES
from tests.endurance.infrastructure import DELAY_S, Surroundings
from tests.endurance.scenario import AtLeast, Goals, Row, Rows, Setup, Size, Step
from tests.endurance.watches import detours as links
from tests.endurance.watches.application import Application
from tests.endurance.watches.crowd import FreshClients, RandomClients
from tests.endurance.watches.failover import Failover
from tests.endurance.watches.feeds import BUSY, Feeds
from tests.endurance.watches.instances import OneInstance
from tests.endurance.watches.members import FreshStart, Newcomer, Whole
from tests.endurance.watches.network import Goodput, Majority, Minority, Noticed, Undisturbed
from tests.endurance.watches.pauses import FullSockets, StaleRequests
from tests.endurance.watches.survivors import QuickDrain, Survivors, Workers
from tests.endurance.watches.visitors import Visitors
from tests.support.nodes import CALLS_S

ROLES: Final = ("leader", "follower")
_PAUSE: Final = {"longest pause of publishing": 0.2}


def endurance(kinds: Iterable[str], election_timeout_s: float = 1.0) -> Row:
    """All features at once. A voter and the observer have workers."""
    setup = Setup(observers="d", workers={"b": 2, "d": 2}, election_timeout_s=election_timeout_s, full=True)
    return Row(setup, FEATURES, [Step(kind) for kind in kinds])


def _failover(median_s: float | None, worst_s: float) -> Goals:
    """The old registration stays until a new leader may end it (protocol rule 26), so the callee may need 4 s."""
    goals = {"SUBSCRIBED.*worst": worst_s, "callers.*worst": 3.0, "RESULT.*worst": 4.0, **_PAUSE}
    return goals | ({"SUBSCRIBED.*median": median_s} if median_s else {})


def kills(size: Size) -> Rows:
    """Nodes are killed or leave, and restart after half a second.

    In the second row, a proxy prevents lifelines between voters. A restart proves the death through `run_dir`.
    """
    setup, workloads = Setup(observers="d"), (RandomClients(1, 5), Survivors(), *size([QuickDrain()], []))
    worst_s = {"leader": 2.0, "follower": 1.8, "observer": 1.8}
    killed = [Step("kill", at, 0.5, at, _failover(0.8, worst_s[at]), watched_s=3) for at in worst_s]
    drained = {"callers.*worst": size(2, CALLS_S) + 3}  # a drain waits for the running calls
    leaving = [
        Step("restart", at, 0.5, f"leaving {at}", _failover(None, goal_s) | drained, watched_s=3)
        for at, goal_s in (("follower", 0.1), ("leader", 1.0))
    ]
    yield Row(setup, workloads, (killed + leaving) * size(1, 50))
    proven = [replace(step, goals=_failover(None, worst_s[step.at]) | {"links.*worst": 0.4}) for step in killed]
    workloads = (RandomClients(1, 5), Survivors(times_links=True))
    yield Row(replace(setup, proxied=True), workloads, proven * size(1, 50), title="{}, with certificate")


def node_loss(size: Size) -> Rows:
    """The kills of three voters, without other load."""
    steps = [Step("kill", at, 3, at, _failover(0.8, 2.0)) for at in ROLES]
    yield Row(Setup(), [Survivors()], steps * size(1, 10))


def workers(size: Size) -> Rows:
    """The time between two kills gives each worker a healthy run. `Workers` decides the case."""
    numbers = itertools.islice(itertools.cycle((1, 2, 3)), size(2, 100))
    steps = [Step("kill-worker", options={"number": number}, watched_s=7) for number in numbers]
    yield Row(Setup("a", workers={"a": 3}), (Workers(), Survivors()), steps, _failover(0.8, 2.0))


def availability(size: Size) -> Rows:
    """A node is killed every 30 s, and restarts after a second."""
    voters = size("abc", "abcde")
    goals = {"attempts that succeeded": AtLeast(99.9), "next SUBSCRIBED, median": 0.8, "next SUBSCRIBED, worst": 2.0}
    steps = [Step("kill", at, 1, watched_s=size(3, 30)) for at in size(ROLES, ("leader", *voters, *voters[1:]))]
    row = Row(Setup(voters), [Visitors(size(3, 10))], steps, goals, f"{len(voters)} voters")
    yield row
    if size(False, True):
        setup, goals = Setup(voters, workers=dict.fromkeys(voters, 2)), goals | {"next SUBSCRIBED, median": 1.2}
        yield replace(row, setup=setup, goals=goals, title=f"{row.title}, 2 workers")


def partitions(size: Size) -> Rows:
    """Each partition outlasts the 5 s after which a silent node is declared dead."""
    equal = {"tables are equal.*worst": 5.0}
    alone = equal | {"the minority.*worst": 1.6}
    steps = [Step("isolate", at, 9, f"{at} alone", alone) for at in ROLES]
    for at, (how, sends) in itertools.product(ROLES, (("not heard", True), ("deaf", False))):
        steps.append(Step("isolate-one-way", at, 9, f"{at} {how}", alone | {"elections": 2}, {"sends": sends}))
    steps.append(Step("cut", "leader follower", 9, "bridge between leader and follower", equal))
    steps.append(Step("cut", "follower follower", 9, "bridge between followers", equal))
    pair = Step("isolate", "leader follower", 9, "leader with a follower", alone)
    for voters in size(["abc"], ["abc", "abcde"]):
        rounds = (steps if voters == "abc" else [*steps, pair]) * size(1, 5)
        yield Row(Setup(voters), (FreshClients(2, 15), Minority()), rounds, title=f"{len(voters)} nodes, {{}}")


def pauses(size: Size) -> Rows:
    """The goal for memory is `link_queue_bytes_max`, and a quarter more for the interpreter."""
    goals = {"SUBSCRIBED.*worst": 2.0, **_PAUSE}
    lengths_s = size((0.3, 2.5, 6), (0.2, 0.5, 1, 2, 4, 4.8, 8, 15, 30) * 5)
    steps = [Step("pause", at, each, at, goals, workloads=[StaleRequests()]) for each in lengths_s for at in ROLES]
    flood = Step("pause", "follower", 4, "follower with full sockets", {"memory": 80}, workloads=[FullSockets()])
    yield Row(Setup(), [RandomClients(1, 10)], [*steps, flood])


def weather(size: Size) -> Rows:
    """The kernel drops packets, and a proxy adds delay, limits the rate or discards all data."""
    seconds, whole, noticed = size(3, 30), {"events lost": 0}, {". notices": 3.0}
    steps = [Step("flap", "a b", size(5, 30), "flapping", whole, {"phase_s": (0.1, 2.0)})]
    for share, rate in ((0.01, 90), (0.05, 30), (0.2, 0)):
        goals = whole | {"events heard": AtLeast(rate)}
        steps.append(Step("lose", "all", seconds, f"{share:.0%} loss", goals, {"share": share}))
    for ms in (50, 200):
        far = {"weather": Weather(delay_s=ms / 2000, jitter_s=ms / 4000)}
        steps.append(Step("weather", "all", seconds, f"{ms} ms round trip", whole | {"nodes fenced": 0}, far))
    steps.append(
        Step("weather", "a b", seconds, "1 kB/s between two nodes", {}, {"weather": Weather(bytes_per_s=1000)})
    )
    steps = [replace(step, workloads=[Goodput()]) for step in steps]
    swallows = {"weather": Weather(swallows=True)}
    steps.append(Step("weather", "a b", 6, "half-open link", noticed, swallows, workloads=[Noticed()]))
    steps.append(
        Step("cut", "a b", 3, "packets vanish", whole | noticed, watched_s=6, workloads=[Goodput(), Noticed()])
    )
    yield Row(Setup(proxied=True), [RandomClients(1, 10)], steps)


def slow_leader(size: Size) -> Rows:
    """The leader's round trips grow, suddenly or gradually. Each delay gets a new cluster, because of rule 412."""
    for round_trip_s in size([0.6], [0.3, 0.4, 0.6, 1.0]):
        steps = [
            Step("slow-down", "leader", size(8, 15), options={"round_trip_s": round_trip_s, "onset_s": onset_s})
            for onset_s in size([1], [0, 3])
        ]
        yield Row(Setup(proxied=True), [Majority()], steps, {"longest": 3.0}, f"{round_trip_s} s")


def restarts(size: Size) -> Rows:
    """All nodes die at once. Then members come, move to new addresses and go."""
    step = Step("kill", "all", 0.5, "all nodes at once", {"kill of all.*worst": 5.0})
    yield Row(Setup(), [FreshStart()], [step] * size(1, 100))
    changes = (("add-observer", ""), ("move", "observer"), ("move", "follower"))
    steps = [Step(*each, case="members", goals={".*worst": 10.0}, workloads=[Newcomer()]) for each in changes]
    yield Row(Setup(named=True), [RandomClients(2, 10)], [*steps, Step("remove", "observer")] * size(1, 5))


def clocks(size: Size) -> Rows:
    """In the full size, each step lasts longer than any lease."""
    steps = [Step("step-clocks", at, size(0.3, 2)) for at in (*ROLES, "all")]
    yield Row(Setup(), (RandomClients(1, 10), Undisturbed()), steps * size(1, 5))


def components(size: Size) -> Rows:
    """Each fault lasts until another node runs the component."""
    cases = {"killed": ("kill", 3), "silent": ("pause", 8), "cut off": ("isolate", 8), "leaving": ("restart", 3)}
    steps = [Step(kind, "", 0, case, {"another one.*worst": goal_s}) for case, (kind, goal_s) in cases.items()]
    yield Row(Setup(), [OneInstance(size(0, 10))], steps * size(1, 30))


def mixture(size: Size) -> Rows:
    """After each round of overlapping faults, the cluster must be whole again."""
    steps, goals = [Step("mixture", seconds=12)] * size(2, 35), {"the cluster is whole.*worst": 15.0}
    yield Row(Setup(observers="d"), (RandomClients(2, 12), Whole()), steps, goals, "seed {seed}, {}")


def infrastructure(size: Size) -> Rows:
    """A round takes about 30 s."""
    goals = {"the cluster is whole.*worst": 15.0, "longest delay": DELAY_S, "acknowledged events deliv": AtLeast(1)}
    workloads, steps = (RandomClients(1, 6), Surroundings(), Whole()), [Step("infrastructure")] * size(1, 20)
    yield Row(Setup(observers="d", named=True), workloads, steps, goals, "seed {seed}, {}")


def detours(size: Size) -> Rows:
    """One link fails under load, nodes pause, and three nodes are 250 ms apart."""
    seconds, link, brief = size(3, 60), "leader follower", {"longest pause": 3.0}
    local, near, crossing = Setup(), [links.Linked()], links.Crossing()
    cuts = [
        Step(kind, at, seconds, f"{verb} {how} {where}", {}, {"ways": ways}, workloads=(crossing, links.ShownDetour()))
        for where, at in (("between followers", "follower follower"), ("to the leader", link))
        for verb, kind in (("dropped", "cut"), ("reset", "reset"))
        for how, ways in (("both ways", 2), ("one way", 1))
    ]
    unsteady = [
        *(Step("lose", link, seconds, f"{n}% of the packets are lost", {}, {"share": n / 100}) for n in (20, 60)),
        Step("flap", link, seconds, "flaps by dropping", brief, {"phase_s": (1, 1)}),
        Step("flap", link, seconds, "flaps by resetting", brief, {"phase_s": (1, 1), "resets": True}),
    ]
    quick = [replace(step, goals=brief) for step in cuts]
    # The node in between queues at most 8 MiB per link.
    flood = Step(
        "cut", link, seconds, "a flood to a node that keeps freezing", {"growth": 16}, {}, 0, [links.Flooding()]
    )
    steps = [*quick, *(replace(step, workloads=[crossing]) for step in unsteady), flood]
    yield Row(local, near, size([quick[0], quick[-1], *steps[-2:]], steps), title="3 voters, {}")
    yield Row(replace(local, election_timeout_s=1), [links.Linked(tls=True)], quick[4:5], title="TLS, {}")
    with_workers = replace(local, workers=dict.fromkeys("abc", 2))
    yield Row(with_workers, near, size(quick[4:5], quick), title="3 voters with 2 workers, {}")
    losses = [
        Step("cut", link, size(8, 60), f"the node in between {what}", brief, {}, 0, (crossing, lost))
        for what, lost in (
            ("is killed", links.LostIntermediary(hangs=False)),
            ("hangs", links.LostIntermediary(hangs=True)),
        )
    ]
    yield Row(replace(local, voters="abcde"), near, losses, title="5 voters, {}")
    if size(False, True):
        yield Row(replace(local, observers="d"), near, losses, title="3 voters and an observer, {}")
    turns = zip(size((1, 7), [half / 2 for half in range(2, 25)]), itertools.cycle(("follower leader", link)))
    paused = [Step("pause", at, each, "pauses", workloads=[links.PausedEnd()]) for each, at in turns]
    for each in size([0.5], [0.5, 2]):
        yield Row(replace(local, election_timeout_s=each), near, paused, title=f"election timeout {each} s, {{}}")
    slow = {"longest pause": 5.0}
    steps = [replace(step, goals=slow) for step in size(cuts[4:5], cuts[::2])]
    steps.append(Step("none", link, case="latencies", workloads=[links.Latencies()]))
    steps += [
        Step("restart", at, 0, "rolling restart", slow, workloads=[links.BesideRestart()]) for at in size("a", "abc")
    ]
    far = replace(local, election_timeout_s=2, proxied=True)
    yield Row(far, [links.Linked(tls=True, round_trip_s=0.25)], steps, title="250 ms, {}")


def recovery(size: Size) -> Rows:
    """In the rows `faults` and `voters`, no client may miss an event. In the others, a loss must be reported."""
    setup, returned = Setup(proxied=True, distant=True), {"reconnects": AtLeast(1)}
    kinds = ("kill", "kill", "kill", "kill-beside-lag", "pause", "isolate", "unplug", "cut")
    each = [*(Step(kind, at) for at in ROLES for kind in kinds), *(Step("restart", at) for at in ("leader", *"abc"))]
    steps = size([Step("kill", "leader"), Step("unplug", "follower")], each * 5)
    yield Row(setup, [Feeds()], steps, returned, "faults, seed {seed}")
    yield Row(setup, [Feeds(may_miss=True)], [Step("kill", "all", 0)], title="stop")
    yield Row(setup, [Feeds(told="")], [Step("restore", "all")], title="restore")
    yield Row(setup, [Feeds(told=f"asyncio-1@{BUSY}", limit=500)], [Step("kill", "b", 8)], title="overflow")
    steps = [Step("replace-voter", "leader"), Step("kill", "observer"), Step("kill", "leader")]
    yield Row(replace(setup, proxied=False), [Feeds()], steps, title="voters")  # a proxy gives each node other voters


def backend_failover(size: Size) -> Rows:
    """The node of the only backend fails. Then backends are replaced, and all nodes restart in turn."""
    goals, kinds = {"longest delay.*worst": 10.0}, {"kill": "kill", "stop": "restart", "pause": "pause"}
    steps = [Step(kind, "", 0, case, goals) for case, kind in kinds.items()]
    workload = size(Failover(100, call_wait_s=60), Failover(200))  # the small size is for a busy machine
    yield Row(Setup(distant=True), [workload], size(steps, steps[:1] * 24 + steps * 6))
    yield Row(Setup(), [Failover(0, flood=size(20_000, 1_000_000))], [Step("kill", "", 0)], {"memory": 100}, "flood")
    workloads = (sessions.Sessions(), calls.PackageCalls(), backends.Backends(), long_calls.LongCalls())
    steps = [Step("deploy-copy"), *(Step("restart", at) for at in "abc")] * size(1, 20)
    setup = Setup(workers={"b": 2}, election_timeout_s=2, full=True)
    yield Row(setup, workloads, steps, {"longest call": 10.0}, "deployments and rolling restarts")


def backend_drains(size: Size) -> Rows:
    """All nodes restart in turn, while a backend serves short calls, nested calls, logins and endless streams."""
    steps = [Step("restart", at) for at in "abc" * size(1, 10)]
    goals = {"longest short call": 5.0, "longest login": 5.0, "a node stops.*worst": 25.0}
    for copies, title in ((1, "one-copy"), (3, "three-copies")):
        yield Row(Setup(election_timeout_s=2, distant=True), [Application(copies)], steps, goals, title)


def mqtt_durable(size: Size) -> Rows:
    """Clients subscribe once. After kills and pauses, all nodes stop cleanly, and then all are killed at once."""
    setup = Setup(workers=dict.fromkeys("abc", 2), election_timeout_s=2, full=True)
    steps = size([Step("kill"), Step("pause")], [Step("kill"), Step("kill", seconds=8), Step("pause")] * 10)
    workloads = (sessions.Sessions(), durable.Durable(), durable.MoreDurable())
    yield Row(setup, workloads, [*steps, Step("restart", "all"), Step("kill", "all")])


ALL: Final = (
    *(kills, node_loss, workers, availability, partitions, pauses, weather, restarts, clocks, components, mixture),
    *(infrastructure, detours, recovery, backend_failover, backend_drains, mqtt_durable, slow_leader),
)
