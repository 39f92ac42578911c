"""Unmodified client libraries reconnect by themselves after a full restart, and some also after a session kill.

The clients reconnect before the authenticator does, and it stays away longer than the login timeout. A client would
give up if it got an error that its library treats as final, such as wrong credentials.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from queue import Queue
from typing import Any, Final

import pytest

from tests.support import warm
from tests.support.nodes import MEANT, START_S, NodeProcess, eventually
from tests.support.wampclient import INVOCATION, YIELD, ConnectionEndedError, Session

HERE: Final = Path(__file__).parent
AUTHENTICATE: Final = "com.example.authenticate"
HELLO_S: Final = 2.0
LIBRARIES: Final = {
    "autobahn-python": (sys.executable, str(HERE / "clients" / "staying.py"), "{port}", "websocket"),
    "autobahn-python-rawsocket": (sys.executable, str(HERE / "clients" / "staying.py"), "{port}", "rawsocket"),
    "autobahn-js": ("node", str(HERE / "js" / "staying.js"), "autobahn", "{port}"),
    "wampy": ("node", str(HERE / "js" / "staying.js"), "wampy", "{port}"),
}
COMES_BACK_AFTER_A_KILL: Final = ("autobahn-python", "autobahn-python-rawsocket")


class Program:
    """A running client program and its output."""

    def __init__(self, library: str, port: int) -> None:
        self._process: Final = warm.Popen[str](
            [word.format(port=port) for word in LIBRARIES[library]],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            start_new_session=True,
            env={**os.environ, "NODE_PATH": str(HERE / "js" / "node_modules")},
        )
        self._told: Final[Queue[list[Any]]] = Queue()
        self._reader: Final = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self._told.put(json.loads(line))
        self._told.put(["ended"])

    def joined(self) -> int:
        """Wait for the next session and return its id."""
        while (told := self._told.get(timeout=START_S))[0] != "joined":
            assert told != ["ended"], "the program has given up"
        session: int = told[1]
        return session

    def gives_up(self) -> None:
        """Wait until the program stops reconnecting."""
        while (told := self._told.get(timeout=START_S)) != ["ended"]:
            assert told[0] == "left"

    def end(self) -> None:
        self._process.kill()
        self._process.wait()
        self._reader.join()
        assert self._process.stdout is not None
        self._process.stdout.close()


class Authenticator:
    """An authenticator that admits every client."""

    def __init__(self, node: NodeProcess) -> None:
        self._session: Final[Session] = node.session()
        self._session.register(AUTHENTICATE)
        self._thread: Final = threading.Thread(target=self._serve)
        self._thread.start()

    def _serve(self) -> None:
        try:
            while True:
                invocation = self._session.next(INVOCATION, 10 * START_S)
                self._session.connection.send([YIELD, invocation[1], {}, [MEANT["name"]]])
        except (ConnectionEndedError, OSError):
            return

    def wait_for_end(self) -> None:
        """Wait until the authenticator's node has stopped."""
        self._thread.join()
        self._session.close()


def counted(node: NodeProcess, counter: str) -> int:
    count: int = node.status()["counters"].get(counter, 0)
    return count


@pytest.fixture
def programs() -> Iterator[Callable[[int], dict[str, Program]]]:
    started: dict[str, Program] = {}

    def start(port: int) -> dict[str, Program]:
        started.update({library: Program(library, port) for library in LIBRARIES})
        return started

    yield start
    for program in started.values():
        program.end()


def test_a_client_that_reconnects_before_the_authenticator_logs_in_automatically(
    fresh_node: Callable[..., NodeProcess], programs: Callable[[int], dict[str, Program]]
) -> None:
    node = fresh_node(limits={"hello_timeout_s": HELLO_S})
    node.settings["realms"][0]["roles"] = [MEANT]
    node.settings["listeners"][0]["auth"] = {
        "anonymous": {"role": MEANT["name"]},
        "ticket": {"type": "dynamic", "authenticator": AUTHENTICATE},
    }
    node.launch().wait_until_serving()
    authenticator = Authenticator(node)
    clients = programs(node.port)
    for client in clients.values():
        client.joined()
    node.kill()
    authenticator.wait_for_end()

    node.launch().wait_until_serving()
    eventually(lambda: counted(node, "hello_timeouts") >= 2 * len(clients), START_S, "all are sent away", node.log)
    authenticator = Authenticator(node)
    for client in clients.values():
        client.joined()
    assert counted(node, "authentications_failed") == 0

    with node.session() as admin:
        assert len(admin.call("wamp.session.kill_by_authid", ["joe"])[0][0]) == len(clients)
    for library, client in clients.items():
        if library in COMES_BACK_AFTER_A_KILL:
            client.joined()
        else:
            client.gives_up()
    node.kill()
    authenticator.wait_for_end()
