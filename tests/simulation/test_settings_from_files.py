"""A setting of a realm, a listener or a web path goes from a configuration file to its effect."""

from __future__ import annotations

import base64
import hmac
import time
from typing import Any
from urllib.parse import urlencode

import pytest

from tests.simulation.file_site import LISTENER, USER, FileSite, realm
from tests.support.wampclient import CALL, INVOCATION, PUBLISH, SUBSCRIBE, YIELD, AnsweredError, Session

BRIDGES = {"publisher": b'{"topic": "a"}', "caller": b'{"procedure": "wamp.session.count"}', "webhook": b"{}"}
JSON = "Content-Type: application/json"
SECRET = "a secret of the bridge"


def invocations(site: FileSite, callee: Session) -> list[list[Any]]:
    """Return the calls that have reached a callee since the last look."""
    site.run(0.01)
    callee.synchronize()
    found = [each for each in callee.inbox if each[0] == INVOCATION]
    callee.inbox.clear()
    return found


def answer_all(site: FileSite, callee: Session, *args: Any) -> int:
    """Answer a callee's calls until no more arrive, and return their number."""
    count = 0
    while found := invocations(site, callee):
        for each in found:
            callee.connection.send([YIELD, each[1], {}, list(args)])
        count += len(found)
    return count


# ---- realms


@pytest.mark.parametrize(("procedure", "answered"), [("plain", 3), ("balanced", 5)])
def test_least_busy_avoids_a_callee_that_does_not_answer(procedure: str, answered: int) -> None:
    rules = [{"uri": "plain", "balance": "policy"}, {"uri": "balanced", "balance": "least_busy"}]
    with FileSite(realms=[realm(procedures=rules)]) as site:
        stuck = site.join()
        quick = site.join()
        stuck.register(procedure, invoke="roundrobin")
        quick.register(procedure, invoke="roundrobin")
        caller = site.join()
        count = 0
        for _ in range(6):
            caller.start(CALL, {}, procedure)
            count += answer_all(site, quick)
        assert count == answered


@pytest.mark.parametrize(("procedure", "answered"), [("together", 5), ("apart", 3)])
def test_with_one_queue_no_call_waits_for_a_stuck_callee(procedure: str, answered: int) -> None:
    rules = [{"uri": "together", "one_queue": True}, {"uri": "apart", "one_queue": False}]
    with FileSite(realms=[realm(procedures=rules, call_queue_max=10)]) as site:
        stuck = site.join()
        quick = site.join()
        stuck.register(procedure, invoke="roundrobin", concurrency=1)
        quick.register(procedure, invoke="roundrobin", concurrency=1)
        site.join().pipeline(*[[CALL, {}, procedure]] * 6)
        assert answer_all(site, quick) == answered


def with_authorizer(**settings: Any) -> FileSite:
    """Return a node whose role `user` has an authorizer with these settings. Backends join on port 8081."""
    roles = [{**USER, "name": "backend"}, {"name": "user", "authorizer": "app.authorize", **settings}]
    for_backends = {"endpoint": "tcp:8081", "auth": {"anonymous": {"role": "backend"}}}
    return FileSite(realms=[realm(roles=roles)], listeners=[LISTENER, for_backends])


@pytest.mark.parametrize(("cache_s", "questions"), [(1, 2), (5, 1)])
def test_an_authorizers_decision_is_cached_for_the_configured_time(cache_s: int, questions: int) -> None:
    with with_authorizer(authorizer_cache_s=cache_s) as site:
        authorizer = site.join(port=8081)
        authorizer.register("app.authorize")
        publisher = site.join()
        asked = 0
        for _ in range(2):
            request = publisher.start(PUBLISH, {"acknowledge": True}, "a")
            asked += answer_all(site, authorizer, {"allow": True, "cache": True})
            publisher.answer(request)
            site.run(2)
        assert asked == questions


def test_an_early_approval_that_may_not_be_cached_admits_only_one_request() -> None:
    with with_authorizer() as site:
        authorizer = site.join(port=8081)
        authorizer.register("app.authorize")
        member = site.join()
        _, early = member.pipeline([SUBSCRIBE, {}, "room.1"], [SUBSCRIBE, {}, "room.2"])
        questions = invocations(site, authorizer)
        assert [each[4][1] for each in questions] == ["room.1", "room.2"]
        for each in questions:
            authorizer.connection.send([YIELD, each[1], {}, [True]])
        member.unsubscribe(member.answer(early)[2])
        again = member.start(SUBSCRIBE, {}, "room.2")
        assert answer_all(site, authorizer, False) == 1
        with pytest.raises(AnsweredError, match="not_authorized"):
            member.answer(again)


def test_the_shortest_silence_s_of_a_callees_procedures_disconnects_it() -> None:
    rules = [{"uri": "short", "silence_s": 2}, {"uri": "long", "silence_s": 20}]
    with FileSite(realms=[realm(procedures=rules)]) as site:
        caller = site.join()
        frozen = site.join()  # a blocking client answers no ping while the test does not read
        for procedure in ("unlimited", "short", "long"):
            frozen.register(procedure)
        began = site.timeline.time
        with pytest.raises(AnsweredError):
            caller.call("short")
        assert 2 <= site.timeline.time - began < 6


def two_realms(**settings: Any) -> dict[str, Any]:
    """Return sections in which `realm1` has the defaults, and `other` and `tenant.*` have these settings."""
    history = [{"uri": "a", "limit": 10}]
    return {
        "realms": [realm(history=history), realm(name="other", history=history, **settings)],
        "realm_templates": [realm(name="tenant.*", history=history, **settings)],
    }


def test_a_history_answers_with_arguments_or_with_one_list() -> None:
    with FileSite(**two_realms(history_answer="list")) as site:

        def answer(name: str) -> list[Any]:
            session = site.join(realm=name)
            session.publish("a", [1])
            session.publish("a", [2])
            return session.call("wamp.subscription.get_events", [session.subscribe("a")])[0]

        assert [each["args"] for each in answer("realm1")] == [[1], [2]]
        for name in ("other", "tenant.a"):
            (events,) = answer(name)
            assert [each["args"] for each in events] == [[2], [1]]


def test_only_crossbars_session_details_name_the_realm() -> None:
    with FileSite(**two_realms(session_details="crossbar")) as site:
        sessions = [site.join(realm=name) for name in ("realm1", "other", "tenant.a")]
        details = [each.call("wamp.session.get", [each.id])[0][0] for each in sessions]
        assert [each.get("realm") for each in details] == [None, "other", "tenant.a"]


# ---- listeners


def test_only_an_optional_listener_may_fail_to_bind() -> None:
    class Occupied(FileSite):
        def start_all(self, certified: bool = False) -> None:
            self.network.ports["v0", 8081] = None
            super().start_all(certified)

    second = {**LISTENER, "endpoint": "tcp:8081"}
    with Occupied(listeners=[LISTENER, {**second, "optional": True}]) as site:
        assert site.join().call("wamp.session.count") == [[1]]
        assert site.logged("the node runs without this listener")
    with pytest.raises(AssertionError, match="Address already in use"):
        Occupied(listeners=[LISTENER, second])


@pytest.mark.parametrize(("settings", "status"), [({}, 400), ({"unnamed_subprotocol": "wamp.2.json"}, 101)])
def test_a_websocket_client_without_a_subprotocol_needs_a_setting(settings: dict[str, str], status: int) -> None:
    upgrade = ("Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13")
    with FileSite(listeners=[{**LISTENER, **settings}]) as site:
        assert site.http("GET /ws", *upgrade, "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==")[0] == status


# ---- the HTTP bridge


def with_bridges(kind: str, **paths: dict[str, Any]) -> FileSite:
    """Return a node with a path of this kind for each name and its settings."""
    common = {"type": kind, "realm": "realm1", "role": "user"}
    if kind == "webhook":
        common["topic"] = "a"
    sections = [{"path": name, **common, **settings} for name, settings in paths.items()]
    return FileSite(listeners=[{**LISTENER, "paths": [{"path": "/", "type": "websocket"}, *sections]}])


def signed(body: bytes, age_s: float) -> str:
    """Return the query of a request that was signed some time ago."""
    timestamp = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(time.time() - age_s))
    values = {"key": "app", "timestamp": timestamp, "seq": "1", "nonce": "1"}
    digest = hmac.digest(SECRET.encode(), "".join(values.values()).encode() + body, "sha256")
    return urlencode({**values, "signature": base64.urlsafe_b64encode(digest)})


@pytest.mark.parametrize("kind", BRIDGES)
def test_only_tls_refuses_a_plain_request(kind: str) -> None:
    with with_bridges(kind, open={}, strict={"only_tls": True}) as site:
        assert site.http("POST /open", JSON, body=BRIDGES[kind])[0] in (200, 202)
        status, body = site.http("POST /strict", JSON, body=BRIDGES[kind])
        assert status == 403 and b"TLS" in body


@pytest.mark.parametrize("kind", BRIDGES)
def test_each_path_has_its_own_tolerance_for_timestamps(kind: str) -> None:
    signing = {"key": "app", "secret": SECRET}
    strict = {**signing, "timestamp_tolerance_s": 100}
    lenient = {**signing, "timestamp_tolerance_s": 2000}
    with with_bridges(kind, strict=strict, lenient=lenient) as site:

        def is_accepted(path: str, age_s: float) -> bool:
            return site.http(f"POST /{path}?{signed(BRIDGES[kind], age_s)}", JSON, body=BRIDGES[kind])[0] in (200, 202)

        assert is_accepted("strict", 0) and not is_accepted("strict", 200)
        assert is_accepted("lenient", 1000) and not is_accepted("lenient", 3000)
