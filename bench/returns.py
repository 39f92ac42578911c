"""Measure how fast clients recover when all reconnect at once: `python -m bench.returns`.

The clients spread evenly over three nodes, and each subscribes to its own topics. The load generator shares the CPUs
with the nodes.

With `--storm`, the clients need more logins than can be checked in time, and retry 1 to 3 s after a refusal. They must
get in at 80 % of the rate that 12 clients at a time reach before and afterwards, and no connected client may be lost.
Otherwise the exit status is 1.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from bench import fleet, load
from bench.clients import configure
from bench.errors import BenchError, run_program
from bench.process import RouterProcess
from bench.routers import ONE_FOR_ALL, REALM, Launch, Wampha
from wampha.auth.ticket import hashed

NODES = 3
STORMS = {"authenticator": 5000, "hash": 2000}  # clients
CHECK_S = 0.05
GOAL = 0.8
CALM_CLIENTS, CALM_AT_ONCE = 150, 12
TICKET = "secret"


def returned_s(program: Path, nodes: Sequence[RouterProcess], sessions: int, subscriptions: int) -> float:
    """Return the seconds until every session has received its last SUBSCRIBED."""
    each = sessions // len(nodes)
    options = {"sessions": each, "handshakes": min(each, 1000), "warm-sessions": 1, "subscriptions": subscriptions}

    def drive(node: RouterProcess) -> load.Reading:
        return load.run(
            program, mode="join", transport="ws/json", port=node.port, pids=[node.pid], cpu=None, options=options
        )

    with ThreadPoolExecutor(len(nodes)) as threads:
        readings = list(threads.map(drive, nodes))
    for reading in readings:
        if reading.faults():
            raise BenchError(reading.faults())
    return max(reading.seconds for reading in readings)


def authenticator(*_: object) -> Callable[..., str]:
    """Return the procedure of a hosted authenticator that blocks for each check."""

    def authenticate(*_: object) -> str:
        time.sleep(CHECK_S)
        return "anonymous"

    return authenticate


def prepare_storm(launches: Sequence[Launch], kind: str, users: int) -> list[int]:
    """Give the nodes one authenticator for all, or password hashes and TLS. Return the clients' ports."""
    principal = {"ticket_hash": hashed(TICKET, b"s" * 16), "role": "anonymous"}
    for launch in launches:
        file = launch.directory / "wampha.yaml"
        settings = json.loads(file.read_text())
        auth = settings["listeners"][0]["auth"]
        if kind == "hash":
            auth["ticket"] = {"principals": {f"user{number}": principal for number in range(users)}}
        else:
            auth["ticket"] = {"type": "dynamic", "authenticator": "auth.login"}
            settings["realms"][0]["roles"].append({"name": "login", "permissions": list(ONE_FOR_ALL)})
            component = {"name": "login", "create": "bench.returns.authenticator", "procedure": "auth.login"}
            settings["components"] = [{**component, "realm": REALM, "role": "login"}] if launch is launches[0] else []
        file.write_text(json.dumps(settings))
    tls = fleet.certificate(launches[0].directory) if kind == "hash" else None
    return [configure(launch, tls, cluster={"election_timeout_s": 2}) for launch in launches]


def storm(ports: Sequence[int], kind: str, total: int) -> bool:
    """Let the clients log in at once, and print their rate. Return True if the goal is met."""
    clients, dialect = fleet.Fleet(keep_alive_s=0), fleet.with_ticket(TICKET)
    clients.retry_spread_s = 2
    orders = [[*ports[first:], *ports[:first]] for first in range(len(ports))]

    def rate(count: int, at_once: int, patience_s: float = 60) -> float:
        clients.logins_max, began = at_once, time.monotonic()
        clients.add(fleet.Client(n % total, dialect, orders[n % NODES], tls=kind == "hash") for n in range(count))
        clients.run(patience_s, lambda: clients.is_settled)
        return count / (time.monotonic() - began)

    rate(NODES, 1)  # the authenticator may still be starting
    before = rate(CALM_CLIENTS, CALM_AT_ONCE)
    clients.run(35)  # the nodes forget what they have measured, as after a restart
    during = rate(total, total, 30 + 2 * total / before)
    after = rate(CALM_CLIENTS, CALM_AT_ONCE)
    share, lost = during / median((before, after)), clients.lost.total()
    print(f"{total:,} clients got in after {total / during:.0f} s and {clients.refused:,} refusals")
    print(f"{during:.1f} logins a second: {share:.0%} of the checker's rate ({before:.1f} before, {after:.1f} after)")
    print(f"{lost} connected clients were lost; load average {os.getloadavg()[0]:.1f}")
    clients.close_all()
    return share >= GOAL and not lost


def run(argv: Sequence[str]) -> int:
    """Start three nodes, connect the clients, and print the time taken."""
    parser = argparse.ArgumentParser(prog="python -m bench.returns", description=__doc__)
    parser.add_argument("--sessions", type=int, help="on all nodes (default: 2000, or 5000 with an authenticator)")
    parser.add_argument("--storm", choices=STORMS, help="log in at one authenticator of 50 ms, or with hashes and TLS")
    parser.add_argument("--subscriptions", type=int, default=10, help="subscriptions per session (default: 10)")
    parser.add_argument("--rounds", type=int, default=5, help="number of rounds (default: 5)")
    parser.add_argument(
        "--wampha-python", type=Path, default=Path(sys.executable), help="interpreter with wampha's dependencies"
    )
    options = parser.parse_args(argv)
    options.sessions = options.sessions or STORMS.get(options.storm, 2000)
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        launches = Wampha(options.wampha_python).launch_cluster(Path(folder), NODES)
        ports = prepare_storm(launches, options.storm, options.sessions) if options.storm else []
        nodes = [stack.enter_context(RouterProcess(launch, None)) for launch in launches]
        for node in nodes:
            node.wait_until_ready()
        if options.storm:
            return int(not storm(ports, options.storm, options.sessions))
        program = load.build(Path(__file__).parent / ".build")
        took = [returned_s(program, nodes, options.sessions, options.subscriptions) for _ in range(options.rounds)]
    each = ", ".join(f"{seconds:.2f}" for seconds in took)
    print(f"{options.sessions:,} sessions with {options.subscriptions} subscriptions each, on {NODES} nodes:")
    print(f"all are back after {median(took):.2f} s (median; each round: {each})")
    return 0


if __name__ == "__main__":
    run_program(run)
