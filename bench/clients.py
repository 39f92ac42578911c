"""Compare the memory and CPU time of a client with those of other servers, in one run: `python -m bench.clients`.

Each round starts new servers, which have no free memory to reuse. The clients log in and subscribe to two topics. Then
they are idle, with a ping every ten seconds. At last each publishes an event of 20 kB to itself.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, Final, NamedTuple

from bench import fleet
from bench.errors import BenchError, run_program
from bench.fleet import Client, Dialect, Fleet
from bench.mqtt import row
from bench.process import Launch, RouterProcess
from bench.routers import REPOSITORY, Wampha
from bench.scenarios import references
from tests.support.ports import free_ports

PING_S: Final = 10
WARM_UP: Final = 100  # clients
_QUIET_S: Final = 3  # shows the server's own CPU time, before the first ping
EVENT_BYTES: Final = 20_000
MQTT: Final = fleet.mqtt(PING_S)
FIGURES: Final = (
    *("idle, KiB", "after an event of 20 kB, KiB", "login, µs"),
    *("idle, µs per second", "the same with its share of the server's own timers"),
)

Tls = Mapping[str, str] | None
Server = Callable[[Path, Tls], tuple[Launch, int]]  # returns the clients' port too


def configure(launch: Launch, tls: Tls, **sections: Mapping[str, Any]) -> int:
    """Extend the sections of a node's file. With `tls`, add a listener for it. Return the port of the last listener."""
    file, port = launch.directory / "wampha.yaml", launch.port
    settings = json.loads(file.read_text())
    for name, section in sections.items():
        settings[name] = {**(settings.get(name) or {}), **section}
    if tls:
        (port,) = free_ports(1)
        endpoint = f"tcp:{port}:interface=127.0.0.1"
        settings["listeners"].append({**settings["listeners"][0], "endpoint": endpoint, "tls": tls})
    file.write_text(json.dumps(settings))
    return port


def wampha(router: Wampha) -> Server:
    def prepare(directory: Path, tls: Tls) -> tuple[Launch, int]:
        launch = router.launch(directory)
        return launch, configure(launch, tls, limits={"ping_interval_s": PING_S})

    return prepare


def nats(directory: Path, tls: Tls) -> tuple[Launch, int]:
    launch, file = references.Nats().launch(directory), directory / "nats.conf"
    section = {"tls": {"cert_file": tls["certificate"], "key_file": tls["key"], "timeout": 60}} if tls else {}
    file.write_text(json.dumps({"ping_interval": f"{PING_S}s", **section}, indent=1))
    return replace(launch, command=[*launch.command, "-c", str(file)]), launch.port


def mosquitto(directory: Path, tls: Tls) -> tuple[Launch, int]:
    launch = references.Mosquitto().launch(directory)
    if not tls:
        return launch, launch.port
    (port,) = free_ports(1)
    with (directory / "mosquitto.conf").open("a") as file:  # as root, it would otherwise become a user without the key
        file.write(f"user root\nlistener {port} 127.0.0.1\ncertfile {tls['certificate']}\nkeyfile {tls['key']}\n")
    return launch, port


class Case(NamedTuple):
    name: str
    dialect: Dialect
    tls: bool
    peer: Server
    peer_dialect: Dialect


CASES: Final = (
    Case("WebSocket; NATS", fleet.WEBSOCKET, False, nats, fleet.NATS),
    Case("WebSocket with TLS; NATS", fleet.WEBSOCKET, True, nats, fleet.NATS),
    Case("MQTT; Mosquitto", MQTT, False, mosquitto, MQTT),
    Case("MQTT with TLS; Mosquitto", MQTT, True, mosquitto, MQTT),
)


def measure(server: Server, dialect: Dialect, options: argparse.Namespace, *, tls: bool) -> list[float]:
    """Return the `FIGURES` of one client."""
    count, clients = options.clients, Fleet(keep_alive_s=PING_S, curve=options.curve, retries=False)
    with tempfile.TemporaryDirectory() as directory:
        launch, port = server(Path(directory), fleet.certificate(Path(directory)) if tls else None)
        with RouterProcess(launch, None) as process:
            process.wait_until_ready()

            def connect(numbers: range) -> None:
                clients.add(Client(number, dialect, [port], tls=tls) for number in numbers)
                clients.run(600, lambda: clients.is_settled)

            connect(range(count, count + WARM_UP))
            clients.send_events(list(clients.up.values()), EVENT_BYTES)
            clients.run(1)
            quiet_s = process.cpu_s()
            clients.run(_QUIET_S)
            empty_kib, began_s = process.rss_kib(), process.cpu_s()
            connect(range(count))
            joined_s = process.cpu_s()
            clients.run(options.idle_s / 4)  # some servers send a first ping early
            settled_s = process.cpu_s()
            clients.run(options.idle_s)
            idle_s, idle_kib = process.cpu_s() - settled_s, process.rss_kib()
            clients.send_events([each for each in clients.up.values() if each.number < count], EVENT_BYTES)
            used_kib, kept = process.rss_kib(), len(clients.up)
            clients.close_all()
            if kept != count + WARM_UP:
                raise BenchError(f"{launch.name} has {kept} of {count + WARM_UP} clients:\n{process.log_tail()}")
    memory = [(each - empty_kib) / count for each in (idle_kib, used_kib)]
    idle_us, own_us = idle_s / options.idle_s / kept * 1e6, (began_s - quiet_s) / _QUIET_S / kept * 1e6
    return [*memory, (joined_s - began_s) / count * 1e6, idle_us - own_us, idle_us]


def _parse(argv: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.clients", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--clients", type=int, default=2000, help="default: %(default)s")
    parser.add_argument("--idle-s", type=float, default=PING_S, help="a multiple of ten (default: %(default)s)")
    parser.add_argument("--curve", default="prime256v1", help="of the key exchange (default: %(default)s)")
    parser.add_argument("--cases", nargs="+", default=["*"], metavar="PATTERN", help="such as '*TLS*'")
    parser.add_argument("--other", type=Path, metavar="CHECKOUT", help="add columns for another version")
    return parser.parse_args(argv)


def run(argv: Sequence[str]) -> int:
    """Print the table."""
    options = _parse(argv)
    if not all(references.program(name) for name in ("mosquitto", "nats-server")):
        raise BenchError("A server is missing. On Debian, run: apt-get install mosquitto nats-server")
    routers = [Wampha(Path(sys.executable), each, mqtt=True) for each in (REPOSITORY, options.other) if each]
    print(f"| client; peer | figure | peer |{' wampha | ratio |' * len(routers)}")
    print(f"|---|---|---|{'---|---|' * len(routers)}")
    for case in (case for case in CASES if any(fnmatch(case.name, each) for each in options.cases)):
        servers = [(case.peer, case.peer_dialect), *((wampha(each), case.dialect) for each in routers)]
        rounds = [[measure(*each, options, tls=case.tls) for each in servers] for _ in range(options.rounds)]
        for at, figure in enumerate(FIGURES):
            name = f"{'' if at else case.name} | {figure}"
            print(row(name, [[figures[at] for figures in each] for each in rounds]), flush=True)
    versions = "; ".join(each.version() for each in (*references.REFERENCES, routers[0]))
    print(f"\n{versions}; load average at the end {os.getloadavg()[0]:.1f}.")
    return 0


if __name__ == "__main__":
    run_program(run)
