"""Run one seed: random faults, then only the lasting ones, then none, then mixed publishers. The load never pauses."""

from __future__ import annotations

import dataclasses
import itertools
from dataclasses import dataclass
from random import Random

from tests.simulation import declined
from tests.simulation.declined import keeps_default
from tests.simulation.liveness import steady
from tests.simulation.liveness.cluster import Cluster
from tests.simulation.liveness.lasting import MIX, Fault, Lasting, PassingFaults, draw_fault
from tests.simulation.liveness.trial import Clients, Trial, TrialFailedError
from tests.simulation.nodes import faults
from tests.simulation.nodes.run import FoundViolationsError

# Disasters are rare, because a new cluster forgets whatever had gone wrong in the previous one.
_COMMON = (*faults.LINKS, *faults.PROCESSES, *faults.RESTARTS[:-1], "reset_channel", "slow_return", "slow_return")
PASSING = (*_COMMON * 3, *faults.DISASTERS, "restart_in_turn")
RECOVERY_S = 30.0  # a trial that begins this long after the last change must pass
WATCH_S = (*[3.0] * 9, 25.0)  # the length of the trial under lasting faults; a long one sees rare lapses
STEADY_ROUND_TRIPS = (0, 0, 0, 80)  # the length of the steady load at the end
ABSENT_VOTER_S = 60.0  # more, if the voters must found the cluster again without one of them (protocol rules 63, 67)
RETRY_S = 0.5
ENTRY_S = (0.04, 0.25)  # between the writer's log entries; within this range, half of the shortest added round trip


@dataclass(frozen=True)
class Setting:
    """The parameters of a run, apart from its seed. The seed decides those that are None."""

    voters: int | None = None
    observers: int | None = None
    doubled: int | None = None  # nodes with a second worker
    timeout: float | None = None  # cluster.election_timeout_s; a drawn one is raised to fit the distance
    seconds: float = 6.0  # of random faults
    recovery: float = RECOVERY_S
    watch: float | None = None  # see `WATCH_S`
    passing: tuple[str, ...] | None = None  # kinds of random faults
    lasting: tuple[str, ...] | None = None  # one lasting fault of each of these kinds
    durable: int | None = None  # 1: MQTT sessions are durable, and form a group; an odd seed never declines that
    steady: int | None = None  # see `STEADY_ROUND_TRIPS`

    def command(self, seed: int) -> str:
        """Return the command line that repeats this run."""
        parts = [f"python -m tests.simulation.liveness --seed {seed}"]
        for field in dataclasses.fields(self):
            value = getattr(self, field.name)
            if value != field.default:
                parts.append(f"--{field.name} {' '.join(value) if isinstance(value, tuple) else value}")
        return " ".join([*parts, declined.option()])

    def completed(self, draw: Random) -> Setting:
        """Return this setting with a drawn value in place of each None."""
        voters = draw.choice((3, 3, 3, 3, 3, 5))
        drawn = {
            "voters": voters,
            "observers": draw.choice((0, 0, 1, 1, 2) if voters == 3 else (0, 0, 0, 1)),
            "doubled": draw.choice((0, 0, 0, 1, 1, 2) if voters == 3 else (0, 0, 0, 1)),
            "timeout": draw.choice((0.5, 0.5, 1.0, 2.0)),
            "passing": tuple(draw.sample(PASSING, draw.randint(2, 8))),
            "lasting": tuple(draw.choices(MIX, k=draw.choice((1, 2, 2)))),
            "watch": draw.choice(WATCH_S),
            "steady": Random(str(draw.getstate())).choice(STEADY_ROUND_TRIPS),  # it leaves the later draws unchanged
        }
        return dataclasses.replace(self, **{key: each for key, each in drawn.items() if getattr(self, key) is None})


def run(seed: int, setting: Setting | None = None) -> Cluster:
    """Run a seed, and return its closed world for inspection. Raises `FoundViolationsError`."""
    given, draw = setting or Setting(), Random(f"liveness {seed}")
    setting = given.completed(draw)
    needs_disks = any(kind.endswith("disk") for kind in setting.lasting)
    stores = draw.random() < 0.3 or needs_disks or keeps_default("node.data_dir")
    with Cluster(
        seed,
        voters=setting.voters,
        observers=setting.observers,
        doubled=setting.doubled,
        election_timeout_s=setting.timeout,
        stores=stores,
    ) as world:
        if setting.durable is not None:
            world.is_durable = bool(setting.durable)
        elif seed % 2:
            world.is_durable = True
        world.note(f"{setting}, stores={stores}, durable={world.is_durable}")
        try:
            _play(world, setting, draw, adapts=given.timeout is None)
        except AssertionError:
            if not world.violations:
                raise
    if world.violations:
        raise FoundViolationsError(world, given.command(seed))
    return world


def _play(world: Cluster, setting: Setting, draw: Random, *, adapts: bool) -> None:
    core = sorted(draw.sample(world.voters, len(world.voters) // 2 + 1))
    is_certified = draw.random() < 0.5
    planned = [draw_fault(world, draw, kind, core) for kind in setting.lasting]
    delays = [fault.seconds / 2 for fault in planned if fault.kind in ("far", "regions")]
    if delays and adapts:  # as "Distance between nodes" in docs/operate/sizing.md says
        world.election_timeout_s = max(world.election_timeout_s, 16 * max(delays))
        world.limits["order_wait_s"] = 2 * world.election_timeout_s
    frozen = {fault.members[0] for fault in planned if fault.kind == "frozen_copy"}
    if frozen:  # as with the default limits, a frozen client keeps its session for minutes
        world.limits["ping_timeout_s"] = 320.0
    world.start_all(certified=is_certified)
    world.until_serving()
    clients, lasting = Clients(world, core, max(ENTRY_S[0], min([ENTRY_S[1], *delays])), frozen), Lasting(world)
    world.run(1.0)

    passing = PassingFaults(world, None, kinds=setting.passing, rate=draw.choice((0.3, 0.6, 1.0)))  # type: ignore[arg-type]
    early = [fault for fault in planned if fault.kind not in ("down", "hung") and draw.random() < 0.7]
    for fault in early:
        world.timeline.after(draw.uniform(0.0, setting.seconds), lasting.begin, fault)
    world.timeline.after(setting.seconds / 2, _freeze_copies, lasting, clients)
    world.run(setting.seconds)
    passing.finish()
    for fault in planned:
        if fault not in early:
            lasting.begin(fault)
    for mover in itertools.chain(*clients.movers):
        mover.roams = False
    if planned and draw.random() < 0.6:
        _jolt(world, lasting, draw.choice(planned), draw)
    _recover(world, lasting, clients, setting.recovery, setting.watch, moves=True)

    lasting.repair()
    for pair in itertools.combinations(world.names, 2):  # an open link may still have lost its means of repair
        world.network.reset_lane((*pair, "data"))
    _recover(world, lasting, clients, setting.recovery, 1.0, moves=draw.random() < 0.2)
    if setting.steady:
        steady.check(world, setting.steady)


def _freeze_copies(lasting: Lasting, clients: Clients) -> None:
    clients.backends.set_frozen(lasting.hit_by("frozen_copy"))


def _jolt(world: Cluster, lasting: Lasting, fault: Fault, draw: Random) -> None:
    """Pause or restart the leader or a member with this fault. Staying in a cluster is easier than getting back in."""
    lasting.renew()
    world.run(draw.uniform(0.0, 6.0))
    leaders = [host.name for host in world.running if world.watch.leads(host)]
    name = draw.choice([*fault.members, *fault.members, *leaders])
    if not (world.hosts[name].running and lasting.runs(name)):
        return
    if draw.random() < 0.5:
        world.pause(name)
        world.run(draw.uniform(1.0, 4.0) * max(1.0, world.election_timeout_s))
        world.wake(name)
    else:
        world.kill(name, power=draw.random() < 0.5)
        world.run(draw.uniform(0.1, 2.0))
        world.start(name, certified=draw.random() < 0.5)


def _recover(
    world: Cluster, lasting: Lasting, clients: Clients, recovery_s: float, seconds: float, *, moves: bool
) -> None:
    """Repeat the trial until it passes. Record a violation if it still fails after `recovery_s`."""
    began, allowed_s = world.timeline.time, recovery_s
    while True:
        lasting.renew()
        _freeze_copies(lasting, clients)
        world.run(RETRY_S)
        if _waits_for_absent_voter(world, lasting):
            allowed_s = recovery_s + ABSENT_VOTER_S
        waited_s = world.timeline.time - began
        try:
            Trial(world, lasting, clients).run(seconds, moves=moves)
        except TrialFailedError as failed:
            rule, sentence = failed.args
            world.note(f"trial {clients.trials} fails: {sentence}")
            if waited_s >= allowed_s:
                world.violated(rule, f"{sentence} [{'; '.join(map(str, lasting.faults)) or 'all is repaired'}]")
                world.check()
        else:
            world.note(f"trial {clients.trials} passes")
            world.recoveries.append(waited_s)
            return


def _waits_for_absent_voter(world: Cluster, lasting: Lasting) -> bool:
    """Return True if a voter is out of reach, and restarts have left no majority with votes among the others."""
    for name in world.voters:
        group = [world.hosts[each] for each in world.voters if lasting.reaches(name, each)]
        voting = [host for host in group if host.process.alive and not host.node.ledger.recovering]
        if len(group) == len(world.voters) or len(voting) > len(world.voters) // 2:
            return False
    return True
