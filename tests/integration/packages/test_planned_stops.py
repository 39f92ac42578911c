"""The packages' side of a planned close and of a move. The test plays both nodes, so it decides each race."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from queue import Queue
from typing import Any, Final

import pytest
from websockets import ConnectionClosed, Subprotocol
from websockets.sync.server import ServerConnection, serve

from tests.chaos.followers import LIBRARIES, Followers
from tests.integration.scripted_node import Peer, undelivered
from tests.support.nodes import START_S
from tests.support.wampclient import CALL, CANCEL, ERROR, GOODBYE, INVOCATION, PUBLISH, RESULT, WELCOME, YIELD

MOVE: Final = "wampha.session.move"
STAY: Final = "wampha.session.stay"
FLUSH: Final = "wampha.session.flush"
CANCELED: Final = "wamp.error.canceled"
SUBSCRIBED: Final = 33
REGISTERED: Final = 65
SESSION: Final = 77
REGISTRATION: Final = 5
LOGIN: Final = {"authid": "ann", "authrole": "user", "authmethod": "ticket"}


class Scene:
    """One client with a procedure, and its connections to the nodes `a`, `b` and `c`."""

    def __init__(self, library: str, folder: Path, stack: ExitStack) -> None:
        self._library: Final = library
        self._folder: Final = folder
        self._stack: Final = stack
        self._peers: Final = Queue[Peer]()
        self._ended: Final = threading.Event()
        self.hello: dict[str, Any] = {}  # the details of the latest one

    def start(self, nodes: str = "abc", **plan: Any) -> Peer:
        """Start the client with its procedure, and return its first connection."""
        self.launch(nodes, {}, registers=True, **plan)
        return self.log_in()

    def launch(self, nodes: str, feeds: dict[str, str], **plan: Any) -> None:
        """Start the client. The node `x` refuses the WebSocket handshake."""
        options = {"subprotocols": [Subprotocol("wamp.2.json")], "process_request": _refuse_x}
        server = self._stack.enter_context(serve(self._keep, "127.0.0.1", 0, **options))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self._stack.callback(self._ended.set)
        urls = [f"ws://127.0.0.1:{server.socket.getsockname()[1]}/{self._library}/{node}" for node in nodes]
        self.client = Followers(self._folder, {self._library: [urls]}, feeds, heartbeat_s=60, **plan)
        self._stack.enter_context(self.client)

    def _keep(self, connection: ServerConnection) -> None:
        self._peers.put(Peer(connection, 0))
        self._ended.wait()

    def accept(self) -> Peer:
        """Return the next connection, after its HELLO."""
        peer = self._peers.get(timeout=START_S)
        self.hello = peer.next(START_S)[2]
        return peer

    def log_in(self, **details: Any) -> Peer:
        peer = self.accept()
        assert "resume-token" not in self.hello
        peer.send(WELCOME, SESSION, LOGIN | details)
        peer.send(REGISTERED, peer.next(START_S)[1], REGISTRATION)
        return peer

    def call(self, procedure: str, *, repeatable: bool = False, timeout_s: float = START_S) -> None:
        self.client.command("call", procedure, repeatable, timeout_s)
        self.session()  # so the client has made the call

    def session(self) -> list[Any]:
        count = len(self.records("session")) + 1
        self.client.command("show_session")
        return self.records("session", count)[-1]

    def records(self, kind: str, count: int = 0) -> list[list[Any]]:
        self.client.wait_for(kind, count)
        return [each[1:] for each in self.client.records(self.client.names[0], kind)]

    def errors(self, count: int = 0) -> list[tuple[str, bool]]:
        return [(uri, may_have_run) for uri, _, may_have_run in self.records("error", count)]

    def give_token(self, old: Peer, request: int) -> Peer:
        old.send(RESULT, request, {}, ["token"])
        new = self.accept()
        assert (self.hello["resume-session"], self.hello["resume-token"]) == (SESSION, "token")
        return new

    def move(self, old: Peer) -> Peer:
        new = self.give_token(old, offer(old))
        resume(new)
        return new


def _refuse_x(connection: ServerConnection, request: Any) -> Any:
    return connection.respond(503, "") if request.path.endswith("/x") else None


def expect(peer: Peer, uri: str, kind: int = CALL) -> int:
    """Check the next request, and return its id."""
    message = peer.next(START_S)
    assert message[::3] == [kind, uri]
    return int(message[1])


def answer(peer: Peer, uri: str) -> None:
    peer.send(RESULT, expect(peer, uri), {}, [uri])


def expect_nothing(peer: Peer) -> None:
    with pytest.raises(TimeoutError):
        peer.next(0.1)


def offer(old: Peer, seconds: float = START_S) -> int:
    """Return the id of the client's request for a token."""
    old.send(RESULT, 0, {"x_handover": seconds})
    return expect(old, MOVE)


def resume(new: Peer, *repeat: int) -> None:
    new.send(WELCOME, SESSION, LOGIN | {"x_handle": "moved", "x_handover": {"repeat": repeat, "dropped": 0}})


def close_as_planned(peer: Peer, *taken: int) -> None:
    peer.send(RESULT, 0, {"x_taken": taken})
    peer.close()


@pytest.fixture(params=LIBRARIES)
def scene(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Scene]:
    with ExitStack() as stack:
        yield Scene(request.param, tmp_path / "client", stack)


def test_untaken_requests_are_sent_again_in_order_unless_they_have_timed_out(scene: Scene) -> None:
    old = scene.start(movable=False)
    assert [name for name in scene.hello["roles"]["caller"]["features"] if name.startswith("x_")] == ["x_close_notice"]
    scene.client.publish("taken")
    scene.call("set")
    scene.client.publish("news")
    scene.call("set")
    scene.call("wamp.session.add_testament")
    scene.call("hasty", timeout_s=5)
    taken = expect(old, "taken", PUBLISH)
    # Without the notice, the client would soon fail this call, because the second one may have overtaken it.
    old.close_after(undelivered(expect(old, "set")), [RESULT, 0, {"x_taken": [taken]}])
    assert scene.errors(1) == [("wamp.error.timeout", False)]
    scene.call("later")

    new = scene.log_in()
    answer(new, "set")
    expect(new, "news", PUBLISH)
    answer(new, "set")
    answer(new, "later")
    assert scene.records("result", 3) == [["set"], ["set"], ["later"]]
    assert scene.errors()[1:] == [(CANCELED, True), (CANCELED, False)]


def test_a_call_is_not_sent_again_as_another_user_or_without_a_notice(scene: Scene) -> None:
    first = scene.start()
    scene.call("buy")
    close_as_planned(first)
    second = scene.log_in(authid="bob")
    assert scene.errors(1) == [(CANCELED, False)]

    scene.call("sell")
    expect(second, "sell")
    second.close()
    expect_nothing(scene.log_in(authid="bob"))
    assert scene.errors(2)[1] == (CANCELED, True)


def test_running_calls_finish_on_the_old_connection_behind_the_new_one(scene: Scene) -> None:
    old = scene.start("axb")
    scene.call("running")
    scene.call("queued")
    running = expect(old, "running")
    queued = expect(old, "queued")
    asked = offer(old)
    old.send(INVOCATION, 1, REGISTRATION, {})
    scene.call("held")
    new = scene.give_token(old, asked)
    old.send(RESULT, running, {}, ["running"])
    expect_nothing(old)

    resume(new, queued)
    answer(new, "queued")
    requests = {each[3]: each[1] for each in (new.next(START_S), new.next(START_S))}
    new.send(RESULT, requests["held"], {}, ["held"])
    expect_nothing(old)
    new.send(RESULT, requests[FLUSH], {})
    assert old.next(START_S)[:2] == [YIELD, 1]
    assert scene.records("result", 2) == [["queued"], ["held"]]
    answer(new, FLUSH)
    assert scene.records("result", 3)[2] == ["running"]

    new.send(INVOCATION, 2, REGISTRATION, {})
    assert new.next(START_S)[:2] == [YIELD, 2]
    assert scene.session()[1].endswith("/b")
    assert scene.errors() == scene.records("state") == []


def test_a_stream_runs_a_few_windows_ahead_of_a_flush_and_outlasts_a_refused_one(scene: Scene) -> None:
    def refuse_flush(peer: Peer) -> None:
        peer.send(ERROR, CALL, expect(peer, FLUSH), {}, "wamp.error.unavailable")

    old = scene.start()
    asked = offer(old)
    old.send(INVOCATION, 1, REGISTRATION, {"receive_progress": True}, ["download"])
    new = scene.give_token(old, asked)
    scene.session()  # so the first window is among the held messages
    resume(new)
    expect_nothing(old)
    refuse_flush(new)
    assert old.next(START_S)[:2] == [YIELD, 1]
    answer(new, FLUSH)  # for the window's ping
    refuse_flush(old)
    answer(new, FLUSH)

    for _ in range(4):
        refuse_flush(old)
    expect_nothing(old)
    answer(new, FLUSH)
    assert old.next(START_S)[:2] == [YIELD, 1]


def test_the_end_of_the_old_connection_fails_only_its_calls_and_precedes_the_next_move(scene: Scene) -> None:
    old = scene.start()
    scene.call("once")
    scene.call("again", repeatable=True)
    scene.call("hasty", timeout_s=5)
    *_, hasty = (expect(old, uri) for uri in ("once", "again", "hasty"))
    old.send(INVOCATION, 1, REGISTRATION, {}, ["hang"])
    new = scene.move(old)
    answer(new, FLUSH)
    assert old.next(START_S)[:2] == [CANCEL, hasty]

    new.send(RESULT, 0, {"x_handover": START_S})
    expect_nothing(new)
    old.close()
    answer(new, FLUSH)
    third = scene.give_token(new, expect(new, MOVE))
    resume(third)
    answer(third, "again")
    assert scene.records("result", 1) == [["again"]]
    assert scene.errors() == [("wamp.error.timeout", True), (CANCELED, True)]
    assert scene.records("interrupted", 1) and not scene.records("state")


def test_the_end_of_the_new_connection_ends_the_session(scene: Scene) -> None:
    old = scene.start()
    scene.call("answered")
    scene.call("running")
    answered = expect(old, "answered")
    expect(old, "running")
    new = scene.move(old)
    old.send(RESULT, answered, {}, ["answered"])
    expect(new, FLUSH)
    close_as_planned(new)  # this says nothing about the old connection's calls

    with pytest.raises(ConnectionClosed):
        old.next(START_S)
    assert (scene.log_in().node, scene.hello["x_former"]) == ("c", "moved")
    assert scene.errors(2) == [(CANCELED, True)] * 2, "earlier parts of the result may be lost"


def test_a_session_stays_if_its_node_refuses_the_token(scene: Scene) -> None:
    old = scene.start("ax")
    asked = offer(old)  # the own URL may belong to a load balancer
    scene.call("held")
    old.send(ERROR, CALL, asked, {}, "wamp.error.unavailable")
    answer(old, STAY)
    answer(old, "held")
    assert scene.records("result", 1) == [["held"]]
    assert scene.errors() == []


def test_held_requests_survive_a_refused_and_a_lost_move(scene: Scene) -> None:
    old = scene.start("a")
    scene.call("kept")
    scene.call("cut")
    kept = expect(old, "kept")
    cut = expect(old, "cut")
    refusal = (3, {}, "wamp.error.no_such_session")
    scene.give_token(old, offer(old)).send(*refusal)
    scene.call("first")
    scene.accept().send(*refusal)
    scene.accept().send(*refusal)
    old.send(RESULT, kept, {}, ["kept"])
    stay = expect(old, STAY)
    expect_nothing(old)
    old.send(RESULT, stay, {})
    answer(old, "first")

    new = scene.give_token(old, offer(old))
    scene.call("second")
    old.send(RESULT, cut, {}, ["cut"])
    new.close()
    old.send(ERROR, CALL, expect(old, STAY), {}, "wamp.error.unavailable")
    answer(scene.log_in(), "second")
    assert scene.records("result", 3) == [["kept"], ["first"], ["second"]]
    assert scene.errors() == [(CANCELED, True)]


def test_the_old_connection_may_close_before_the_welcome(scene: Scene) -> None:
    old = scene.start()
    new = scene.give_token(old, offer(old))
    old.close()
    scene.call("held")
    resume(new)
    answer(new, "held")
    assert scene.records("result", 1) == [["held"]]
    assert scene.records("state") == []


def test_no_call_fails_if_the_new_node_is_silent_until_the_old_one_has_drained(scene: Scene) -> None:
    old = scene.start()
    scene.call("running")
    running = expect(old, "running")
    new = scene.give_token(old, offer(old, 4))
    scene.call("held")
    old.send(RESULT, running, {}, ["running"])
    close_as_planned(old)
    with pytest.raises(ConnectionClosed):
        new.next(START_S)
    answer(scene.log_in(), "held")
    assert scene.records("result", 2) == [["running"], ["held"]]


def test_a_client_that_closes_during_a_move_sends_its_last_messages_first(scene: Scene) -> None:
    old = scene.start()
    new = scene.give_token(old, offer(old))
    scene.client.publish("last")
    scene.client.command("close")
    scene.records("state", 1)
    resume(new)
    expect(new, "last", PUBLISH)
    answer(new, FLUSH)
    answer(old, FLUSH)
    answer(new, FLUSH)
    assert new.next(START_S)[0] == GOODBYE


def test_a_catch_up_that_the_end_of_its_session_cancels_goes_on_in_the_next(scene: Scene) -> None:
    scene.launch("abc", {"news": "exact"}, cursor={"position": 10, "epoch": "e"})
    for _ in range(2):
        peer = scene.accept()
        peer.send(WELCOME, SESSION, LOGIN)
        peer.send(SUBSCRIBED, peer.next(START_S)[1], 5)
        peer.send(ERROR, CALL, expect(peer, "wampha.history.resume"), {}, CANCELED)
        scene.errors(1)  # so the client has read the error before the end
        peer.close()
