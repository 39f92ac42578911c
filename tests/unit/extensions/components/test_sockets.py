"""A component's socket logs clients in with the component's identity, for its realm only."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import Node, RecorderClient, hello
from tests.support.threads import InlineThreads
from wampha.auth.fixed import FixedLogin
from wampha.auth.steps import Grant
from wampha.extensions.components.sockets import ComponentSockets
from wampha.messages.model import Abort, Welcome
from wampha.routing.rules.realm_rules import ResumptionRules

RULES = ResumptionRules(grace_s=30.0, buffer_bytes=100_000, sessions_max=3)


def answer(node: Node, message: autobahn.Hello, role: str = "user") -> Welcome | Abort:
    client = RecorderClient()
    node.router.connected(client, FixedLogin("realm1", Grant("clock", role, "component", "static"))).receive(message)
    (answered,) = client.take()
    return answered


@pytest.mark.parametrize("details", [{}, {"authid": "somebody"}, {"authmethods": ["ticket", "anonymous"]}])
def test_the_client_gets_the_configured_identity(details: dict[str, object]) -> None:
    welcome = answer(Node(), hello(**details))
    assert isinstance(welcome, Welcome)
    about = welcome.details
    assert (about["authid"], about["authrole"], about["authmethod"]) == ("clock", "user", "component")


def test_another_realm_is_refused() -> None:
    abort = answer(Node(), hello("realm2"))
    assert isinstance(abort, Abort)
    assert abort.reason == "wamp.error.no_such_realm"
    assert "This component may join 'realm1', not 'realm2'." in str(abort.details)


def test_an_unknown_role_is_refused() -> None:
    abort = answer(Node(), hello(), role="nobody")
    assert isinstance(abort, Abort)
    assert abort.reason == "wamp.error.no_such_role"


def test_the_session_is_not_resumable() -> None:
    welcome = answer(Node(resumption=RULES), hello(resumable=True))
    assert isinstance(welcome, Welcome)
    assert "resume_token" not in welcome.details


class Host:
    """A fake for the listeners, their ports and the child processes. It records the directories to clean up."""

    def __init__(self, made: list[str]) -> None:
        self.remove_on_exit = made.append


def new_path(sockets: ComponentSockets) -> str:
    made = sockets.bind().result
    assert Path(made.path).stat().st_mode & 0o777 == 0o600
    made.close()
    return made.path


def test_sockets_get_a_private_directory_with_a_short_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as parent:
        monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "no such folder"))
        sockets = ComponentSockets(Host(made), Host(made), InlineThreads(), parent)
        assert Path(new_path(sockets)).parent == Path(made[0])
        assert Path(made[0]).parent == Path(parent)
        assert Path(made[0]).stat().st_mode & 0o777 == 0o700
        sockets.remove()
        assert not Path(made[0]).exists()
    far = tmp_path / ("long" * 20)
    far.mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(far))
    sockets = ComponentSockets(Host(made), Host(made), InlineThreads(), str(far))
    assert len(new_path(sockets)) < 100
    sockets.remove()


def test_a_deleted_directory_is_replaced(tmp_path: Path) -> None:
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as parent:
        sockets = ComponentSockets(Host(made), Host(made), InlineThreads(), parent)
        new_path(sockets)
        Path(made[0]).rmdir()
        assert Path(new_path(sockets)).parent == Path(made[1])
        assert Path(made[1]).is_dir()
        sockets.remove()


def test_a_relative_run_dir_gives_an_absolute_path(monkeypatch: pytest.MonkeyPatch) -> None:
    made: list[str] = []
    with tempfile.TemporaryDirectory(dir="/tmp") as parent:
        monkeypatch.chdir(parent)
        Path("run").mkdir()
        sockets = ComponentSockets(Host(made), Host(made), InlineThreads(), "run")
        new_path(sockets)
        assert Path(made[0]).parent == Path(parent).resolve() / "run"
        sockets.remove()
        monkeypatch.undo()
