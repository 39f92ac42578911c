"""The things that users do, each with a new name. Add an activity with each feature.

Each checks its answers, because an activity that fails early would test nothing.
"""

from __future__ import annotations

import json
import os
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import choice
from typing import Any, Final, NamedTuple

import pytest

from tests.integration.leaks.service import SECRET, Actor, Service, forwarded_for, realm, request, role, token
from tests.support import mqtt
from tests.support import wampclient as wamp
from tests.support.nodes import REALM, START_S, eventually, is_joined
from tests.support.wampclient import CALL, ERROR, INVOCATION, PUBLISH, SUBSCRIBE, AnsweredError, Session

CHEAP: Final = 50_000
COSTLY: Final = 500
_TOO_DEEP: Final = json.loads(80 * "[" + json.dumps(2000 * "x") + 80 * "]")
_ACKNOWLEDGE: Final = {"acknowledge": True}
_NOT_AUTHORIZED: Final = 0x87

Function = Callable[[Actor, str], None]


class Activity(NamedTuple):
    """A function, and how the long form repeats it."""

    function: Function
    times: int
    at_once: bool
    needs_cluster: bool

    def repeat(self, service: Service, times: int) -> int:
        return service.repeat(self.function, times, at_once=self.at_once)


ACTIVITIES: Final[dict[str, Activity]] = {}


def activity(times: int, *, at_once: bool = True, needs_cluster: bool = False) -> Callable[[Function], Function]:
    def add(function: Function) -> Function:
        ACTIVITIES[function.__name__] = Activity(function, times, at_once, needs_cluster)
        return function

    return add


def _fails(session: Session, number: int) -> None:
    with suppress(AnsweredError):
        raise AssertionError(f"not refused: {session.answer(number)}")


def _all_fail(session: Session, *requests: list[Any]) -> None:
    for number in session.pipeline(*requests):
        _fails(session, number)


def _end(session: Session) -> None:
    choice((session.leave, session.close))()


def _visit(session: Session, name: str) -> None:
    session.subscribe(f"user.{name}.inbox")
    session.publish(f"user.{name}.inbox", [1], exclude_me=False)
    session.call("api.echo", [name])
    _end(session)


class _Proxied(wamp.WebSocketConnection):
    def headers(self) -> str:
        return f"X-Forwarded-For: {forwarded_for()}\r\n"


def _web_login(service: Service, name: str, ticket: str) -> int:
    with _Proxied(service.ports.web, "websocket", "json") as connection:
        connection.send([wamp.HELLO, REALM, {"roles": wamp.ROLES, "authid": name, "authmethods": ["cookie", "ticket"]}])
        assert connection.receive()[0] == wamp.CHALLENGE
        connection.send([wamp.AUTHENTICATE, ticket, {}])
        return connection.receive()[0]


def _web(service: Service, line: str, body: Any = None, **headers: str) -> tuple[int, bytes]:
    return request(service.ports.web, line, body, **{"X-Forwarded-For": forwarded_for()}, **headers)


# ---- connections and logins


@activity(CHEAP)
def sessions(actor: Actor, name: str) -> None:
    speech = {"transport": choice(wamp.TRANSPORTS), "serializer": choice(wamp.SERIALIZERS)}
    _end(actor.service.login(name, details={"agent": name}, **speech))


@activity(COSTLY)
def tls_visits(actor: Actor, name: str) -> None:
    service = actor.service
    plain = socket.create_connection(("127.0.0.1", service.ports.tls), wamp.WAIT_S)
    encrypted = service.tls.wrap_socket(plain, server_hostname="localhost")
    _visit(service.login(name, connected=encrypted, transport=choice(wamp.TRANSPORTS)), name)


@activity(COSTLY)
def logins_with_cookies(actor: Actor, name: str) -> None:
    assert _web_login(actor.service, name, "right") == wamp.WELCOME


@activity(COSTLY)
def refused_logins(actor: Actor, name: str) -> None:
    assert _web_login(actor.service, name, "wrong") == wamp.ABORT
    wrong_tokens = ({"ticket": token(name, life_s=-900)}, {"ticket": token(name, name)})
    for mistake in ({"realm": name}, {"details": {"authmethods": [name]}}, *wrong_tokens):
        with pytest.raises(wamp.ConnectionEndedError):
            Session(actor.service.node.port, "rawsocket", **mistake)


@activity(COSTLY)
def broken_openings(actor: Actor, name: str) -> None:
    for port in (actor.service.node.port, *actor.service.ports):
        start = choice((b"", b"GET /", b"\x7f\xf1\0\0\0\0\0\x05", b"\x10\x05", b"\x16\3\1\0\x05"))
        with socket.create_connection(("127.0.0.1", port), wamp.WAIT_S) as connection, suppress(OSError):
            connection.sendall(start + name.encode())
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1000)


@activity(COSTLY)
def violations(actor: Actor, name: str) -> None:
    messages = ([999, name], [PUBLISH, 1, name], [wamp.HELLO, REALM, {}])
    with actor.service.login(name, transport=choice(wamp.TRANSPORTS)) as session:
        session.connection.send(choice(messages))
        session.next(wamp.ABORT)


@activity(COSTLY)
def resumed_sessions(actor: Actor, name: str) -> None:
    with actor.service.login(name, details={"resumable": True}) as session:
        session.subscribe(f"user.{name}.inbox")
        actor.callee.publish(f"user.{name}.inbox", [1])
        former = {"resume-session": session.id, "resume-token": session.welcome["resume_token"]}
        _visit(Session(actor.service.other.port, details=former, after=session.requests), name)


@activity(COSTLY)
def testaments_and_kills(actor: Actor, name: str) -> None:
    with actor.service.login(name) as session:
        for topic in (f"user.{name}.gone", f"room.{name}"):
            session.call("wamp.session.add_testament", [topic, [1], {}])
        session.call("wampha.session.renew", [token(name)])
        assert actor.callee.call("wamp.session.kill_by_authid", [name]) == [[[session.id]]]


# ---- events and calls


@activity(CHEAP)
def events(actor: Actor, name: str) -> None:
    lists = choice(({}, {"exclude_authid": [name]}))
    actor.client.start(PUBLISH, lists, actor.prefix + name, [name])
    actor.callee.next(wamp.EVENT)


@activity(CHEAP)
def calls(actor: Actor, name: str) -> None:
    call = actor.client.start(CALL, {"receive_progress": True}, actor.prefix + name, [name])
    invocation = actor.callee.next(INVOCATION)[1]
    last = choice(([wamp.YIELD, invocation, {}], [ERROR, INVOCATION, invocation, {}, f"app.{name}"]))
    actor.callee.pipeline([wamp.YIELD, invocation, {"progress": True}, [name]], last)
    actor.client.answer(call)
    with suppress(AnsweredError):
        actor.client.answer(call)


@activity(CHEAP)
def subscriptions(actor: Actor, name: str) -> None:
    actor.client.unsubscribe(actor.client.subscribe(f"news.{name}", match=choice(("exact", "prefix", "wildcard"))))


@activity(CHEAP)
def registrations(actor: Actor, name: str) -> None:
    actor.client.unregister(actor.client.register(f"own.{name}", invoke=choice(("single", "roundrobin"))))


@activity(CHEAP)
def refused_requests(actor: Actor, name: str) -> None:
    _all_fail(
        actor.client,
        [CALL, {}, f"{name} #"],
        [PUBLISH, {**_ACKNOWLEDGE, "exclude": [7]}, f"room.{name}"],
        [PUBLISH, _ACKNOWLEDGE, f"wamp.{name}"],
        [wamp.UNSUBSCRIBE, 7],
        [wamp.UNREGISTER, 7],
        [wamp.REGISTER, {}, f"wamp.{name}"],
    )


@activity(CHEAP)
def refused_payloads(actor: Actor, name: str) -> None:
    _all_fail(actor.client, [CALL, {}, "api.echo", _TOO_DEEP], [PUBLISH, _ACKNOWLEDGE, f"news.{name}", _TOO_DEEP])


@activity(COSTLY)
def failed_calls(actor: Actor, name: str) -> None:
    _all_fail(actor.client, *([CALL, {}, each, [name]] for each in (name, "wampha.session.renew", "wamp.session.get")))
    with actor.service.login(name) as session:
        _all_fail(session, [CALL, {}, name], [SUBSCRIBE, {}, name], [wamp.REGISTER, {}, "api.narrow"])


@activity(COSTLY)
def abandoned_calls(actor: Actor, name: str) -> None:
    """The callee stays connected, and never answers."""
    procedure = actor.prefix + name
    for mode in ("skip", "killnowait"):
        call = actor.client.start(CALL, {}, procedure, [name])
        actor.callee.next(INVOCATION)
        actor.client.connection.send([wamp.CANCEL, call, {"mode": mode}])
        _fails(actor.client, call)
    with actor.service.login(name) as session:
        session.start(CALL, {}, procedure, [name])
        actor.callee.next(INVOCATION)
    _all_fail(actor.client, [CALL, {"timeout": 5}, "api.hang", [name]])


@activity(COSTLY)
def queued_calls(actor: Actor, name: str) -> None:
    with actor.service.login(name) as session:
        for call in session.pipeline(*2 * [[CALL, {}, "api.narrow", [name]]]):
            session.answer(call)


@activity(COSTLY)
def departing_backends(actor: Actor, name: str) -> None:
    with actor.service.login(name, "backend", actor.service.other) as backend:
        backend.register(f"api.own.{name}", invoke="roundrobin", concurrency=2)
        calls = actor.client.pipeline(*2 * [[CALL, {}, f"api.own.{name}"]])
        backend.answer_invocation()
        actor.client.answer(calls[0])
        backend.next(INVOCATION)
        if choice((True, False)):
            backend.start(CALL, {}, "wampha.session.drain")
    _fails(actor.client, calls[1])


# ---- stored data


@activity(CHEAP)
def stored_events(actor: Actor, name: str) -> None:
    retain = [PUBLISH, {"retain": True}, f"log.{name}", [name]]
    _, clear = actor.client.pipeline(retain, [CALL, {}, "wampha.retained.clear", [f"log.{name}"]])
    actor.client.answer(clear)


@activity(COSTLY)
def rooms(actor: Actor, name: str) -> None:
    """Use an authorizer, presence, an ordered history with keys, and a revocation."""
    session = actor.service.login(name, "member")
    room = f"room.{name}"
    subscription = session.subscribe(room)
    session.subscribe(f"wampha.presence.{room}")
    _all_fail(session, [SUBSCRIBE, {}, name], [SUBSCRIBE, {}, f"broken.{name}"])
    for _ in range(2):
        session.publish(room, [1], _key=name)
    session.call("wampha.history.resume", [subscription])
    actor.callee.call("wampha.authorizer.purge", [name, True])
    _end(session)


@activity(COSTLY)
def jobs(actor: Actor, name: str) -> None:
    """These have no keys, of which a queue keeps 50,000."""
    with actor.service.login(name) as session:
        session.publish(f"job.{name}", [None], _delay_s=choice((0, 0.01)))
        session.publish(f"job.{name}", [choice((None, None, None, f"app.{name}"))])


@activity(COSTLY)
def tenants(actor: Actor, name: str) -> None:
    """These leave the ordered history empty, because the cluster remembers the losses of the last 1,000."""
    session = actor.service.login(name, "backend", realm=f"tenant.{name}")
    session.subscribe("room.a")
    session.register("work")
    for topic in ("log.a", "job.a"):
        session.publish(topic, [1])
    session.answer_invocation([])
    session.publish("state", [1], retain=True)
    session.call("wampha.retained.clear", ["state"])
    _end(session)


# ---- MQTT and HTTP


@activity(COSTLY)
def mqtt_sessions(actor: Actor, name: str) -> None:
    with actor.service.device(name, will=mqtt.Message(f"user/{name}/will")) as device:
        filters = (f"user/{name}/#", f"$share/{name}/room/{name}", name)
        assert device.subscribe(*filters, options=1) == (1, 1, _NOT_AUTHORIZED)
        assert device.publish(f"user/{name}/state", "1", qos=2, retain=True, message_expiry=1) == 0
        assert device.publish(name, qos=1) == _NOT_AUTHORIZED
        choice((device.disconnect, device.close))()


@activity(COSTLY)
def durable_sessions(actor: Actor, name: str) -> None:
    service = actor.service
    with service.device(name, clean=False, session_expiry=1) as device:
        assert device.subscribe(f"user/{name}/#", f"$share/{name}/room/{name}", options=1) == (1, 1)
        with service.device(name, service.other, clean=False, session_expiry=1) as successor:
            assert successor.publish(f"user/{name}/a", qos=2) == 0
    actor.callee.publish(f"user.{name}.b", [1])


@activity(COSTLY)
def long_poll(actor: Actor, name: str) -> None:
    _, opened = _web(actor.service, "POST /lp/open", {"protocols": ["wamp.2.json"]})
    post = f"POST /lp/{json.loads(opened)['transport']}"
    _web(actor.service, f"{post}/send", [wamp.HELLO, REALM, {"roles": {"caller": {}}}])
    assert _web(actor.service, f"{post}/receive?x={name}")[0] == 200
    if choice((True, False)):
        _web(actor.service, f"{post}/close")


@activity(COSTLY)
def http_requests(actor: Actor, name: str) -> None:
    for line, body, status in (
        (f"GET /files/page.html?{name}", None, 200),
        (f"GET /files/{name}", None, 404),
        (f"GET /proxy/{name}", None, 404),
        ("POST /hook", [name], 202),
        ("POST /publish", {"topic": f"news.{name}"}, 200),
        ("POST /publish", {"topic": "news.a", "args": _TOO_DEEP}, 400),
        ("POST /call", {"procedure": f"api.echo.{name}", "args": [name]}, 200),
        ("POST /call", name, 400),
    ):
        response = _web(actor.service, line, body, **{f"X-{name}": "1"})
        assert response[0] == status, (line, response)


# ---- operators


@activity(40, at_once=False)
def dashboard(actor: Actor, name: str) -> None:
    port = actor.service.ports.monitoring
    _, login = request(port, "POST /login", {"authid": "admin", "ticket": SECRET})
    authorization = f"Bearer {json.loads(login)['token']}"
    pages = (
        "status",
        "history",
        "problems",
        "sessions",
        "topics",
        "procedures",
        "stored",
        "failures",
        "jobs",
        "settings",
    )
    place = f"realm={REALM}&topic={name}"
    actions = (f"watch?{place}", f"trace?uri={name}&seconds=1", f"publish?{place}", "logout")
    for line in (*(f"GET /{page}?search={name}" for page in pages), *(f"POST /{action}" for action in actions)):
        assert request(port, line, Authorization=authorization)[0] in (200, 429), line


@activity(20, at_once=False)
def reloads(actor: Actor, name: str) -> None:
    changed = realm(REALM)
    changed["roles"].append(role(name, f"{name}.*"))
    for node in actor.service.voters:
        node.settings["realms"] = [changed, realm(name)]
        (actor.service.folder / f"{node.name}.yaml").write_text(json.dumps(node.settings))
        os.kill(node.pid, signal.SIGHUP)
        eventually(partial(is_joined, partial(node.session, realm=name)), START_S, "the new realm", node.log)


@activity(6, at_once=False, needs_cluster=True)
def observers(actor: Actor, name: str) -> None:
    service = actor.service
    node = service.cluster.observer(name)
    service.configure(node)
    with node.serving():
        _visit(service.login(name, node=node), name)
