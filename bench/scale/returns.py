"""Measure how fast clients recover when all reconnect at once.

The clients spread evenly over three nodes, and each subscribes to its own topics. The load generator shares the CPUs
with the nodes.

With `--storm`, the clients need more logins than can be checked in time, and retry 1 to 3 s after a refusal. They must
get in at 80 % of the rate that 12 clients at a time reach before and afterwards, and no connected client may be lost.
Otherwise the exit status is 1.

With `--crash`, the leader has 5,000 clients, and is killed. They log in and subscribe on the other nodes. This checkout
and another one take turns.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from bench.rig import fleet, load
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.process import Server, running
from bench.rig.routers import Wampha, leader_last, tls_port
from tests.support.nodes import ALL_RIGHTS, REALM, providing
from wampha.auth.ticket import hashed

NODES = 3
SESSIONS, SUBSCRIPTIONS, ROUNDS = 2000, 10, 5  # without a storm
STORMS = {"authenticator": 5000, "hash": 2000}  # clients
STORM_NAMES = {"authenticator": "at one authenticator", "hash": "with `ticket_hash` and TLS"}
CRASH_CLIENTS = 5000
CHECK_S = 0.05
GOAL = 0.8
CALM_CLIENTS, CALM_AT_ONCE = 150, 12
TICKET = "secret"


def returned_s(nodes: Sequence[Server], sessions: int) -> float:
    """Return the seconds until every session has received its last SUBSCRIBED."""
    each = sessions // len(nodes)
    options = {"sessions": each, "handshakes": min(each, 1000), "warm-sessions": 1, "subscriptions": SUBSCRIPTIONS}
    load.build()  # before the threads need it
    with ThreadPoolExecutor(len(nodes)) as threads:
        return max(threads.map(lambda node: load.drive("join", [node], options, pinned=False).seconds, nodes))


def authenticator(*_: object) -> Callable[..., str]:
    """Return the procedure of a hosted authenticator that blocks for each check."""

    def authenticate(*_: object) -> str:
        time.sleep(CHECK_S)
        return "anonymous"

    return authenticate


def prepare_storm(nodes: Sequence[Server], kind: str, users: int) -> list[int]:
    """Give the nodes one authenticator for all, or password hashes and TLS. Return the clients' ports."""
    principal = {"ticket_hash": hashed(TICKET, b"s" * 16), "role": "anonymous"}
    component = {"name": "login", "create": "bench.scale.returns.authenticator", "procedure": "auth.login"}
    for node in nodes:
        settings = node.configure(cluster={"election_timeout_s": 2}).settings
        auth = settings["listeners"][0]["auth"]
        if kind == "hash":
            auth["ticket"] = {"principals": {f"user{number}": principal for number in range(users)}}
        else:
            auth["ticket"] = {"type": "dynamic", "authenticator": "auth.login"}
            settings["realms"][0]["roles"].append(providing({**ALL_RIGHTS, "name": "login"}, "auth.login"))
            settings["components"] = [{**component, "realm": REALM, "role": "login"}] if node is nodes[0] else []
    tls = fleet.certificate() if kind == "hash" else None
    return [tls_port(node, tls) for node in nodes]


def storm(ports: Sequence[int], kind: str, total: int, report: Report, *, short: bool) -> None:
    """Let the clients log in at once, and report their rate."""
    clients, dialect = fleet.Fleet(keep_alive_s=0), fleet.with_ticket(TICKET)
    clients.retry_spread_s = 2
    orders = [[*ports[first:], *ports[:first]] for first in range(len(ports))]

    def rate(count: int, at_once: int, patience_s: float = 60) -> float:
        clients.logins_max, began = at_once, time.monotonic()
        clients.add(fleet.Client(n % total, dialect, orders[n % NODES], tls=kind == "hash") for n in range(count))
        clients.run(patience_s, lambda: clients.is_settled)
        return count / (time.monotonic() - began)

    calm = CALM_AT_ONCE if short else CALM_CLIENTS
    rate(NODES, 1)  # the authenticator may still be starting
    before = rate(calm, CALM_AT_ONCE)
    clients.run(0 if short else 35)  # the nodes forget what they have measured, as after a restart
    during = rate(total, total, 30 + 2 * total / before)
    after = rate(calm, CALM_AT_ONCE)
    share, lost = during / median((before, after)), clients.lost.total()
    print(f"{total:,} clients got in after {total / during:.0f} s and {clients.refused:,} refusals")
    print(f"{during:.1f} logins a second: {share:.0%} of the checker's rate ({before:.1f} before, {after:.1f} after)")
    report.add(f"{total:,} logins {STORM_NAMES[kind]}, % of the calm rate", [100 * share], goal=100 * GOAL, least=True)
    if lost:
        report.fault(f"{lost} connected clients were lost")
    clients.close_all()


def back_after_crash_s(router: Wampha, total: int, report: Report) -> float:
    """Kill a new cluster's leader, and return the seconds until all its clients have subscribed elsewhere."""
    nodes = router.cluster(NODES)
    clients = fleet.Fleet(keep_alive_s=0)
    clients.retry_s = 0.05  # as in the client packages
    clients.retry_spread_s = 0.1
    with running(nodes):
        one, two, leader = leader_last(nodes)
        orders = ([leader.port, one.port, two.port], [leader.port, two.port, one.port])
        clients.add(fleet.Client(number, fleet.WEBSOCKET, orders[number % 2]) for number in range(total))
        clients.run(120, lambda: clients.is_settled)
        clients.run(2)
        victims = sum(each.port == leader.port for each in clients.up.values())
        clients.lost.clear()
        clients.logins_max = total
        began = time.monotonic()
        leader.signal(signal.SIGKILL)
        clients.run(120, lambda: clients.lost[leader.port] == victims and clients.is_settled)
        took_s = time.monotonic() - began
        if clients.lost.total() != total:
            report.fault(f"{router.checkout}: {clients.lost.total()} connections ended, instead of {total}")
        clients.close_all()
    return took_s


def compare_crashes(other: Path, total: int, rounds: int, report: Report) -> None:
    ours = []
    theirs = []
    for _ in range(rounds):
        theirs.append(back_after_crash_s(Wampha(other), total, report))
        ours.append(back_after_crash_s(Wampha(), total, report))
    report.add(f"{total:,} clients are back after a crash, s", ours, str(other), theirs)


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--storm", choices=STORMS, help="log in at one authenticator of 50 ms, or with hashes and TLS")
    parser.add_argument("--crash", type=Path, metavar="CHECKOUT", help="compare a crash with this checkout")
    parser.add_argument("--short", action="store_true", help=SHORT)
    options = parser.parse_args(argv)
    sessions, rounds = (60, 1) if options.short else (STORMS.get(options.storm, SESSIONS), ROUNDS)
    if options.crash:
        compare_crashes(options.crash, sessions if options.short else CRASH_CLIENTS, rounds, report)
        return 0
    nodes = Wampha().cluster(NODES)
    ports = prepare_storm(nodes, options.storm, sessions) if options.storm else []
    with running(nodes):
        if options.storm:
            storm(ports, options.storm, sessions, report, short=options.short)
        else:
            took = [returned_s(nodes, sessions) for _ in range(rounds)]
            report.add(f"{sessions:,} clients subscribe to {SUBSCRIPTIONS} topics each, s", took)
    return report.status(short=options.short)


if __name__ == "__main__":
    run_benchmark(run)
