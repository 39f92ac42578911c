"""Compare an uplink with Crossbar.io's router link and with a NATS leaf node.

Each site is one server, and their line takes 50 ms each way. A client at the edge publishes to the hub, or calls it.
The figures are the CPU time of all processes of both sites, and the bytes on the line, for each event or call.
"""

from __future__ import annotations

import asyncio
import json
import random
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from typing import Any, Final, NamedTuple

from bench.peers.site_clients import NatsClient, SiteClient, WampClient
from bench.rig import brokers
from bench.rig.command import Report, compared, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.process import Server, cpu_s, start
from bench.rig.routers import Crossbar, Wampha
from bench.scenarios import crossbar_links
from tests.chaos.proxy import Proxy, Weather
from tests.support.nodes import REALM
from tests.support.ports import free_ports
from tests.support.sites import USER_ROLE, SiteLine

DELAY_S: Final = 0.05
BURSTS_PER_S: Final = 50
_LINK_S: Final = 20.0  # for the first message
_WAIT_S: Final = 60.0  # for that, and for the last ones
_STARTS: Final = 3  # on a busy machine, Crossbar.io's link sometimes never logs in
_POLL_S: Final = 0.02
_PROBE_S: Final = 0.5


class NoLink(Exception):
    """The sites have started, but pass no messages."""


class Load(NamedTuple):
    kind: str  # "event" or "call"
    per_s: int
    cpu_goal: float | None = None  # each goal is the highest ratio to Crossbar.io
    bytes_goal: float | None = None


LOADS: Final = (Load("event", 1000, 0.5, 1.0), Load("call", 500, 0.5), Load("event", 50), Load("call", 50))


class Cost(NamedTuple):
    cpu_us: float
    bytes: float


class Pair(NamedTuple):
    """Two servers that have not started, with the line through which the edge dials."""

    hub: Server
    edge: Server
    line: SiteLine
    client: Callable[[], SiteClient]


def _wampha() -> Pair:
    hub = Wampha().node(roles=[USER_ROLE, {**USER_ROLE, "name": "site", "relay": True}])
    hub.settings["listeners"][0]["auth"]["ticket"] = {"principals": {"ship1": {"ticket": "secret", "role": "site"}}}
    edge = Wampha().node(roles=[USER_ROLE])  # it discloses senders, as Crossbar.io's link requires
    line = SiteLine(hub.port)
    login = {"urls": [f"ws://127.0.0.1:{line.port}/ws"], "realm": REALM, "authid": "ship1", "ticket": "secret"}
    edge.settings["uplinks"] = [{**login, "export": {"topics": ["sensor.*"]}, "import": {"procedures": ["office.*"]}}]
    return Pair(hub, edge, line, WampClient)


def _crossbar() -> Pair:
    edge, hub = crossbar_links.nodes(Crossbar())
    file = edge.directory / "config.json"
    configuration = json.loads(file.read_text())
    endpoint = configuration["workers"][0]["realms"][0]["rlinks"][0]["transport"]["endpoint"]
    line = SiteLine(endpoint["port"])
    endpoint["port"] = line.port
    file.write_text(json.dumps(configuration))
    return Pair(hub, edge, line, WampClient)


def _nats() -> Pair:
    (port,) = free_ports(1)
    line = SiteLine(port)
    hub = brokers.Nats().node(leafnodes={"listen": f"127.0.0.1:{port}", "no_advertise": True})
    edge = brokers.Nats().node(leafnodes={"remotes": [{"url": f"nats://127.0.0.1:{line.port}"}]})
    return Pair(hub, edge, line, NatsClient)


PRODUCTS: Final = {"Wampha": _wampha, "Crossbar.io": _crossbar, "NATS": _nats}


def _reading(number: int) -> dict[str, Any]:
    """Return a payload of about 100 bytes in JSON. Its time and its value hardly compress."""
    pressure = round(random.uniform(0, 9), 3)
    return {"n": number, "device": f"pump-{number % 20}", "time": time.time(), "bar": pressure, "state": "running"}


class Traffic:
    """The messages of one kind, from the client that sends them to the one that counts them."""

    def __init__(self, send: Callable[[dict[str, Any]], Awaitable[None]], counter: SiteClient) -> None:
        self._send: Final = send
        self._counter: Final = counter

    async def wait_for_link(self) -> None:
        """Send probes until one crosses. Raises NoLink."""
        before = self._counter.received
        until = time.monotonic() + _LINK_S
        while self._counter.received == before:
            if time.monotonic() > until:
                raise NoLink
            await self._send(_reading(0))
            await asyncio.sleep(_PROBE_S)
        await asyncio.sleep(_PROBE_S)  # for the other probes

    async def run(self, per_s: int, count: int) -> None:
        expected = self._counter.received + count
        began = time.monotonic()
        for number in range(count):
            if number % (per_s // BURSTS_PER_S) == 0:
                await asyncio.sleep(began + number / per_s - time.monotonic())
            await self._send(_reading(number))
        while self._counter.received < expected:
            await asyncio.sleep(_POLL_S)


async def _cost(pair: Pair, traffic: Traffic, load: Load, seconds: float) -> Cost:
    count = max(1, round(load.per_s * seconds))
    async with asyncio.timeout(seconds + _WAIT_S):
        await traffic.wait_for_link()
        pids = [*pair.hub.pids(), *pair.edge.pids()]
        cpu_before_s = cpu_s(pids)
        bytes_before = pair.line.bytes_up + pair.line.bytes_down
        await traffic.run(load.per_s, count)
    used_s = cpu_s(pids) - cpu_before_s
    return Cost(used_s * 1e6 / count, (pair.line.bytes_up + pair.line.bytes_down - bytes_before) / count)


async def _costs(pair: Pair, loads: Sequence[Load], seconds: float) -> list[Cost]:
    at_hub = pair.client()
    at_edge = pair.client()
    await at_hub.open(pair.hub.port, is_at_hub=True)
    await at_edge.open(pair.edge.port, is_at_hub=False)
    readers = [asyncio.create_task(each.read()) for each in (at_hub, at_edge)]
    traffic = {"event": Traffic(at_edge.publish, at_hub), "call": Traffic(at_edge.call, at_edge)}
    try:
        return [await _cost(pair, traffic[load.kind], load, seconds) for load in loads]
    finally:
        for reader in readers:
            reader.cancel()


def _round(product: str, loads: Sequence[Load], seconds: float) -> list[Cost]:
    for _ in range(_STARTS):
        try:
            return _attempt(product, loads, seconds)
        except NoLink:
            print(f"bench: the link of {product} did not start", file=sys.stderr, flush=True)
    raise BenchError(f"The link of {product} has failed at {_STARTS} starts.")


def _attempt(product: str, loads: Sequence[Load], seconds: float) -> list[Cost]:
    pair = PRODUCTS[product]()
    with Proxy() as proxy, ExitStack() as stack:
        proxy.run(pair.line).weather = Weather(delay_s=DELAY_S)
        start(stack, [pair.hub])
        start(stack, [pair.edge])
        try:
            return asyncio.run(_costs(pair, loads, seconds))
        except TimeoutError:
            raise BenchError(f"{product} has lost messages; the edge's log ends:\n{pair.edge.log_tail()}") from None


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="rounds of each product")
    parser.add_argument("--seconds", type=float, default=4.0, help="length of each load")
    options = parser.parse_args(argv)
    report.software.extend((Crossbar().version(), brokers.Nats().version()))
    rounds: dict[str, list[list[Cost]]] = {product: [] for product in PRODUCTS}
    for _ in range(options.rounds):
        for product, found in rounds.items():
            found.append(_round(product, LOADS, options.seconds))
    for place, load in enumerate(LOADS):
        name = f"{load.kind} at {load.per_s:,} a second"
        cpu = {product: [each[place].cpu_us for each in found] for product, found in rounds.items()}
        size = {product: [each[place].bytes for each in found] for product, found in rounds.items()}
        _add_figure(report, f"{name}: CPU, µs", cpu, load.cpu_goal)
        _add_figure(report, f"{name}: bytes on the line", size, load.bytes_goal)
    return 0


def _add_figure(report: Report, name: str, values: dict[str, list[float]], goal: float | None) -> None:
    figure = report.add(name, values["Wampha"], "Crossbar.io", values["Crossbar.io"], goal=goal)
    figure.peers.append(compared("NATS", values["Wampha"], values["NATS"]))


if __name__ == "__main__":
    run_benchmark(run)
