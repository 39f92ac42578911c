"""The cases `--stored` and `--stored-speed` of `pair.py`: stored events on three nodes, and a voter's restart."""

import os
import shutil
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event
from typing import Any, Final

from bench.peers.nats import FIGURES, HISTORY, wampha_group
from bench.peers.stored_load import STORED, STORED_MAX, WAIT_S, Figures, Group, Load, WampClient
from bench.rig.command import Report
from bench.rig.errors import BenchError
from bench.rig.process import READY_TIMEOUT_S, Server, new_directory, start
from bench.rig.routers import REPOSITORY, Wampha, leader_last
from tests.chaos.proxy import Proxy, Weather
from tests.support.journals import write_histories
from tests.support.nodes import REALM, eventually
from tests.support.wampclient import PUBLISH, Session
from tests.support.web import ask

_ROUND_TRIP_S: Final = 0.1
_HISTORIES: Final = [{"uri": "history", "limit": 1000}, {"uri": "ordered", "limit": 1000, "ordered": True}]
_MIXED_ROUNDS_PER_S: Final = 25
_LAST_WAITS: Final = 3  # of the unrelated client, for the figure
_IN_FLIGHT: Final = 1000  # events that the single publisher sends ahead
_KILOBYTE: Final = "x" * 1000
_MEGABYTES_PER_MILLION: Final = 411  # of events with 100 bytes, as `bytes_max` counts
_LOADS_OF_A_SECOND: Final = (Load("1,000 a second", STORED, 1000, 1000), Load("burst", STORED, 20_000, None))


def _cluster(checkout: Path | None, **realm: Any) -> list[Server]:
    """Return three voters of `checkout` or of this version, with the settings for distant nodes."""
    router = Wampha(checkout or REPOSITORY, monitored=True, in_memory=True)
    return [
        node.configure(cluster={"election_timeout_s": 2}, limits={"order_wait_s": 4})
        for node in router.cluster(**realm)
    ]


@contextmanager
def _distant_cluster(checkout: Path | None) -> Iterator[list[Server]]:
    """Run three voters whose links pass a delaying proxy. Yield the followers first."""
    nodes = _cluster(checkout, history=_HISTORIES)
    with Proxy() as proxy, ExitStack() as stack:
        voters = []
        for node in nodes:
            cluster = node.settings["cluster"]
            line = proxy.before(int(cluster["listen"].split(":")[1]), Weather(delay_s=_ROUND_TRIP_S / 2))
            cluster["advertise"] = f"127.0.0.1:{line.port}"
            voters.append({"name": node.name, "address": cluster["advertise"]})
        for node in nodes:
            node.configure(cluster={"voters": voters})
        yield leader_last(start(stack, nodes))


# ---- nodes without a distance


def take_turns(groups: Sequence[Group], load: Load, rounds: int) -> list[list[Figures]]:
    """Return the figures of each group in each round. The order alternates."""
    figures: list[list[Figures]] = [[] for _ in groups]
    turns = list(zip(groups, figures, strict=True))
    for _ in range(rounds):
        for group, measured in turns:
            measured.append(group.measure(load))
        turns.reverse()
    return figures


def compare_speed(checkouts: Sequence[Path], rounds: int, seconds: float, report: Report) -> None:
    """Measure the stored events of `bench.peers.nats` in this version and in each checkout, with full histories."""
    versions = [Wampha(checkout, monitored=True, log="text") for checkout in (REPOSITORY, *checkouts)]
    with ExitStack() as stack:
        groups = [wampha_group(stack, each.cluster(history=[HISTORY]), jobs=False) for each in versions]
        for group in groups:
            group.measure(Load("filling", STORED, STORED_MAX, None))
        for load in _LOADS_OF_A_SECOND:
            sized = load._replace(events=max(1, int(load.events * seconds)))
            sides = take_turns(groups, sized, rounds)
            for field, label in FIGURES.items():
                ours, *others = ([getattr(each, field) for each in side] for side in sides)
                for checkout, theirs in zip(checkouts, others, strict=True):
                    peer = checkout.resolve().name
                    report.add(f"{load.name}: {label}", ours, peer, theirs, case=f"beside {peer}")


# ---- mixed publishers


def _alternate(backends: Sequence[Session], done: Event) -> None:
    """Let each backend publish a stored event and then a plain one, at a steady rate."""
    due = time.monotonic()
    while not done.wait(max(0.0, due - time.monotonic())):
        due += 1 / _MIXED_ROUNDS_PER_S
        for backend in backends:
            backend.pipeline([PUBLISH, {}, "history", ["hello"]], [PUBLISH, {}, "notice", []])


def _unrelated_round_trips(checkout: Path | None, seconds: float) -> float:
    """Return the median of the last waits for PUBLISHED, after mixed publishers have run for this long."""
    with _distant_cluster(checkout) as nodes, ExitStack() as stack:
        for node in nodes:
            stack.enter_context(node.session("rawsocket")).subscribe("notice")
        backends = [stack.enter_context(node.session("rawsocket")) for node in nodes]
        bystander = stack.enter_context(nodes[0].session("rawsocket"))
        done = Event()
        load = stack.enter_context(ThreadPoolExecutor(1)).submit(_alternate, backends, done)
        stack.callback(done.set)
        waits_s = []
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            request = bystander.start(PUBLISH, {"acknowledge": True, "retain": True}, "unrelated", [1])
            bystander.answer(request, WAIT_S)
            waits_s.append(time.monotonic() - began)
        done.set()
        load.result()
    return statistics.median(waits_s[-_LAST_WAITS:]) / _ROUND_TRIP_S


def compare_mixed(checkout: Path, pairs: int, seconds: float, report: Report) -> None:
    """Measure an unrelated retained event beside a mixed publisher on each node. Each pair starts new clusters."""
    ours = []
    theirs = []
    for _ in range(pairs):
        ours.append(_unrelated_round_trips(None, seconds))
        theirs.append(_unrelated_round_trips(checkout, seconds))
    name = f"an unrelated stored event after {seconds:g} s of mixed publishers, round trips"
    report.add(name, ours, goal=6)
    report.add(f"{name}, compared", ours, checkout.resolve().name, theirs)


# ---- one publisher


def _events_per_round_trip(node: Server, topic: str, seconds: float) -> float:
    """Publish as fast as the node accepts events. Count the acknowledgements of the last two thirds of the time."""
    client = WampClient(node)
    message = [PUBLISH, {"acknowledge": True}, topic, [_KILOBYTE]]
    times: list[float] = []
    with client.socket:
        end = time.monotonic() + seconds
        sent = 0
        while len(times) < sent or time.monotonic() < end:
            if time.monotonic() < end:
                sent += len(client.session.pipeline(*[message] * (len(times) + _IN_FLIGHT - sent)))
            client.fill()
            for answer in iter(client.take, None):
                if not client.is_acknowledgement(answer):
                    raise BenchError(f"The node refused an event: {answer}")
                times.append(time.monotonic())
    counted_s = seconds * 2 / 3
    return sum(end - counted_s < each <= end for each in times) / counted_s * _ROUND_TRIP_S


def compare_window(checkout: Path, pairs: int, seconds: float, report: Report) -> None:
    """Measure how many events of 1 kB one publisher at a follower stores in a round trip."""
    with _distant_cluster(None) as our_nodes, _distant_cluster(checkout) as their_nodes:
        for topic, goal in (("history", 140), ("ordered", 80)):
            ours = []
            theirs = []
            for _ in range(pairs):
                ours.append(_events_per_round_trip(our_nodes[0], topic, seconds))
                theirs.append(_events_per_round_trip(their_nodes[0], topic, seconds))
            name = "one publisher's events of 1 kB in a round trip"
            report.add(name, ours, case=topic, goal=goal, least=True)
            report.add(f"{name}, compared", ours, checkout.resolve().name, theirs, case=topic)


# ---- restarts


def _is_ready(node: Server) -> bool:
    port = int(node.settings["monitoring"]["endpoint"].split(":")[1])
    return ask(port, "/readyz").status == 200


def _wait_until_ready(node: Server) -> None:
    node.wait_until_serving()
    eventually(lambda: _is_ready(node), READY_TIMEOUT_S, "readiness", node.log, poll_s=0.2)


def _start_with_data(stack: ExitStack, checkout: Path | None, data: Path, histories: list[dict[str, Any]]) -> Server:
    """Start three voters, each with a copy of this data. Return a follower."""
    nodes = _cluster(checkout, history=histories)
    for node in nodes:
        node.configure(node={"data_dir": str(shutil.copytree(data, node.directory / "data"))})
    for node in start(stack, nodes):
        _wait_until_ready(node)
    return leader_last(nodes)[0]


def _restart_cpu_s(node: Server) -> float:
    """Restart a voter. Return its CPU time until it is ready."""
    node.stop()
    node.launch()
    _wait_until_ready(node)
    return whole_cpu_s(node)


def whole_cpu_s(node: Server) -> float:
    """Return a node's CPU time, including that of threads that have ended."""
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")


def compare_restarts(checkout: Path, pairs: int, scale: float, report: Report, goal: float = 0.7) -> None:
    """Measure a follower's restart with `scale` million events of 100 bytes. The versions take turns."""
    data = new_directory() / "data"
    histories = write_histories(data, REALM, max(1, round(_MEGABYTES_PER_MILLION * scale)), 100)
    events = sum(each["limit"] for each in histories)
    ours = []
    theirs = []
    with ExitStack() as stack:
        our_follower = _start_with_data(stack, None, data, histories)
        their_follower = _start_with_data(stack, checkout, data, histories)
        for _ in range(pairs):
            ours.append(_restart_cpu_s(our_follower))
            theirs.append(_restart_cpu_s(their_follower))
    report.add(f"a voter restarts with {events:,} events: CPU, s", ours, checkout.resolve().name, theirs, goal=goal)


CASES: Final[dict[str, Callable[[Path, int, float, Report], None]]] = {
    "mixed": compare_mixed,
    "window": compare_window,
    "restart": compare_restarts,
}
