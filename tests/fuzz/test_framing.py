"""The framing target detects injected faults."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

import pytest

from tests.fuzz.mutation import mutations
from tests.fuzz.targets import TARGETS
from wampha.links.frames import FrameReader
from wampha.transport.connection import ClientConnection
from wampha.transport.rawsocket import RawSocketConnection
from wampha.transport.websocket import protocol as websocket
from wampha.transport.websocket.batched import BatchedWebSocketConnection
from wampha.transport.websocket.protocol import WebSocketConnection


def _loses_an_octet(keep: Callable[..., None]) -> Callable[..., None]:
    return lambda self, rest, missing: keep(self, rest[1:], missing)


def _does_nothing(_: Any) -> Callable[..., None]:
    return lambda self, *args: None


def _unmasks_nothing(_: Any) -> Callable[[bytes, bytes], bytes]:
    return lambda data, mask: data


def _closes_with_another_code(fail: Callable[..., None]) -> Callable[..., None]:
    return lambda self, code, reason: fail(self, 1002, reason)


def _twice(route: Callable[..., None]) -> Callable[..., None]:
    return lambda self, body: (route(self, body), route(self, body))[0]


def _forgets_earlier_pieces(_: Any) -> Callable[..., None]:
    return lambda self, data: setattr(self, "data", b"")


def _forgets_the_last_octet(frames: Callable[..., Iterator[bytes]]) -> Callable[..., Iterator[bytes]]:
    return lambda self, chunk: frames(self, chunk[:-1] if len(chunk) < 10 else chunk)


@pytest.mark.parametrize(
    ("target", "owner", "name", "fault"),
    [
        ("rawsocket-framing", RawSocketConnection, "_keep", _loses_an_octet),
        ("rawsocket-framing", RawSocketConnection, "_answer_ping", _does_nothing),
        ("rawsocket-framing", ClientConnection, "hold_rest", _does_nothing),
        ("websocket-framing", WebSocketConnection, "_keep", _loses_an_octet),
        ("websocket-framing", WebSocketConnection, "onMessage", _does_nothing),
        ("websocket-framing", WebSocketConnection, "_fail_connection", _closes_with_another_code),
        ("websocket-framing", websocket, "apply_mask", _unmasks_nothing),
        ("websocket-framing", BatchedWebSocketConnection, "route", _twice),
        ("link-framing", FrameReader, "frames", _forgets_the_last_octet),
        ("websocket-request", WebSocketConnection, "_limit_request", _forgets_earlier_pieces),
    ],
)
def test_a_fault_of_the_framing_is_noticed(
    target: str, owner: Any, name: str, fault: Callable[[Any], Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    seeds = TARGETS[target].seeds()
    inputs = [*seeds, *islice(mutations(seeds, "faults"), 2000)]
    monkeypatch.setattr(owner, name, fault(getattr(owner, name)))
    with pytest.raises(AssertionError):
        for data in inputs:
            TARGETS[target].check(data)
