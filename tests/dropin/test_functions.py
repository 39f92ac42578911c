"""Crossbar.io authenticators and components of type "function"."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import pytest

from tests.dropin import projects
from tests.dropin.projects import Project, tcp
from tests.dropin.running import Node, Refused, running
from tests.integration.library_logins import KEYS, TICKETS, ask
from tests.integration.logins import AUTH, hello
from tests.support.nodes import START_S, Cluster, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.wampclient import AUTHENTICATE, HELLO, ROLES, WELCOME, AnsweredError, ConnectionEndedError, connect
from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.node import convert

pytestmark = pytest.mark.integration

# Typical user code: each kind of function and each kind of return value.
GATE: Final = '''
import time
from datetime import datetime

from autobahn.wamp.exception import ApplicationError
from twisted.internet import reactor
from twisted.internet.defer import inlineCallbacks
from twisted.internet.task import deferLater


async def create(config, controller):
    """A coroutine that makes a coroutine."""
    await deferLater(reactor, 0.1)
    assert controller is None

    async def authenticate(realm, authid, details):
        await deferLater(reactor, 0.01)
        assert (realm, details["authid"]) == ("realm1", authid), details
        assert details["transport"]["http_headers_received"]["user-agent"].startswith("Autobahn"), details
        return config["principals"][details["authmethod"]][authid]

    return authenticate


def create_for_tickets(config, controller):
    """A plain function that makes one."""

    def authenticate(realm, authid, details):
        if authid == "blocking":
            time.sleep(2)
        if details["ticket"] != config["tickets"].get(authid):
            raise ApplicationError("org.tide.error.stranger", f"nobody knows {authid}")
        row = {"role": "anonymous", "since": datetime.now(), "row": object()}
        return {"a number": 7, "an object": object(), "nothing": None, "a row": row}.get(authid, "anonymous")

    return authenticate


@inlineCallbacks
def create_for_anybody(config, controller):
    """What waits for Deferreds."""
    yield deferLater(reactor, 0.1)

    @inlineCallbacks
    def authenticate(realm, authid, details):
        yield deferLater(reactor, 0.01)
        return {"role": "anonymous"}

    return authenticate
'''
ODD: Final = ("a number", "an object", "nothing")
PRINCIPALS: Final = {
    "wampcra": AUTH["wampcra"]["users"],
    "scram": AUTH["scram"]["principals"],
    "cryptosign": {
        "joe": {"pubkey": AUTH["cryptosign"]["principals"]["joe"]["authorized_keys"][0], "role": "anonymous"}
    },
}
REFUSED: Final = "wamp.error.not_authorized"  # Crossbar's name for this error


def function(create: str, **config: Any) -> dict[str, Any]:
    return {"type": "function", "create": create, "expose_controller": True, "config": config}


def project(files: Mapping[str, str], auth: Any, **router: Any) -> Project:
    transport = {"type": "websocket", "endpoint": tcp(), "auth": auth}
    return Project(projects.node(transport, options={"pythonpath": [".."]}, **router), files)


@contextmanager
def accepting(folder: Path, project: Project) -> Iterator[Node]:
    """Start the project's node, without waiting for its programs."""
    with running(folder, project) as node:
        eventually(lambda: "wampha accepts" in node.log(), START_S, "the port", node.log)
        yield node


def case(node: Node, method: str, authid: str, secret: str) -> dict[str, Any]:
    """Return a login case for Autobahn|Python. See `tests/integration/clients/authentication.py`."""
    way = {"transport": "websocket", "serializer": "json", "port": node.port, "method": method}
    return {"name": [method, authid], **way, "authid": authid, "secret": secret}


def test_function_authenticators_work_for_each_method_from_the_start(tmp_path: Path) -> None:
    tickets = {**TICKETS, **dict.fromkeys((*ODD, "blocking", "a row"), "ebb")}
    auth = {
        "anonymous": function("gate.create_for_anybody"),
        "ticket": function("gate.create_for_tickets", tickets=tickets),
        **dict.fromkeys(PRINCIPALS, function("gate.create", principals=PRINCIPALS)),
    }
    ways = [("wampcra", "joe", "secret2"), ("wampcra", "peter", "password"), ("scram", "anna", "argon")]
    ways += [("cryptosign", "joe", KEYS[0]), *(("ticket", authid, ticket) for authid, ticket in tickets.items())]
    # Autobahn reports an exception to a component by its text, which can clash with the name of a component event.
    strangers = [("ticket", "onJoin", "flow"), ("wampcra", "nobody", "flow"), ("wampcra", "joe", "flow")]
    with accepting(tmp_path, project({"gate.py": GATE}, auth)) as node:
        told = ask("autobahn-python", [case(node, *way) for way in ways] + [case(node, "anonymous", "", "")])
        assert told.pop(("anonymous", ""))[1] == "anonymous"
        expected = {(method, authid): [authid, method] for method, authid, _ in ways}
        assert told == {**expected, **{("ticket", authid): REFUSED for authid in ODD}}
        told = ask("autobahn-python", [case(node, *way) for way in strangers])
        stranger = "org.tide.error.stranger"
        assert told == {("ticket", "onJoin"): stranger, ("wampcra", "nobody"): REFUSED, ("wampcra", "joe"): REFUSED}
    log = node.log()
    assert "the function must return a str, bool, dict or None, not int" in log
    assert log.count("was started, pid") == 3, "one process for each function"
    assert " restarts in " not in log


TOLD_S: Final = 30.0  # the node waits 10 s for the function
BROKEN: Final = """
def fails(config, controller):
    return config["none"]


async def makes_nothing(config, controller):
    pass
"""
REPAIRED: Final = "create = fails = makes_nothing = lambda config, controller: print"


def test_a_missing_function_does_not_block_other_logins(tmp_path: Path) -> None:
    auth = {
        "ticket": function("gate.create_for_tickets", tickets=TICKETS),
        "wampcra": function("importing.create"),
        "scram": function("broken.fails"),
        "cryptosign": function("broken.makes_nothing"),
        "anonymous": {"type": "static", "role": "anonymous"},
    }
    sentences = {
        "gate": "cannot load the function gate.create_for_tickets: ModuleNotFoundError: No module named 'gate'",
        "importing": "cannot load the function importing.create: ModuleNotFoundError: No module named 'nothing'",
        "broken": "KeyError: 'none'",
        "broken-2": "TypeError: makes_nothing must return a function, but returned None",
    }
    with accepting(tmp_path, project({"broken.py": BROKEN, "importing.py": "import nothing"}, auth)) as node:
        warned = "auth.ticket.create: warning: names a module gate, which is not in"
        eventually(lambda: warned in node.log(), START_S, warned, node.log)
        with node.client() as client:
            assert client.role == "anonymous"
        for name, sentence in sentences.items():
            words = rf"{name} ended with status 1 after .* restarts in .*{re.escape(sentence)}"
            eventually(lambda words=words: re.search(words, node.log()), START_S, sentence, node.log)
        for name in ("importing.py", "broken.py"):  # their restarts would only cost time from here on
            (tmp_path / name).write_text(REPAIRED)
        joe = case(node, "ticket", "joe", TICKETS["joe"])
        with ThreadPoolExecutor() as pool, connect(node.port) as connection:
            told = pool.submit(ask, "autobahn-python", [joe])
            hello(connection, "ticket", "joe", {})  # test the deadline with this client, because it has no startup time
            connection.send([AUTHENTICATE, TICKETS["joe"], {}])
            with pytest.raises(ConnectionEndedError):
                connection.receive(TOLD_S)
            assert told.result() == {("ticket", "joe"): "wamp.error.unavailable"}
        cause = "authenticate.gate answered wamp.error.no_such_procedure"
        eventually(lambda: cause in node.log(), START_S, cause, node.log)
        (tmp_path / "gate.py").write_text(GATE)
        let_in = {("ticket", "joe"): ["joe", "ticket"]}
        eventually(lambda: ask("autobahn-python", [joe]) == let_in, START_S, "it works again", node.log)


SETUP: Final = """
def check(realm, authid, details):
    return {"role": "anonymous", "realm": realm}


def connect(session, transport):
    print("connected", session.is_connected())


async def join(session, details):
    await session.register(check, "org.tide.authenticate")
    await session.register(session.leave, "org.tide.leave")
    raise ValueError("it stays")


def leave(session, details):
    print("left by", details.reason)


def disconnect(session, was_clean):
    print("disconnected")
"""


def test_a_callback_component_gets_its_session_events(tmp_path: Path) -> None:
    events = ("connect", "join", "leave", "disconnect")
    component = {
        "type": "function",
        "realm": "realm1",
        "role": "anonymous",
        "callbacks": {event: f"setup.{event}" for event in events},
    }
    auth = {"ticket": {"type": "dynamic", "authenticator": "org.tide.authenticate"}}
    with accepting(tmp_path, project({"setup.py": SETUP}, auth, components=[component])) as node:
        with node.client(authmethods=["ticket"], authid="joe", proof=lambda _: "") as client, pytest.raises(Refused):
            client.call("org.tide.leave")
        words = "setup: connected True.*it stays.*setup: left by .*setup: disconnected.*is not restarted"
        eventually(lambda: re.search(words, node.log(), re.DOTALL), START_S, "all events", node.log)


TELLING: Final = """
import os


def create(config, controller):
    here = os.environ["WAMPHA_NODE"]
    return lambda realm, authid, details: {"role": "anonymous", "authid": here, "secret": "flow"}
"""


def settings_of(folder: Path, port: int) -> dict[str, Any]:
    """Return the settings that `wampha convert` produces."""
    (folder / ".crossbar").mkdir(exist_ok=True)
    (folder / "gate.py").write_text(TELLING)
    text = project({}, {"ticket": function("gate.create"), "anonymous": {"type": "static"}}).text(port)
    return convert(json.loads(text), Relocation(folder / ".crossbar")).settings


def log_in(node: NodeProcess) -> str:
    """Log in, and return the name of the node whose authenticator admitted the client."""
    with connect(node.port) as connection:
        connection.send([HELLO, "realm1", {"roles": ROLES, "authmethods": ["ticket"], "authid": "joe"}])
        connection.receive()
        connection.send([5, "any", {}])
        code, _, details = connection.receive(START_S)
        assert code == WELCOME
        return str(details["authid"])


def wait_for_authenticator(node: NodeProcess) -> None:
    """Wait for a first login. On a busy machine, the authenticator takes longer to start than one login waits."""

    def attempt() -> str | None:
        try:
            return log_in(node)
        except ConnectionEndedError:
            return None

    eventually(attempt, START_S, "a login", node.log)


def test_function_authenticators_run_on_each_node_and_serve_all_nodes(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    for node in cluster:
        node.settings.update(settings_of(tmp_path, node.port))
    try:
        cluster.start()
        for node in cluster:
            wait_for_authenticator(node)
            eventually(lambda node=node: {log_in(node) for _ in range(3)} == {"a", "b", "c"}, START_S, "all answer")
        with cluster["a"].session() as client, pytest.raises(AnsweredError, match="no_such_procedure"):
            client.call("authenticate.gate", ["realm1", "joe", {}])
        cluster["b"].kill()
        assert {log_in(cluster["a"]) for _ in range(6)} == {"a", "c"}
        assert {log_in(cluster["c"]) for _ in range(6)} == {"a", "c"}
    finally:
        cluster.tear_down()


def test_all_workers_share_one_function_authenticator(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    settings = settings_of(tmp_path, port)
    node = NodeProcess(tmp_path, "a", port, {**settings, "node": {"name": "a", "workers": 2}})
    with node.serving():
        wait_for_authenticator(node)
        assert [log_in(node) for _ in range(16)] == ["a"] * 16  # enough logins to reach both workers
    assert node.log().count("gate was started") == 1
