"""Reactions of client libraries to each kind of disconnect, which are the reasons for decision 34.

A toy router closes each client's first connection and waits for a second one. If a library changes its behaviour, the
router may no longer need its workaround.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from typing import Final

import pytest

from tests.clients.ways import LIBRARIES, MODULES
from tests.support import warm
from tests.support.rawclients import raw_frame

START_S: Final = 120.0  # nine programs start at once, on two cores that a whole test run may share
BACK_S: Final = 6.0  # both libraries retry within about two seconds, or never
AT_ONCE: Final = struct.pack("ii", 1, 0)  # SO_LINGER value that closes with a reset
WELCOME: Final = [2, 7, {"roles": {"broker": {}, "dealer": {}}, "authid": "", "authrole": "", "authmethod": ""}]
GOODBYE: Final = [6, {}, "wamp.close.system_shutdown"]
ABORT: Final = [3, {"message": "Try again."}, "wamp.error.unavailable"]

# library, whether it gets WELCOME first, how the connection ends, whether it reconnects
WAYS: Final = [
    ("autobahn_js", True, "goodbye", False),
    ("autobahn_js", True, "end", False),
    ("autobahn_js", True, "reset", True),
    ("autobahn_js", False, "abort", False),
    ("autobahn_twisted", True, "end", True),
    ("autobahn_twisted", False, "abort", True),
    ("autobahn_asyncio", False, "abort", True),
    ("autobahn_twisted", False, "end", False),
    ("autobahn_twisted", False, "reset", True),
]


def hello(client: socket.socket) -> bool:
    """Do the opening handshake over RawSocket and JSON, and read the first message."""
    client.settimeout(START_S)
    with client.makefile("rb") as stream:
        client.sendall(b"\x7f" + bytes([stream.read(4)[1]]) + b"\0\0")
        return stream.read(int.from_bytes(stream.read(4)[1:], "big")).startswith(b"[1,")


def end(client: socket.socket, welcomed: bool, how: str) -> None:
    """End the connection of a client that has sent HELLO."""
    if welcomed:
        client.sendall(raw_frame(json.dumps(WELCOME).encode()))
        client.recv(1)  # its first request shows that it has joined
    if how in ("goodbye", "abort"):
        client.sendall(raw_frame(json.dumps(GOODBYE if how == "goodbye" else ABORT).encode()))
    if how == "reset":
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
        client.close()
    else:
        client.shutdown(socket.SHUT_WR)


def drain(client: socket.socket) -> None:
    """Read until the client closes. Unread data would turn our clean close into a reset."""
    with client, suppress(OSError):
        client.settimeout(BACK_S)
        while client.recv(65536):
            pass


@contextmanager
def program(name: str, port: int) -> Iterator[None]:
    """Run a program that uses the library. It exits when its standard input ends."""
    (library,) = (each for each in LIBRARIES if each.name == name)
    command = [*library.command, "rawsocket", "json", f"rs://127.0.0.1:{port}", "ends"]
    environment = {**os.environ, "NODE_PATH": str(MODULES)}
    process = warm.Popen[bytes](
        command, imports=library.imports, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, env=environment
    )
    try:
        yield
    finally:
        process.kill()
        process.communicate()


def comes_back(name: str, welcomed: bool, how: str, expected: bool) -> bool:
    """Return True if the client reconnects and sends HELLO. Wait extra long if that is `expected`."""
    with closing(socket.create_server(("127.0.0.1", 0))) as server, program(name, server.getsockname()[1]):
        server.settimeout(START_S)
        first, _ = server.accept()
        assert hello(first)
        end(first, welcomed, how)
        threading.Thread(target=drain, args=(first,), daemon=True).start()
        server.settimeout(START_S if expected else BACK_S)
        try:
            second, _ = server.accept()
        except TimeoutError:
            return False
        with second:
            return hello(second)


@pytest.fixture(scope="module")
def outcomes() -> dict[tuple[str, bool, str], bool]:
    with ThreadPoolExecutor(len(WAYS)) as pool:
        tries = {way[:3]: pool.submit(comes_back, *way) for way in WAYS}
        return {way: each.result() for way, each in tries.items()}


@pytest.mark.parametrize(("name", "welcomed", "how", "back"), WAYS)
def test_libraries_reconnect_as_expected_after_each_kind_of_disconnect(
    outcomes: dict[tuple[str, bool, str], bool], name: str, welcomed: bool, how: str, back: bool
) -> None:
    assert outcomes[name, welcomed, how] is back
