"""Compare a history on disk with a stream of NATS JetStream in files, on one node and on three.

The stores are generated, and the candidates take turns. The goals apply from 10 million events on.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench.costs.packed import wait_until_idle
from bench.peers.disk_servers import JetStream, Nodes, Product, received_mb, whole_cpu_s
from bench.peers.disk_stores import (
    LARGE_HISTORY,
    PREFIX,
    SMALL_HISTORY,
    Store,
    disk_mb,
    use_journal,
    write_history,
)
from bench.rig import brokers
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.process import Server, new_directory
from tests.support.journals import TOPICS
from tests.support.nodes import error_lines
from wampha.ledger.disk.journal_file import FILE
from wampha.ledger.disk.segment_directory import SEGMENTS

_GOALS_FROM_EVENTS: Final = 10_000_000
_NEWEST: Final = 20
_SLICES: Final = 8  # turns of each candidate in one round of publications


class _Work(NamedTuple):
    """The number of events in each part of a round."""

    catch_up: int
    bursts: int  # fills whole segments, so that each round pays for them
    window: int  # of a burst
    singles: int
    missed: int  # by a restarting voter


_SMALL_EVENTS: Final = _Work(20_000, 8192, 256, 512, 5000)
_LARGE_EVENTS: Final = _Work(1000, 512, 32, 256, 256)
_SHORT_WORK: Final = _Work(100, 64, 8, 8, 8)


class _Start(NamedTuple):
    cpu_s: float  # of the busiest server
    megabytes: float  # of the largest one


class _Time(NamedTuple):
    cpu_s: float  # of all servers
    clock_s: float


def _timed(product: Product, work: Callable[[], object]) -> _Time:
    cpu_s = product.cpu_s()
    began = time.monotonic()
    work()
    return _Time(product.cpu_s() - cpu_s, time.monotonic() - began)


def _take_turns[Result](rounds: int, *candidates: Callable[[], Result]) -> list[list[Result]]:
    """Return the results of each candidate in each round. The order alternates."""
    results: list[list[Result]] = [[] for _ in candidates]
    turns = list(zip(candidates, results, strict=True))
    for _ in range(rounds):
        for candidate, own in turns:
            own.append(candidate())
        turns.reverse()
    return results


def _restart(product: Product) -> _Start:
    """Start all servers again, and measure them once they are idle. NATS stops cleanly, which is its best case."""
    if isinstance(product, JetStream):
        product.stop()
    product.kill()
    product.start()
    wait_until_idle(product.servers[0])
    return _Start(max(map(whole_cpu_s, product.servers)), product.memory_mb())


def _cpu_times(starts: Sequence[_Start]) -> list[float]:
    return [each.cpu_s for each in starts]


class _Comparison:
    """The measurements of one store, on one node or on three."""

    def __init__(
        self, stack: ExitStack, nats: JetStream, data: Path, options: argparse.Namespace, report: Report
    ) -> None:
        self._store: Final = Store(options.events, options.payload)
        self._rounds: Final[int] = options.rounds
        self._work: Final = _work_of(options)
        self._report: Final = report
        self._new_nodes: Final = partial(Nodes, stack, len(nats.servers), self._store)
        self._data: Final = data
        self._nats: Final = nats
        self._large: Final = self._new_nodes(LARGE_HISTORY, data)
        self._small: Final = self._new_nodes(SMALL_HISTORY, None)
        self._peak_mb = 0.0

    def measure_one_node(self) -> None:
        self._starts()
        self._worst_start()
        space = [disk_mb(self._large.servers[0].directory / "data")]
        self._add("disk space, MB", space, "NATS", [disk_mb(self._nats.servers[0].directory / "jetstream")], goal=0.5)
        self._reads()
        self._publications()
        self._backup()
        self._erasure()
        self._finish()

    def measure_three_nodes(self) -> None:
        self._starts()
        self._large.put_leader_last()
        self._small.put_leader_last()
        self._reads()
        self._publications()
        self._small.kill()
        self._nats.kill()
        if self._store.events >= _GOALS_FROM_EVENTS:  # a voter writes it as a standalone node does
            self._backup()
        self._returns()
        self._empty_disk()
        self._finish()

    def _add(
        self, name: str, ours: Sequence[float], peer: str = "", theirs: Sequence[float] = (), goal: float | None = None
    ) -> None:
        if self._store.events < _GOALS_FROM_EVENTS:
            goal = None
        nodes = "one node" if len(self._large.servers) == 1 else "three voters"
        self._report.add(f"{nodes}: {name}", ours, peer, theirs, case=str(self._store), goal=goal)

    def _note_peak(self) -> None:
        self._peak_mb = max(self._peak_mb, self._large.memory_mb("VmHWM"))

    def _note_errors(self, node: Server) -> None:
        if errors := error_lines(node.log()):
            print(*errors, sep="\n", file=sys.stderr)
            self._report.conditions.append(f"node {node.name} logged errors")

    def _finish(self) -> None:
        self._note_peak()
        self._add("highest memory in all steps, MB", [self._peak_mb], goal=150)
        for node in self._large.servers:
            self._note_errors(node)
        self._large.kill()
        self._small.kill()
        self._nats.stop()

    # ---- starts

    def _starts(self) -> None:
        def restart(nodes: Nodes) -> _Start:
            start = _restart(nodes)
            self._peak_mb = max(self._peak_mb, nodes.memory_mb("VmHWM"))
            return start

        if len(self._large.servers) == 1:
            _restart(self._small)  # it compiles the bytecode
        candidates = (partial(restart, self._large), partial(restart, self._small), partial(_restart, self._nats))
        rounds = self._rounds if len(self._large.servers) == 1 else min(3, self._rounds)
        large, empty, nats = _take_turns(rounds, *candidates)
        self._nats.check_count()
        self._add("start: CPU, s", _cpu_times(large), "empty", _cpu_times(empty), goal=1.2)
        self._add("start, beside NATS: CPU, s", _cpu_times(large), "NATS", _cpu_times(nats))
        sizes = [each.megabytes for each in large]
        self._add("memory after the start, MB", sizes, "NATS", [each.megabytes for each in nats])

    def _worst_start(self) -> None:
        """Start from a journal that is nearly due for a rewrite."""
        used = self._new_nodes(LARGE_HISTORY, self._data)
        data = used.servers[0].directory / "data"
        publications = use_journal(data, self._store)
        journal = (data / FILE).read_bytes()
        _restart(used)  # it writes the segments that a running node would have

        def restart_used() -> _Start:
            used.kill()
            (data / FILE).write_bytes(journal)
            start = _restart(used)
            self._peak_mb = max(self._peak_mb, used.memory_mb("VmHWM"))
            return start

        worst, empty = _take_turns(self._rounds, restart_used, partial(_restart, self._small))
        self._note_errors(used.servers[0])
        used.kill()
        shutil.rmtree(data)
        self._add("worst start: CPU, s", _cpu_times(worst), "empty", _cpu_times(empty), goal=2.5)
        self._add("worst start: replayed publications", [publications])

    def _returns(self) -> None:
        """Kill a follower, let it miss some events, and start it again."""
        nodes = self._large
        cpu_s = []
        copied_mb = []
        for _ in range(min(3, self._rounds)):
            self._note_peak()
            nodes.put_leader_last()
            follower = nodes.servers[1]
            follower.kill()
            client = nodes.connect()
            with client.socket:
                nodes.publish(client, self._work.missed, self._work.window)
            nodes.start()
            wait_until_idle(follower)
            cpu_s.append(whole_cpu_s(follower))
            copied_mb.append(received_mb(follower))
        self._add("a voter restarts: CPU, s", cpu_s)
        self._add("a voter restarts: it copies, MB", copied_mb, goal=5)

    def _empty_disk(self) -> None:
        self._note_peak()
        nodes = self._large
        nodes.put_leader_last()
        other, follower, leader = nodes.servers
        follower.kill()
        shutil.rmtree(follower.directory / "data")
        nodes.drop_page_cache()
        senders_s = whole_cpu_s(other) + whole_cpu_s(leader)
        began = time.monotonic()
        nodes.start()
        self._add("a voter with an empty disk: clock, s", [time.monotonic() - began])
        self._add("a voter with an empty disk: CPU of all, s", [nodes.cpu_s() - senders_s])
        self._add("a voter with an empty disk: it copies, MB", [received_mb(follower)])
        generated = {path.name for path in (self._data / SEGMENTS).iterdir()}
        if not generated <= {path.name for path in (follower.directory / "data" / SEGMENTS).iterdir()}:
            self._report.fault("a ready voter lacks segments")

    # ---- reads

    def _reads(self) -> None:
        ours, theirs = _take_turns(self._rounds, *(self._catching_up(each) for each in (self._large, self._nats)))
        for name, field in (("CPU", "cpu_s"), ("clock", "clock_s")):
            times = ([10**6 * getattr(each, field) for each in side] for side in (ours, theirs))
            self._add(f"catch-up, per event: {name}, µs", next(times), "NATS", next(times))
        nats_mb = self._nats.memory_mb()
        if len(self._large.servers) == 1:  # a voter reads its own files in the same way
            expected = min(_NEWEST, self._store.events // TOPICS // 4)
            self._searches(f"newest {_NEWEST} of a topic", "t", range(expected, _NEWEST + 1))
            self._searches("a topic without events", "none", range(1))
        self._add("memory after the reads, MB", [self._large.memory_mb()], "NATS", [nats_mb])

    def _catching_up(self, product: Product) -> Callable[[], _Time]:
        """Return a function that times a catch-up, per event. Each one reads other events, which no server caches."""
        offsets = iter(range(0, self._store.events // 2, self._store.events // 2 // self._rounds))

        def catch_up() -> _Time:
            counts = []
            product.drop_page_cache()
            spent = _timed(product, lambda: counts.append(product.catch_up(next(offsets), self._work.catch_up)))
            return _Time(spent.cpu_s / counts[0], spent.clock_s / counts[0])

        return catch_up

    def _searches(self, name: str, stem: str, expected: range) -> None:
        def search(number: int) -> None:
            found = len(self._large.newest(f"{PREFIX}{stem}{number}", _NEWEST))
            if found not in expected:
                self._report.fault(f"{name}: the result has {found} events")

        cold = []
        cached = []
        for number in range(self._rounds):
            self._large.drop_page_cache()
            cold.append(_timed(self._large, partial(search, number)))
            cached.append(_timed(self._large, partial(search, number)))
        self._add(f"{name}: CPU, ms", [1000 * each.cpu_s for each in cold])
        self._add(f"{name}: clock, ms", [1000 * each.clock_s for each in cold])
        self._add(f"{name}, from the page cache: CPU, ms", [1000 * each.cpu_s for each in cached])

    # ---- writes

    def _publications(self) -> None:
        work = self._work
        self._publishing_round(work.bursts, work.window)  # it fills the small history
        for name, events, window in (("in bursts", work.bursts, work.window), ("singly", work.singles, 1)):
            rounds = [self._publishing_round(events, window) for _ in range(self._rounds)]
            large, small, nats = zip(*rounds, strict=True)
            self._add(f"publishing {name}: CPU, µs", large, "small history", small, goal=1.1)
            self._add(f"publishing {name}, beside NATS: CPU, µs", large, "NATS", nats)

    def _publishing_round(self, events: int, window: int) -> list[float]:
        """Return each candidate's µs per event. Work that follows the acknowledgements counts too."""
        products = (self._large, self._small, self._nats)
        with ExitStack() as stack:
            turns = []
            for product in products:
                client = product.connect()
                stack.enter_context(client.socket)
                turns.append(partial(product.publish, client, events // _SLICES, window))
            before = [product.cpu_s() for product in products]
            _take_turns(_SLICES, *turns)
            time.sleep(0.3)  # the last segment is written
            return [(product.cpu_s() - cpu_s) / events * 10**6 for product, cpu_s in zip(products, before, strict=True)]

    def _backup(self) -> None:
        nodes = self._large
        file = new_directory() / "backup"
        self._note_peak()
        for node in nodes.servers:
            Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # resets the peak
        nodes.drop_page_cache()
        spent = _timed(nodes, partial(nodes.back_up, file))
        self._add("backup: CPU, s", [spent.cpu_s])
        self._add("backup: highest memory, MB", [nodes.memory_mb("VmHWM")], goal=150)
        if file.stat().st_size < disk_mb(self._data) * 10**6 / 2:
            self._report.fault("the backup is too small to have all events")
        file.unlink()

    def _erasure(self) -> None:
        nodes = self._large
        topic = f"{PREFIX}t0"
        nodes.drop_page_cache()
        spent = _timed(nodes, partial(nodes.erase, topic))
        self._add("erasing a topic: CPU, s", [spent.cpu_s])
        self._add("erasing a topic: clock, s", [spent.clock_s])
        if nodes.newest(topic, 1):
            self._report.fault("an erased topic still has events")


def _work_of(options: argparse.Namespace) -> _Work:
    if options.short:
        return _SHORT_WORK
    return _SMALL_EVENTS if options.payload < 1000 else _LARGE_EVENTS


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--events", type=int, default=1_000_000, help="the size of the store, at least two segments")
    parser.add_argument("--payload", type=int, default=100, help="the bytes per event; an even number")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each start, read and load")
    parser.add_argument("--standalone", action="store_true", help="leave out the three voters")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    store = Store(options.events, options.payload)
    report.software.append(brokers.Nats().version())
    with ExitStack() as stack:
        write_history(data := new_directory() / "data", store)
        one_server = JetStream(stack, 1, store)
        one_server.fill()
        _Comparison(stack, one_server, data, options, report).measure_one_node()
        if not options.standalone:
            three_servers = JetStream(stack, 3, store)
            three_servers.take_stream(one_server)
            _Comparison(stack, three_servers, data, options, report).measure_three_nodes()
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(run)
