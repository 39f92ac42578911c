"""Measure what a node keeps of the tenants that have come and gone.

Each tenant gets a realm from a template, stores an event with `age_s`, retains and clears another one, and runs a job.
The job's key expires, as a client package's does.
The node runs in this process, on a clock that skips the waits: 250 tenants come in each hour.
"""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import count, islice
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from bench.costs.operations import HELLO, TEXT, Client, start_nodes
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.routers import Wampha
from bench.rig.stepped_disks import SteppedDisks
from tests.support.transports import websocket_request
from wampha.routing.storage.event_keys import KEY_LIFETIME_S
from wampha.state import snapshot

FEW: Final = 500
MANY: Final = 50_000
PER_HOUR: Final = 250
AT_ONCE: Final = 50
ROUNDS: Final = 5
IDLE_S: Final = 60
STEP_S: Final = 0.01
STEPS_MAX: Final = 10_000  # to wait for an answer
FLOOD: Final = 1_000_000  # names
FLOOD_ROUNDS: Final = 20
OTHERS: Final = 10  # tenants beside the flood
BURST: Final = 500  # events at once; each of the other tenants has as many topics
ACKNOWLEDGE: Final = {"acknowledge": True}


class Site:
    """A standalone node with a template, whose time passes only in `run`."""

    def __init__(self, *, ordered: bool) -> None:
        history = {"uri": "log.*", "age_s": 60, "ordered": ordered}
        server = Wampha().node(history=[history], queues=[{"name": "mail", "uri": "mail.new", "call": "mail.send"}])
        server.settings["realm_templates"] = [{**server.settings["realms"][0], "name": "tenant.*"}]
        self.case: Final = "ordered histories" if ordered else "plain histories"
        self._now = time.time()
        self._port: Final = server.port
        self._numbers: Final = count(10**6)  # all names have one length
        patch("time.time_ns", lambda: int(self._now * 1e9)).start()
        self._disks: Final = SteppedDisks()
        self._reactor, (self._node,) = start_nodes([server], lambda: self._now, self._disks)
        self.run(1)

    def run(self, seconds: float) -> None:
        """Let the time pass, from one timer to the next."""
        end = self._now + seconds
        while self._now < end:
            self._reactor.doIteration(0)
            self._disks.finish_queued(self._now)
            self._now = min(end, self._now + max(self._reactor.timeout(), 1e-5))
            self._reactor.runUntilCurrent()

    def skip_an_hour(self) -> None:
        self.run(1)
        self._now += KEY_LIFETIME_S
        self.run(5)

    def expect(self, client: Client, pattern: bytes) -> re.Match[bytes]:
        received = b""
        for _ in range(STEPS_MAX):
            received += client.received()
            if b".error." in received:
                break
            if found := re.search(pattern, received):
                return found
            self.run(STEP_S)
        raise BenchError(f"A client waited for {pattern!r}, but got {received[-500:]!r}.")

    def join(self, tenants: int) -> list[Client]:
        clients = [Client(self._port) for _ in range(tenants)]
        for client in clients:
            client.socket.sendall(websocket_request())
        for client in clients:
            self.expect(client, b"\r\n\r\n")
            client.say([1, f"tenant.t{next(self._numbers)}", HELLO[2]])
        for client in clients:
            self.expect(client, rb"\[2,")
        return clients

    def snapshot_bytes(self) -> int:
        return sum(map(len, snapshot.encode(self._node.ledger.tables)))

    def idle_cpu_ms(self) -> float:
        """Return the CPU time of an idle second."""
        before = time.thread_time()
        self.run(IDLE_S)
        return 1000 * (time.thread_time() - before) / IDLE_S

    def event_cpu_us(self, client: Client, topics: Iterable[str]) -> float:
        """Publish `BURST` events, and return the CPU time for each."""
        client.say(*([16, 1, {}, topic, TEXT] for topic in islice(topics, BURST)), [16, 2, ACKNOWLEDGE, "end"])
        before = time.thread_time()
        self.expect(client, rb"\[17,2,")
        return 1e6 * (time.thread_time() - before) / BURST


def visit(site: Site, job_options: dict[str, Any]) -> None:
    """Let `AT_ONCE` tenants come and go."""
    clients = site.join(AT_ONCE)
    for client in clients:
        client.say(
            [64, 1, {}, "mail.send"],
            [16, 2, ACKNOWLEDGE, "log.visit", TEXT],
            [16, 3, {"retain": True, **ACKNOWLEDGE}, "state", TEXT],
            [16, 4, {"transaction_hash": secrets.token_hex(16), **job_options, **ACKNOWLEDGE}, "mail.new", TEXT],
        )
    for client in clients:
        invocation = int(site.expect(client, rb"\[68,(\d+),")[1])
        client.say([70, invocation, {}], [16, 5, {"retain": True, "_clear": True, **ACKNOWLEDGE}, "state"])
    for client in clients:
        site.expect(client, rb"\[17,5,")
        client.socket.close()


def come_and_go(site: Site, tenants: int, job_options: dict[str, Any]) -> None:
    for _ in range(tenants // PER_HOUR):
        for _ in range(PER_HOUR // AT_ONCE):
            visit(site, job_options)
        site.skip_an_hour()
    site.skip_an_hour()
    site.run(IDLE_S)


def resident_mb() -> float:
    return int(re.findall(r"VmRSS:\s*(\d+)", Path("/proc/self/status").read_text())[0]) * 1024 / 1e6


def measure_past(site: Site, tenants: int, job_options: dict[str, Any], report: Report) -> None:
    come_and_go(site, FEW, job_options)
    first_idle_ms = [site.idle_cpu_ms() for _ in range(ROUNDS)]
    first_bytes = site.snapshot_bytes()
    first_mb = resident_mb()
    come_and_go(site, tenants - FEW, job_options)
    peer = f"after {FEW} tenants"
    add = partial(report.add, case=site.case)
    add("growth of memory, MB", [resident_mb() - first_mb], goal=30)
    add("CPU time of an idle second, ms", [site.idle_cpu_ms() for _ in range(ROUNDS)], peer, first_idle_ms)
    add("snapshot, bytes", [site.snapshot_bytes()], peer, [first_bytes])


def measure_flood(site: Site, names: int, report: Report) -> None:
    """Compare the other tenants' first events after each part of a flood with their next ones."""
    flooder, *others = site.join(1 + OTHERS)
    for client in (flooder, *others):
        client.say([32, 1, {"match": "prefix"}, "order."])
        site.expect(client, rb"\[33,")

    def others_cpu_us() -> float:
        times = [site.event_cpu_us(client, map(f"order.{at}.{{}}".format, count())) for at, client in enumerate(others)]
        return sum(times) / OTHERS

    flood = map("order.{:032}.status".format, count())
    disturbed = []
    usual = []
    others_cpu_us()
    for _ in range(FLOOD_ROUNDS):
        for _ in range(names // FLOOD_ROUNDS // BURST):
            site.event_cpu_us(flooder, flood)
        disturbed.append(others_cpu_us())
        usual.append(others_cpu_us())
    report.add("CPU time of another tenant's event, us", disturbed, "without the flood", usual)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--short", action="store_true", help=SHORT)
    parser.add_argument("--tenants", type=int, default=MANY, help="that come and go")
    parser.add_argument("--ordered", action="store_true", help="use an ordered history")
    parser.add_argument("--own-keys", action="store_true", help="keep all keys, as for a program's own ones")
    parser.add_argument("--flood", action="store_true", help="instead, let one tenant use a million topic names")
    options = parser.parse_args(argv)
    site = Site(ordered=options.ordered)
    if options.flood:
        measure_flood(site, FLOOD_ROUNDS * BURST if options.short else FLOOD, report)
    else:
        tenants = FEW + PER_HOUR if options.short else options.tenants
        measure_past(site, tenants, {"x_key_expires": not options.own_keys}, report)
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(run)
