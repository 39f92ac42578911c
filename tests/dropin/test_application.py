"""An unchanged Crossbar.io application: the router serves its page, runs its backend and logs users in by cookie.

Set `CROSSBAR=PROGRAM` to also run the first test with that program.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.support import warm
from tests.support.browser import HOW, Page, browser, program
from tests.support.nodes import START_S, eventually
from tests.support.ports import free_ports

pytestmark = pytest.mark.integration

WAMPHA: Final = (str(Path(sys.executable).with_name("wampha")),)
ROUTERS: Final = [WAMPHA, *((each,) for each in [os.environ.get("CROSSBAR")] if each)]
HAPROXY: Final = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin") or "haproxy"
LIBRARY: Final = Path(__file__).parents[1] / "integration/js/node_modules/autobahn-browser/autobahn.min.js"
BACKEND: Final = '''
from autobahn.twisted.wamp import ApplicationSession


class Counter(ApplicationSession):
    """Counts for whoever asks, and tells everybody."""

    async def onJoin(self, details):
        await self.register(self.next, "org.counter.next")

    def next(self, count):
        self.publish("org.counter.told", count + 1)
        return count + 1
'''
PAGE: Final = """<!doctype html><meta charset=utf-8><link rel=icon href=data:,><title>Counter</title>
<script src=autobahn.min.js></script>
<script>
  const seen = { asked: 0, opened: 0, count: 0, told: 0 };
  const connection = new autobahn.Connection({
    url: `ws://${location.host}/ws`,
    realm: "realm1",
    authmethods: ["cookie", "ticket"],
    authid: "joe",
    onchallenge: () => { seen.asked += 1; return "ebb"; },
  });
  connection.onopen = (session) => {
    seen.opened += 1;
    session.subscribe("org.counter.told", ([count]) => { seen.told = count; });
    const next = () => {
      if (!session.isOpen) return;
      session.call("org.counter.next", [seen.count]).then(
        (count) => { seen.count = count; setTimeout(next, 50); },
        () => setTimeout(next, 200),
      );
    };
    next();
  };
  connection.open();
</script>"""


def configuration(port: int) -> dict[str, Any]:
    """Return the node's configuration in Crossbar's format."""

    def role(name: str, *actions: str) -> dict[str, Any]:
        return {"name": name, "permissions": [{"uri": "org.counter.*", "allow": dict.fromkeys(actions, True)}]}

    people = {"type": "static", "principals": {"joe": {"ticket": "ebb", "role": "visitor"}}}
    websocket = {
        "type": "websocket",
        "cookie": {"store": {"type": "memory"}},
        "auth": {"cookie": {}, "ticket": people},
    }
    worker = {
        "type": "router",
        "options": {"pythonpath": [".."]},
        "realms": [
            {"name": "realm1", "roles": [role("visitor", "call", "subscribe"), role("backend", "register", "publish")]}
        ],
        "transports": [
            {
                "type": "web",
                "endpoint": {"type": "tcp", "port": port},
                "paths": {"/": {"type": "static", "directory": "../web"}, "ws": websocket},
            }
        ],
        "components": [{"type": "class", "classname": "counter.Counter", "realm": "realm1", "role": "backend"}],
    }
    return {"version": 2, "workers": [worker]}


class Application:
    """The folder of the application, and the processes that run it."""

    def __init__(self, folder: Path, port: int) -> None:
        self.folder: Final = folder
        self.log: Final = folder / "log"
        self._processes: Final[list[subprocess.Popen[bytes]]] = []
        self.port: Final = port
        files = {
            ".crossbar/config.json": json.dumps(configuration(port)),
            "web/index.html": PAGE,
            "counter.py": BACKEND,
        }
        for name, text in files.items():
            (folder / name).parent.mkdir(exist_ok=True)
            (folder / name).write_text(text)
        shutil.copy(LIBRARY, folder / "web")

    def run(self, command: Sequence[str]) -> subprocess.Popen[bytes]:
        """Start one of the application's processes."""
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        with self.log.open("ab") as log:
            process = warm.Popen[bytes](
                command,
                cwd=self.folder,
                env={**os.environ, "PATH": path},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._processes.append(process)
        return process

    def stop(self) -> None:
        """Stop all processes."""
        for process in self._processes:
            process.send_signal(signal.SIGTERM)
        for process in self._processes:
            try:
                process.wait(START_S)
            finally:
                process.kill()


@pytest.fixture
def application(tmp_path: Path) -> Iterator[Application]:
    (port,) = free_ports(1)
    application = Application(tmp_path, port)
    yield application
    application.stop()


@pytest.fixture
def page(tmp_path: Path) -> Iterator[Page]:
    if program() is None:
        pytest.skip(f"no browser; {HOW}")
    with ExitStack() as stack:
        yield stack.enter_context(stack.enter_context(browser(tmp_path))())


def show(page: Page, port: int) -> None:
    """Open the page as soon as it is served."""

    def served() -> bool:
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=START_S):
                return True
        except OSError:
            return False

    eventually(served, START_S, "the page is served")
    page.show(f"http://127.0.0.1:{port}/")
    page.wait_for("seen.count > 3 && seen.told > 3", START_S)


@pytest.mark.parametrize("router", ROUTERS, ids=lambda router: router[-1])
def test_the_application_runs_unchanged_and_its_user_logs_in_once(
    application: Application, page: Page, router: Any
) -> None:
    application.run([*router, "start"])
    show(page, application.port)
    assert page.value("seen.asked") == 1
    page.value("seen.count = 0")
    show(page, application.port)
    assert page.value("seen.asked") == 0, "the cookie says who it is"


def balancer(application: Application, port: int, servers: Sequence[int]) -> None:
    """Run a TCP load balancer in front of all nodes."""
    lines = "\n".join(f"  server s{each} 127.0.0.1:{each} check inter 200ms fall 1 rise 1" for each in servers)
    (application.folder / "haproxy.cfg").write_text(
        "defaults\n  mode tcp\n  timeout connect 2s\n  timeout client 1h\n  timeout server 1h\n"
        f"listen nodes\n  bind 127.0.0.1:{port}\n  option redispatch\n{lines}\n"
    )
    application.run([HAPROXY, "-db", "-f", "haproxy.cfg"])


def cluster(application: Application, balanced: int) -> dict[str, tuple[subprocess.Popen[bytes], int]]:
    """Start three nodes from the converted file. Map each name to its process and monitoring port."""
    convert = [*WAMPHA, "convert", "crossbar-config", ".crossbar/config.json", "-o", "config.yaml"]
    warm.run(convert, START_S, cwd=application.folder).check_returncode()
    converted = yaml.safe_load((application.folder / "config.yaml").read_text())
    clients, links, monitors = (dict(zip("abc", free_ports(3), strict=True)) for _ in range(3))
    nodes = {}
    for name, port in clients.items():
        listener = {**converted["listeners"][0], "endpoint": f"tcp:{port}:interface=127.0.0.1"}
        link = f"127.0.0.1:{links[name]}"
        settings = {
            **converted,
            "node": {"name": name},
            "cluster": {
                "name": "counter",
                "listen": f"tcp:{links[name]}:interface=127.0.0.1",
                "advertise": link,
                "secret": "on loopback only",
                "voters": [{"name": each, "address": f"127.0.0.1:{there}"} for each, there in links.items()],
            },
            "listeners": [listener],
            "monitoring": {"endpoint": f"tcp:{monitors[name]}:interface=127.0.0.1"},
        }
        (application.folder / f"{name}.yaml").write_text(yaml.safe_dump(settings))
        nodes[name] = (application.run([*WAMPHA, "run", "-c", f"{name}.yaml"]), monitors[name])
    balancer(application, balanced, list(clients.values()))
    return nodes


def home(monitor: int) -> str:
    """Return the name of the node that runs the component."""
    with urllib.request.urlopen(f"http://127.0.0.1:{monitor}/status", timeout=START_S) as answer:
        (report, *_) = json.load(answer)["nodes"]
    (component,) = report["components"].values()
    return component["node"]


def test_the_application_survives_the_loss_of_its_backend_node(application: Application, page: Page) -> None:
    nodes = cluster(application, application.port)
    show(page, application.port)
    process, _ = nodes[home(nodes["a"][1])]
    process.kill()
    count = page.value("seen.count")
    page.wait_for(f"seen.count > {count} + 10 && seen.told > {count} + 10", START_S)
    assert page.value("seen.asked") == 1, "the cookie holds at all nodes"
