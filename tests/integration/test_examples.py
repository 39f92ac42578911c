"""Every example runs: clients in two languages on different nodes of one cluster, `make run` and `make cluster`."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.support import warm
from tests.support.chat import CHAT
from tests.support.commands import commands
from tests.support.manual import blocks
from tests.support.mqtt import accept_mqtt
from tests.support.nodes import Cluster, error_lines, eventually
from tests.support.ports import fixed_ports, free_ports
from tests.support.wampclient import ERROR, INVOCATION, Session

ROOT: Final = Path(__file__).parents[2]
LIMIT_S: Final = 90.0  # two cores may be shared by a whole test run
LANGUAGES: Final = {"python": (sys.executable, ".py"), "js": ("node", ".js")}
MIXTURES: Final = [("python", "js"), ("js", "python")]


def command(language: str, name: str, *arguments: str) -> list[str]:
    """Return the command that runs an example client."""
    interpreter, suffix = LANGUAGES[language]
    return [interpreter, str(ROOT / "examples" / language / (name + suffix)), *arguments]


def environment() -> dict[str, str]:
    """Return an environment with the tests' JavaScript packages, and the checkout for `python -m examples...`."""
    modules = [str(ROOT / "tests" / "integration" / "js" / "node_modules"), os.environ["NODE_PATH"]]
    return {**os.environ, "NODE_PATH": os.pathsep.join(modules)}


@pytest.fixture(scope="module", autouse=True)
def _javascript_client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Let the examples find the checkout's package `@wampha/client`."""
    modules = tmp_path_factory.mktemp("modules")
    (modules / "@wampha").mkdir()
    (modules / "@wampha/client").symlink_to(ROOT / "clients/js")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("NODE_PATH", str(modules))
        yield


@contextmanager
def running(arguments: list[str], output: Path, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a process that writes to `output` during the `with` block."""
    with output.open("wb") as file:
        process = warm.Popen[bytes](
            arguments, cwd=ROOT, stdout=file, stderr=subprocess.STDOUT, env={**environment(), **variables}
        )
    try:
        yield process
    finally:
        process.terminate()
        process.wait(LIMIT_S)


def run_to_end(arguments: list[str]) -> str:
    """Run a process, check that it exits with status 0, and return its output."""
    done = warm.run(arguments, LIMIT_S, cwd=ROOT, env=environment())
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def wait_for(output: Path, pattern: str) -> str:
    """Wait until the output matches the pattern, and return all of it."""
    eventually(lambda: re.search(pattern, output.read_text()), LIMIT_S, f"{pattern!r} in the output of an example")
    return output.read_text()


@pytest.mark.parametrize(("subscribes", "publishes"), MIXTURES)
def test_publisher_and_subscriber(cluster: Cluster, tmp_path: Path, subscribes: str, publishes: str) -> None:
    output = tmp_path / "subscriber.out"
    with running(command(subscribes, "subscriber", cluster["a"].url), output):
        wait_for(output, "subscribed")
        assert "published:" in run_to_end(command(publishes, "publisher", cluster["b"].url, "from the other side"))
        wait_for(output, "event:.*from the other side")


@pytest.mark.parametrize(("offers", "calls"), MIXTURES)
def test_caller_and_callee(cluster: Cluster, tmp_path: Path, offers: str, calls: str) -> None:
    output = tmp_path / "callee.out"
    with running(command(offers, "callee", cluster["c"].url), output):
        wait_for(output, "registered")
        printed = run_to_end(command(calls, "caller", cluster["a"].url))
    assert re.search(r"error: com\.example\.division_by_zero .*1 divided by zero.*dividend", printed)
    assert "result: 0.25" in printed


@pytest.mark.parametrize("language", LANGUAGES)
def test_callee_and_subscriber_survive_a_failing_authorizer(
    fresh_node: Callable[..., Any], tmp_path: Path, language: str
) -> None:
    node = fresh_node()
    (port,) = free_ports(1)
    node.settings["realms"][0]["roles"].append({"name": "asked", "authorizer": "com.example.authorize"})
    listener = {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": {"anonymous": {"role": "asked"}}}
    node.settings["listeners"].append(listener)
    node.launch().wait_until_serving()
    with node.session() as backend, ExitStack() as stack:
        backend.register("com.example.authorize")
        for name, success in (("callee", "registered"), ("subscriber", "subscribed")):
            stack.enter_context(running(command(language, name, f"ws://127.0.0.1:{port}/ws"), tmp_path / name))
            request = backend.next(INVOCATION, LIMIT_S)[1]
            backend.connection.send([ERROR, INVOCATION, request, {}, "com.example.database_down"])
            backend.answer_invocation([True], timeout_s=LIMIT_S)
            wait_for(tmp_path / name, f"(?s)authorization_failed.*{success}")
        assert backend.call("com.example.divide", [1, 4]) == [[0.25]]
        backend.publish("com.example.hello", ["after the failure"])
        wait_for(tmp_path / "subscriber", "event:.*after the failure")


@pytest.mark.parametrize(
    "example", ["python/callee.py", "python/subscriber.py", "mqtt/backend.py", "js/callee.js", "js/subscriber.js"]
)
def test_the_examples_retry_with_the_code_of_the_guide(example: str) -> None:
    language = "python" if example.endswith(".py") else "javascript"
    (code,) = (each for each in blocks("docs/build/libraries.md", language) if "TEMPORARY" in each)
    assert code.partition("TEMPORARY")[2] in (ROOT / "examples" / example).read_text()


@pytest.fixture
def target(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Callable[..., tuple[subprocess.Popen[bytes], Path]]]:
    """Yield a runner for the last command of a make target that uses fixed ports."""
    with ExitStack() as stack:
        short = Path(stack.enter_context(tempfile.TemporaryDirectory()), "t")  # a long path allows no admin socket
        short.symlink_to(tmp_path)
        monkeypatch.setenv("TMPDIR", str(short))

        def start(name: str) -> tuple[subprocess.Popen[bytes], Path]:
            output = tmp_path / f"{name}.out"
            recipe = re.search(rf"^{name}:.*\n(?:\t@echo .*\n)*\t@(.*)", (ROOT / "Makefile").read_text(), re.MULTILINE)
            command = [word.replace("$(BIN)", str(Path(sys.executable).parent)) for word in recipe[1].split()]
            process = stack.enter_context(running(command, output, TMPDIR=str(short)))
            return process, output

        stack.enter_context(fixed_ports())
        yield start
    assert list(tmp_path.glob("wampha-*/node*")) == []


def check_logs(directory: Path) -> None:
    logs = list(directory.glob("wampha-*/node*.log"))
    assert len(logs) == 3
    assert not [line for log in logs for line in error_lines(log.read_text())]


def processes_of(output: str) -> list[int]:
    """Return the process ids that the examples print."""
    return [int(pid) for pid in re.findall(r"\bpid (\d+)", output)]


def gone(pid: int) -> bool:
    """Return True if no process has this id."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


def check_chat(url: str, directory: Path) -> None:
    """Check that `make cluster` serves the chat's page, and its backend at each node that the page would use."""
    with urllib.request.urlopen(url) as page, urllib.request.urlopen(url + "nodes.json") as listed:
        assert "Wampha chat" in page.read().decode()
        own, *others = json.load(listed)
    assert len(others) == 2
    login = ("--realm", "chat", "--authid", "alice", "--ticket", "wonderland")
    with commands(directory) as run:
        say = ("call", "--url", url.replace("http", "ws") + own, *login, "chat.say", "key", "hello")
        eventually(lambda: run(*say).code == 0, LIMIT_S, "the backend accepts a message")
        assert '"author": "alice"' in run("call", "--url", others[1], *login, "chat.history").out
        assert run("pub", "--url", "ws://127.0.0.1:8081/", "test.topic").code == 0, "the page replaced WebSocket at /"


def test_cluster_example_serves_on_three_ports_and_a_second_run_reports_them_in_use(
    target: Callable[..., tuple[subprocess.Popen[bytes], Path]], tmp_path: Path
) -> None:
    process, output = target("cluster")
    pids = processes_of(wait_for(output, "Ctrl-C stops everything"))
    assert len(pids) == 3
    (log,) = tmp_path.glob("wampha-*/node1.log")
    assert not re.search(r"(starting on|Port) 8081", log.read_text().partition("node1 serves")[0]), "a trial binding"
    with ExitStack() as stack:
        sessions = [stack.enter_context(Session(port)) for port in (8081, 8082, 8083)]
        sessions[2].subscribe("test.topic")
        sessions[0].publish("test.topic", ["hello"])
        assert sessions[2].next(36)[4] == ["hello"]
    check_chat(*re.findall(r"chat: +(http\S+)", (ROOT / "Makefile").read_text()), tmp_path)
    (tmp_path / "status").mkdir()
    with commands(tmp_path / "status") as run:
        status = ("status", "--strict", "--url", "http://127.0.0.1:9181")
        eventually(lambda: run(*status).code == 0, LIMIT_S, "a status without complaints")
    assert not (ROOT / "examples/cluster.data").exists()
    second = [sys.executable, "-m", "wampha", "dev", "examples/cluster.yaml"]
    done = subprocess.run(second, cwd=ROOT, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode == 1
    assert done.stderr.startswith("wampha: node1 cannot use port 9181: Address already in use")
    os.kill(pids[0], signal.SIGKILL)
    wait_for(output, "node1 was killed by signal 9; to start it again, type: start node1")
    wait_for(output, r"load pages from another node's port, such as node2: ws://\S+.* dashboard http://")
    publish = [sys.executable, "-m", "wampha", "pub", "test.topic"]
    eventually(lambda: subprocess.call(publish, cwd=ROOT, timeout=LIMIT_S) == 0, LIMIT_S, "a command finds a node")
    check_logs(tmp_path)
    process.send_signal(signal.SIGINT)
    assert process.wait(LIMIT_S) == 0
    assert all(map(gone, pids)), "a node outlived `make cluster`"


def test_the_cluster_example_has_the_realm_and_the_logins_of_the_chat() -> None:
    ours, chat = (yaml.safe_load(file.read_text()) for file in (ROOT / "examples/cluster.yaml", CHAT / "config.yaml"))
    assert ours["realms"][1]["roles"].pop()["name"] == "operator"
    assert ours["realms"][1:] == chat["realms"]
    assert ours["listeners"][0]["paths"][-1]["auth"] == chat["listeners"][0]["auth"]
    assert ours["components"] == [{**each, "directory": "chat"} for each in chat["components"]]


def test_demo_loses_a_node_and_no_event_or_call(
    target: Callable[..., tuple[subprocess.Popen[bytes], Path]], tmp_path: Path
) -> None:
    process, output = target("run")
    wait_for(output, r"(?s)was killed.*by the callee at node[12]")
    wait_for(output, r"subscriber +@ node[12] +event")
    check_logs(tmp_path)
    process.send_signal(signal.SIGINT)
    assert process.wait(LIMIT_S) == 0
    printed = output.read_text()
    pids = processes_of(printed)
    assert len(pids) == 3
    assert all(map(gone, pids)), "a node outlived the demo"
    assert "\033" not in printed, "colours where nobody looks"
    for client in (r"publisher +@ node1", r"subscriber +@ node3", r"caller +@ node2", r"callee +@ node3"):
        assert re.search(client, printed), client
    assert "node3 was killed" in printed
    assert re.search(r"result +\d+ \* \d+ = \d+, by the callee at node3", printed)
    events = re.findall(r" event +(\d+),", printed)
    assert events == re.findall(r" publish +(\d+)", printed)
    assert f"{len(events)} events published, {len(events)} received: 0 missed, 0 duplicated, 0 out of order" in printed
    results = printed.count(" result ")
    assert f"{results} calls made, {results} answered: 0 failed" in printed


def test_the_mqtt_lamp_gets_the_command_that_it_has_missed(fresh_node: Callable[..., Any], tmp_path: Path) -> None:
    node = fresh_node()
    accept_mqtt(node)
    node.launch().wait_until_serving()
    lamp, backend, folder = tmp_path / "lamp.out", tmp_path / "backend.out", ROOT / "examples" / "mqtt"
    device = [sys.executable, str(folder / "device.py"), "kitchen", f"127.0.0.1:{node.port}"]
    with running([sys.executable, str(folder / "backend.py"), node.url], backend), node.session() as caller:
        with running(device, lamp):
            wait_for(backend, "lamps.kitchen.status online")
            assert caller.call("com.example.switch", ["kitchen", "on"]) == [["sent"]]
            wait_for(backend, "lamps.kitchen.state {'on': True}")
        wait_for(backend, "lamps.kitchen.status offline")
        caller.call("com.example.switch", ["kitchen", "off"])
        with running(device, lamp):
            wait_for(backend, "lamps.kitchen.state {'on': False}")
