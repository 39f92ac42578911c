"""Run the examples of the README and the guide as they are printed, with other ports."""

from __future__ import annotations

import re
import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest
import yaml

from tests.integration.cookies import Browser, Door, by_cookie
from tests.integration.logins import prove, ticket
from tests.integration.programs import running, says
from tests.support.browser import HOW, browser, program
from tests.support.chat import page_url
from tests.support.commands import LIMIT_S, commands, environment
from tests.support.manual import blocks, commands_of, files_of
from tests.support.nodes import NodeProcess, eventually, free_ports
from tests.support.releases import ROOT
from tests.support.systems import simulated
from tests.support.wampclient import WELCOME, AnsweredError, Session, connect
from wampha.testing import Cluster as LocalCluster

QUICKSTART: Final = "docs/start/quickstart.md"
FAILOVER: Final = "docs/build/failover.md"


def offered(session: Session, procedure: str = "com.example.add") -> bool:
    """Return True if the backend has registered its procedure."""
    try:
        return bool(session.call(procedure, [0, 5]) == [[5]])
    except AnsweredError:
        return False


@pytest.fixture
def board(tmp_path: Path) -> Path:
    """Follow the quickstart's steps that create files, and return their directory."""
    text = (ROOT / QUICKSTART).read_text()
    (tmp_path / "checkout").mkdir()
    (tmp_path / "checkout/examples").symlink_to(ROOT / "examples")
    copying = re.findall(r"^\$ ((?:mkdir|cp) .*)$", text, flags=re.MULTILINE)
    subprocess.run(["sh", "-ec", "\n".join(copying)], cwd=tmp_path / "checkout", check=True)
    for name, content in files_of(QUICKSTART).items():
        (tmp_path / "board" / name).write_text(content)
    (tmp_path / "board/wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
    return tmp_path / "board"


def test_the_test_of_the_quickstart_passes_and_the_next_one_gets_all_nodes(board: Path) -> None:
    with (board / "test_board.py").open("a") as file:
        file.write("""
def test_next(wampha):
    assert [each["state"] for each in wampha.nodes.values()] == ["running"] * 3
    assert __import__("os").environ["WAMPHA_URLS"].split(",") == wampha.urls
    wampha.kill("node1", "node2", "node3")
    wampha.start("node1", "node2")  # they cannot become ready without node3, so this must not wait
""")
    command, variables = [sys.executable, "-m", "pytest"], environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    done = subprocess.run(command, cwd=board, env=variables, capture_output=True, text=True, timeout=240, check=False)
    assert "2 passed" in done.stdout, done.stdout + done.stderr


def test_the_backend_of_the_quickstart_serves_until_ctrl_c_on_windows(board: Path, tmp_path: Path) -> None:
    (post,) = commands_of(QUICKSTART, "call")
    with LocalCluster("config.yaml", "--isolated", "--nodes", "1", directory=board) as cluster:
        variables = simulated("windows", environment(WAMPHA_URLS=cluster.urls[0]))
        with (
            commands(tmp_path, WAMPHA_URL=cluster.urls[0]) as run,
            subprocess.Popen([sys.executable, "backend.py"], cwd=board, env=variables) as backend,
        ):
            try:
                eventually(lambda: run(*post.split()).code == 0, LIMIT_S, "the backend accepts a message")
                backend.send_signal(signal.SIGINT)
                assert backend.wait(LIMIT_S) == 0
            finally:
                backend.kill()


def test_the_page_of_the_quickstart_shows_stored_and_new_messages(board: Path, tmp_path: Path) -> None:
    if program() is None:
        pytest.skip(HOW)
    (dev,), (post,) = (commands_of(QUICKSTART, name) for name in ("dev", "call"))
    with (
        LocalCluster(*shlex.split(dev)[1:], "--isolated", "--nodes", "1", directory=board) as cluster,
        commands(tmp_path, WAMPHA_URL=cluster.urls[0]) as run,
        browser(tmp_path) as tab,
        tab() as page,
    ):
        eventually(lambda: run(*post.split()).code == 0, LIMIT_S, "the backend accepts a message")
        login = "window.prompt = (label) => ({Name: 'alice', Password: 'wonderland'})[label]"
        page.call("Page.addScriptToEvaluateOnNewDocument", source=login)
        page.show(page_url(cluster, "node1"))
        page.wait_for("document.querySelector('output').value === 'connected'", LIMIT_S)
        page.value("document.forms[0].text.value = '<b>Hi'; document.forms[0].requestSubmit()")
        page.wait_for("document.querySelector('ul').textContent === 'bob: Helloalice: <b>Hi'", LIMIT_S)


def test_the_python_and_javascript_clients_of_the_guide_fail_over(fresh_cluster, tmp_path: Path) -> None:
    cluster = fresh_cluster()
    (realm,) = yaml.safe_load(*blocks(FAILOVER, "yaml"))["realms"]
    example = yaml.safe_load((ROOT / "examples/cluster.yaml").read_text())
    served = example["realms"][0]
    assert all(each in served[key] for key in ("history", "procedures") for each in realm[key]), "not in `make cluster`"
    for node in cluster:
        node.settings["realms"][0].update(realm, procedures=[{**each, "wait_s": 60} for each in realm["procedures"]])
        node.settings["listeners"][0]["auth"] = example["listeners"][0]["auth"]
    cluster.start()
    ports = {shown: str(node.port) for shown, node in zip(("8081", "8082", "8083"), cluster, strict=True)}

    def with_real_ports(text: str) -> str:
        return re.sub(r"\b808[123]\b", lambda shown: ports[shown[0]], text)

    def start(name: str, document: str) -> Path:
        """Run the program that the page names, and return the file with its output."""
        directory = tmp_path / name.replace(".", "-")
        (directory / "node_modules/@wampha").mkdir(parents=True)
        (directory / "node_modules/@wampha/client").symlink_to(ROOT / "clients/js")
        (directory / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
        code = re.sub(r", shuffle(=True|: true)", "", files_of(document)[name])  # so the kill hits each program
        (directory / name).write_text(with_real_ports(code))
        return stack.enter_context(running([sys.executable if name.endswith(".py") else "node", name], directory))

    def numbers(output: Path, word: str) -> list[int]:
        return [int(number) for number in re.findall(rf"{word}: (\d+)\s", output.read_text())]

    def prints_more(output: Path, word: str) -> None:
        wanted = len(numbers(output, word)) + 5
        eventually(lambda: len(numbers(output, word)) >= wanted, LIMIT_S, f"more of {word}", output.read_text)

    def is_heard(topic: str, output: Path, text: str) -> bool:
        session.publish(topic, [text])
        return text in output.read_text()

    with ExitStack() as stack:
        session = stack.enter_context(cluster["c"].session())
        backend, orders, bank = start("hello.py", "README.md"), start("orders.py", FAILOVER), start("bank.py", FAILOVER)
        eventually(lambda: offered(session), LIMIT_S, "the procedure is registered", backend.read_text)
        says(start("hello.js", "docs/build/libraries.md"), "2 + 3 = 5")
        says(backend, "event: hello from JavaScript")
        eventually(lambda: is_heard("com.example.orders.a", orders, "first"), LIMIT_S, "it follows", orders.read_text)
        eventually(lambda: offered(session, "com.example.deposit"), LIMIT_S, "the bank is open", bank.read_text)
        assert offered(session, "com.example.deposit"), "the same key gave another result"
        start("shop.mjs", FAILOVER)
        customer = start("customer.py", FAILOVER)
        prints_more(orders, "order")
        prints_more(customer, "balance")

        cluster["a"].kill()

        eventually(lambda: is_heard("com.example.hello", backend, "after"), LIMIT_S, "failover", backend.read_text)
        prints_more(orders, "order")
        prints_more(customer, "balance")
    assert (got := numbers(orders, "order")) == list(range(1, len(got) + 1))
    assert (got := numbers(customer, "balance")) == [15 + 10 * number for number in range(len(got))]


def test_the_browser_of_the_readme_calls_its_backend_through_a_failover(tmp_path: Path) -> None:
    if program() is None:
        pytest.skip(HOW)

    def example(language: str) -> str:
        _excerpt, code = blocks("README.md", language)
        code = re.sub(r", shuffle(=True|: true)", "", code)  # so the kill hits each program
        return re.sub(r"\b808([123])\b", lambda shown: str(cluster.nodes[f"node{shown[1]}"]["ports"][0]), code)

    with (
        LocalCluster(ROOT / "examples/cluster.yaml", "--isolated") as cluster,
        browser(tmp_path) as tab,
        tab() as page,
    ):
        (tmp_path / "wampha_client").symlink_to(ROOT / "clients/python/src/wampha_client")
        (tmp_path / "hello.py").write_text(example("python"))
        page.show(page_url(cluster, "node1") + "chat/")
        page.wait_for("document.forms.length > 0", LIMIT_S)
        page.value("window.printed = []; console.log = (...words) => printed.push(words.join(' ')); null")
        with running([sys.executable, "hello.py"], tmp_path) as output:
            page.call("Runtime.evaluate", expression=example("javascript"), replMode=True)
            page.wait_for("printed.includes('sum: 5')", LIMIT_S)
            cluster.kill("node1")
            page.value("printed.length = 0")
            page.wait_for("printed.filter((line) => line === 'sum: 5').length > 2", LIMIT_S)
            assert "events_missed" not in output.read_text()


def test_the_clients_in_the_authentication_guide_log_in_with_its_configuration(tmp_path: Path) -> None:
    page, methods = "docs/build/libraries.md", blocks("docs/reference/authentication.md", "yaml")[0]
    (port,) = free_ports(1)
    settings = yaml.safe_load(methods.replace("tcp:8080", f"tcp:{port}:interface=127.0.0.1"))
    node = NodeProcess(tmp_path, "node", port, settings)
    websocket_class = blocks(page, "javascript")[0].partition("const autobahn")[0]
    for name, language, start in (("client.py", "python", ""), ("client.js", "javascript", websocket_class)):
        (code,) = (block for block in blocks(page, language) if "logged in with" in block)
        (tmp_path / name).write_text(start + code.replace("127.0.0.1:8080", f"127.0.0.1:{port}"))
    try:
        node.launch().wait_until_serving()
        with running([sys.executable, "client.py"], tmp_path) as said:
            says(said, "joe logged in with wampcra")
        with running(["node", "client.js"], tmp_path) as said:
            says(said, "carol logged in with wampcra")
        with connect(port) as connection:
            assert prove(connection, "ticket", "joe", {}, ticket("secret"))[0] == WELCOME
        node.check_log()
    finally:
        node.end()


def test_the_authenticator_in_the_guide_accepts_a_ticket_and_then_its_cookie(tmp_path: Path) -> None:
    page = "docs/build/logins.md"
    (port,) = free_ports(1)
    (text,) = (block for block in blocks(page, "yaml") if "logins.create" in block)
    (tmp_path / "logins.py").write_text(next(block for block in blocks(page, "python") if "def create(" in block))
    (tmp_path / "users.json").write_text('{"joe": "secret"}')
    node = NodeProcess(tmp_path, "node", port, yaml.safe_load(text.replace(":8080", f":{port}:interface=127.0.0.1")))
    try:
        node.launch().wait_for_log("serves")
        with Browser(port) as browser, Browser(port) as stranger:
            assert prove(browser, "ticket", "joe", {}, ticket("secret"))[0] == WELCOME
            assert prove(stranger, "ticket", "joe", {}, ticket("wrong"))[0] != WELCOME
        door = Door(port, node.log)
        eventually(lambda: by_cookie(door, browser.cookie)[0] == WELCOME, LIMIT_S, "the cookie logs in", node.log)
        assert by_cookie(door, stranger.cookie)[0] != WELCOME
        node.check_log()
    finally:
        node.end()
