"""Autobahn has every method that we override, and the startup check covers them all."""

from __future__ import annotations

import importlib.metadata
import inspect
import subprocess
import sys
from types import NoneType
from typing import Any

import pytest
from autobahn.twisted.websocket import WampWebSocketServerProtocol
from twisted.internet.protocol import Protocol

from tests.support.transports import Bench
from wampha.errors import StartError
from wampha.transport.connection import ClientConnection
from wampha.transport.websocket.autobahn_overrides import (
    LIBRARY_VERSION,
    METHODS,
    OPTIONS,
    NullDeferred,
    initial_attributes,
    unset_options,
)
from wampha.transport.websocket.protocol import WebSocketConnection

_OURS = {**vars(ClientConnection), **vars(WebSocketConnection)}
REPLACED = sorted(
    name
    for name, value in _OURS.items()
    if callable(value) and not name.startswith("__") and hasattr(WampWebSocketServerProtocol, name)
)


def test_the_pinned_version_is_installed() -> None:
    assert importlib.metadata.version("autobahn") == LIBRARY_VERSION


def test_a_missing_autobahn_method_is_reported_at_startup(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(inspect.getmodule(WampWebSocketServerProtocol.processData).WebSocketProtocol, "processData")
    with pytest.raises(StartError, match=rf"autobahn {LIBRARY_VERSION} is installed.*\(missing: processData\)"):
        Bench()


def test_the_startup_check_covers_every_overridden_method() -> None:
    assert {name for name in REPLACED if not hasattr(Protocol, name)} <= set(METHODS)


@pytest.mark.parametrize("name", [name for name in REPLACED if name not in OPTIONS])
def test_overrides_have_the_same_signatures(name: str) -> None:
    theirs, ours = (inspect.signature(each) for each in (getattr(WampWebSocketServerProtocol, name), _OURS[name]))
    added = list(ours.parameters.values())[len(theirs.parameters) :]
    assert list(ours.parameters)[: len(theirs.parameters)] == list(theirs.parameters)
    assert all(each.default is not each.empty for each in added)


def test_no_option_of_autobahn_is_copied_into_each_connection() -> None:
    assert unset_options(WebSocketConnection) == []
    known = {*WampWebSocketServerProtocol.CONFIG_ATTRS}
    assert set(OPTIONS) <= known, "Autobahn has these no longer"


def test_an_unknown_option_of_a_newer_autobahn_is_still_copied(monkeypatch: pytest.MonkeyPatch) -> None:
    class RetryLater(WebSocketConnection):
        CONFIG_ATTRS = (*WampWebSocketServerProtocol.CONFIG_ATTRS, "ofTomorrow")

    monkeypatch.setattr(WebSocketConnection, "CONFIG_ATTRS", unset_options(RetryLater))
    bench = Bench()
    bench.websocket.ofTomorrow = 7
    protocol: Any = bench.open_websocket().protocol
    assert protocol.ofTomorrow == 7


def test_shared_class_attributes_are_immutable() -> None:
    shared = initial_attributes(WebSocketConnection)
    assert {"state", "data", "closedByMe", "remoteCloseCode"} <= set(shared)
    assert {type(value) for value in shared.values()} <= {NoneType, bool, int, bytes, tuple, NullDeferred}
    protocol: Any = Bench().open_websocket().protocol
    assert "closedByMe" not in vars(protocol)


@pytest.mark.slow
def test_unmasking_works_without_the_websockets_extension_module() -> None:
    script = """
import sys
sys.modules["websockets.speedups"] = None  # as if it were not there: the import fails
from tests.support.rawclients import ws_frame
from tests.support.transports import Bench
bench = Bench()
protocol = bench.open_websocket().protocol
texts = ["x" * length for length in (0, 1, 2, 3, 4, 5, 121, 122, 70000)]
protocol.dataReceived(b"".join(ws_frame(b'["%b"]' % text.encode()) for text in texts))
assert bench.router.conversations[0].received == [[text] for text in texts]
"""
    subprocess.run([sys.executable, "-c", script], check=True)


def test_autobahn_formats_no_values_for_its_log(monkeypatch: pytest.MonkeyPatch) -> None:
    """Autobahn colours the names of its methods by `click.style`, eight times per connection."""
    styled: list[str] = []
    monkeypatch.setattr("autobahn.util.hl", lambda text, **_: styled.append(str(text)) or "")
    monkeypatch.setattr("autobahn.util.pformat", styled.append, raising=False)
    bench = Bench()
    transport = bench.open_websocket()
    transport.loseConnection()
    assert styled == []
