"""Logins, tokens, heartbeats, failovers and the close."""

from __future__ import annotations

from typing import Any

from tests.support.wampclient import ABORT, AUTHENTICATE, CALL, CHALLENGE, GOODBYE, HELLO
from tests.unit.python_client.network import CANCELED, DENIED, POSITION, UNAVAILABLE, Line, Network, error_of


def log_in(network: Network, token: str) -> Line:
    """Admit the client with this token, which lasts 8 s."""
    line = network.accept()
    line.take(HELLO)
    line.send(CHALLENGE, "ticket", {})
    line.take(AUTHENTICATE, token)
    line.welcome(authextra={"expires_in_s": 8})
    return line


def refuse_login(network: Network, reason: str, **details: Any) -> None:
    line = network.accept()
    line.send(ABORT, details, reason)
    line.lose()


def test_a_client_leaves_a_node_after_three_unanswered_heartbeats(network: Network) -> None:
    line = network.connect(heartbeat_s=1)
    states: list[str] = []
    network.client.on_state(states.append)
    network.wait(1)
    line.answer(POSITION, {})
    network.wait(3.5)
    assert not line.is_closed
    network.wait(0.5)
    assert line.is_closed
    assert network.admit().node == "b"
    assert states == ["reconnecting", "connected"]


def test_the_pauses_grow_to_a_limit_until_a_session_lasts(network: Network) -> None:
    def pause_s() -> float:
        start = network.now()
        network.accept().lose()
        return network.now() - start

    network.connect().lose()
    pauses = [pause_s() for _ in range(10)]
    assert pauses[0] < pauses[4] < pauses[-1] == 1
    network.admit().lose()
    assert pause_s() == 1
    line = network.admit()
    network.wait(6)
    line.lose()
    assert pause_s() == pauses[0]


def test_a_login_names_the_former_session_if_that_could_act_late(network: Network) -> None:
    network.start()
    network.admit(x_handle="idle").lose()
    line = network.accept()
    assert not line.take(HELLO)[2]["x_former"]
    line.welcome(x_handle="busy")
    network.client.call("pay")
    line.answer("pay")
    line.lose()
    network.accept().lose()
    assert network.accept().take(HELLO)[2]["x_former"] == "busy"


def test_the_client_closes_only_after_each_node_has_refused_its_login(network: Network) -> None:
    network.start(ticket="wrong")
    call = network.client.call("pay")
    for reason in (UNAVAILABLE, UNAVAILABLE, DENIED, DENIED):
        assert network.client.state == "connecting"
        refuse_login(network, reason)
    assert network.client.state == "closed"
    assert network.errors.pop().uri == DENIED
    assert error_of(call) == (DENIED, False)


def test_a_client_that_had_a_session_outlasts_a_crashing_authenticator(network: Network) -> None:
    network.connect().lose()
    for _ in range(3):
        refuse_login(network, DENIED, x_may_retry=True)
        assert network.errors.pop().uri == DENIED
    assert network.client.state == "reconnecting"


def test_a_client_fails_over_after_a_shutdown_but_not_after_a_kill(network: Network) -> None:
    network.start()
    for reason in ("wamp.close.system_shutdown", "wamp.close.killed"):
        line = network.admit()
        line.send(GOODBYE, {}, reason)
        line.take(GOODBYE, "wamp.close.goodbye_and_out")
        line.lose()
    assert network.client.state == "closed"
    assert network.errors.pop().uri == "wamp.close.killed"


def test_a_token_is_renewed_early_and_serves_failovers_until_it_expires(network: Network) -> None:
    network.start(token=["third", "second", "first"].pop)
    line = log_in(network, "first")
    network.wait(5.5)
    assert line.unread == []
    network.wait(0.5)
    assert line.answer("wampha.session.renew", {"expires_in_s": 8})[4] == ["second"]
    line.lose()
    log_in(network, "second").lose()
    network.wait(8)
    network.accept().lose()
    log_in(network, "third")


def test_a_refused_token_is_replaced(network: Network) -> None:
    network.start(token=["fourth", "third", "second", "first"].pop)
    log_in(network, "first").lose()
    refuse_login(network, DENIED)
    line = log_in(network, "second")
    network.wait(6)
    line.refuse(CALL, DENIED)
    log_in(network, "fourth")


def test_a_router_must_prove_that_it_knows_a_scram_password(network: Network) -> None:
    line = network.connect(authid="ann", password="secret")
    assert line.is_closed
    assert "has not proved" in str(network.client.error)


def test_a_close_says_goodbye_behind_the_requests_and_waits_a_second(network: Network) -> None:
    line = network.connect()
    answered = network.client.call("first")
    unanswered = network.client.call("second")
    closed = network.client.close()
    late = network.client.call("third")
    assert [each[0] for each in line.unread] == [CALL, CALL, GOODBYE]
    line.answer("first", 5)
    network.wait(1)
    assert closed.called
    assert answered.result == 5
    assert error_of(unanswered) == (CANCELED, True)
    assert error_of(late) == (CANCELED, False)
