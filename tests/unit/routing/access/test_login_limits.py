"""No client avoids the limits on failed logins, and the limits lock no other client out."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Node, Peer
from tests.unit.routing.guesses import HASHED, Device, calculate, methods, states, threads
from wampha.auth.listener_methods import ListenerAuth
from wampha.limits import Limits
from wampha.messages.payload import Payload

PROCEDURE = "com.example.authenticate"
DYNAMIC = {"type": "dynamic", "authenticator": PROCEDURE}


PLAIN = methods(ticket={"principals": {"joe": {"role": "user", "ticket": "right"}}})
SALTED = methods(wampcra={"users": {"joe": {"role": "user", "secret": "right", "salt": "s", "iterations": 1}}})
ASKED = methods(ticket=DYNAMIC)


def authenticator_of(node: Node) -> Peer:
    authenticator = node.join()
    authenticator.registered(PROCEDURE)
    return authenticator


def answer(node: Node, authenticator: Peer, invocations: list[Any]) -> int:
    """Accept the ticket "right" and reject all others; return the number of calls."""
    for invocation in invocations:
        right = invocation.payload.args()[2].get("ticket") == "right"
        authenticator.result(invocation.request, Payload.of(["user" if right else None]))
    node.clock.advance(0.001)
    return len(invocations)


@pytest.mark.parametrize(("by", "method"), [(HASHED, "ticket"), (SALTED, "wampcra")])
def test_only_ten_parallel_guesses_are_hashed(node: Node, by: ListenerAuth, method: str) -> None:
    later = threads(node)
    devices = [Device(node, by, "wrong", method=method) for _ in range(30)]
    assert len(later.jobs) == 10
    calculate(node, later)
    assert states(devices) == {"Abort": 10, "Reconnect": 20}
    assert (node.counters["authentications_throttled"], later.jobs) == (20, [])


@pytest.mark.parametrize("method", ["ticket", "anonymous"])
def test_an_authenticator_gets_only_ten_parallel_guesses(node: Node, method: str) -> None:
    authenticator, by = authenticator_of(node), methods(**{method: DYNAMIC})
    devices = [Device(node, by, "wrong", method=method) for _ in range(30)]
    assert [answer(node, authenticator, authenticator.take()) for _ in range(2)] == [10, 0]
    assert states(devices) == {"Abort": 10, "Reconnect": 20}


def test_parallel_guesses_under_many_names_stop_at_the_limit_of_the_address() -> None:
    node = Node(limits=Limits(address_failures_max=5))
    later = threads(node)
    devices = [Device(node, HASHED, "wrong", authid=f"name{number}") for number in range(20)]
    calculate(node, later)
    assert states(devices) == {"Abort": 5, "Reconnect": 15}


def test_a_fleet_with_one_name_and_address_logs_in(node: Node) -> None:
    later = threads(node)
    devices = [Device(node, HASHED, "right") for _ in range(150)]
    while later.jobs:
        calculate(node, later)
    assert states(devices) == {"Welcome": 150}
    limits = node.router.session_manager.authentication.limits
    assert not (limits._taken or limits._waiting or limits._early)


def test_a_slow_authenticator_gets_the_whole_fleet_after_the_first_success(node: Node) -> None:
    authenticator = authenticator_of(node)
    devices = [Device(node, ASKED, "right") for _ in range(150)]
    assert [answer(node, authenticator, authenticator.take()) for _ in range(3)] == [10, 80, 60]
    node.clock.advance(0.1)
    assert states(devices) == {"Welcome": 150}


def test_a_right_guess_does_not_overtake_ten_slower_wrong_ones(node: Node) -> None:
    authenticator = authenticator_of(node)
    first, *wrong, right, last = [Device(node, ASKED, each) for each in ("right", *["wrong"] * 10, "right", "wrong")]
    quick, *slow = authenticator.take()
    answer(node, authenticator, [quick])
    tenth, early, _unanswered = authenticator.take()
    answer(node, authenticator, [early])
    assert (first.state, right.state) == ("Welcome", "Challenge")
    answer(node, authenticator, [*slow, tenth])
    assert states(wrong) == {"Abort": 10}
    assert right.state == last.state == "Reconnect"  # at the same moment, whatever the authenticator has answered


@pytest.mark.parametrize("noticed", [True, False])
@pytest.mark.parametrize(("ticket", "then"), [("wrong", "Reconnect"), ("right", "Challenge")])
def test_a_guess_counts_if_the_client_leaves_before_the_answer(
    node: Node, ticket: str, then: str, noticed: bool
) -> None:
    authenticator = authenticator_of(node)
    for _ in range(10):
        device = Device(node, ASKED, ticket)
        device.left = True
        if noticed:
            device.handler.lost()
        answer(node, authenticator, authenticator.take())
    assert node.router.sessions() == 1
    assert Device(node, ASKED, "right").state == then


def test_a_wrong_signature_counts_if_the_client_leaves_during_the_key_derivation(node: Node) -> None:
    threads(node)
    for _ in range(10):
        Device(node, SALTED, "wrong", method="wampcra").handler.lost()
    assert Device(node, SALTED, "wrong", method="wampcra").state == "Reconnect"


def test_logins_that_wait_for_an_absent_authenticator_do_not_block_its_own_login() -> None:
    node = Node(limits=Limits(address_failures_max=5))
    waiting = [Device(node, ASKED, "right") for _ in range(20)]
    assert Device(node, PLAIN, "right").state == "Welcome"
    assert states(waiting) == {"Challenge": 20}


def test_a_shared_authenticator_counts_a_name_over_all_realms(node: Node) -> None:
    authenticator, by = authenticator_of(node), methods(ticket={**DYNAMIC, "authenticator-realm": "realm1"})
    devices = [Device(node, by, "wrong", realm=realm) for realm in ("realm1", "realm2", "invented") * 10]
    answer(node, authenticator, authenticator.take())
    assert states(devices) == {"Abort": 10, "Reconnect": 20}


def test_a_device_with_an_old_ticket_blocks_no_other_address(node: Node) -> None:
    for second in range(100):
        assert "Welcome" not in states(Device(node, PLAIN, "old") for _ in range(5))
        assert [Device(node, PLAIN, each, at=second + 2).state for each in ("right", "right")] == ["Welcome"] * 2
        node.clock.advance(1)
    assert [Device(node, PLAIN, each, at=200).state for each in ("typo", "right")] == ["Abort", "Welcome"]


@pytest.mark.parametrize("parallel", [True, False])
def test_guessing_from_many_addresses_is_slow_and_locks_no_other_address_out(node: Node, parallel: bool) -> None:
    assert Device(node, PLAIN, "right", at=100).state == "Welcome"
    later, by = threads(node), HASHED if parallel else PLAIN

    def guesses() -> int:
        devices = [Device(node, by, "wrong", at=at) for at in range(50) for _ in range(10)]
        while later.jobs:
            calculate(node, later)
        node.clock.advance(0.05)
        assert not later.jobs
        return states(devices)["Abort"]

    assert guesses() == 30 + 47  # the name's allowance, then one per further address
    assert guesses() == 0
    assert Device(node, PLAIN, "right", at=101).state == "Welcome"
    assert [Device(node, PLAIN, each, at=100).state for each in ("typo", "right")] == ["Abort", "Welcome"]
    node.clock.advance(60)
    assert Device(node, PLAIN, "right", at=7).state == "Welcome"


# ---- credentials that have failed before


@pytest.mark.parametrize("by", [PLAIN, HASHED, ASKED], ids=["plain", "hashed", "asked"])
@pytest.mark.parametrize("names", [["joe"] * 8, [f"lamp{number}" for number in range(40)]], ids=["one user", "many"])
def test_devices_with_an_old_password_lock_no_other_out(node: Node, by: ListenerAuth, names: list[str]) -> None:
    later, authenticator = threads(node), authenticator_of(node)
    for _ in range(20):
        devices = [*(Device(node, by, "old", authid=name) for name in names), Device(node, by, "right")]
        for _ in range(2):
            calculate(node, later)
            answer(node, authenticator, authenticator.take())
        assert states(devices) == {"Abort": len(names), "Welcome": 1}
        node.clock.advance(3)


def test_a_repeated_password_is_checked_only_at_the_rate_of_guesses(node: Node) -> None:
    authenticator, checks = authenticator_of(node), 0
    for _ in range(60):
        Device(node, ASKED, "old")
        checks += answer(node, authenticator, authenticator.take())
        node.clock.advance(1)
    assert checks == 5 + 9
    guessers = [Device(node, ASKED, "wrong") for _ in range(8)]
    answer(node, authenticator, authenticator.take())
    assert states(guessers) == {"Abort": 6, "Reconnect": 2}


@pytest.mark.parametrize(("is_attacked", "wait_s"), [(False, 7), (True, 301)])
def test_a_password_that_becomes_right_gets_in(node: Node, is_attacked: bool, wait_s: int) -> None:
    authenticator = authenticator_of(node)
    for _ in range(10):
        Device(node, ASKED, "early")
        answer(node, authenticator, authenticator.take())
    for number in range(wait_s):
        node.clock.advance(1)
        if is_attacked and number % 6 == 0:
            Device(node, ASKED, "wrong")
            answer(node, authenticator, authenticator.take())
    for _ in range(2):
        device = Device(node, ASKED, "early")
        authenticator.result(authenticator.one().request, Payload.of(["user"]))
        assert device.state == "Welcome"


def test_a_password_that_failed_at_another_listener_is_checked(node: Node) -> None:
    other = methods(ticket={"principals": {"joe": {"role": "user", "ticket": "other"}}})
    assert states(Device(node, other, "right") for _ in range(20)) == {"Abort": 20}
    assert Device(node, PLAIN, "right").state == "Welcome"


@pytest.mark.limit("_WRONG_MAX")  # the oldest wrong credentials are forgotten, so their next failure counts
def test_only_the_latest_wrong_credentials_are_remembered(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("wampha.routing.access.login_limits._WRONG_MAX", 1)
    assert states(Device(node, PLAIN, secret) for secret in ["a", "b"] * 6) == {"Abort": 10, "Reconnect": 2}
