"""The output and the exit statuses of `wampha rebalance`."""

from __future__ import annotations

import json
import signal
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner, Result

from wampha.admin.actions.rebalance.report import HostUse, ProcessReport, Report
from wampha.cli import main
from wampha.cli.operate import rebalance


class FakeNode:
    def __init__(self) -> None:
        hosts = [HostUse("[::1]:8080", 8, ["a", "b"]), HostUse("a:8080", 1, ["a"])]
        processes = [ProcessReport("a", "a", 9, 5, stayed={"busy": 2}), ProcessReport("b", "b", 0, None, "slow")]
        self.report = Report("a-1", "survey", hosts=hosts, processes=processes)
        self.actions: list[str] = []

    def fetch(self, _where: object, request: str, _login: object, method: str, **_: object) -> Any:
        if method == "POST":
            self.actions.append(request)
        if request.startswith("/rebalance-stop"):
            self.report.outcome = "canceled"
        return msgspec.to_builtins(self.report)


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    node = FakeNode()
    monkeypatch.setattr(rebalance, "fetch_list", node.fetch)
    return node


def run(*options: str) -> Result:
    return CliRunner().invoke(main, ["rebalance", "--socket", "admin.sock", *options])


def test_a_survey_suggests_only_the_shared_host_and_repeats_no_password(node: FakeNode) -> None:
    result = run("--authid", "ann", "--ticket", "secret")
    assert (result.exit_code, node.actions) == (0, [])
    assert result.stdout.endswith("wampha rebalance --host '[::1]:8080' --socket admin.sock --authid ann\n")


def test_an_uneven_result_has_its_reasons_and_the_next_command(node: FakeNode) -> None:
    node.report.outcome = "uneven"
    node.report.unnamed_hosts = ["d:8080"]
    result = run("--host", "Typo:443")
    assert (result.exit_code, node.actions) == (1, ["/rebalance?hosts=typo"])
    for words in ("a keeps 2 session(s): a job", "b takes no sessions: it is slow", "No client uses", "--host d:8080"):
        assert words in result.stdout


@pytest.mark.parametrize("options", [(), ("--host", "a")], ids=["survey", "run"])
def test_the_layer_for_autobahn_is_named_only_if_sessions_cannot_move(node: FakeNode, options: tuple[str, ...]) -> None:
    node.report.outcome = "uneven" if options else "survey"
    assert "Autobahn" not in run(*options).stdout
    node.report.processes[0].stayed = {"cannot_move": 2}
    assert "Autobahn needs Wampha's layer" in run(*options).stdout


@pytest.mark.parametrize("host", ["", "ws://a:8080/ws", "a,b"])
def test_a_bad_host_starts_no_run(node: FakeNode, host: str) -> None:
    result = run("--host", host)
    assert (result.exit_code, node.actions) == (2, [])
    assert "should be HOST or HOST:PORT" in result.stderr


def test_ctrl_c_cancels_the_run_and_prints_its_result(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node.report.outcome = "running"
    monkeypatch.setattr(rebalance, "_POLL_S", 0)
    monkeypatch.setattr(rebalance, "is_terminal", lambda _: signal.raise_signal(signal.SIGINT))  # the run has begun
    result = run("--host", "a", "--json")
    assert (result.exit_code, json.loads(result.stdout)["outcome"]) == (130, "canceled")
    assert node.actions[-1] == "/rebalance-stop?run=a-1"


@pytest.mark.parametrize("local", ["localhost", "127.0.0.1:8080", "[::1]:8080"])
def test_a_survey_omits_the_loopback_host_of_local_backends_beside_a_load_balancer(node: FakeNode, local: str) -> None:
    node.report.hosts = [HostUse("wamp.example.com", 8, ["a", "b"]), HostUse(local, 2, ["a", "b"])]
    assert run().stdout.endswith("wampha rebalance --host wamp.example.com --socket admin.sock\n")
