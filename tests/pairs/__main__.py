"""Restart clusters node by node under a load that uses each pair of features, and check that nothing is lost.

    python -m tests.pairs [--rounds N] [--only SETUP] [--python OTHER/bin/python]

The run fails if a call is canceled, unanswered, repeated or reordered, or if an event is lost without a report. The
router may refuse a call that it has not delivered. A feature counts only if the load has seen its effect.
"""

from __future__ import annotations

import argparse
import itertools
import re
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.chaos.results import Figure, Report
from tests.pairs import clients
from tests.pairs.clients import CLOSED, RESULT, UNANSWERED, Callee, Client, Load, Subscriber
from tests.pairs.cluster import SETUPS, FeatureCluster, Setup
from tests.pairs.connections import Way
from tests.support.nodes import START_S, NodeProcess, error_lines, eventually, is_joined

FEATURES: Final = (
    *("cluster", "cluster TLS", "workers", "data_dir", "reload", "tenants", "resumable sessions", "role limits"),
    *("cookies", "client certificates", "hosted authenticator", "hosted authorizer", "component", "run: one"),
    *("long-poll", "compression", "serializers", "PROXY protocol", "x-forwarded-for", "HTTP bridge"),
    *("shared procedures", "pattern registrations", "call queues", "force_reregister"),
    *("history", "retained events", "testaments", "payload transparency"),
)
_COUNTERS: Final = {"role limits": "sessions_throttled", "call queues": "calls_queued"}
_REFUSALS: Final = ("wamp.error.unavailable", "wamp.error.no_such_procedure", CLOSED)
_ALWAYS_THERE: Final = ("load.single", "load.pattern.x", "load.replaced")  # their callees are resumable
_PAUSE_S: Final = 2.0  # load between two restarts

_RAW: Final = Way(transport="rawsocket", serializer="msgpack")
_DEVICE: Final = Way("proxied", "rawsocket", "cbor", "tls")
_BROWSER: Final = Way("forwarded", "compressed", login="cookie")
_LONGPOLL: Final = Way(transport="longpoll")
_AUTHORIZED: Final = Way(serializer="cbor", login="ticket", role="authorized")
_THROTTLED: Final = Way(transport="compressed", login="ticket", role="throttled")


def make_clients(load: Load) -> list[Client]:
    shared, replaces = {"invoke": "roundrobin"}, {"concurrency": 1, "force_reregister": True}
    made: list[Client] = [
        Callee(load, "shared-1", _DEVICE, "load.shared", resumable=True, **shared),
        Callee(load, "shared-2", _BROWSER, "load.shared", resumable=False, **shared),
        Callee(load, "shared-3", _RAW, "load.shared", resumable=False, concurrency=1, **shared),
        Callee(load, "single", _AUTHORIZED, "load.single", resumable=True, concurrency=2),
        Callee(load, "pattern", _BROWSER, "load.pattern.", resumable=True, match="prefix"),
        clients.NewVersion(load, "version-1", _RAW, "load.replaced", resumable=True, **replaces),
        clients.NewVersion(load, "version-2", Way(), "load.replaced", resumable=True, **replaces),
        clients.Caller(load, "caller-1", _BROWSER, resumable=True),
        clients.Caller(load, "caller-2", _DEVICE, resumable=True),
        clients.Caller(load, "caller-3", _AUTHORIZED, resumable=False),
        clients.Caller(load, "caller-4", _LONGPOLL, resumable=False),
        clients.Publisher(load, "publisher-1", _RAW, resumable=True),
        clients.Publisher(load, "publisher-2", _LONGPOLL, resumable=True),
        clients.Publisher(load, "publisher-3", _BROWSER, resumable=False),
        clients.Publisher(load, "throttled-1", _THROTTLED, resumable=True),
        clients.Publisher(load, "throttled-2", _THROTTLED._replace(listener="proxied"), resumable=False),
        clients.FlakyPublisher(load, "flaky", _THROTTLED._replace(transport="rawsocket"), resumable=True),
        Subscriber(load, "subscriber-1", _DEVICE, resumable=True),
        Subscriber(load, "subscriber-2", _BROWSER, resumable=True),
        Subscriber(load, "subscriber-3", _AUTHORIZED, resumable=False),
        clients.Historian(load, "historian", Way(), resumable=False),
    ]
    for number, client in enumerate(made):
        client.first_node = number % 3
    return made


def run(setup: Setup, rounds: int, python: str | None) -> tuple[Report, set[str]]:
    """Run one configuration. Return its report, and the features that its load used."""
    folder = Path(tempfile.mkdtemp(prefix="wampha-pairs-"))
    cluster = FeatureCluster(folder, setup, python)
    load = Load(cluster)
    everyone = make_clients(load)
    try:
        for node in cluster.start():
            cluster.wait_until_ready(node)
        for thread in (*everyone, clients.HttpClient(load)):
            thread.start()
        eventually(lambda: all(each.ready for each in everyone), START_S, "all clients", lambda: str(load.problems))
        load.sending = True
        restart_all(load, rounds)
        load.sending = False
        wait_for_rest(load, everyone)
        report = judge(load, everyone)
    finally:
        load.running = False
        for node in filter(NodeProcess.running, cluster):
            node.kill()
    if report.violations:
        report.violations.insert(0, f"the logs are in {folder}")
    used = load.used | features_in_records(load, everyone)
    if not report.violations:
        shutil.rmtree(folder, ignore_errors=True)
    return report, used


def restart_all(load: Load, rounds: int) -> None:
    cluster = load.cluster
    for number, node in enumerate([*cluster] * rounds):
        realm = f"added{number}"
        cluster.add_realm(realm)
        time.sleep(_PAUSE_S)
        if is_joined(lambda: node.session(realm=realm)):  # noqa: B023 - called at once
            load.used.add("reload")
        metrics = cluster.get(node, "/metrics")
        for feature, counter in _COUNTERS.items():
            if re.search(rf"^wampha_{counter}_total\S* [1-9]", metrics, re.MULTILINE):
                load.used.add(feature)
        cluster.restart(node)
    time.sleep(_PAUSE_S)


def wait_for_rest(load: Load, everyone: list[Client]) -> None:
    """Wait until all calls and events have arrived, or for ten seconds."""
    deadline = time.monotonic() + 10
    while time.monotonic() < deadline and (any(call_problems(load)) or any(event_problems(load, everyone))):
        time.sleep(1)


def served_calls(load: Load) -> Counter[tuple[str, int]]:
    file = load.cluster.folder / "served.txt"
    lines = [line.split() for line in file.read_text().splitlines()] if file.exists() else []
    return Counter([*load.served, *((caller, int(number)) for caller, number in lines)])


def call_problems(load: Load) -> Iterator[str]:
    served = served_calls(load)
    yield from (f"call {token} ran {count} times" for token, count in served.items() if count > 1)
    for token, (procedure, outcome) in list(load.calls.items()):
        if outcome == RESULT:
            continue
        # Only the caller's own stopping node may refuse a call to a procedure that stays registered.
        excused = procedure not in _ALWAYS_THERE or outcome == CLOSED or "being stopped" in outcome
        if outcome == UNANSWERED or token in served or not (outcome.startswith(_REFUSALS) and excused):
            yield f"call {token} of {procedure} {'ran' if token in served else 'did not run'}: {outcome}"


def event_problems(load: Load, everyone: list[Client]) -> Iterator[str]:
    published = set(load.published)
    for subscriber in (each for each in everyone if isinstance(each, Subscriber)):
        missing: set[tuple[str, int]] = set()
        for events in map(list, subscriber.sessions):
            first, last = dict(reversed(events)), dict[str, int]()
            for publisher, number in events:
                if number <= last.get(publisher, 0):
                    yield f"{subscriber.name} got event {number} of {publisher} after event {last[publisher]}"
                last[publisher] = number
            due = {(name, number) for name, number in published if first.get(name, 0) < number < last.get(name, 0)}
            missing |= (published if subscriber.resumable else due) - set(events)
        if len(missing) > subscriber.reported_lost:
            yield f"{subscriber.name} lost events without a report: {dict(Counter(name for name, _ in missing))}"


def judge(load: Load, everyone: list[Client]) -> Report:
    errors = [f"{node.name} logged: {line}" for node in load.cluster for line in error_lines(node.log())]
    problems = [*load.problems, *event_problems(load, everyone), *errors, *call_problems(load)]
    report = Report("pairs", load.cluster.setup.name, violations=problems)
    outcomes = Counter(outcome.partition(" [")[0] for _, outcome in load.calls.values())
    report.add(*(Figure((), f"calls that ended with {outcome}", count) for outcome, count in outcomes.most_common()))
    report.add(Figure((), "events", len(load.published)))
    report.add(Figure((), "messages that x_gap reported as lost", sum(each.reported_lost for each in everyone)))
    return report


def features_in_records(load: Load, everyone: list[Client]) -> set[str]:
    answered = {procedure for procedure, outcome in load.calls.values() if outcome == RESULT}
    working = Counter(each.uri for each in everyone if isinstance(each, Callee) and each.served)
    nodes = {home.rpartition(".")[2] for home in load.homes}
    seen = {
        "cluster": len(nodes) > 1,
        "cluster TLS": len(nodes) > 1 and all("secret" not in node.settings["cluster"] for node in load.cluster),
        "workers": len(load.homes) > len(nodes),
        "data_dir": any(b"throttled-1" in file.read_bytes() for file in load.cluster.folder.glob("data-*/**/journal")),
        "component": "load.each" in answered,
        "run: one": "load.one" in answered,
        "shared procedures": working["load.shared"] > 1,
        "force_reregister": working["load.replaced"] > 1,
    }
    return {feature for feature, value in seen.items() if value}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=1, help="rolling restarts of each configuration")
    parser.add_argument("--only", choices=[setup.name for setup in SETUPS], help="run one configuration")
    parser.add_argument("--python", help="run the nodes with the interpreter of another installation")
    options = parser.parse_args()
    pairs = set(map(frozenset, itertools.combinations(FEATURES, 2)))
    covered: set[frozenset[str]] = set()
    failed = False
    for setup in (each for each in SETUPS if options.only in (None, each.name)):
        report, used = run(setup, options.rounds, options.python)
        report.print()
        print(f"  each pair of these was used together: {', '.join(each for each in FEATURES if each in used)}")
        print(f"  not used: {', '.join(each for each in FEATURES if each not in used)}\n", flush=True)
        covered |= {pair for pair in pairs if pair <= used}
        failed |= bool(report.violations)
    print(f"{len(covered)} of {len(pairs)} pairs of {len(FEATURES)} features were covered")
    if not options.only:
        for pair in sorted(map(sorted, pairs - covered)):
            print(f"  NOT COVERED {' with '.join(pair)}")
    sys.exit(failed or (covered != pairs and not options.only))


if __name__ == "__main__":
    main()
