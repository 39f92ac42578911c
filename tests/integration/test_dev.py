"""`wampha dev` and the test support on top of it. test_quickstart.py runs the pytest fixture on three nodes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.integration.logins import prove, ticket
from tests.support.commands import LIMIT_S, environment
from tests.support.manual import blocks
from tests.support.nodes import eventually
from tests.support.wampclient import WELCOME, connect
from tests.support.web import ask
from wampha.testing import Cluster, ClusterError

CONFIG: Final = """
realms: [{name: realm1, roles: [{name: user, permissions: [{uri: a.*, allow: {publish: true}}]}]}]
tokens: {users: {issuer: shop, audience: app, role: user, secret: {file: secret.txt}}}
listeners:
  - endpoint: tcp:8080
    auth: {ticket: {tokens: [users]}}
    paths: [{path: /, type: static, directory: .}]
"""


@pytest.fixture(scope="module")
def application(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("my application")
    for name, content in (
        ("config.yaml", CONFIG + "node: {data_dir: data}"),
        ("secret.txt", "first" * 8),
        ("public.txt", "public"),
    ):
        (directory / name).write_text(content)
        (directory / name).chmod(0o600)
    return directory


@pytest.fixture(scope="module")
def one(application: Path) -> Iterator[Cluster]:
    script = 'trap "sleep 0.3; touch cleaned.txt; exit" TERM; echo $$ > child.txt; sleep 600 & wait'
    (application / "child.sh").write_text(script)
    program = "sh -c 'echo $WAMPHA_URLS > urls.txt; sh child.sh & wait'"  # like `npm start`, it ends before its child
    with Cluster("config.yaml", "--isolated", "--nodes", "1", "--run", program, directory=application) as cluster:
        yield cluster


def admits(cluster: Cluster, token: str) -> bool:
    with connect(cluster.nodes["node1"]["ports"][0]) as connection:
        return bool(prove(connection, "ticket", "ann", {}, ticket(token))[0] == WELCOME)


def state_of(pid: int | str) -> str:
    """Return a process's state in /proc, or "gone"."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0].replace("Z", "gone")
    except (FileNotFoundError, ProcessLookupError):
        return "gone"


def test_a_node_does_not_serve_the_files_that_its_own_was_derived_from(one: Cluster) -> None:
    port = one.nodes["node1"]["ports"][0]
    assert [ask(port, f"/{name}").status for name in ("public.txt", "config.yaml", "secret.txt")] == [200, 404, 404]


def test_a_node_does_not_serve_the_data_of_other_nodes(one: Cluster, application: Path) -> None:
    (application / "data/node2-of-3").mkdir(parents=True)
    (application / "data/node2-of-3/journal").write_text("payloads")
    assert ask(one.nodes["node1"]["ports"][0], "/data/node2-of-3/journal").status == 404


def test_a_change_is_reloaded_even_after_a_mistake(one: Cluster, application: Path) -> None:
    old = one.token("ann")
    (application / "secret.txt").write_text("short")
    for _ in range(3):  # the command looks at the files between two commands
        one.start()
    assert admits(one, old)
    (application / "secret.txt").write_text("second" * 8)
    eventually(lambda: not admits(one, old), LIMIT_S, "the node has the new secret", poll_s=1)
    assert admits(one, one.token("ann"))


def test_a_node_is_paused_continued_and_restarted_on_its_port(one: Cluster) -> None:
    before = one.nodes["node1"]
    one.pause("node1")
    eventually(lambda: state_of(before["pid"]) == "T", LIMIT_S, "the node is paused")
    one.start()
    assert (one.nodes["node1"], admits(one, token := one.token("ann"))) == (before, True)
    one.pause("node1")
    one.restart("node1")
    assert (state_of(before["pid"]), one.urls, admits(one, token)) == ("gone", before["urls"], True)
    with pytest.raises(ClusterError, match=r"unknown command or name.*node1, app1"):
        one.kill("node2")


def test_a_program_gets_the_urls_and_ends_with_its_children(one: Cluster, application: Path) -> None:
    eventually((application / "child.txt").exists, LIMIT_S, "the program runs")
    assert (application / "urls.txt").read_text().split() == one.urls
    one.stop("app1")
    assert (application / "cleaned.txt").exists()
    eventually(lambda: state_of((application / "child.txt").read_text().strip()) == "gone", LIMIT_S, "its child ends")


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        (["--isolated", "--run", "missing"], "app1 exited with status 127\n  cannot find the program 'missing'"),
        (["--isolated", "--run", "sh -c 'echo \x1b[31mred; exit 3'"], "app1 exited with status 3\n  red$"),
        ([], r"node1 exited with status 1\n.*cannot start: .*missing/socket"),
    ],
)
def test_a_failed_start_has_its_cause_and_leaves_nothing(
    application: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: list[str], cause: str
) -> None:
    broken = CONFIG.replace("tcp:8080", "unix:missing/socket") + "monitoring: {endpoint: 'tcp:0'}"
    (application / "broken.yaml").write_text(broken)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    with pytest.raises(ClusterError, match=cause):
        Cluster("broken.yaml", "--nodes", "1", *arguments, directory=application)
    assert list(tmp_path.iterdir()) == []


def test_the_wait_for_readiness_ends_with_its_cause() -> None:
    script = "from wampha.cli.launch import dev; dev.READY_S = 0; dev.dev(['--isolated', '--nodes', '1'])"
    done = subprocess.run([sys.executable, "-c", script], input="", capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "not ready after 0 s:\nwampha: node1: " in done.stderr


def test_a_killed_command_leaves_no_node(application: Path, tmp_path: Path) -> None:
    """The guide's helper for Vitest and Playwright starts it."""
    (tmp_path / "cluster.mjs").write_text(blocks("docs/reference/development.md", "javascript")[0])
    script = f"""
        const {{ startCluster }} = await import("./cluster.mjs");
        const cluster = await startCluster({json.dumps(str(application / "config.yaml"))}, "--nodes", "1");
        console.log(JSON.stringify((await cluster.send("pause node1")).nodes.node1));"""
    variables = environment(PATH=f"{Path(sys.executable).parent}:{os.environ['PATH']}", TMPDIR=str(tmp_path))
    command = ["node", "--input-type=module", "-e", script]
    with subprocess.Popen(command, cwd=tmp_path, env=variables, stdout=subprocess.PIPE) as tests:
        try:
            node = json.loads(tests.stdout.readline())
            assert node["state"] == "paused"
            os.kill(int(Path(f"/proc/{node['pid']}/stat").read_text().rpartition(")")[2].split()[1]), signal.SIGKILL)
            eventually(lambda: state_of(node["pid"]) == "gone", LIMIT_S, "the node has ended")
        finally:
            tests.kill()


def test_a_crashed_test_leaves_no_node_and_no_file(application: Path, tmp_path: Path) -> None:
    """Its fork keeps the pipe to `wampha dev` open."""
    script = """if True:
        import os, sys
        from wampha.testing import Cluster
        cluster = Cluster("config.yaml", "--isolated", "--nodes", "1")
        cluster.pause("node1")
        print(cluster.nodes["node1"]["pid"], flush=True)
        os.kill(os.getpid(), 9) if os.fork() else (sys.stdin.read(), os._exit(0))"""
    command, variables = [sys.executable, "-c", script], environment(TMPDIR=str(tmp_path))
    with subprocess.Popen(
        command, cwd=application, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as test:
        pid = int(test.stdout.readline())
        eventually(lambda: state_of(pid) == "gone" and not list(tmp_path.iterdir()), LIMIT_S, "nothing is left")
