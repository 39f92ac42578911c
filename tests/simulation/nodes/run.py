"""Run one seed: configure a cluster, apply load and faults, let it recover, and check the result."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tests.checkers.every import check
from tests.checkers.history import OK, Violation
from tests.checkers.kept import check_kept
from tests.simulation import declined
from tests.simulation.bystanders.run import run_bystanders
from tests.simulation.durability.run import run_durability
from tests.simulation.jobs.run import run_jobs
from tests.simulation.lost_disks.run import run_lost_disks
from tests.simulation.minority.run import run_minority
from tests.simulation.nodes.client import Client
from tests.simulation.nodes.editions import PLAIN
from tests.simulation.nodes.faults import EVERYTHING, Faults
from tests.simulation.nodes.load import Load, Watchers
from tests.simulation.nodes.operators import Operators
from tests.simulation.nodes.world import World
from tests.simulation.online.run import run_online
from tests.simulation.outdated.run import run_outdated
from tests.simulation.segments.queries import run_queries
from tests.simulation.segments.run import run_segments
from tests.simulation.sick_links.run import run_sick_links
from tests.support.seed_search import search
from wampha.routing.runtime.work import SLICE_S

CALM_S = 18.0  # longer than founding a cluster twice, and than any checker's recovery time
UNDISTURBED_S = 6.0  # enough if there were no faults
LIVE_S = 5.0  # then every node must serve and acknowledge within this
STOP_S = 20.0
TRACE_LINES = 60


@dataclass(frozen=True)
class Setting:
    """The parameters of a run, apart from its seed."""

    voters: int = 3
    observers: int = 1
    seconds: float = 20.0  # of faults
    rate: float = 40.0  # operations per second
    faults: float = 0.5  # per second, on average; each seed has its own rate
    kinds: tuple[str, ...] = EVERYTHING  # with EVERYTHING, each seed picks its own subset
    keeps: bool = False  # half of all events are retained
    shares: bool = False  # most procedures have several callees
    operated: bool = False  # permissions change, tenants come and go, clients send too fast (`operators.py`)
    sliced: bool = False  # each step of a job uses up a slice
    outdated: bool = False  # the nodes' files differ in the settings for stored data (`simulation/outdated/`)
    jobs: bool = False  # job queues with all kinds of workers (`simulation/jobs/`)
    durability: bool = False  # long faults, and the check of G7 (`simulation/durability/`)
    lost_disks: bool = False  # a minority's disks are lost, and G7 has no exception (`simulation/lost_disks/`)
    minority: bool = False  # a slow or damaged minority, and the check of G1f (`simulation/minority/`)
    sick_links: bool = False  # G1f and the order beside narrow or hanging links (`simulation/sick_links/`)
    bystanders: bool = False  # users and realms that must not get each other's events (`simulation/bystanders/`)
    moves: bool = False  # a fault at one step of a session's planned move (`simulation/moves/`)
    rebalance: bool = False  # a fault during `wampha rebalance` (`simulation/rebalance/`)
    online: bool = False  # devices whose retained states must end up true (`simulation/online/`)
    segments: bool = False  # `lost_disks` with histories on disk (`simulation/segments/`)
    queries: bool = False  # queries of histories on disk, beside a plain list (`simulation/segments/`)
    small: bool | None = None  # use small limits for snapshots and queues; None lets the seed decide

    def command(self, seed: int) -> str:
        """Return the command line that repeats this run."""
        parts = [f"python -m tests.simulation.nodes --seed {seed}"]
        for field in dataclasses.fields(self):
            value = getattr(self, field.name)
            if value != field.default:
                shown = " ".join(dict.fromkeys(value)) if field.name == "kinds" else value
                parts.append(f"--{field.name.replace('_', '-')} {int(value) if isinstance(value, bool) else shown}")
        return " ".join([*parts, declined.option()])


class FoundViolationsError(AssertionError):
    """A run broke a promise. The message has the violations, the command to repeat it, and the trace."""

    def __init__(self, world: World, command: str) -> None:
        super().__init__(_describe(world, sorted(world.violations), command))
        self.world = world


def run(seed: int, setting: Setting | None = None, load: type[Load] = Load) -> World:
    """Run a seed and return its closed world for inspection. Raises `FoundViolationsError`."""
    setting = setting or Setting()
    if (site := _run_special(seed, setting)) is not None:
        _report(site, setting.command(seed))
        return site
    draw = random.Random(f"setting {seed}")  # a string seed does not depend on PYTHONHASHSEED
    small = draw.random() < 0.4 if setting.small is None else setting.small
    options = {"log_entries_max": 60, "batch_bytes_max": 4000} if small else {}
    if small and setting.keeps:
        options = {"log_entries_max": 60, "log_bytes_max": 20_000}  # retained events don't fit into small batches
    with World(seed, setting.voters, setting.observers, **options) as world:
        world.fresh_ids = bool(seed % 2)
        if small:
            world.limits["client_queue_bytes_max"] = 512 * 1024
            world.network.window_bytes = 32 * 1024
        if setting.sliced:
            world.step_s = SLICE_S
        world.operated = setting.operated
        world.network.split = draw.choice([0.0, 0.1, 0.5])
        kinds = setting.kinds
        if kinds == EVERYTHING:  # leaving out some kinds lets the others play out undisturbed
            kinds = tuple(draw.sample(EVERYTHING, draw.randint(2, len(EVERYTHING))))
        chosen = dataclasses.replace(setting, kinds=kinds, faults=setting.faults * draw.choice([0.4, 1.0, 1.6]))
        try:
            _inject_faults_and_recover(world, chosen, load)
            _end(world)
        except Exception as exception:
            if not world.violations:
                world.violated("liveness" if isinstance(exception, AssertionError) else "simulation", str(exception))
            _report(world, setting.command(seed))
            raise
    world.violations += check(world.history)
    if setting.keeps:
        world.violations += check_kept(world.history, world.watch.retained())
    _report(world, setting.command(seed))
    return world


def _run_special(seed: int, setting: Setting) -> World | None:
    """Run the seed if the setting names a simulation with its own clients and checks."""
    if setting.moves or setting.rebalance:
        from tests.simulation.moves.run import run_moves  # only these kinds need the client library
        from tests.simulation.rebalance.run import run_rebalance

        return run_moves(seed) if setting.moves else run_rebalance(seed)
    kinds: dict[str, Callable[[], World]] = {
        "bystanders": lambda: run_bystanders(seed, setting.voters),
        "online": lambda: run_online(seed),
        "sick_links": lambda: run_sick_links(seed),
        "lost_disks": lambda: run_lost_disks(seed),
        "segments": lambda: run_segments(seed),
        "queries": lambda: run_queries(seed),
        "minority": lambda: run_minority(seed),
        "durability": lambda: run_durability(seed),
        "jobs": lambda: run_jobs(seed, setting),
        "outdated": lambda: run_outdated(seed, setting),
    }
    return next((run_kind() for name, run_kind in kinds.items() if getattr(setting, name)), None)


def first_found(setting: Setting, first: int, seeds: Iterable[int]) -> FoundViolationsError | None:
    """Return the error of the first seed that finds a violation, or None. `first` is a seed that found one before."""
    for seed in search(first, seeds):
        try:
            run(seed, setting)
        except FoundViolationsError as found:
            return found
    return None


def _inject_faults_and_recover(world: World, setting: Setting, kind: type[Load]) -> None:
    world.start_all(certified=world.chance.random() < 0.5)
    world.until_serving()
    Watchers(world)
    load = kind(world, clients=2 * len(world.names) + 2, rate=setting.rate, keeps=setting.keeps, shares=setting.shares)
    world.run(2.0)
    operators = Operators(world) if setting.operated else None
    faults = Faults(world, load, kinds=setting.kinds, rate=setting.faults)
    world.run(setting.seconds)
    faults.heal()
    load.ping_stuck()
    if operators:
        operators.rest()
    world.note("calm")
    load.rate /= 4
    world.run(CALM_S if faults.count else UNDISTURBED_S)
    _live(world)
    if operators:
        _agree(world)
    load.stop()
    world.run(1.5)


def _live(world: World) -> None:
    """Check that every node serves, and acknowledges a new client's requests."""
    began = world.timeline.time
    probes = [world.client(f"probe-{name}", node=name, reconnects=False) for name in world.names]
    for client in probes:
        client.connect(client.nodes[0])

    def joined() -> bool:
        return all(client.session for client in probes)

    assert world.run(LIVE_S, joined), _not_live(world, "let nobody in", probes)
    asked = [operation for client in probes for operation in _ask(client)]
    left = LIVE_S - (world.timeline.time - began)
    assert world.run(left, lambda: all(each.outcome == OK for each in asked)), _not_live(world, "did not ack", probes)
    for name in world.names:
        assert world.hosts[name].serves(), _not_live(world, "does not serve", probes)


def _agree(world: World) -> None:
    """Check that nodes detect differing configurations and their end, and that no templated realm is left."""
    world.watch.check_config_check()
    for name in [name for name in world.names if world.editions.get(name, PLAIN) != PLAIN]:
        world.reload(name, PLAIN)
    world.run(3.0)
    world.watch.check_config_check()
    world.watch.check_realms()


def _ask(client: Client) -> list[object]:
    return [
        client.subscribe(f"last.{client.name}"),
        client.register(f"last.{client.name}"),
        client.publish("t.a", acknowledge=True),
    ]


def _not_live(world: World, what: str, probes: list[Client]) -> str:
    silent = [client.node for client in probes if not client.session]
    lines = [str(host.node.ledger.status()) for host in world.hosts.values()]
    return "\n".join([f"{LIVE_S} s after the calm some node {what} (without session: {silent})", *lines])


def _end(world: World) -> None:
    """End all sessions and stop all nodes. Check that nothing is left in the tables or the processes."""
    watchers = [client for client in world.clients.values() if client.name.startswith("watcher")]
    for client in [*(each for each in world.clients.values() if each not in watchers), *watchers]:
        if client is watchers[0]:
            world.run(1.0)
        if client.process.alive:
            client.finish()
    world.run(3.0)
    world.watch.check_equal_tables()
    world.watch.check_empty_tables()
    world.check()
    at_once = world.chance.random() < 0.3
    for host in world.running:
        host.stop()
        if not at_once:
            world.run(world.chance.uniform(0.0, 3.0))
    stopped = world.run(STOP_S, lambda: all(host.gone for host in world.hosts.values()))
    assert stopped, f"did not stop: {[host.name for host in world.hosts.values() if not host.gone]}"


def _report(world: World, command: str) -> None:
    if world.violations:
        raise FoundViolationsError(world, command)


def _describe(world: World, violations: list[Violation], command: str) -> str:
    first = violations[0].time
    lines = [str(violation) for violation in violations[:12]]
    if len(violations) > len(lines):
        lines.append(f"... and {len(violations) - len(lines)} more")
    before = [line for line in world.trace if float(line.split(maxsplit=1)[0]) <= first + 1.0]
    return "\n".join(
        [*lines, "", f"repeat: {command}", "trace up to a second after the first violation:", *before[-TRACE_LINES:]]
    )
