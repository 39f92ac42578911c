"""Who comes in by the socket of a component: that component, in its realm, for as long as it is connected."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from autobahn.wamp import message as autobahn
from twisted.internet import defer

from tests.support.core import Node, RecorderClient, hello
from wampha.components.entrance import Identity, Sockets
from wampha.messages.model import Abort, Welcome
from wampha.routing.realm_rules import ResumptionRules

RULES = ResumptionRules(grace_s=30.0, buffer_bytes=100_000, sessions_max=3)


def answer(node: Node, message: autobahn.Hello, role: str = "user") -> Welcome | Abort:
    client = RecorderClient()
    node.router.connected(client, Identity(realm="realm1", role=role, authid="clock")).receive(message)
    (answered,) = client.take()
    return answered


@pytest.mark.parametrize("details", [{}, {"authid": "somebody"}, {"authmethods": ["ticket", "anonymous"]}])
def test_it_is_who_its_section_says_whatever_it_offers(details: dict[str, object]) -> None:
    welcome = answer(Node(), hello(**details))
    assert isinstance(welcome, Welcome)
    about = welcome.details
    assert (about["authid"], about["authrole"], about["authmethod"]) == ("clock", "user", "component")


def test_another_realm_is_refused_with_a_sentence() -> None:
    abort = answer(Node(), hello("realm2"))
    assert isinstance(abort, Abort)
    assert abort.reason == "wamp.error.no_such_realm"
    assert "This component may join 'realm1', not 'realm2'." in str(abort.details)


def test_a_role_that_the_realm_has_not_is_refused() -> None:
    abort = answer(Node(), hello(), role="nobody")
    assert isinstance(abort, Abort)
    assert abort.reason == "wamp.error.no_such_role"


def test_its_session_ends_with_its_connection() -> None:
    welcome = answer(Node(resumption=RULES), hello(resumable=True))
    assert isinstance(welcome, Welcome)
    assert "resume_token" not in welcome.details


class Port:
    """A port that is always free."""

    def listen(self) -> defer.Deferred[None]:
        return defer.succeed(None)


def test_sockets_are_where_the_node_may_write_and_their_paths_are_short(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    identity = Identity(realm="realm1", role="user", authid="clock")
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as place:
        monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "no such folder"))
        sockets = Sockets(lambda endpoint, _: Port(), made.append, place)
        assert Path(sockets.open(identity).path).parent == Path(made[0])
        assert Path(made[0]).parent == Path(place)
        assert Path(made[0]).stat().st_mode & 0o777 == 0o700
        sockets.remove()
        assert not Path(made[0]).exists()
    far = tmp_path / ("long" * 20)
    far.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(far))
    sockets = Sockets(lambda endpoint, _: Port(), made.append, str(far))
    assert len(sockets.open(identity).path) < 100
    sockets.remove()


def test_a_component_begins_anew_though_somebody_has_removed_the_folder(tmp_path: Path) -> None:
    identity = Identity(realm="realm1", role="user", authid="clock")
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as place:
        sockets = Sockets(lambda endpoint, _: Port(), made.append, place)
        sockets.open(identity)
        Path(made[0]).rmdir()
        assert Path(sockets.open(identity).path).parent == Path(made[1])
        assert Path(made[1]).is_dir()
        sockets.remove()


def test_a_folder_that_is_named_from_here_is_found_from_everywhere(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as place:
        monkeypatch.chdir(place)
        Path("run").mkdir()
        sockets = Sockets(lambda endpoint, _: Port(), made.append, "run")
        sockets.open(Identity(realm="realm1", role="user", authid="clock"))
        assert Path(made[0]).parent == Path(place).resolve() / "run"
        sockets.remove()
        monkeypatch.undo()
