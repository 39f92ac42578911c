"""When components run, and when their way in is open, by what their node and its cluster say."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from pytest_twisted import inlineCallbacks
from twisted.internet import defer, reactor
from twisted.internet.task import deferLater

from tests.unit.components.test_processes import alive, until
from wampha.auth.listener_methods import ListenerAuth
from wampha.components.components import Components
from wampha.config.components import ComponentSettings
from wampha.metrics import Counters
from wampha.routing.singletons import Candidate
from wampha.threads import Threads

DEAF = ("sh", "-c", "trap '' TERM; while :; do sleep 0.05; done")  # to SIGTERM


class Door:
    """A port that notes whether it is open."""

    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self.open = False

    def listen(self) -> defer.Deferred[None]:
        self.open = True
        return defer.succeed(None)

    def stop(self) -> defer.Deferred[None]:
        self.open = False
        return defer.succeed(None)

    def cut(self) -> None:
        assert not self.open, "somebody could come back"


class Names:
    """`Singletons`: the test says who has a name."""

    serving = True
    alone = False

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
    """Components on a node that the test plays."""

    def __init__(self) -> None:
        self.doors: list[Door] = []
        self.names = Names()
        self.workers = Threads(reactor=reactor, counters=Counters())
        self.components = Components(
            node="a",
            listen=self.listen,
            singletons=self.names,  # type: ignore[arg-type]
            counters=Counters(),
            reactor=reactor,
            workers=self.workers,
            stop_s=0.3,
        )

    def listen(self, endpoint: str, _: ListenerAuth) -> Door:
        self.doors.append(Door(endpoint))
        return self.doors[-1]

    def pid(self, name: str = "it") -> Any:
        return self.components.status()[name]["pid"]


def ignores_sigterm(pid: int) -> bool:
    """Whether the shell has come so far: before it any SIGTERM is its end."""
    (ignored,) = re.findall(r"^SigIgn:\s+(\w+)$", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return bool(int(ignored, 16) >> (signal.SIGTERM - 1) & 1)


def component(name: str = "it", **values: Any) -> ComponentSettings:
    return ComponentSettings.model_validate(
        {"name": name, "command": DEAF, "realm": "realm1", "role": "user", **values}, strict=True
    )


@pytest.fixture
def host() -> Host:
    return Host()


@inlineCallbacks
def test_on_each_node_it_runs_while_the_node_serves(host: Host):
    host.components.adapt([component()])
    assert host.pid() is None
    host.components.serves()
    first = host.pid()
    yield until(lambda: ignores_sigterm(first))
    assert host.doors[0].open
    host.components.fenced()
    assert not host.doors[0].open, "another node may act for this one"
    assert alive(first), "it does not listen, and must not be waited for"
    host.components.serves()
    yield until(lambda: host.pid() not in (None, first))
    assert [door.open for door in host.doors] == [False, True]
    assert host.doors[0].endpoint != host.doors[1].endpoint, "the first life must not find the way in again"
    yield host.components.stop()
    assert not alive(first)


@inlineCallbacks
def test_on_one_node_it_runs_while_that_has_its_name(host: Host):
    host.components.adapt([component(run="one")])
    host.components.serves()
    won, lost = host.names.wanted["it"]
    assert host.pid() is None
    won()
    first = host.pid()
    yield until(lambda: ignores_sigterm(first))
    assert host.doors[0].open
    lost()
    assert not host.doors[0].open
    assert alive(first)
    host.components.serves()
    yield until(lambda: host.pid() is None)
    assert host.names.wanted.keys() == {"it"}
    won()
    second = host.pid()
    stopped = host.components.stop()
    assert host.names.wanted.keys() == {"it"}, "no other node may begin before it has ended"
    assert host.doors[1].open, "it may take its leave"
    yield stopped
    assert not alive(second)
    assert not host.names.wanted


@inlineCallbacks
def test_what_changes_begins_anew_when_its_former_life_has_ended(host: Host):
    host.components.adapt([component(run="one"), component("other")])
    host.components.serves()
    host.names.wanted["it"][0]()
    first, other = host.pid(), host.pid("other")
    host.components.adapt([component(run="one", role="guest"), component("other")])
    assert host.pid() is None
    assert host.names.wanted.keys() == {"it"}, "the name stays with this node"
    yield until(lambda: host.pid() is not None)
    assert not alive(first)
    host.components.adapt([component(run="each"), component("other")])
    yield until(lambda: host.components.status().get("it", {}).get("run") == "each")
    assert not host.names.wanted
    assert host.pid("other") == other
    host.components.adapt([])
    assert host.components.status() == {}
    yield host.components.stop()
    assert not alive(other)


@inlineCallbacks
def test_one_that_does_not_stay_up_here_is_left_to_others_for_a_while(host: Host, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("wampha.components.processes.FIRST_PAUSE_S", 0.001)
    monkeypatch.setattr("wampha.components.components.AGAIN_S", 0.1)
    host.components.adapt([component(run="one", command=("false",))])
    host.components.serves()
    host.names.wanted["it"][0]()
    yield until(lambda: not host.names.wanted)
    status = host.components.status()["it"]
    assert (status["state"], status["restarts"], status["last_end"]) == ("stopped", 4, "ended with status 1")
    assert not any(door.open for door in host.doors)
    yield until(lambda: host.names.wanted)
    host.names.wanted["it"][0]()
    assert host.pid() is not None
    yield host.components.stop()


@inlineCallbacks
def test_it_begins_anew_when_its_files_change(host: Host, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("wampha.components.watching.EVERY_S", 0.05)
    monkeypatch.setattr("wampha.filewatch.SETTLE_S", 0.05)
    (tmp_path / "below" / "__pycache__").mkdir(parents=True)
    host.components.adapt([component(command=("sleep", "60"), watch=(str(tmp_path),))])
    host.components.serves()
    first = host.pid()
    yield deferLater(reactor, 0.3, lambda: None)
    (tmp_path / "below" / "__pycache__" / "it.pyc").write_text("compiled")
    yield deferLater(reactor, 0.3, lambda: None)
    assert host.pid() == first
    (tmp_path / "below" / "it.py").write_text("new")
    yield until(lambda: host.pid() not in (None, first))
    assert host.components.status()["it"]["restarts"] == 0, "nothing was wrong with it"
    yield host.components.stop()
    host.workers.stop()
