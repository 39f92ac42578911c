"""A limit in a configuration file reaches the code that enforces it. Each test compares two values."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, NamedTuple

import pytest

from tests.simulation.file_site import LISTENER, USER, FileSite, realm
from tests.support.wampclient import (
    AUTHENTICATE,
    CALL,
    CHALLENGE,
    EVENT,
    HELLO,
    INVOCATION,
    ROLES,
    AnsweredError,
    ConnectionEndedError,
    Session,
    connect,
)
from wampha.config.schema import Settings
from wampha.limits import KIB, MIB
from wampha.node import listeners
from wampha.system.cgroups import Memory

TENANTS = [{"name": "tenant.*", "roles": [USER]}]
ASKING = {
    **LISTENER,
    "auth": {"ticket": {"type": "dynamic", "authenticator": "app.login", "authenticator-realm": "realm1"}},
}


def succeeds(action: Callable[[FileSite], object], nodes: int = 1, **sections: Any) -> bool:
    """Return True if nodes with these sections refuse no part of the action."""
    with FileSite(nodes, **sections) as site:
        try:
            action(site)
        except (AnsweredError, ConnectionEndedError):
            return False
        return True


def publish_deep_payload(site: FileSite) -> None:
    site.join().publish("a", [[[[[[[1]]]]]]])


def publish_many_elements(site: FileSite) -> None:
    site.join().publish("a", [0] * 1500)


def publish_many_decimals(site: FileSite) -> None:
    site.join(serializer="cbor").publish("a", [Decimal(1)] * 1500)


def publish_to_long_topic(site: FileSite) -> None:
    site.join().publish("a.b.c.d.e")


def publish_large_options(site: FileSite) -> None:
    site.join().publish("a", _note="x" * 1500)


def exclude_two_sessions(site: FileSite) -> None:
    site.join().publish("a", exclude=[1, 2])


def register_twice(site: FileSite) -> None:
    callee = site.join()
    callee.register("a")
    callee.register("b")


def subscribe_twice(site: FileSite) -> None:
    subscriber = site.join()
    subscriber.subscribe("a")
    subscriber.subscribe("b")


def register_in_two_sessions(site: FileSite) -> None:
    site.join().register("a")
    site.join().register("b")


def call_twice_at_once(site: FileSite) -> None:
    callee = site.join()
    callee.register("a")
    caller = site.join()
    caller.start(CALL, {}, "a")
    caller.call("wamp.session.count")


def open_two_realms(site: FileSite) -> None:
    site.join(realm="tenant.a")
    site.join(realm="tenant.b")


def add_large_details(site: FileSite) -> None:
    session = site.join()
    session.call("wamp.session.modify_details", [session.id, {"note": "x" * 100}])


def send_long_handshake(site: FileSite) -> None:
    line = site.line()
    line.sendall(b"GET /ws?" + b"x" * 1500 + b" HTTP/1.1\r\nHost: v0\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n")
    line.sendall(b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n")
    line.sendall(b"Sec-WebSocket-Protocol: wamp.2.json\r\n\r\n")
    if not line.recv(0).startswith(b"HTTP/1.1 101"):
        raise ConnectionEndedError


class Case(NamedTuple):
    """A limit, an action, a value that refuses the action, and a value that admits it."""

    name: str
    action: Callable[[FileSite], object]
    too_low: int
    enough: int


ROLE_CASES = [
    Case("session_subscriptions_max", subscribe_twice, 1, 2),
    Case("session_registrations_max", register_twice, 1, 2),
    Case("session_calls_max", call_twice_at_once, 1, 2),
]
NODE_CASES = [
    *ROLE_CASES,
    Case("nesting_depth_max", publish_deep_payload, 4, 10),
    Case("message_elements_max", publish_many_elements, 1000, 2000),
    Case("message_special_values_max", publish_many_decimals, 1000, 2000),
    Case("uri_components_max", publish_to_long_topic, 4, 5),
    Case("options_bytes_max", publish_large_options, KIB, 2 * KIB),
    Case("publish_receivers_max", exclude_two_sessions, 1, 2),
    Case("realm_procedures_max", register_in_two_sessions, 1, 2),
    Case("dynamic_realms_max", open_two_realms, 1, 2),
    Case("session_details_bytes_max", add_large_details, 64, 256),
    Case("undecided_bytes_max", send_long_handshake, KIB, 2 * KIB),
]


@pytest.mark.parametrize("case", NODE_CASES, ids=lambda case: case.name)
def test_a_limit_of_the_node_refuses_what_exceeds_it(case: Case) -> None:
    assert not succeeds(case.action, limits={case.name: case.too_low}, realm_templates=TENANTS)
    assert succeeds(case.action, limits={case.name: case.enough}, realm_templates=TENANTS)


@pytest.mark.parametrize("case", ROLE_CASES, ids=lambda case: case.name)
def test_each_role_has_its_own_limit(case: Case) -> None:
    def realms(own: int, other: int) -> list[dict[str, Any]]:
        guest = {**USER, "name": "guest", "limits": {case.name: other}}
        return [realm(roles=[guest, {**USER, "limits": {case.name: own}}])]

    assert not succeeds(case.action, realms=realms(case.too_low, case.enough))
    assert succeeds(case.action, realms=realms(case.enough, case.too_low))


@pytest.mark.parametrize(("limit", "expected"), [(1, [2]), (2, [1, 2])])
def test_a_pattern_gets_only_the_newest_retained_events(limit: int, expected: list[int]) -> None:
    with FileSite(limits={"retained_events_sent_max": limit}) as site:
        session = site.join()
        for number in range(3):
            session.publish(f"a.{number}", [number], retain=True)
        reader = site.join()
        reader.subscribe("a.", match="prefix", get_retained=True)
        site.run(0.1)
        reader.synchronize()
        assert [each[4][0] for each in reader.inbox if each[0] == EVENT] == expected


@pytest.mark.parametrize(("limit", "count"), [(KIB, 1), (2 * KIB, 2)])
def test_the_answer_of_a_history_is_truncated(limit: int, count: int) -> None:
    realms = [realm(history=[{"uri": "a", "limit": 10}])]
    with FileSite(realms=realms, limits={"history_bytes_answered_max": limit}) as site:
        session = site.join()
        for _ in range(3):
            session.publish("a", ["x" * 800])
        events = session.call("wamp.subscription.get_events", [session.subscribe("a")])[0]
        assert len(events) == count


def seconds_until_rejection(site: FileSite, logins: int) -> list[float]:
    """Log in while the authenticator is missing. Return the time until each rejection, the last login first."""
    began = site.timeline.time
    connections = [connect(0, "rawsocket", connected=site.line()) for _ in range(logins)]
    for connection in connections:
        connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "ann"}])
        assert connection.receive()[0] == CHALLENGE
        connection.send([AUTHENTICATE, "secret", {}])
        site.run(0.01)
    times = []
    for connection in reversed(connections):
        with pytest.raises(ConnectionEndedError):
            connection.receive()
        times.append(site.timeline.time - began)
    return times


@pytest.mark.parametrize("wait_s", [1, 3])
def test_logins_wait_for_a_missing_authenticator(wait_s: int) -> None:
    with FileSite(listeners=[ASKING], limits={"authenticator_wait_s": wait_s}) as site:
        assert seconds_until_rejection(site, 2) == pytest.approx([wait_s, wait_s], abs=0.5)


@pytest.mark.parametrize(("limit", "last_s"), [(1, 0), (2, 2)])
def test_further_logins_do_not_wait(limit: int, last_s: int) -> None:
    with FileSite(listeners=[ASKING], limits={"authenticator_wait_s": 2, "logins_waiting_max": limit}) as site:
        assert seconds_until_rejection(site, 2) == pytest.approx([last_s, 2], abs=0.5)


def resume_after_large_events(site: FileSite) -> None:
    """Let a disconnected session miss 1.2 MB of events, and resume it."""
    away = site.join(details={"resumable": True})
    away.subscribe("a")
    away.close()
    site.run(0.1)
    publisher = site.join()
    for letter in "abcd":  # equal payloads would share one copy
        publisher.publish("a", [letter * 300_000])
    site.run(0.1)
    details = {"resumable": True, "resume-session": away.id, "resume-token": away.welcome["resume_token"]}
    if site.join(details=details).id != away.id:
        raise ConnectionEndedError


@pytest.mark.parametrize(
    ("own", "of_all", "is_resumed"), [(MIB, 2 * MIB, False), (2 * MIB, MIB, False), (2 * MIB, 2 * MIB, True)]
)
def test_a_session_ends_if_its_missed_events_exceed_a_limit(own: int, of_all: int, is_resumed: bool) -> None:
    realms = [realm(resumable_sessions={"buffer_bytes": own}, slow_clients="disconnect")]
    assert succeeds(resume_after_large_events, realms=realms, limits={"detached_bytes_max": of_all}) is is_resumed


@pytest.mark.parametrize("is_for_role", [False, True], ids=["node", "role"])
@pytest.mark.parametrize(("limit", "started"), [(15 * KIB, 2), (25 * KIB, 3)])
def test_large_calls_wait_for_their_sessions_earlier_ones(limit: int, started: int, is_for_role: bool) -> None:
    limits = {"session_calls_bytes_max": limit}
    sections = {"realms": [realm(roles=[{**USER, "limits": limits}])]} if is_for_role else {"limits": limits}
    with FileSite(**sections) as site:
        callee = site.join()
        callee.register("a")
        site.join().pipeline(*[[CALL, {}, "a", ["x" * 10 * KIB]]] * 5)
        site.run(0.1)
        callee.synchronize()
        assert [each[0] for each in callee.inbox] == [INVOCATION] * started


@pytest.mark.parametrize(("percent", "is_admitted"), [(20, True), (40, False)])
def test_a_new_client_may_not_use_the_reserved_memory(
    percent: int, is_admitted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def join_twice(site: FileSite) -> None:
        site.hosts["v0"].node.client_listeners.reserve_memory()  # only a node in a real process does this itself
        site.join()
        site.join()

    monkeypatch.setattr(listeners, "memory_limits", lambda: [Memory(MIB, MIB * 3 // 10)])
    assert succeeds(join_twice, limits={"memory_reserved_percent": percent}) is is_admitted


# ---- between nodes


@pytest.mark.parametrize("timeout_s", [1, 2])
def test_a_request_fails_if_the_cluster_does_not_decide(timeout_s: int) -> None:
    with FileSite(3, limits={"decide_timeout_s": timeout_s}) as site:
        callee = site.join()
        site.pause("v1")
        site.pause("v2")
        began = site.timeline.time
        with pytest.raises(AnsweredError):
            callee.register("a")
        assert site.timeline.time - began == pytest.approx(timeout_s, abs=0.4)


@pytest.mark.parametrize("timeout_s", [0.2, 0.6])
def test_a_query_does_not_wait_for_a_silent_node(timeout_s: float) -> None:
    with FileSite(3, limits={"gather_timeout_s": timeout_s}) as site:
        asking, silent = site.followers
        session = site.join(asking)
        subscription = site.join(silent).subscribe("a")
        site.run(0.2)
        site.pause(silent)
        began = site.timeline.time
        with suppress(AnsweredError):
            session.call("wamp.subscription.list_subscribers", [subscription])
        assert site.timeline.time - began == pytest.approx(timeout_s, abs=0.15)


@pytest.mark.slow
@pytest.mark.parametrize(("limit", "is_complete"), [(KIB, False), (4 * KIB, True)])
def test_a_large_answer_of_another_node_is_left_out(limit: int, is_complete: bool) -> None:
    with FileSite(3, limits={"gather_answer_bytes_max": limit}) as site:
        subscribers = [site.join("v1") for _ in range(130)]
        (subscription,) = {each.subscribe("a") for each in subscribers}
        site.run(0.2)
        found = []
        with suppress(AnsweredError):
            found = site.join().call("wamp.subscription.list_subscribers", [subscription])[0][0]
        assert len(found) == (len(subscribers) if is_complete else 0)


def ask_twice_at_once(site: FileSite) -> None:
    subscription = site.join("v1").subscribe("a")
    site.run(0.2)
    session = site.join()
    question = [CALL, {}, "wamp.subscription.list_subscribers", [subscription]]
    for request in session.pipeline(question, question):
        session.answer(request)


@pytest.mark.slow
def test_further_queries_to_other_nodes_fail() -> None:
    assert not succeeds(ask_twice_at_once, 3, limits={"gathers_max": 1})
    assert succeeds(ask_twice_at_once, 3, limits={"gathers_max": 2})


@pytest.mark.parametrize("timeout_s", [1, 3])
def test_a_peer_that_stays_silent_in_its_handshake_is_disconnected(timeout_s: int) -> None:
    with FileSite(3, limits={"link_handshake_timeout_s": timeout_s}) as site:
        silent = site.line(port=8071)
        assert not site.run(timeout_s - 0.6, lambda: silent.is_closed)
        assert site.run(1.3, lambda: silent.is_closed)


@pytest.mark.parametrize("limit", [8, 9])
def test_a_further_handshake_replaces_the_oldest(limit: int) -> None:
    with FileSite(3, limits={"link_handshakes_max": limit}) as site:
        silent = [site.line(port=8071) for _ in range(10)]
        site.run(0.1)
        assert [each.is_closed for each in silent] == [True] * (10 - limit) + [False] * limit


def received(site: FileSite, session: Session) -> list[Any]:
    """Return the first argument of each event or call that reaches a session within two seconds."""
    site.run(2)
    session.synchronize()
    return [each[4][0] for each in session.inbox if each[0] in (EVENT, INVOCATION)]


class Suspension:
    """A callee whose node has just lost its lease but still receives, and a caller on another node."""

    def __init__(self, site: FileSite) -> None:
        near, far = site.followers
        self.caller = site.join(near)
        self.callee = site.join(far)
        self.callee.register("a")
        self.counters = site.hosts[far].node.counters
        site.run(0.2)
        site.network.cut("suspension", [(far, near), (far, site.leader.name)])
        assert site.run(3, lambda: not site.hosts[far].serves())


@pytest.mark.parametrize(("held_s", "expected"), [(0.1, []), (3, [1])])
def test_a_call_waits_only_so_long_for_its_callees_node(held_s: float, expected: list[int]) -> None:
    with FileSite(3, limits={"call_held_s": held_s, "call_wait_s": 0}) as site:
        suspension = Suspension(site)
        suspension.caller.start(CALL, {}, "a", [1])
        site.run(0.3)
        site.network.heal("suspension")
        assert received(site, suspension.callee) == expected


@pytest.mark.parametrize(("limit", "held"), [(15 * KIB, 2), (25 * KIB, 3)])
def test_a_node_that_holds_too_many_bytes_reads_further_calls_later(limit: int, held: int) -> None:
    with FileSite(3, limits={"calls_held_bytes_max": limit, "call_held_s": 3}) as site:
        suspension = Suspension(site)
        for number in range(4):
            suspension.caller.start(CALL, {}, "a", [number, "x" * 10 * KIB])
            site.run(0.02)
        assert suspension.counters["calls_held"] == held
        site.network.heal("suspension")
        assert received(site, suspension.callee) == [0, 1, 2, 3]


@pytest.mark.parametrize(("limit", "expected"), [(MIB, [2, 3]), (2 * MIB, [1, 2, 3])])
def test_a_broken_link_resends_only_what_it_has_kept(limit: int, expected: list[int]) -> None:
    with FileSite(3, limits={"link_ring_bytes_max": limit, "message_bytes_max": 2 * MIB}) as site:
        near, far = site.followers
        publisher = site.join(near)
        subscriber = site.join(far)
        subscriber.subscribe("a")
        site.run(0.2)
        site.network.cut("break", [(near, far)])
        publisher.publish("a", [1, "x" * 20 * KIB])
        publisher.publish("a", [2, "x" * (MIB - 10 * KIB)])
        site.network.reset_between(near, far)
        site.run(0.01)
        site.network.heal("break")
        publisher.publish("a", [3])
        assert received(site, subscriber) == expected


@pytest.mark.parametrize(("limit", "is_reported"), [(MIB, True), (2 * MIB, False)])
def test_an_event_that_exceeds_another_nodes_frames_is_reported(limit: int, is_reported: bool) -> None:
    class Unequal(FileSite):
        def settings(self, name: str, certified: bool) -> Settings:
            small = {"link_frame_bytes_max": limit, "message_bytes_max": 512 * KIB}
            self._sections["limits"] = small if name == "v1" else {"message_bytes_max": 2 * MIB}
            return super().settings(name, certified)

    with Unequal(3) as site:
        site.join("v1").subscribe("a")
        site.run(0.2)
        site.join().publish("a", ["x" * MIB])
        site.run(0.2)
        kinds = [each.kind for each in site.hosts["v0"].node.counters.problems.current()]
        assert ("event_too_large_for_link" in kinds) is is_reported


def test_a_restarted_node_copies_the_stored_events_despite_the_smallest_link_limits() -> None:
    limits = {"message_bytes_max": 512 * KIB, "link_frame_bytes_max": MIB, "link_queue_bytes_max": 2 * MIB}
    with FileSite(3, limits=limits, ledger_options={"log_entries_max": 20}) as site:
        publisher = site.join()
        for number in range(12):
            publisher.publish(f"a.{number}", ["x" * 300_000], retain=True, acknowledge=True)
        name = next(host.name for host in site.running if host is not site.leader)
        site.kill(name)
        site.run(8)
        site.start(name)
        site.until_serving()
        assert len(site.hosts[name].node.ledger.tables.kept.archives["realm1"].retained) == 12
