"""The layer outside a move: HELLO, other routers, the heartbeat, the runner, and Autobahn's private names."""

from __future__ import annotations

import pickle
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from autobahn.twisted.websocket import WampWebSocketClientProtocol
from autobahn.wamp import message, role, serializer, websocket
from twisted.application import internet
from twisted.internet import reactor
from twisted.internet.error import ConnectionRefusedError
from twisted.internet.testing import StringTransport

import wampha_client
from tests.support.wampclient import CALL, GOODBYE, HELLO, RESULT
from tests.unit.python_client.autobahn_layer.scene import FLUSH, LOST, PING, Endpoint, Line, Scene, error_of
from wampha_client.autobahn import _internals
from wampha_client.autobahn.twisted import ApplicationRunner, ApplicationSession, Component, Session


def asks_for_offers(hello: list[Any]) -> bool:
    return "x_handover" in str(hello)


def test_hello_gains_only_two_details(scene: Scene) -> None:
    scene.start()
    details = scene.accept().take(HELLO)[2]
    assert details["roles"]["caller"]["features"].pop("x_handover") is True
    assert details.pop("x_former") == ""
    assert details == message.Hello("realm1", role.DEFAULT_CLIENT_ROLES).marshal()[2]
    assert not asks_for_offers([details])


def test_a_session_without_the_role_caller_asks_for_no_offers(scene: Scene) -> None:
    def make(config: object) -> Session:
        session = Session(config)
        session._session_roles = {"subscriber": role.RoleSubscriberFeatures()}
        return session

    scene.start(session_factory=make)
    assert not asks_for_offers(scene.accept().take(HELLO))


def test_another_router_gets_no_ping_and_its_loss_fails_no_request(scene: Scene) -> None:
    scene.start(heartbeat_s=1)
    line = scene.accept()
    line.take(HELLO)
    line.welcome()
    pending = scene.session.call("work")
    scene.wait(60)
    line.take(CALL, "work")
    assert line.unread == []
    line.lose()
    assert scene.story == ["join", LOST]
    assert not pending.called


def test_a_loss_of_wampha_fails_the_pending_requests(scene: Scene) -> None:
    line = scene.connect()
    pending = [scene.session.call("work"), scene.session.subscribe(print, "news")]
    transport = scene.session.transport
    line.lose()
    assert [error_of(each) for each in pending] == [LOST, LOST]
    assert transport.is_closed.called
    assert not transport.isOpen()


def test_a_session_can_join_again_on_its_connection_and_then_move(scene: Scene) -> None:
    class Rejoining(Session):
        def on_leave(self, details: object) -> None:
            if self.is_connected():
                self.join("realm1")

    old = scene.connect(session_factory=Rejoining, heartbeat_s=1)
    middle = scene.offer(old).resume()
    pending = scene.session.call("work")
    middle.take(CALL)
    middle.send(GOODBYE, {}, "app.killed")
    middle.take(GOODBYE)
    middle.take(HELLO)
    scene.wait(10)
    assert old.is_closed
    assert middle.unread == []
    middle.welcome(x_handle="h")
    assert error_of(pending) == LOST
    scene.dials.clear()  # the component's own reconnect after a leave
    new = scene.offer(middle).resume()
    scene.session.call("work")
    new.answer("work")


def named_next(scene: Scene) -> str:
    """Give the program's next connection a session, and return the former session that it has named."""
    line = scene.accept()
    former: str = line.take(HELLO)[2]["x_former"]
    line.welcome(x_handle="next")
    line.lose()
    return former


@pytest.mark.parametrize(
    ("method", "args", "former"),
    [
        ("publish", ["news"], "h"),
        ("call", ["work"], "h"),
        ("register", [print, "work"], "h"),
        ("subscribe", [print, "news"], ""),
    ],
)
def test_a_login_names_only_a_former_session_that_has_acted(
    scene: Scene, method: str, args: list[Any], former: str
) -> None:
    line = scene.connect()
    request = getattr(scene.session, method)(*args)
    scene.wait(10)
    assert PING in line.unread[-1]  # the layer's own call does not count
    line.lose()
    assert request is None or error_of(request) == LOST
    assert [named_next(scene), named_next(scene)] == [former, ""]


def test_a_login_names_the_handle_of_the_last_move_until_it_succeeds(scene: Scene) -> None:
    old = scene.connect()
    scene.session.publish("news")
    old.unread.clear()
    scene.offer(old).resume().lose()
    scene.accept().lose()
    assert named_next(scene) == "moved"


def test_by_default_a_silent_node_is_left_after_40_s(scene: Scene, caplog: pytest.LogCaptureFixture) -> None:
    scene.connect()
    pending = scene.session.call("work")
    scene.wait(39.875)
    assert not pending.called
    scene.wait(0.125)
    assert error_of(pending) == LOST
    assert named_next(scene) == "h"
    caplog.clear()


def test_a_blocked_event_loop_does_not_end_a_session(scene: Scene) -> None:
    line = scene.connect()
    scene.wait(10)
    for _ in range(3):
        scene.clock.advance(600)  # the timers run before the sockets are read
    line.answer(PING)
    assert scene.story == ["join"]


@pytest.mark.parametrize("count", [1, 100], ids=["one large message", "many small ones"])
def test_a_slow_upload_does_not_end_a_session(scene: Scene, count: int) -> None:
    line = scene.connect(heartbeat_s=1)
    line.backlog = bytearray()
    text = "x" * (100_000 // count)
    for _ in range(count):
        scene.session.publish("news", text)
    for _ in range(11):
        line.carry(10_000)
        scene.wait(1)
    assert scene.story == ["join"]
    assert [message[4] for message in line.unread if "news" in message] == [[text]] * count
    line.backlog = None
    line.lose()


def test_a_node_that_is_silent_during_the_login_is_left(scene: Scene) -> None:
    scene.start(heartbeat_s=1)
    line = scene.accept()
    line.take(HELLO)
    scene.wait(29)
    assert not line.is_closed
    scene.wait(1)
    assert line.is_closed
    assert scene.admit().node == "b"
    assert scene.story[-1] == "join"


def test_without_a_heartbeat_a_silent_node_keeps_its_session(scene: Scene) -> None:
    line = scene.connect(heartbeat_s=None)
    scene.wait(60)
    assert line.unread == []
    assert scene.story == ["join"]


@pytest.mark.parametrize("has_moved", [False, True])
def test_with_a_heartbeat_a_silent_node_is_left(
    scene: Scene, caplog: pytest.LogCaptureFixture, has_moved: bool
) -> None:
    line = scene.connect(heartbeat_s=2)
    if has_moved:
        line = scene.offer(line).resume()
    for _ in range(5):
        scene.wait(2)
        while line.unread:
            line.answer(FLUSH if FLUSH in line.unread[0] else PING)
    pending = scene.session.call("work")
    scene.wait(7.875)
    assert scene.story == ["join"]
    scene.wait(0.125)
    assert line.is_closed
    assert error_of(pending) == LOST
    scene.admit()
    assert scene.story == ["join", LOST, "join"]
    name = "ws://b/ (transport 1)" if has_moved else "ws://a/ (transport 0)"
    assert f"{name}: The node does not answer." in caplog.text
    caplog.clear()


def test_the_bytes_of_one_slow_message_are_signs_of_life(scene: Scene) -> None:
    line = scene.connect(heartbeat_s=1)
    call = scene.session.call("work")
    for byte in line.frame(RESULT, line.take(CALL)[1], {}, ["slowly"]):
        line.deliver(bytes([byte]))
        scene.wait(1)
    assert call.result == "slowly"


@pytest.mark.parametrize("heartbeat_s", [0, -1, "2", True, float("nan"), float("inf")])
def test_a_wrong_heartbeat_fails_at_once(heartbeat_s: Any) -> None:
    with pytest.raises(ValueError, match="`heartbeat_s` must be"):
        Component(heartbeat_s=heartbeat_s)
    with pytest.raises(ValueError, match="`heartbeat_s` must be"):
        ApplicationRunner("ws://a/", heartbeat_s=heartbeat_s)


def test_a_component_tries_its_next_transport_after_a_failed_first_connection(scene: Scene) -> None:
    scene.start()
    scene.next_dial().refuse()
    Line(scene.next_dial(), scene.clock, "cbor").lose()
    assert scene.admit().node == "a"


def test_a_component_can_go_to_another_process() -> None:
    """Programs pass their components to `multiprocessing.Pool.map`."""
    component = pickle.loads(pickle.dumps(Component(transports=["ws://a/"], heartbeat_s=2)))
    assert type(component) is Component


# ---- the runner


def run(scene: Scene, **options: Any) -> tuple[ApplicationRunner, Any]:
    def make(config: Any) -> ApplicationSession:
        session = ApplicationSession(config)
        session.on("join", scene.on_join)
        session.on("leave", scene.on_leave)
        return session

    runner = ApplicationRunner(["ws://a/", "ws://b/", "ws://c/"], "realm1")
    return runner, runner.run(make, start_reactor=False, endpoint=Endpoint(scene.dials), **options)


@pytest.fixture
def triggers(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> list[tuple[Any, ...]]:
    """Give the runner's `ClientService` the virtual clock. Return the runner's shutdown triggers."""
    added: list[tuple[Any, ...]] = []
    monkeypatch.setattr(reactor, "addSystemEventTrigger", lambda _phase, _event, *call: added.append(call))
    monkeypatch.setattr(internet, "ClientService", partial(internet.ClientService, clock=scene.clock))
    return added


@pytest.mark.parametrize("url", [[], ["ws://a/", 7], None])
def test_a_runner_needs_urls(url: Any) -> None:
    with pytest.raises(TypeError, match="`url` must be"):
        ApplicationRunner(url)


def test_a_runner_refuses_tls_options_for_any_url_without_tls() -> None:
    with pytest.raises(RuntimeError, match="`ssl` conflicts"):
        ApplicationRunner(["wss://a/", "ws://b/"], ssl=object()).run(ApplicationSession, start_reactor=False)


@pytest.mark.usefixtures("triggers")
def test_a_runner_tries_each_url_once(scene: Scene) -> None:
    _, connected = run(scene)
    for node in "abc":
        dial = scene.next_dial()
        assert dial.node == node
        dial.refuse()
    failures: list[Any] = []
    connected.addErrback(failures.append)
    assert failures[0].check(ConnectionRefusedError)


@pytest.mark.usefixtures("triggers")
@pytest.mark.parametrize("auto_reconnect", [False, True])
def test_a_runner_makes_one_connection_over_rawsocket(scene: Scene, auto_reconnect: bool) -> None:
    runner = ApplicationRunner(["rs://a:1", "rs://b:1"], "realm1")
    endpoint = Endpoint(scene.dials, "a")
    connected = runner.run(ApplicationSession, start_reactor=False, auto_reconnect=auto_reconnect, endpoint=endpoint)
    dial = scene.next_dial()
    protocol = dial.factory.buildProtocol(None)
    protocol.makeConnection(StringTransport())
    dial.connected.callback(protocol)
    assert scene.dials == []
    assert connected.result.transport.value().startswith(b"\x7f")


@pytest.mark.usefixtures("triggers")
def test_a_canceled_runner_tries_no_further_url(scene: Scene) -> None:
    _, connected = run(scene)
    connected.addErrback(lambda _: None).cancel()
    assert [dial.node for dial in scene.dials] == ["a"]


@pytest.mark.usefixtures("triggers")
def test_a_runner_has_the_heartbeat_and_names_its_former_session(
    scene: Scene, caplog: pytest.LogCaptureFixture
) -> None:
    run(scene, auto_reconnect=True)
    line = scene.admit()
    scene.session.publish("news")
    scene.wait(40)
    assert line.is_closed
    assert named_next(scene) == "h"
    caplog.clear()


def test_a_runner_leaves_at_the_reactors_stop_on_its_latest_connection(
    scene: Scene, triggers: list[tuple[Any, ...]]
) -> None:
    runner, connected = run(scene)
    old = scene.admit()
    new = scene.offer(old).resume()
    old.lose()
    new.answer(FLUSH)
    assert scene.session.config.runner is runner
    assert connected.result._session is scene.session
    ((clean_up, front),) = triggers
    closed = clean_up(front)
    new.take(GOODBYE)
    new.send(GOODBYE, {}, "wamp.close.goodbye_and_out")
    assert not closed.called
    new.lose()
    assert closed.called


@pytest.mark.usefixtures("triggers")
def test_a_runner_reconnects_only_after_a_loss_and_skips_the_lost_node(scene: Scene) -> None:
    runner, _ = run(scene, auto_reconnect=True)
    Line(scene.next_dial(), scene.clock, "cbor").lose()
    old = scene.admit()
    new = scene.offer(old).resume()
    old.lose()
    new.answer(FLUSH)
    scene.wait(4)
    assert scene.dials == []
    new.lose()
    last = scene.admit()
    assert [old.node, new.node, last.node] == ["b", "c", "a"]
    stopped = runner.stop()
    scene.wait(1)
    assert last.is_closed
    assert stopped.called


# ---- Autobahn's private names


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (websocket.WampWebSocketProtocol, "_session"),
        (serializer.Serializer, "MESSAGE_TYPE_MAP"),
    ],
)
@pytest.mark.usefixtures("triggers")
def test_without_a_private_name_the_layer_warns_once_and_steps_aside(
    scene: Scene,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    owner: type,
    name: str,
) -> None:
    monkeypatch.delattr(owner, name)
    scene.start(heartbeat_s=1)
    run(scene)
    assert [asks_for_offers(scene.accept().take(HELLO)) for _ in range(2)] == [False, False]
    (warning,) = caplog.messages
    assert f"lacks the name `{name}`" in warning
    caplog.clear()


@pytest.mark.parametrize("name", ["_connect_transport", "_transports", "_call_reqs", "_factory", "_serializer"])
def test_the_layer_checks_each_other_private_name(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, name: str
) -> None:
    """Autobahn itself needs these, so only the layer's look at them fails."""
    monkeypatch.setattr(_internals, "hasattr", lambda owner, asked: asked != name, raising=False)
    scene.start()
    assert not asks_for_offers(scene.accept().take(HELLO))
    (warning,) = caplog.messages
    assert f"`{name}`" in warning
    caplog.clear()


def test_the_layer_checks_the_serializer_of_a_connection(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def has(owner: object, _name: str) -> bool:
        return not isinstance(owner, WampWebSocketClientProtocol)

    monkeypatch.setattr(_internals, "hasattr", has, raising=False)
    scene.start()
    assert not asks_for_offers(scene.accept().take(HELLO))
    assert "`_serializer`" in caplog.text
    caplog.clear()


def test_the_layer_checks_that_a_message_keeps_its_bytes(
    scene: Scene, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(message.Message, "serialize", lambda self, codec: codec.serialize(self.marshal()))
    scene.start()
    assert not asks_for_offers(scene.accept().take(HELLO))
    assert "the cache of a message's bytes" in caplog.text
    caplog.clear()


@pytest.mark.slow
def test_the_rest_of_the_library_never_imports_autobahn() -> None:
    modules = ", ".join(f"wampha_client.{name}" for name in ("asyncio", "blocking", "twisted", "autobahn"))
    code = f"import sys, {modules}; assert not {{'autobahn', 'txaio'}} & sys.modules.keys()"
    subprocess.run([sys.executable, "-c", code], cwd=Path(wampha_client.__file__).parents[1], check=True)


@pytest.mark.parametrize("framework", ["asyncio", "twisted"])
def test_the_layer_needs_no_websockets(framework: str) -> None:
    code = f"import sys; sys.modules['websockets'] = None; import wampha_client.autobahn.{framework}"
    subprocess.run([sys.executable, "-c", code], cwd=Path(wampha_client.__file__).parents[1], check=True)
