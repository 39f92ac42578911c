"""`wampha rebalance` on real nodes and workers, with the last release's client libraries 50 ms away."""

from __future__ import annotations

import json
import os
import random
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.proxy import End, Line, Weather, connect, running
from tests.integration.packages.web import site
from tests.released.packages.versions import BUNDLE, PYTHON, copy
from tests.support.browser import browser
from tests.support.commands import WAMPHA
from tests.support.mqtt_cluster import wait_until_ready
from tests.support.nodes import START_S, Cluster, eventually
from tests.support.ports import free_ports
from tests.support.releases import LAST, ROOT
from tests.support.wampclient import CALL

pytestmark = pytest.mark.long(".venv/bin/pytest tests/released/packages/test_rebalance.py")

HERE: Final = Path(__file__).parent
CLIENTS: Final = 20  # of each library
PASSWORD: Final = "an operator's password"
OPERATORS: Final = {"ann": {"ticket": PASSWORD, "access": "act"}, "bob": {"ticket": PASSWORD, "access": "read"}}
IMPORTS: Final = 'import { Client } from "./client.mjs"; import { start } from "./crowd.mjs";'


class RandomBalancer(Line):
    ports: list[int]

    async def dial(self, client: End) -> End:
        for port in random.sample(self.ports, len(self.ports)):
            try:
                return await connect(("127.0.0.1", port), None)
            except ConnectionRefusedError:
                continue
        raise ConnectionRefusedError


class Scene:
    """All clients begin on `a`, and `b` has two workers. A publisher of another library uses `a` too."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self._folder: Final = folder
        self._stack: Final = stack
        self._published = 0
        self.cluster: Final = Cluster(folder)
        self.cluster.peer_ports["b"] = free_ports(3)[0]  # its workers take the next ports
        self._monitoring_ports: Final = dict(zip("abc", free_ports(3), strict=True))
        for node in self.cluster:
            node.settings["node"].update(workers=2 if node.name == "b" else 1, run_dir=str(folder / node.name))
            node.settings["cluster"] = self.cluster.cluster_settings(node.name)
            node.settings["listeners"][0]["origins"] = ["http://127.0.0.1:*"]
            endpoint = f"tcp:{self._monitoring_ports[node.name]}:interface=127.0.0.1"
            node.settings["monitoring"] = {"endpoint": endpoint, "auth": {"operators": OPERATORS}}
        self.balancer: Final = RandomBalancer()
        self.balancer.weather = Weather(delay_s=0.025)
        self.host: Final = f"127.0.0.1:{self.balancer.port}"

    def start(self, *, in_browser: bool = False, publisher_at: str = "a") -> None:
        self._stack.callback(self.cluster.tear_down)
        wait_until_ready(*self.cluster.start())
        self.route_to("a")
        self._stack.enter_context(running(self.balancer))
        root = copy(LAST, self._folder / "clients", BUNDLE, PYTHON)
        shutil.copy(root / BUNDLE, root / "client.mjs")
        shutil.copy(HERE / "crowd.mjs", root)
        url = f"ws://{self.host}/ws"
        self._names = self._open_page(root, url) if in_browser else self._start_programs(root, url)
        self._publisher = self._stack.enter_context(self.cluster[publisher_at].session())
        for name in self._names:
            eventually(lambda name=name: self._is_registered(name), START_S, name)
        self._first_sessions = [each["session"] for each in self._ask_clients()]
        eventually(lambda: self.cluster["a"].status()["nodes"] == 4, START_S, "all workers")
        self.route_to("abc")

    def _start_programs(self, root: Path, url: str) -> list[str]:
        (root / "node_modules").symlink_to(ROOT / "clients/js/node_modules")
        script = f'{IMPORTS} import WebSocket from "ws"; start(Client, "{url}", "node", {CLIENTS}, {{ WebSocket }});'
        self._spawn(["node", "--input-type=module", "-e", script], cwd=root)
        environment = os.environ | {"PYTHONPATH": str(root / PYTHON)}
        self._spawn([sys.executable, str(HERE / "crowd.py"), url, str(CLIENTS)], env=environment)
        return [f"{library}{number}" for library in ("node", "python") for number in range(CLIENTS)]

    def _open_page(self, root: Path, url: str) -> list[str]:
        (root / "index.html").write_text(f'<script type="module">{IMPORTS} start(Client, "{url}", "page", 1);</script>')
        open_tab = self._stack.enter_context(browser(self._folder))
        self._stack.enter_context(open_tab()).show(self._stack.enter_context(site(root)))
        return ["page0"]

    def _spawn(self, command: list[str], **options: Any) -> subprocess.Popen[str]:
        process = self._stack.enter_context(subprocess.Popen(command, text=True, **options))
        self._stack.callback(process.kill)
        return process

    def _is_registered(self, name: str) -> bool:
        return bool(self._publisher.call("wamp.registration.match", [f"{name}.events"])[0][0])

    def route_to(self, nodes: str) -> None:
        self.balancer.ports = [self.cluster[name].port for name in nodes]

    def command(self, *options: str, at: str = "b", operator: str = "") -> subprocess.Popen[str]:
        where = ["--socket", str(self._folder / at / "admin.sock")]
        if operator:
            url = f"http://127.0.0.1:{self._monitoring_ports[at]}"
            where = ["--url", url, "--authid", operator, "--ticket", PASSWORD]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        return self._spawn([*WAMPHA, "rebalance", *options, *where], **pipes)

    def begin(self, at: str = "b") -> subprocess.Popen[str]:
        """Start a run, and return when the first client follows its offer."""
        accepted = self.balancer.accepted
        command = self.command("--json", "--host", self.host, at=at)
        eventually(lambda: self.balancer.accepted > accepted, START_S, "an offer", poll_s=0.005)
        return command

    def finish(self, command: subprocess.Popen[str], status: int | None) -> str:
        """Publish events until the command has ended. Return its output, or else its errors."""
        while command.poll() is None:
            self._publisher.publish("news", [self._published])
            self._published += 1
            time.sleep(0.05)
        output, errors = command.communicate()
        print(errors, output)
        assert status in (None, command.returncode)
        return output or errors

    def _ask_clients(self) -> list[dict[str, Any]]:
        calls = [self._publisher.start(CALL, {}, f"{name}.events") for name in self._names]
        return [self._publisher.answer(call, START_S)[3][0] for call in calls]

    def check_unharmed(self) -> None:
        events = list(range(self._published))
        assert self._ask_clients() == [{"session": session, "events": events} for session in self._first_sessions]


@pytest.fixture
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    with ExitStack() as stack:
        scene = Scene(tmp_path_factory.mktemp("even"), stack)
        yield scene
        scene.cluster.check_logs()


def test_the_suggested_command_evens_out_nodes_and_workers(scene: Scene) -> None:
    scene.start()
    suggested = shlex.split(scene.finish(scene.command(), 0).splitlines()[-1])
    assert suggested[:5] == ["wampha", "rebalance", "--host", scene.host, "--socket"]
    assert "Moved 30 session(s)" in scene.finish(scene.command(*suggested[2:4]), 0)
    again = json.loads(scene.finish(scene.command("--json", "--host", scene.host), 0))
    assert (again["offers"], [each["after"] for each in again["processes"]]) == (0, [11, 10, 10, 10])
    scene.check_unharmed()
    scene.cluster["b"].wait_for_log(f"admin_action action='rebalance' hosts='{scene.host}'")
    assert "resumption_refused" not in scene.cluster.log()


def test_a_run_through_the_monitoring_port_needs_the_right_to_act(scene: Scene) -> None:
    del scene.cluster["c"].settings["monitoring"]["auth"]
    scene.start()
    assert "set `monitoring.auth`" in scene.finish(scene.command("--host", scene.host, at="c", operator="ann"), 1)
    assert f"--host {scene.host} --url http://" in scene.finish(scene.command(operator="bob"), 0)
    scene.finish(scene.command("--host", scene.host, operator="bob"), 4)
    assert "Moved 30 session(s)" in scene.finish(scene.command("--host", scene.host, operator="ann"), 0)
    assert any("action='rebalance'" in line and "'ann'" in line for line in scene.cluster.log().splitlines())
    scene.check_unharmed()


def test_a_page_moves(scene: Scene) -> None:
    scene.start(in_browser=True)
    scene.route_to("bc")
    assert json.loads(scene.finish(scene.begin(), 0))["moved"] == 1
    scene.check_unharmed()


def test_two_operators_move_no_session_twice(scene: Scene) -> None:
    scene.start()
    commands = [scene.command("--json", "--host", scene.host, at=node) for node in "bc"]
    reports = {report["outcome"]: report for report in (json.loads(scene.finish(each, None)) for each in commands)}
    assert "another run is in progress" in reports["aborted"]["message"]
    assert reports["even"]["moved"] == 30
    scene.check_unharmed()


def test_ctrl_c_stops_the_offers(scene: Scene) -> None:
    scene.start()
    command = scene.begin()
    command.send_signal(signal.SIGINT)
    report = json.loads(scene.finish(command, 130))
    time.sleep(1)
    assert report["outcome"] == "canceled"
    assert report["offers"] == scene.cluster["a"].status()["counters"]["rebalance_offers"]
    scene.check_unharmed()


@pytest.mark.parametrize(("node", "publisher_at"), [("a", "c"), ("b", "a")], ids=["giver", "taker"])
def test_a_stop_wins(scene: Scene, node: str, publisher_at: str) -> None:
    scene.start(publisher_at=publisher_at)
    command = scene.begin(at="c")
    scene.cluster[node].ask_to_end()
    assert json.loads(scene.finish(command, 1))["outcome"] == "aborted"
    scene.cluster[node].wait_for_end()
    scene.check_unharmed()


@pytest.mark.parametrize(("at", "status", "words"), [("b", 1, "ended early"), ("c", 3, "lost contact with the run")])
def test_a_crash_ends_the_run(scene: Scene, at: str, status: int, words: str) -> None:
    scene.start()
    command = scene.begin(at)
    scene.cluster["c"].kill()
    assert words in scene.finish(command, status)
    scene.check_unharmed()


def test_the_result_names_a_node_that_clients_cannot_reach(scene: Scene) -> None:
    scene.start()
    scene.route_to("ab")
    assert "c takes no sessions: no further session arrived" in scene.finish(scene.command("--host", scene.host), 1)
    assert scene.cluster["a"].status()["sessions"] == 14
    scene.check_unharmed()
