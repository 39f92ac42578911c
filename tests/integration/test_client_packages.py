"""The client packages in Node.js, asyncio and Twisted, on connections that break at chosen moments."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.followers import AUTH, LIBRARIES, Followers
from tests.chaos.proxy import Proxy
from tests.integration.feeds import publish, seen, switch
from tests.support import warm
from tests.support.nodes import ALL_RIGHTS, MEANT, REALM, START_S, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.proxies import BreakingLine
from tests.support.wampclient import EVENT, INVOCATION
from tools.release.files import ROOT, pack_clients, run

HERE: Final = Path(__file__).parent
PAGE_EVENTS: Final = 5
SMALL_EVENTS: Final = 20
FEEDS: Final = {"large": "prefix", "small.quiet": "exact"}


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder, (port, tls_port) = tmp_path_factory.mktemp("node"), free_ports(2)
    assert warm.run([Path(sys.executable).with_name("wampha"), "certs", folder, "localhost"], START_S).returncode == 0
    tls = {"certificate": "localhost.pem", "key": "localhost.key"}
    more = [{"uri": "forbidden.*"}, {"uri": "room.*", "allow": {"subscribe": True, "presence": True}}]
    role = {
        **ALL_RIGHTS,
        "permissions": [*MEANT["permissions"], {"uri": "wampha.*", "allow": {"call": True}}, *more],
    }
    histories = [
        {"uri": "large", "match": "prefix", "ordered": True, "limit": 10_000},
        {"uri": "small.*", "ordered": True, "limit": SMALL_EVENTS, "bytes_max": 1 << 17},
    ]
    settings = {
        "listeners": [
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": AUTH},
            {"endpoint": f"tcp:{tls_port}:interface=127.0.0.1", "auth": AUTH, "tls": tls},
        ],
        "realms": [
            {"name": REALM, "roles": [role], "history": histories, "presence": [{"uri": "room.*", "leave_s": 0}]}
        ],
        "limits": {"history_events_answered_max": PAGE_EVENTS, "message_bytes_max": 1 << 16},
    }
    with NodeProcess(folder, "node", port, settings).serving() as running:
        yield running


Start = Callable[..., tuple[Followers, list[BreakingLine]]]


@pytest.fixture
def start(node: NodeProcess, tmp_path: Path) -> Iterator[Start]:
    """Yield a function that starts a client in each library, each behind its own line."""
    with Proxy() as proxy, ExitStack() as stack:

        def start(
            feeds: dict[str, str] = FEEDS, breaks_at: Iterable[bytes] = (), *, is_old: bool = False, **plan: Any
        ) -> tuple[Followers, list[BreakingLine]]:
            lines = [proxy.run(BreakingLine(node.port, breaks_at, is_old=is_old)) for _ in LIBRARIES]
            urls = {name: [[line.url] * 3] for name, line in zip(LIBRARIES, lines, strict=True)}
            return stack.enter_context(Followers(tmp_path / "clients", urls, feeds, **plan)), lines

        yield start


def test_a_client_continues_through_pages_and_further_breaks(node: NodeProcess, start: Start) -> None:
    followers, lines = start()
    followers.wait_until_live()  # both topics are still empty
    switch(lines, up=False)
    publish(node, "large.one", range(40))
    for line in lines:
        line.breaks_at = [b'["test",7]', b'["test",22]']
    switch(lines, up=True)
    number = 40
    while any(line.breaks_at for line in lines) or number < 100:  # live events arrive during each catch-up
        publish(node, "large.two", range(number, number + 1))
        number += 1
        assert number < 2000, "the clients did not reconnect"
        time.sleep(0.03)
    assert seen(followers, "large", number - 1) == [list(range(number))] * len(lines)


def test_pages_shrink_until_one_fits_between_two_breaks(node: NodeProcess, start: Start) -> None:
    def publish_long(numbers: range) -> None:
        with node.session() as session:
            for number in numbers:
                session.publish("large.long", ["test", number, "x" * 10_000])

    publish_long(range(PAGE_EVENTS))
    followers, lines = start({"large.long": "exact"}, rewind=PAGE_EVENTS)
    for line in lines:
        line.bytes_max = 35_000
    assert seen(followers, "large.long", PAGE_EVENTS - 1) == [list(range(PAGE_EVENTS))] * len(lines)
    switch(lines, up=False)
    publish_long(range(PAGE_EVENTS, 2 * PAGE_EVENTS))
    switch(lines, up=True)
    assert seen(followers, "large.long", 2 * PAGE_EVENTS - 1) == [list(range(2 * PAGE_EVENTS))] * len(lines)


def test_a_quiet_topic_keeps_up_and_only_an_overflow_is_reported(node: NodeProcess, start: Start) -> None:
    followers, lines = start()
    followers.wait_until_live()
    publish(node, "small.quiet", range(1))
    with node.session() as session:
        for topic in range(500):  # too many for the history to remember which topics lost events
            session.publish(f"small.other.{topic}")
    asked = [line.positions + 2 for line in lines]
    eventually(lambda: all(map(int.__ge__, (line.positions for line in lines), asked)), START_S, "new positions")
    switch(lines, up=False)
    publish(node, "small.quiet", range(1, 3))
    switch(lines, up=True)
    assert seen(followers, "small.quiet", 2) == [[0, 1, 2]] * len(lines)

    switch(lines, up=False)
    publish(node, "small.quiet", range(3, 4 + SMALL_EVENTS))
    switch(lines, up=True)
    followers.wait_for("missed", topic="small.quiet")
    publish(node, "small.quiet", range(100, 101))
    assert seen(followers, "small.quiet", 100) == [[0, 1, 2, "missed", 100]] * len(lines)


def test_a_client_starts_at_a_saved_cursor(node: NodeProcess, start: Start) -> None:
    with node.session() as session:
        ((cursor,),) = session.call("wampha.history.position", [])
    publish(node, "large.saved", range(12))
    followers, lines = start({"large.saved": "exact"}, cursor=cursor)
    assert seen(followers, "large.saved", 11) == [list(range(12))] * len(lines)


def test_a_client_reports_a_node_that_is_too_old_to_rewind(node: NodeProcess, start: Start) -> None:
    followers, lines = start({"large.old": "exact"}, is_old=True, rewind=5)
    followers.wait_until_live()
    publish(node, "large.old", range(1))
    assert seen(followers, "large.old", 0) == [[0]] * len(lines)
    for name in followers.names:
        assert [each[1] for each in followers.records(name, "error")] == ["wampha.error.history_not_ordered"]


def test_a_publisher_repeats_unanswered_events_in_order_and_each_is_stored_once(start: Start) -> None:
    followers, lines = start({"large.retried": "exact"})
    followers.wait_until_live()
    for line in lines:
        line.breaks_at = [b"[17,", b"[17,"]  # PUBLISHED
    followers.publish("large.retried", 30)
    followers.wait_until_acknowledged()
    assert not any(line.breaks_at for line in lines)
    followers.wait_until_delivered("large.retried")
    findings = followers.check()
    assert (findings.violations, sum(findings.missed.values())) == ([], 0)


def test_only_a_repeatable_call_is_sent_again_after_a_break(node: NodeProcess, start: Start) -> None:
    followers, lines = start({})
    followers.wait_for("joined")

    def answer(result: str) -> None:
        for _ in lines:
            callee.answer_invocation([result])

    with node.session() as callee:
        callee.register("test.procedure")
        for line in lines:
            line.breaks_at = [b'"lost"', b'"lost"']
        followers.command("call", "test.procedure", False)
        answer("lost")
        followers.wait_for("error")
        followers.wait_for("joined", 2)
        followers.command("call", "test.procedure", True)
        answer("lost")
        followers.wait_for("joined", 3)
        answer("second")
        followers.wait_for("result")
    for name in followers.names:
        outcomes = [record[:2] for record in followers.records(name) if record[0] in ("error", "result")]
        assert outcomes == [["error", "wamp.error.canceled"], ["result", "second"]]
        assert followers.records(name, "error")[0][3] is True  # it may have run


def test_a_repeatable_call_outlasts_its_callee(node: NodeProcess, start: Start) -> None:
    followers, lines = start({})
    with node.session() as first, node.session() as second:
        for callee in (first, second):
            callee.register("test.shared", invoke="first")
        followers.command("call", "test.shared", True)
        for _ in lines:
            first.next(INVOCATION)
        first.close()
        for _ in lines:
            second.answer_invocation(["second"])
        followers.wait_for("result")


def test_a_break_during_the_first_requests_of_a_session_is_no_error(node: NodeProcess, start: Start) -> None:
    followers, _ = start(breaks_at=[b"[2,", b"[33,", b"[65,"], registers=True)  # WELCOME, SUBSCRIBED, REGISTERED
    followers.wait_until_live()
    followers.wait_for("joined")
    with node.session() as caller:
        for name in followers.names:
            eventually(
                lambda n=name: caller.call("wamp.registration.lookup", [f"test.{n}"])[0][0], START_S, "registered"
            )
            assert {each[1] for each in followers.records(name, "error")} <= {"wamp.error.procedure_already_exists"}


def test_a_plain_topic_is_subscribed_again_and_reports_the_gap(node: NodeProcess, start: Start) -> None:
    followers, lines = start({"plain.topic": "exact"})
    followers.wait_until_live()
    for line in lines:
        line.breaks_at = [b'["test",1]']
    publish(node, "plain.topic", range(1))
    seen(followers, "plain.topic", 0)
    publish(node, "plain.topic", range(1, 2))
    followers.wait_for("missed", topic="plain.topic")
    publish(node, "plain.topic", range(2, 3))
    assert seen(followers, "plain.topic", 2) == [[0, "missed", 2]] * len(lines)


@pytest.mark.parametrize(("topic", "anonymous"), [("plain.once", False), ("large.once", True)])
def test_an_event_that_no_key_protects_is_never_repeated(
    node: NodeProcess, start: Start, topic: str, anonymous: bool
) -> None:
    followers, lines = start({}, breaks_at=[b"[17,"], anonymous=anonymous)
    with node.session() as witness:
        witness.subscribe(topic)
        followers.publish(topic)
        followers.wait_for("error")
        followers.publish(topic)
        followers.wait_for("acknowledged")
        got = sorted(witness.next(EVENT)[4] for _ in range(2 * len(lines)))
    assert got == sorted([name, number] for name in followers.names for number in (0, 1))
    for name in followers.names:
        assert [(each[1], each[3]) for each in followers.records(name, "error")] == [("wamp.error.canceled", True)]


def test_a_revoked_subscription_continues_and_a_killed_session_does_not(node: NodeProcess, start: Start) -> None:
    followers, lines = start({"large.revoked": "exact"}, heartbeat_s=0.5)
    followers.wait_until_live()
    with node.session() as operator:
        ((subscription,),) = operator.call("wamp.subscription.lookup", ["large.revoked"])
        for subscriber in operator.call("wamp.subscription.list_subscribers", [subscription])[0][0]:
            operator.call("wamp.subscription.remove_subscriber", [subscription, subscriber])
        publish(node, "large.revoked", range(2))
        assert seen(followers, "large.revoked", 1) == [[0, 1]] * len(lines)
        for library in LIBRARIES:
            operator.call("wamp.session.kill_by_authid", [library])
    followers.wait_for("error")
    for name in followers.names:
        assert followers.records(name, "state")[-1] == ["state", "closed"]
        assert [each[1] for each in followers.records(name, "error")] == ["wamp.close.killed"]


@pytest.mark.parametrize("library", LIBRARIES)
def test_the_interface_on_a_healthy_node(node: NodeProcess, library: str) -> None:
    """Each program names its checks, and must end by itself."""
    authority = str(node.log_path.with_name("ca.pem"))
    urls = [node.url, f"wss://localhost:{node.settings['listeners'][1]['endpoint'].split(':')[1]}/ws"]
    command = [sys.executable, HERE / "clients/package_python.py", library, *urls, authority]
    if library == "javascript":
        command = ["node", HERE / "js/package.mjs", *urls]
    more = {"NODE_EXTRA_CA_CERTS": authority, "PYTHONPATH": str(ROOT / "clients/python/src")}
    done = subprocess.run(command, env=os.environ | more, capture_output=True, text=True, timeout=START_S, check=False)
    complaints = [line for line in done.stderr.splitlines() if "Not Found" not in line]  # a URL is wrong on purpose
    assert not done.returncode and not complaints, done.stdout + done.stderr


def test_each_package_installs_from_its_file_and_runs_its_first_example(node: NodeProcess, tmp_path: Path) -> None:
    """The projects borrow their dependencies, so that the test needs no network."""
    clients, ignored = tmp_path / "clients", shutil.ignore_patterns("node_modules", "__pycache__")
    shutil.copytree(ROOT / "clients", clients, ignore=ignored)
    pack_clients(clients, tmp_path)
    (archive,), (wheel,) = tmp_path.glob("*.tgz"), tmp_path.glob("*.whl")
    (project := tmp_path / "project").mkdir()
    shutil.unpack_archive(wheel, project, "zip")
    shutil.copytree(ROOT / "clients/js/node_modules/ws", project / "node_modules/ws")
    run("npm", "install", "--prefix", project, "--offline", "--no-audit", archive)
    assert (project / "wampha_client/py.typed").exists()
    for language, program, name in (("js", "node", "first.mjs"), ("python", sys.executable, "first.py")):
        readme = (clients / language / "README.md").read_text()
        code = re.findall(r"(?s)```(?:javascript|python)\n(.*?)```", readme)[0]
        (project / name).write_text(re.sub("808[123]", str(node.port), code))
        assert run(program, project / name) == "event: hello\n2 * 3 = 6"
