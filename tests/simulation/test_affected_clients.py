"""Closes, pauses and refusals on whole nodes, from their cause to the note in `/status`."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest

from tests.simulation.file_site import ALLOW_ALL, USER, FileSite, realm
from tests.simulation.mqtt_site import KEPT
from tests.support.wampclient import (
    AUTHENTICATE,
    CALL,
    ERROR,
    HELLO,
    INVOCATION,
    PUBLISH,
    AnsweredError,
    Session,
    connect,
)
from wampha.cli.operate.status import lines, problems

ROLES = [
    USER,
    {
        "name": "guard",
        "permissions": [{"uri": uri, "allow": {"register": True}} for uri in ("auth.check", "auth.login")],
    },
    {"name": "asking", "authorizer": "auth.check"},
    {
        "name": "limited",
        "limits": {"session_messages_per_s": 5, "session_messages_burst": 10},
        "permissions": [{"uri": "shop.*", "allow": ALLOW_ALL}],
    },
]
USERS = {"backend": "user", "guard": "guard", "carol": "asking", "annie": "limited"}
LISTENERS = [
    {
        "endpoint": "tcp:8080",
        "protocols": ["websocket", "rawsocket", "mqtt"],
        "auth": {"ticket": {"principals": {name: {"ticket": "pw", "role": role} for name, role in USERS.items()}}},
        "paths": [
            {"path": "/ws", "type": "websocket"},
            {"path": "/hidden", "type": "publisher", "realm": "realm1", "role": "limited", "body_bytes_max": 100},
        ],
    },
    {"endpoint": "tcp:8081", "auth": {"ticket": {"type": "dynamic", "authenticator": "auth.login"}}},
]


class Shop(FileSite):
    def __init__(self, nodes: int = 1, *, show_clients: bool = True, auth: Any = None, **limits: Any) -> None:
        monitoring = {"endpoint": "tcp:9180", "show_clients": show_clients, "auth": auth}
        super().__init__(nodes, realms=[realm(roles=ROLES)], listeners=LISTENERS, monitoring=monitoring, limits=limits)

    def user(self, name: str, node: str = "v0", port: int = 8080) -> Session:
        return self.join(node, port=port, details={"authid": name}, ticket="pw")

    def lamp(self, **options: Any) -> Any:
        return self.device("v0", "lamp", username="annie", password="pw", **options)

    def get(self, path: str) -> Any:
        self.run(0.6)  # the node caches its answers
        return json.loads(self.http(f"GET {path}", port=9180).body)

    def notes(self) -> dict[str, tuple[str, str]]:
        """Return the largest user and its URI for each kind."""
        users = {each["kind"]: each["largest_user"] for each in self.get("/status")["disruptions"]}
        return {kind: (user["authid"], user["uri"]) for kind, user in users.items()}

    def is_all_well(self) -> bool:
        status = self.get("/status")
        assert status["clients_affected"] == (lines(status, None)[-1] != "All is well.")
        return not status["clients_affected"]


Start = Callable[..., Shop]


@pytest.fixture
def start() -> Iterator[Start]:
    with ExitStack() as stack:
        yield lambda *nodes, **options: stack.enter_context(closing(Shop(*nodes, **options)))


def fail_next_call(callee: Session, error: str = "wamp.error.runtime_error") -> None:
    callee.connection.send([ERROR, INVOCATION, callee.next(INVOCATION)[1], {}, error, ["hunter2"]])


def test_refusals_on_three_nodes_add_up_and_leave_the_cluster_healthy(start: Start) -> None:
    shop = start(3)
    for node in shop.names:
        assert shop.notes() == {}
        shop.user("annie", node).start(PUBLISH, {}, "bank.rob")
    assert shop.notes() == {"requests_denied": ("annie", "bank.rob")}
    status = shop.get("/status")
    assert status["clients_affected"]
    assert problems(status, strict=True) == []
    *_, note, verdict = lines(status, None)
    assert "(3 times in 5 min on v0, v1, v2, last just now)" in note
    assert "Largest user: 'annie' in realm 'realm1' (3 times). Latest URI: 'bank.rob'" in note
    assert "clients are affected" in verdict


@pytest.mark.slow
def test_public_status_and_metrics_name_no_user_and_the_note_ends(start: Start) -> None:
    shop = start(show_clients=False)
    shop.user("annie").pipeline(*[[PUBLISH, {}, "bank.rob"]] * 3)
    status = shop.get("/status")
    metrics = shop.http("GET /metrics", port=9180).body.decode()
    assert [each["kind"] for each in status["notes"]] == ["requests_denied"]
    assert 'wampha_disruptions{kind="requests_denied"} 3.0' in metrics
    for private in ("annie", "bank.rob"):
        assert private not in json.dumps(status) + metrics
    shop.run(300)
    assert lines(shop.get("/status"), None)[-1] == "All is well."


def test_public_overview_names_no_user_despite_show_clients(start: Start) -> None:
    shop = start(auth={"operators": {"alice": {"ticket": "pw"}}, "public_overview": True})
    shop.user("annie").pipeline(*[[PUBLISH, {}, "bank.rob"]] * 3)
    status = shop.get("/status")
    assert status["clients_affected"]
    assert "annie" not in json.dumps(status)


@pytest.mark.parametrize("topic", ["shop.news", "shop/news"])
def test_throttled_client_is_named_and_listed_first(start: Start, topic: str) -> None:
    shop = start()
    shop.user("backend")
    if "/" in topic:
        lamp = shop.lamp()
        for _ in range(80):
            lamp.publish(topic)
    else:
        shop.user("annie").pipeline(*[[PUBLISH, {}, topic]] * 80)
    shop.user("guard")
    shop.run(8)
    assert shop.is_all_well()
    shop.run(4)
    assert not shop.is_all_well()
    assert shop.notes() == {"clients_throttled": ("annie", topic)}
    rows = shop.get("/sessions?sort=throttled")["sessions"]
    assert [row["throttled"] for row in rows] == [True, False, False]
    assert rows[0]["authid"] == "annie"
    shop.run(10)
    assert not any(row["throttled"] for row in shop.get("/sessions")["sessions"])


def test_short_bursts_are_named_but_all_is_well(start: Start) -> None:
    shop = start()
    annie = shop.user("annie")
    for _ in range(4):
        annie.pipeline(*[[PUBLISH, {}, "shop.news"]] * 40)
        shop.run(15)
    assert shop.notes() == {"clients_throttled": ("annie", "shop.news")}
    assert shop.is_all_well()


def test_pause_is_shown_while_it_lasts(start: Start) -> None:
    shop = start(authenticator_timeout_s=30)
    shop.user("guard").register("auth.check")
    shop.device("v0", "lamp", username="carol", password="pw").publish("shop/news")
    shop.run(1)
    assert shop.notes() == {}
    shop.run(4)
    assert shop.notes() == {"clients_paused": ("carol", "shop/news")}


def test_failing_authorizer_is_named_without_its_text(start: Start) -> None:
    shop = start()
    guard = shop.user("guard")
    guard.register("auth.check")
    carol = shop.user("carol")
    for _ in range(3):
        carol.start(CALL, {}, "shop.order")
        fail_next_call(guard)
    assert shop.notes() == {"authorizer_failing": ("carol", "shop.order")}
    status = json.dumps(shop.get("/status"))
    assert "auth.check ended with wamp.error.runtime_error" in status
    assert "hunter2" not in status


@pytest.mark.parametrize(("error", "is_fault"), [("wamp.error.runtime_error", True), ("shop.wrong_password", False)])
def test_authenticator_fails_only_by_a_crash(start: Start, error: str, is_fault: bool) -> None:
    shop = start()
    guard = shop.user("guard")
    guard.register("auth.login")
    for number in range(3):
        connection = connect(0, "rawsocket", "json", shop.line(port=8081))
        connection.send(
            [HELLO, "realm1", {"roles": {"caller": {}}, "authmethods": ["ticket"], "authid": f"typo{number}"}]
        )
        connection.receive()
        connection.send([AUTHENTICATE, "hunter2", {}])
        fail_next_call(guard, error)
    assert shop.notes() == ({"authenticator_failing": ("", "")} if is_fault else {})
    status = json.dumps(shop.get("/status"))
    assert "hunter2" not in status
    assert "typo" not in status


def test_call_that_crashes_backends_is_named(start: Start) -> None:
    shop = start()
    caller = shop.user("annie")
    for _ in range(3):
        with shop.user("backend") as backend:
            backend.register("shop.export")
            request = caller.start(CALL, {}, "shop.export")
            backend.next(INVOCATION)
        with pytest.raises(AnsweredError):
            caller.answer(request)
    assert shop.notes() == {
        "backends_disconnecting": ("backend", "shop.export"),
        "calls_lost": ("annie", "shop.export"),
    }


@pytest.mark.parametrize(("code", "kinds"), [(1001, set()), (1011, {"backends_disconnecting"})])
def test_page_that_reloads_is_no_failing_backend(start: Start, code: int, kinds: set[str]) -> None:
    shop = start()
    for _ in range(3):
        with Session(0, connected=shop.line(), details={"authid": "annie"}, ticket="pw") as page:
            page.register("shop.confirm")
            page.connection.send_bytes(page.connection.frame_of(0x8, code.to_bytes(2)))
            shop.run(0.1)
    assert shop.notes().keys() == kinds


def test_oversized_result_bad_options_and_violations_are_named(start: Start) -> None:
    shop = start(message_bytes_max=70_000)
    backend = Session(0, connected=shop.line(), details={"authid": "backend"}, ticket="pw")
    backend.register("shop.export")
    shop.user("annie").start(CALL, {}, "shop.export")
    backend.answer_invocation(["x" * 80_000])
    for _ in range(3):
        backend.start(PUBLISH, {"acknowledge": True, "eligible": "all"}, "shop.news")
        shop.user("annie").connection.send([999])
    assert shop.notes() == {
        "messages_too_large": ("backend", "shop.export"),
        "requests_refused": ("backend", "shop.news"),
        "protocol_violated": ("annie", ""),
    }


@pytest.mark.parametrize("options", [{}, KEPT])
def test_each_takeover_of_an_mqtt_client_id_counts_once(start: Start, options: dict[str, Any]) -> None:
    shop = start()
    for _ in range(4):
        shop.lamp(**options).disconnect()
        shop.run(0.1)
    assert shop.notes() == {}
    for _ in range(10):
        shop.lamp(**options)
    assert shop.is_all_well()
    shop.lamp(**options)
    assert not shop.is_all_well()
    (note,) = shop.get("/status")["disruptions"]
    assert (note["kind"], note["count"]) == ("sessions_replaced", 10)
    assert "Largest user: 'annie' with client id 'lamp' in realm 'realm1' (10 times)" in note["message"]
    assert "normal" not in note["message"]


def test_devices_that_share_an_id_and_reconnect_slowly_are_named(start: Start) -> None:
    shop = start()
    for _ in range(3):
        shop.lamp(keep_alive=0)
        shop.run(40)
    assert shop.notes() == {}
    shop.lamp()
    (note,) = shop.get("/status")["disruptions"]
    assert "normal if a client replaces its own stale connection; otherwise give each client its own" in note["message"]
    assert (note["kind"], note["largest_user"]["authid"]) == ("sessions_replaced", "annie")
    assert shop.is_all_well()


@pytest.mark.parametrize(("client_ids", "is_all_well"), [("abc", True), ("aaa", False), (["", "", ""], False)])
def test_missed_keep_alives_of_a_login_are_named(start: Start, client_ids: Any, is_all_well: bool) -> None:
    shop = start()
    for client_id in client_ids:
        shop.device("v0", client_id, username="annie", password="pw", keep_alive=1)
        shop.run(4)
    assert shop.notes() == {"clients_silent": ("annie", "")}
    assert shop.is_all_well() == is_all_well


def test_bridge_refusals_hide_the_path(start: Start) -> None:
    shop = start()
    assert [shop.http("GET /hidden").status for _ in range(3)] == [405] * 3
    assert shop.notes() == {}
    assert [shop.http("POST /hidden", body=body).status for body in (b"{", b"{}", b" " * 200)] == [400, 400, 413]
    assert shop.notes() == {"bridge_requests_failed": ("HTTP bridge as limited", "")}
    assert "hidden" not in json.dumps(shop.get("/status"))


def test_full_address_is_named(start: Start) -> None:
    shop = start(address_connections_max=1)
    for _ in range(4):
        shop.line()
    assert shop.notes().keys() == {"address_full"}


def test_drain_causes_no_note(start: Start) -> None:
    shop = start()
    caller = shop.user("backend")
    for number in range(3):
        shop.user("backend").register(f"shop.slow{number}")
        shop.device("v0", f"lamp{number}", username="annie", password="pw", **KEPT)
    caller.start(CALL, {}, "shop.slow0")  # the drain waits for it
    shop.run(0.1)
    shop.hosts["v0"].node.router.session_manager.drain_clients(spread_s=0, answer_s=3, calls_s=3)
    shop.run(1)
    for _ in range(3):
        with pytest.raises(AnsweredError):
            caller.call("shop.slow0")
    shop.run(10)
    assert shop.hosts["v0"].node.router.sessions() == 0
    assert shop.notes() == {}


def test_backends_that_close_during_their_drain_cause_no_note(start: Start) -> None:
    shop = start()
    backends = [shop.user("backend") for _ in range(3)]
    for number, backend in enumerate(backends):
        backend.register(f"shop.slow{number}")
        backend.start(CALL, {}, f"shop.slow{number}")  # the drain waits for it
    shop.run(0.1)
    shop.hosts["v0"].node.router.session_manager.drain_clients(spread_s=0, answer_s=3, calls_s=3)
    shop.run(0.5)
    for backend in backends:
        backend.close()
    assert shop.notes() == {}
