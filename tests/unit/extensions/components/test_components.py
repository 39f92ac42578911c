"""Components start and stop, and their sockets open and close, as the node and the cluster change."""

from __future__ import annotations

import re
import signal
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock, call, patch

import pytest
from pytest_twisted import inlineCallbacks
from twisted.internet import defer, reactor
from twisted.internet.task import Clock, deferLater

from tests.support.threads import InlineThreads
from tests.unit.supervisor.waiting import alive, until
from wampha.auth.listener_methods import ListenerAuth
from wampha.base.metrics import Counters
from wampha.config.components import ComponentSettings
from wampha.extensions.components.components import Components
from wampha.names.peer import ClientAddress
from wampha.routing.proposals.singletons import Candidate
from wampha.state.tables import Tables
from wampha.supervisor.child_process import Guard
from wampha.supervisor.guard import Guard as GuardProcess
from wampha.system.clock import ReactorClock

IGNORE_SIGTERM = ("sh", "-c", "trap '' TERM; while :; do sleep 0.05; done")
LOCAL = ClientAddress("tcp4:127.0.0.1:50000", "127.0.0.1")


class Port:
    """A fake listener that records whether it is open."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self.open = False

    def listen_on(self, bound: socket.socket) -> None:
        self.open = True
        bound.close()

    def stop(self) -> defer.Deferred[None]:
        self.open = False
        return defer.succeed(None)

    def force_close(self) -> None:
        assert not self.open, "a client could reconnect"


class Names:
    """A fake `Singletons`. The test decides which node holds a name."""

    serving = True
    is_only_node = False

    def __init__(self) -> None:
        self.wanted: dict[str, tuple[Callable[[], None], Callable[[], None]]] = {}

    def want(self, name: str, candidate: Candidate) -> None:
        won, lost = candidate.won, candidate.lost
        self.wanted[name] = (won, lost)

    def give_up(self, name: str) -> None:
        del self.wanted[name]

    def home(self, name: str) -> str | None:
        return None


class Host:
    """A fake node that runs components."""

    def __init__(self) -> None:
        self.ports: list[Port] = []
        self.names = Names()
        self.threads = InlineThreads()
        self.tables = Tables()
        self.components = Components(
            node="a",
            listeners=self,
            singletons=self.names,  # type: ignore[arg-type]
            ledger=Mock(tables=self.tables),
            cluster_queries=Mock(),
            counters=Counters(),
            reactor=reactor,
            threads=self.threads,
            stop_s=0.3,
        )

    def private(self, endpoint: str, _: ListenerAuth, queue_bytes: int = 0) -> Port:
        self.ports.append(Port(endpoint))
        return self.ports[-1]

    def pid(self, name: str = "it") -> Any:
        return self.components.status()[name]["pid"]

    def session(self, peer: ClientAddress = LOCAL, age_s: float = 0, **values: Any) -> Mock:
        since = self.components.children.clock.now() - age_s
        return Mock(**{"realm": "realm1", "since": since, "client": Mock(peer=peer), "registrations": {}, **values})


def ignores_sigterm(pid: int) -> bool:
    """Return True once the shell has installed its trap for SIGTERM."""
    (ignored,) = re.findall(r"^SigIgn:\s+(\w+)$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return bool(int(ignored, 16) >> (signal.SIGTERM - 1) & 1)


def component(name: str = "it", **values: Any) -> ComponentSettings:
    return ComponentSettings.model_validate(
        {"name": name, "command": IGNORE_SIGTERM, "realm": "realm1", "role": "user", **values}, strict=True
    )


@pytest.fixture
def host() -> Host:
    return Host()


@pytest.mark.parametrize("is_fenced", [False, True])
@inlineCallbacks
def test_a_component_waits_for_its_socket_while_the_disk_hangs(host: Host, is_fenced: bool):
    host.threads.hangs = True
    host.components.reconfigure([component(command=("sleep", "60"))])
    host.components.on_serving()
    assert (host.components.status()["it"]["state"], host.pid()) == ("starting", None)
    if is_fenced:
        host.components.on_fenced()
    host.threads.resume()
    assert (host.pid() is None, len(host.ports)) == ((True, 0) if is_fenced else (False, 1))
    yield host.components.stop()


@inlineCallbacks
def test_run_each_runs_while_the_node_serves(host: Host):
    host.components.reconfigure([component()])
    assert host.pid() is None
    host.components.on_serving()
    first = host.pid()
    yield until(lambda: ignores_sigterm(first))
    assert host.ports[0].open
    host.components.on_fenced()
    assert not host.ports[0].open, "another node may act for this one"
    assert alive(first), "the socket closes without waiting for the process"
    host.components.on_serving()
    yield until(lambda: host.pid() not in (None, first))
    assert [port.open for port in host.ports] == [False, True]
    assert host.ports[0].endpoint != host.ports[1].endpoint, "the first run must not be able to reconnect"
    yield host.components.stop()
    assert not alive(first)


@inlineCallbacks
def test_run_one_runs_while_the_node_holds_the_name(host: Host):
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    won, lost = host.names.wanted["it"]
    assert host.pid() is None
    won()
    first = host.pid()
    yield until(lambda: ignores_sigterm(first))
    assert host.ports[0].open
    lost()
    assert not host.ports[0].open
    assert alive(first)
    host.components.on_serving()
    yield until(lambda: host.pid() is None)
    assert host.names.wanted.keys() == {"it"}
    won()
    second = host.pid()
    stopped = host.components.stop()
    assert host.names.wanted.keys() == {"it"}, "no other node may begin before it has ended"
    assert host.ports[1].open, "it can still leave its realm"
    yield stopped
    assert not alive(second)
    assert not host.names.wanted


@inlineCallbacks
def test_a_changed_component_restarts_after_its_old_process_exits(host: Host):
    host.components.reconfigure([component(run="one"), component("other")])
    host.components.on_serving()
    host.names.wanted["it"][0]()
    first, other = host.pid(), host.pid("other")
    host.components.reconfigure([component(run="one", role="guest"), component("other")])
    assert host.pid() is None
    assert host.names.wanted.keys() == {"it"}, "the name stays with this node"
    yield until(lambda: host.pid() is not None)
    assert not alive(first)
    host.components.reconfigure([component(run="each"), component("other")])
    yield until(lambda: host.components.status().get("it", {}).get("run") == "each")
    assert not host.names.wanted
    assert host.pid("other") == other
    host.components.reconfigure([])
    assert host.components.status() == {}
    yield host.components.stop()
    assert not alive(other)


@inlineCallbacks
def test_a_lost_lock_also_stops_the_process_with_earlier_settings(host: Host):
    host.components.stop_s = 60.0
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    won, lost = host.names.wanted["it"]
    won()
    old = host.pid()
    yield until(lambda: ignores_sigterm(old))
    host.components.reconfigure([component(run="one", role="guest")])
    lost()
    yield until(lambda: not alive(old))
    yield host.components.stop()


@inlineCallbacks
def test_the_lock_is_held_until_the_process_with_earlier_settings_exits(host: Host):
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    host.names.wanted["it"][0]()
    old = host.pid()
    host.components.reconfigure([component(run="one", role="guest")])
    stopped = host.components.stop()
    held = bool(host.names.wanted)
    yield stopped
    assert held, "another node could start a second instance"
    assert not alive(old)
    assert not host.names.wanted


@inlineCallbacks
def test_a_stopping_component_does_not_start_when_it_wins_the_lock(host: Host):
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    won, lost = host.names.wanted["it"]
    won()
    lost()
    stopped = host.components.stop()
    won()
    yield stopped
    assert len(host.ports) == 1, "a second process started, although the node released the lock"


@inlineCallbacks
def test_a_node_that_joins_a_cluster_guards_the_process_with_earlier_settings(host: Host):
    host.components.clustered = False
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    host.names.wanted["it"][0]()
    old = host.pid()
    host.components.reconfigure([component(run="one", role="guest")])
    with patch.object(Guard, "mark_exclusive") as mark_exclusive:
        host.components.on_clustered()
    yield host.components.stop()
    mark_exclusive.assert_called_once_with(old)


@pytest.mark.parametrize("names", [("it",), ("it", "other")])
def test_components_on_standby_can_be_removed_and_added_again(host: Host, names: tuple[str, ...]) -> None:
    wanted = [component(name, run="one") for name in names]
    host.components.on_serving()
    host.components.reconfigure(wanted)
    host.components.reconfigure([])
    assert not host.names.wanted
    host.components.reconfigure(wanted)
    assert tuple(host.names.wanted) == names


@pytest.mark.slow
@inlineCallbacks
def test_a_component_that_keeps_exiting_is_released_for_a_while(host: Host, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("wampha.supervisor.processes.FIRST_PAUSE_S", 0.001)
    monkeypatch.setattr("wampha.extensions.components.component.RETRY_S", 0.1)
    host.components.reconfigure([component(run="one", command=("false",))])
    host.components.on_serving()
    host.names.wanted["it"][0]()
    yield until(lambda: not host.names.wanted)
    status = host.components.status()["it"]
    assert (status["state"], status["restarts"], status["last_end"]) == ("stopped", 4, "ended with status 1")
    assert not any(port.open for port in host.ports)
    yield until(lambda: host.names.wanted)
    host.names.wanted["it"][0]()
    assert host.pid() is not None
    yield host.components.stop()


@inlineCallbacks
def test_a_component_that_the_guard_killed_restarts_with_the_lease(host: Host, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("wampha.supervisor.processes.FIRST_PAUSE_S", 0.001)
    host.components.grace_s = 0.75
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    host.names.wanted["it"][0]()
    host.names.serving = False
    yield until(lambda: host.pid() is None)
    yield deferLater(reactor, 0.1)  # time for five failed starts
    host.names.serving = True
    yield until(host.pid)
    assert host.components.status()["it"]["restarts"] == 1
    yield host.components.stop()


@inlineCallbacks
def test_a_component_that_wins_its_name_without_a_lease_waits_for_one(host: Host):
    host.components.reconfigure([component(run="one")])
    host.components.on_serving()
    host.names.serving = False
    host.names.wanted["it"][0]()
    assert host.pid() is None
    host.names.serving = True
    yield until(host.pid)
    assert host.components.status()["it"]["restarts"] == 0
    yield host.components.stop()


def test_the_guard_hears_of_a_brief_lease() -> None:
    clock, lease = Clock(), Mock(grace_s=2.5)
    guard = Guard(None, ReactorClock(clock), lease)
    guard._running, guard.transport, lease.serving = True, Mock(), False
    guard.mark_exclusive(1)
    clock.advance(0.1)
    lease.serving = True
    clock.advance(0.1)
    assert guard.transport.write.mock_calls == [call(b"=2.5\n"), call(b"!1\n"), call(b"\n")]


def test_a_short_grace_gets_more_heartbeats_and_a_punctual_check():
    clock, process = Clock(), GuardProcess()
    guard = Guard(Mock(), ReactorClock(clock), Mock(serving=True, grace_s=0.1))
    guard.transport = Mock()
    guard.add(7)
    guard.mark_exclusive(7)
    clock.pump([0.021] * 4)
    lines = [each.args[0].decode().strip() for each in guard.transport.write.call_args_list]
    assert lines.count("") == 5
    for line in lines:
        process.handle_line(line)
    assert process.wait_s() <= 0.1


@pytest.mark.limit("FILES_MAX")  # changes to further files go unnoticed
@inlineCallbacks
def test_a_component_restarts_when_its_files_change(host: Host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("wampha.extensions.components.watching.EVERY_S", 0.05)
    monkeypatch.setattr("wampha.system.filewatch.SETTLE_S", 0.05)
    (tmp_path / "below" / "__pycache__").mkdir(parents=True)
    host.components.reconfigure([component(command=("sleep", "60"), watch=(str(tmp_path),))])
    host.components.on_serving()
    first = host.pid()
    yield deferLater(reactor, 0.3, lambda: None)
    (tmp_path / "below" / "__pycache__" / "it.pyc").write_text("compiled")
    yield deferLater(reactor, 0.3, lambda: None)
    assert host.pid() == first
    (tmp_path / "below" / "it.py").write_text("new")
    yield until(lambda: host.pid() not in (None, first))
    assert host.components.status()["it"]["restarts"] == 0, "only restarts after failures count"
    yield host.components.stop()


WITHOUT_ROLE = {"realm": None, "role": None}


@pytest.mark.parametrize(
    ("settings", "peer", "age_s", "is_advised"),
    [
        (WITHOUT_ROLE, LOCAL, 0, True),
        (WITHOUT_ROLE, ClientAddress("unix"), 0, True),
        (WITHOUT_ROLE, ClientAddress("tcp4:192.0.2.1:50000", "192.0.2.1"), 0, False),
        (WITHOUT_ROLE, LOCAL, 60, False),
        ({}, LOCAL, 0, False),
    ],
)
@inlineCallbacks
def test_only_a_session_that_a_finished_component_may_have_opened_causes_advice(
    host: Host, settings: dict[str, Any], peer: ClientAddress, age_s: float, is_advised: bool
):
    components = host.components
    components.reconfigure([component(command=("true",), restart="on_failure", **settings)])
    components.on_serving()
    components.on_session_closed(host.session(peer, age_s), "cut")
    assert not list(components.problems()), "it still runs"
    yield until(lambda: components.status()["it"]["state"] == "finished")
    assert [each.subject for each in components.problems()] == ["it"] * is_advised

    components.on_fenced()
    components.on_serving()
    yield until(lambda: components.status()["it"]["state"] == "finished")
    components.on_session_closed(host.session(peer), "cut")
    assert not list(components.problems()), "neither close was during the second run"
    yield components.stop()


@inlineCallbacks
def test_a_session_on_a_socket_counts_only_for_its_component(host: Host):
    components = host.components
    once = {"command": ("true",), "restart": "on_failure"}
    components.reconfigure([component("a", **once), component("b", **once), component("c", **once, **WITHOUT_ROLE)])
    with patch.object(host, "private", wraps=host.private) as private:
        components.on_serving()
    login = private.call_args_list[1].args[1]
    components.on_session_closed(host.session(listener_auth=login), "cut")
    yield until(lambda: {each["state"] for each in components.status().values()} == {"finished"})
    assert [each.subject for each in components.problems()] == ["b"]
    yield components.stop()


@pytest.mark.parametrize("settings", [WITHOUT_ROLE, {}])
@pytest.mark.parametrize(
    ("procedures", "kind"),
    [
        ([{}], "component_finished"),
        ([{1: "com.example.add"}], "component_stays_down"),
        ([{1: "com.example.add"}, {}], "component_stays_down"),
    ],
)
@inlineCallbacks
def test_a_session_without_procedures_causes_only_a_note(
    host: Host, settings: dict[str, Any], procedures: list[dict[int, str]], kind: str
):
    components = host.components
    components.reconfigure([component(command=("true",), restart="on_failure", **settings)])
    with patch.object(host, "private", wraps=host.private) as private:
        components.on_serving()
    login = private.call_args.args[1] if private.called else None
    for each in procedures:
        components.on_session_closed(host.session(listener_auth=login, registrations=each), "cut")
    yield until(lambda: components.status()["it"]["state"] == "finished")
    assert [each.kind for each in components.problems()] == [kind]

    with patch.object(host, "private", wraps=host.private) as private:
        components.on_fenced()
        components.on_serving()
    login = private.call_args.args[1] if private.called else None
    components.on_session_closed(host.session(listener_auth=login), "cut")
    yield until(lambda: components.status()["it"]["state"] == "finished")
    assert [each.kind for each in components.problems()] == ["component_finished"], "an earlier run lost them"
    yield components.stop()


@pytest.mark.parametrize(
    ("realm", "match", "uri", "kind"),
    [
        ("realm1", "exact", "com.example.add", "component_finished"),
        ("realm1", "prefix", "com.example.files", "component_finished"),
        ("realm1", "exact", "com.example.other", "component_stays_down"),
        ("realm2", "exact", "com.example.add", "component_stays_down"),
    ],
)
@inlineCallbacks
def test_the_advice_ends_when_a_lost_procedure_has_a_callee_again(
    host: Host, realm: str, match: str, uri: str, kind: str
):
    components = host.components
    components.reconfigure([component(command=("true",), restart="on_failure", **WITHOUT_ROLE)])
    components.on_serving()
    components.on_session_closed(host.session(registrations={1: "com.example.add", 2: "com.example.files"}), "cut")
    yield until(lambda: components.status()["it"]["state"] == "finished")
    assert [each.kind for each in components.problems()] == ["component_stays_down"]

    host.tables.registrations_in(realm).add(match, uri, Mock())
    assert [each.kind for each in components.problems()] == [kind]
    yield components.stop()
