"""An authenticator's crash fails a login and counts, but the refusal says that a retry may succeed."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Node, Peer
from tests.unit.routing.guesses import Device, methods, states
from wampha.messages.payload import Payload

DYNAMIC = {"type": "dynamic", "authenticator": "com.example.authenticate"}
ASKED = methods(ticket=DYNAMIC)
CRASH = "wamp.error.runtime_error"
FAILED = "wamp.error.authentication_failed"


@pytest.fixture
def authenticator(node: Node) -> Peer:
    peer = node.join()
    peer.registered(DYNAMIC["authenticator"])
    return peer


def answer(node: Node, authenticator: Peer, error: str | None, text: str = "no database") -> None:
    while invocations := authenticator.take():
        for each in invocations:
            if error is None:
                authenticator.result(each.request, Payload.of(["user"]))
            else:
                authenticator.error(each.request, error, Payload.of([text]))
        node.clock.advance(0.05)


def refusal(device: Device) -> tuple[str, Any]:
    return device.sent[-1].reason, device.sent[-1].details.get("x_may_retry")


@pytest.mark.parametrize(
    ("error", "text", "expected"),
    [
        (CRASH, "no database", (FAILED, True)),
        ("wamp.error.invocation_exception", "", (FAILED, True)),
        ("wamp.error.internal_error", "", (FAILED, True)),
        ("wamp.error.unknown", "", (FAILED, True)),
        ("thruway.error.invocation_exception", "", (FAILED, True)),
        ("com.example.error.invoke.failure", "", ("com.example.error.invoke.failure", True)),
        (CRASH, "joe", (FAILED, None)),
        (CRASH, "'joe'", (FAILED, None)),
        ("wamp.error.invalid_ticket", "", (FAILED, None)),
        ("wamp.error.not_authorized", "", ("wamp.error.not_authorized", None)),
        ("com.example.banned", "", ("com.example.banned", None)),
    ],
)
def test_only_a_crash_invites_a_retry(node: Node, authenticator: Peer, error: str, text: str, expected: Any) -> None:
    device = Device(node, ASKED, "right")
    answer(node, authenticator, error, text)
    assert refusal(device) == expected


def test_a_login_that_loses_three_callees_invites_a_retry(node: Node) -> None:
    device = Device(node, ASKED, "right")
    for _ in range(3):
        peer = node.join()
        peer.register(DYNAMIC["authenticator"])
        node.run(0.6)
        peer.client_leaves()
    node.tick()
    assert refusal(device) == (FAILED, True)


def test_guesses_that_crash_the_authenticator_count(node: Node, authenticator: Peer) -> None:
    devices = [Device(node, ASKED, "wrong") for _ in range(30)]
    answer(node, authenticator, CRASH)
    assert states(devices) == {"Abort": 10, "Reconnect": 20}


@pytest.mark.slow
@pytest.mark.parametrize("names", [["joe"] * 20, [f"lamp{number}" for number in range(150)]], ids=["one user", "many"])
def test_a_fleet_at_one_address_returns_within_90_s(node: Node, authenticator: Peer, names: list[str]) -> None:
    for error in [CRASH] * 12 + [None] * 18:
        devices = [Device(node, ASKED, "right", authid=name) for name in names]
        answer(node, authenticator, error)
        assert {refusal(each) for each in devices if each.state == "Abort"} <= {(FAILED, True)}
        names = [name for name, each in zip(names, devices, strict=True) if each.state != "Welcome"]
        node.clock.advance(5)
    assert names == []
