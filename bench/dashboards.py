"""Measure a node's CPU time with no, one and ten open dashboards: `python -m bench.dashboards`.

One of three nodes has 1,000 sessions and delivers 5,000 events per second. The dashboards connect to that node. Threads
stand in for them, and send the same requests at the same intervals as the page.
"""

import argparse
import http.client
import json
import resource
import selectors
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Any

from bench.scrape import processor_s
from tests.support.nodes import Cluster
from tests.support.wampclient import PUBLISH, Session
from tests.support.watched import Watched
from wampha.routing.traffic_meter import IDLE_S

SESSIONS = 1000
TOPICS = 200  # so each publication becomes five events
PUBLICATIONS_PER_S = 1000
BURST = 5  # publications per write
SETTLE_S = 2.0
AUTH = {"operators": {"bench": {"ticket": "bench", "role": "anonymous"}}}

_ALWAYS = {"/status": 2.0, "/problems": 10.0}
VIEWS = {  # view -> request -> seconds between two of them
    "overview": _ALWAYS,
    "clients": {**_ALWAYS, "/sessions?sort=rate&rates=1": 3.0},
    "topics": {**_ALWAYS, "/topics?sort=rate&rates=1": 3.0},
    "live": {**_ALWAYS, "/events?watch={watch}": 1.0},  # it watches all topics
}
CASES = {
    "no dashboard": [],
    "one, on the overview": ["overview"],
    "ten, on the overview": ["overview"] * 10,
    "ten: 4 on clients, 3 on topics, 3 watch all events": ["clients"] * 4 + ["topics"] * 3 + ["live"] * 3,
}


def run_load(port: int, ready: threading.Event, stop: threading.Event) -> None:
    """Open the sessions, then publish at a steady rate and discard the events."""
    sessions = [Session(port, "rawsocket") for _ in range(SESSIONS)]
    selector = selectors.DefaultSelector()
    for number, session in enumerate(sessions):
        session.subscribe(f"bench.{number % TOPICS}")
        selector.register(session.connection.socket, selectors.EVENT_READ)
    ready.set()
    began, sent = time.monotonic(), 0
    while not stop.is_set():
        publisher = sessions[sent // BURST % 10]
        numbers = range(sent, sent + BURST)
        options = {"exclude_me": False}
        publisher.connection.send_many(
            [PUBLISH, each + 2, options, f"bench.{each % TOPICS}", [each]] for each in numbers
        )
        sent += BURST
        time.sleep(max(0.0, began + sent / PUBLICATIONS_PER_S - time.monotonic()))
        for key, _ in selector.select(0):
            key.fileobj.recv(65536)  # type: ignore[union-attr]  # it is a socket


def run_dashboard(port: int, view: str, delay_s: float, stop: threading.Event) -> None:
    """Log in after `delay_s`, and repeat a view's requests until `stop`."""
    headers = {"Content-Type": "application/json"}

    def ask(method: str, path: str, body: str | None = None) -> Any:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        content = response.read()
        assert response.status == http.client.OK, content
        return json.loads(content) if method == "POST" and content.startswith(b"{") else None

    stop.wait(delay_s)
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        token = ask("POST", "/login", '{"authid": "bench", "ticket": "bench"}')["token"]
        headers["Authorization"] = f"Bearer {token}"
        watch = ask("POST", "/watch?realm=realm1&topic=bench.&match=prefix")["watch"] if view == "live" else ""
        due = dict.fromkeys(VIEWS[view], 0.0)
        while not stop.wait(max(0.0, min(due.values()) - time.monotonic())):
            path = min(due, key=due.__getitem__)
            ask("GET", path.format(watch=watch))
            due[path] = time.monotonic() + VIEWS[view][path]
        ask("POST", f"/unwatch?watch={watch}")


def measure(nodes: Watched, views: Sequence[str], seconds: float) -> tuple[float, float]:
    """Return the node's CPU use in percent of a core, and its events per second, while these views are open."""
    stop, node = threading.Event(), nodes.cluster["a"]
    threads = [
        threading.Thread(target=run_dashboard, args=(nodes.ports["a"], view, SETTLE_S * index / len(views), stop))
        for index, view in enumerate(views)
    ]
    for thread in threads:
        thread.start()
    time.sleep(SETTLE_S)
    before, cpu_s = node.status(), processor_s(node.pid)
    time.sleep(seconds)
    cpu_s, after = processor_s(node.pid) - cpu_s, node.status()
    stop.set()
    for thread in threads:
        thread.join()
    events = after["counters"]["events_delivered"] - before["counters"]["events_delivered"]
    return 100 * cpu_s / seconds, events / (after["uptime_s"] - before["uptime_s"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=10.0, help="length of one measurement")
    parser.add_argument("--rounds", type=int, default=2)
    wanted = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    results: dict[str, list[tuple[float, float]]] = {name: [] for name in CASES}
    ready, stop = threading.Event(), threading.Event()
    with tempfile.TemporaryDirectory() as folder:
        nodes = Watched(Cluster(Path(folder)), Path(folder))
        nodes.cluster["a"].settings["monitoring"]["auth"] = AUTH
        try:
            nodes.cluster.start()
            threading.Thread(target=run_load, args=(nodes.cluster["a"].port, ready, stop), daemon=True).start()
            assert ready.wait(120), "the sessions did not open"
            for number in range(wanted.rounds):
                time.sleep(IDLE_S if number else 0)  # the node stops measuring rates
                for name, views in CASES.items():
                    results[name].append(measure(nodes, views, wanted.seconds))
        finally:
            stop.set()
            nodes.cluster.end()
    for name, rounds in results.items():
        cpu, events = ", ".join(f"{each:.1f}" for each, _ in rounds), statistics.mean(each for _, each in rounds)
        print(f"{name}: {cpu} % of a core, at {events:.0f} events per second")
    return 0


if __name__ == "__main__":
    sys.exit(main())
