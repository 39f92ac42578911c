"""Django, Flask and Celery publish and call while nodes are killed.

The programs are the files of docs/build/python.md. Only the client of the HTTP bridge repeats requests.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from http.client import HTTPException
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.support.manual import files_of
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import ALL_RIGHTS, REALM, Cluster, eventually
from tests.support.ports import free_ports
from wampha_client.asyncio import Client

pytestmark = pytest.mark.long("make test-frameworks")

ROOT: Final = Path(__file__).parents[3]
BIN: Final = ROOT / ".venv-frameworks/bin"
PAGE: Final = (ROOT / "docs/build/python.md").read_text().partition("## Django, Flask")[2]
TOPIC: Final = "com.example.orders.new"
WAIT_S: Final = 90
SERVERS: Final = {
    "django-gunicorn": "gunicorn -b 127.0.0.1:{} --preload --workers 2 --threads 2 project:wsgi",
    "django-gevent": "gunicorn -b 127.0.0.1:{} --worker-class gevent project:wsgi",
    "django-daphne": "daphne -v 0 -b 127.0.0.1 -p {} project:asgi",
    "flask": "gunicorn -b 127.0.0.1:{} --workers 2 flask_app:app",
}
_HTTP: Final = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def post(port: int, path: str, document: Any = None) -> Any:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", json.dumps(document).encode())
    request.add_header("Content-Type", "application/json")
    with _HTTP.open(request, timeout=WAIT_S) as response:
        return json.load(response)


def cluster_of_the_page(folder: Path) -> Cluster:
    cluster, page = Cluster(folder), yaml.safe_load(re.findall(r"(?s)```yaml\n(.*?)```", PAGE)[0])
    page["realms"][0]["roles"].append(ALL_RIGHTS)
    for node in cluster:
        node.settings["realms"] = page["realms"]
        (listener,) = node.settings["listeners"]
        listener["auth"] |= page["listeners"][0]["auth"]
        bridge = {"path": "/publish", "type": "publisher", "realm": REALM, "role": "web"}
        listener["paths"] = [{"path": "/ws", "type": "websocket"}, bridge]
        node.environment["WEB_TICKET"] = "secret"
    return cluster


class Shop:
    """The backend, and a subscriber."""

    def __init__(self, urls: list[str]) -> None:
        self.events: Final[list[tuple[str, str]]] = []  # order and price
        self.gaps = 0
        self.ready: Final = threading.Event()
        self._urls: Final = urls

    async def run(self, stop: threading.Event) -> None:
        async with Client(self._urls, realm=REALM) as client:
            await client.register("com.example.price", self._price, replace=True).ready()
            await client.subscribe(
                TOPIC, lambda event: self.events.append(tuple(event.args)), on_missed=self._gap
            ).ready()
            self.ready.set()
            await asyncio.to_thread(stop.wait)

    async def _price(self, call: Any) -> str:
        await asyncio.sleep(0.02)  # so that kills hit running calls
        return f"price of {call.args[0]}"

    def _gap(self) -> None:
        self.gaps += 1


@contextmanager
def running(command: str, folder: Path, name: str, environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    program, *arguments = command.split()
    with (folder / f"{name}.log").open("w") as log:
        options: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": log, "stderr": log, "start_new_session": True}
        process = subprocess.Popen([BIN / program, *arguments], cwd=folder, env=environment, text=True, **options)
    with process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def order_at(port: int, order: str) -> None:
    assert post(port, f"/orders/{order}") == {"price": f"price of {order}"}


def order_at_daphne(port: int, order: str) -> None:
    assert post(port, f"/prices/{order}") == {"price": f"price of {order}"}
    order_at(port, order)


def order_at_bridge(ports: list[int], order: str) -> None:
    """Send the event until two nodes have accepted it."""
    ids, deadline = [], time.monotonic() + WAIT_S
    for port in itertools.cycle(ports):
        assert time.monotonic() < deadline
        with suppress(OSError, HTTPException):
            document = {"topic": TOPIC, "args": [order, f"price of {order}"], "options": {"key": order}}
            ids.append(post(port, "/publish", document)["id"])
        if len(ids) == 2:
            break
    assert ids[0] == ids[1]


def answers(port: int, name: str) -> bool:
    with suppress(ConnectionError, urllib.error.URLError):
        return bool(post(port, f"/orders/{name}:first"))
    return False


def start_programs(stack: ExitStack, folder: Path, cluster: Cluster) -> dict[str, Callable[[str], None]]:
    """Return a function for each program that places an order."""
    for name, code in files_of("docs/build/python.md").items():
        (folder / name).write_text(code)
    shutil.copy(Path(__file__).with_name("project.py"), folder)
    (folder / "queue").mkdir()
    places: dict[str, Callable[[str], None]] = {"bridge": partial(order_at_bridge, [node.port for node in cluster])}
    urls = [node.url for node in cluster]

    def start(name: str, command: str, **more: str) -> subprocess.Popen[str]:
        urls.append(urls.pop(0))  # spread the programs over the nodes
        given = {"WAMPHA_URLS": ",".join(urls), "WEB_TICKET": "secret", "HOME": str(folder), **more}
        return stack.enter_context(
            running(command, folder, name, {"PYTHONPATH": f"{ROOT}/clients/python/src", **given})
        )

    for (name, command), port in zip(SERVERS.items(), free_ports(len(SERVERS)), strict=True):
        start(name, command.format(port), CONNECTS_BEFORE_FORK="1")
        eventually(partial(answers, port, name), WAIT_S, f"{name} serves", (folder / f"{name}.log").read_text, poll_s=1)
        places[name] = partial(order_at_daphne if "daphne" in name else order_at, port)
    start("celery", "celery -A project:celery worker --concurrency 2 --loglevel warning", CONNECTS_BEFORE_FORK="1")
    queue = start("queue", "python project.py").stdin
    places["celery"] = lambda order: (print(order, file=queue, flush=True), time.sleep(0.2))[1]
    return places


def keep_ordering(name: str, place: Callable[[str], None], stop: threading.Event) -> list[str]:
    orders: list[str] = []
    while not stop.wait(0.03):
        orders.append(f"{name}-{len(orders)}")
        place(orders[-1])
    return orders


@pytest.mark.parametrize("kills", [2, 10], ids=["small", "full"])
def test_no_event_is_lost_or_doubled_and_no_call_fails(tmp_path: Path, kills: int) -> None:
    cluster, stop_orders, stop_shop = cluster_of_the_page(tmp_path), threading.Event(), threading.Event()
    shop = Shop([node.url for node in cluster])
    with ThreadPoolExecutor(20) as pool, ExitStack() as stack:
        stack.callback(cluster.tear_down)
        stack.callback(stop_shop.set)
        cluster.start()
        pool.submit(asyncio.run, shop.run(stop_shop))
        assert shop.ready.wait(WAIT_S)
        places = start_programs(stack, tmp_path, cluster)
        stack.callback(stop_orders.set)
        loads = [
            pool.submit(keep_ordering, f"{name}:{number}", place, stop_orders)
            for name, place in places.items()
            for number in range(2)
        ]

        def have_progressed(since: int) -> bool:
            for load in loads:
                assert not load.done(), load.exception()
            counts = Counter(order.partition(":")[0] for order, _ in shop.events[since:])
            return all(counts[name] >= 10 for name in places)

        for kill, node in zip(range(kills), itertools.cycle(cluster), strict=False):
            eventually(partial(have_progressed, len(shop.events)), WAIT_S, "all programs publish")
            victim = cluster.leader() if kill % 4 == 1 else node
            victim.kill()
            eventually(partial(have_progressed, len(shop.events)), WAIT_S, "all programs publish after a kill")
            wait_until_ready(victim.launch())
        stop_orders.set()
        orders = [*(f"{name}:first" for name in SERVERS), *(order for load in loads for order in load.result())]
        eventually(lambda: len(shop.events) >= len(orders), WAIT_S, "all events have arrived")
        time.sleep(2)  # for a doubled event
        assert sorted(shop.events) == sorted((order, f"price of {order}") for order in orders)
        assert not shop.gaps
        print(dict(Counter(order.partition(":")[0] for order in orders)))
        for name in (*SERVERS, "celery"):
            assert "Traceback" not in (tmp_path / f"{name}.log").read_text(), name
