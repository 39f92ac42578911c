"""The blocking client, and the asyncio client inside it, with a scripted server on a real socket."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Iterator
from contextlib import suppress

import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.server import ServerConnection, serve

from tests.support.wampclient import ABORT, CALL, CHALLENGE, RESULT, WELCOME
from tests.unit.python_client.network import DENIED, UNAVAILABLE
from wampha_client import WampError
from wampha_client.blocking import Client


def echo(connection: ServerConnection) -> None:
    """Admit the token `valid`, and answer each call with its arguments."""
    with suppress(ConnectionClosed):
        connection.recv()
        connection.send(json.dumps([CHALLENGE, "ticket", {}]))
        if "valid" not in json.loads(connection.recv()):
            connection.send(json.dumps([ABORT, {}, DENIED]))
            return
        connection.send(json.dumps([WELCOME, 1, {"authid": "ann", "authrole": "user"}]))
        while (message := json.loads(connection.recv()))[0] == CALL:
            connection.send(json.dumps([RESULT, message[1], {}, message[4]]))


@pytest.fixture
def url() -> Iterator[str]:
    with serve(echo, "127.0.0.1", 0, subprotocols=["wamp.2.json"]) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"ws://127.0.0.1:{server.socket.getsockname()[1]}/"
    thread.join()


def test_a_client_recovers_from_a_refused_login_and_works_until_its_close(url: str) -> None:
    with Client([url], realm="realm1", token=["valid", "wrong"].pop, heartbeat_s=60) as client:
        with pytest.raises(WampError, match=DENIED):
            client.call("echo", 1)
        assert client.call("echo", 2) == 2
    with pytest.raises(WampError, match="closed"):
        client.call("echo", 3)


def test_an_outage_fails_waiting_and_new_requests_before_their_timeout() -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with Client([f"ws://127.0.0.1:{unused.getsockname()[1]}/"], realm="realm1", outage_s=0.01) as client:
            for _ in range(2):
                with pytest.raises(WampError, match=UNAVAILABLE):
                    client.call("echo", 1)
