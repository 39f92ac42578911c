"""Measure what it costs that the journal keeps retained testaments.

The first figures are the longest steps of a rewrite, a backup and a start, for devices that each have a retained
"online" and a retained testament. They are measured in this process, and beside those of a store without testaments.

The others compare the nodes' CPU time for a login with the last release that kept no testaments. Such a login connects,
adds a retained testament, and leaves.
"""

import time
from collections.abc import Iterator, Sequence

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, new_directory, running
from bench.rig.routers import Wampha
from tests.support import releases
from tests.support.core import Node
from tests.support.nodes import REALM
from wampha.base.gc_pause import uncollected
from wampha.base.metrics import Counters
from wampha.ledger.disk.backup_file import snapshot_frames
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.journal import Journal
from wampha.ledger.disk.stored_data import persistent_part
from wampha.messages.payload import Payload
from wampha.state.apply_testaments import event_of
from wampha.state.commands import EventToStore, ExtendedReport, Incarnation, StoreBatch, Up
from wampha.state.machine import Machine
from wampha.state.session_table import Terms
from wampha.state.session_updates import DESTROYED, Bequeath, Join, Testament
from wampha.state.tables import Tables

RELEASE = "0.15.0"
STEP_GOAL_MS = 100
LOGIN_GOAL = 1.2
_OWNER = Incarnation("a", 1)
_NO_LIMIT = 1 << 62


def fleet(devices: int, *, has_testaments: bool) -> Tables:
    """Return the tables of a node whose devices are all online."""
    machine = Machine(Counters())
    machine.execute(1, Up(_OWNER, (), "", "", machine.reads))
    for session in range(1, devices + 1):
        topic = f"device.{session}.state"
        testament = Testament(session, topic, Payload.of(["offline"], {}), {"exclude_me": True, "retain": True}, {})
        join = Join(session, REALM, f"device{session}", "device", "ticket", "static")
        facts = (join, Bequeath(session, DESTROYED, testament)) if has_testaments else (join,)
        machine.execute(2 * session, ExtendedReport(_OWNER, session, facts, 0, _NO_LIMIT, _NO_LIMIT))
        online = EventToStore(REALM, event_of(testament, session, Terms()), True, ())
        machine.execute(2 * session + 1, StoreBatch(_OWNER, session, _NO_LIMIT, _NO_LIMIT, (online,)))
        machine.take_changes()
    return machine.tables


def rewrite(tables: Tables) -> Iterator[None]:
    """Rewrite a journal at the highest pace, as after an erasure."""
    journal = Journal(DataDirectory(new_directory()), Machine(Counters()), lambda: 1)
    yield
    journal.restart(tables, None, 1)
    while journal.busy:
        yield
        time.sleep(0.005)
        journal.ticked(0.0)
    yield
    journal.close()


def backup(tables: Tables) -> Iterator[object]:
    yield from snapshot_frames(tables, 1, 1)


def start(node: Node, tables: Tables) -> Iterator[None]:
    """Publish the testaments, as a standalone node or the founder of a cluster does."""
    stored = persistent_part(tables)
    index = 2 * len(tables.session_table) + 1
    while stored.session_table.testators:
        yield
        index += 1
        node.router.publish_left_testaments(stored, index)


def step_times_ms(steps: Iterator[object]) -> list[float]:
    """Return this thread's CPU time for each step."""
    times = []
    began = time.thread_time()
    for _ in steps:
        now = time.thread_time()
        times.append(1000 * (now - began))
        began = now
    return [*times, 1000 * (time.thread_time() - began)]


def measure_steps(devices: int, rounds: int, report: Report) -> None:
    tables = fleet(devices, has_testaments=True)
    without = fleet(devices, has_testaments=False)
    case = f"{devices:,} devices"
    for task in (rewrite, backup):
        ours = []
        theirs = []
        for _ in range(rounds):
            ours.append(max(step_times_ms(task(tables))))
            theirs.append(max(step_times_ms(task(without))))
        name = f"longest step of a {task.__name__}, ms"
        report.add(name, ours, "without testaments", theirs, case=case, goal=STEP_GOAL_MS)
    starts = [step_times_ms(start(Node(), tables)) for _ in range(rounds)]
    report.add("longest step of a start, ms", list(map(max, starts)), case=case, goal=STEP_GOAL_MS)
    report.add("all steps of a start, ms", list(map(sum, starts)), case=case)


def log_in(node: Server, number: int) -> None:
    with node.session("rawsocket") as device:
        device.call("wamp.session.add_testament", [f"device.{number}.state", ["offline"], {}, {"retain": True}])
        device.leave()


def login_ms(set_ups: Sequence[Sequence[Server]], times: int) -> list[float]:
    """Return each set-up's CPU time for one login. They take turns, so that the machine's load affects them alike."""
    before = [sum(node.cpu_s() for node in nodes) for nodes in set_ups]
    for number in range(times):
        for nodes in set_ups:
            log_in(nodes[number % len(nodes)], number)
    after = [sum(node.cpu_s() for node in nodes) for nodes in set_ups]
    return [1000 * (end - begin) / times for begin, end in zip(before, after, strict=True)]


def compare_logins(case: str, set_ups: Sequence[Sequence[Server]], rounds: int, times: int, report: Report) -> None:
    pairs = [login_ms(set_ups, times) for _ in range(rounds)]
    ours, theirs = zip(*pairs, strict=True)
    report.add("CPU time of a login, ms", ours, RELEASE, theirs, case=case)
    report.add("CPU time of a login, ratio", [own / other for own, other in pairs], case=case, goal=LOGIN_GOAL)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--devices", type=int, default=100_000, help="with a testament each")
    parser.add_argument("--logins", type=int, default=300, help="in each round")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args(argv)
    with uncollected():  # a node exempts such tables from the garbage collector
        measure_steps(options.devices, options.rounds, report)
    products = (Wampha(), Wampha(releases.unpacked(releases.COMMITS[RELEASE], new_directory() / "release")))
    set_ups = {"standalone": lambda product: [product.node()], "three voters": Wampha.cluster}
    for case, nodes_of in set_ups.items():
        with running(nodes_of(products[0])) as ours, running(nodes_of(products[1])) as theirs:
            compare_logins(case, (ours, theirs), options.rounds, options.logins, report)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
