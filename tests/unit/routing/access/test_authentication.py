"""Failed logins are rate limited, and each login gets one audit event without secrets."""

from __future__ import annotations

import pytest
from autobahn.wamp import message as autobahn

from tests.support.core import ALL, MEANT, Node, Reconnect, RecorderClient, hello
from tests.unit.routing.guesses import HOLDERS, LISTENER_AUTH, _guesses, attempt, methods
from wampha.auth.anonymous import Anonymous
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.limits import Limits
from wampha.messages.model import Abort, Challenge, Welcome
from wampha.messages.payload import Payload
from wampha.routing.rules.permissions import Permission

BOTH = ListenerAuth(
    {
        "ticket": Ticket(
            Principals(
                {name: TicketHolder("user", ticket="right") for name in ("joe", "mallory")}, b"k" * 32, TicketHolder
            )
        )
    }
)


@pytest.mark.limit("identity_failures_max")  # the connection closes without ABORT, so the client retries
def test_a_throttled_name_is_rejected_even_with_the_right_secret() -> None:
    node = Node(limits=Limits(identity_failures_max=3))
    for _ in range(3):
        assert attempt(node, "wrong").reason == "wamp.error.authentication_failed"
    assert attempt(node, "right") is None
    assert "try again in 6 s" in node.audit[-1][1]["cause"]
    assert node.counters["authentications_throttled"] == 1
    assert node.counters["authentications_failed"] == 3
    assert "unknown" in attempt(node, "right", "anna").details["message"]
    node.clock.advance(6.1)
    assert isinstance(attempt(node, "right"), Welcome)


def test_parallel_challenges_allow_no_extra_guesses() -> None:
    node = Node(limits=Limits(identity_failures_max=3))
    clients = [RecorderClient() for _ in range(20)]
    client_handlers = [node.router.connected(client, LISTENER_AUTH) for client in clients]
    for client_handler in client_handlers:
        client_handler.receive(hello("realm1", authmethods=["ticket"], authid="joe"))
    assert all(isinstance(client.sent[-1], Challenge) for client in clients)
    for client_handler in client_handlers:
        client_handler.receive(autobahn.Authenticate(f"wrong {next(_guesses)}"))
    assert [isinstance(client.sent[-1], Abort) for client in clients] == [True] * 3 + [False] * 17
    assert node.counters["authentications_throttled"] == 17


def test_another_realm_does_not_reset_the_failure_count() -> None:
    listener_auth = ListenerAuth({"ticket": Ticket(HOLDERS)}, sending=["ticket"])
    node = Node(limits=Limits(identity_failures_max=3))
    answers = [attempt(node, "wrong", realm=realm, by=listener_auth) for realm in ("realm1", "x", "y", "z")]
    assert [answer and answer.reason for answer in answers] == ["wamp.error.authentication_failed"] * 3 + [None]


def test_a_principal_with_a_realm_always_joins_that_realm() -> None:
    holders = Principals({"tom": TicketHolder("user", "realm1", "right")}, b"k" * 32, TicketHolder)
    listener_auth = ListenerAuth({"ticket": Ticket(holders), "anonymous": Anonymous("user")}, sending=["ticket"])
    node = Node()
    for realm in ("realm1", "nowhere", None):
        welcome = attempt(node, "right", "tom", realm=realm, by=listener_auth)
        assert isinstance(welcome, Welcome)
        assert (welcome.details["realm"], welcome.details["authid"]) == ("realm1", "tom")
        assert node.audit[-1][1]["realm"] == "realm1"
    assert attempt(node, "wrong", "tom", realm="nowhere", by=listener_auth).reason == "wamp.error.authentication_failed"
    assert attempt(node, "", method="anonymous", realm="nowhere", by=listener_auth).reason == "wamp.error.no_such_realm"
    assert attempt(node, "", method="anonymous", realm=None, by=listener_auth).reason == "wamp.error.no_such_realm"


def test_a_listener_may_use_crossbars_abort_reasons() -> None:
    reasons = {"wamp.error.authentication_failed": "wamp.error.not_authorized"}
    listener_auth = ListenerAuth({"ticket": Ticket(HOLDERS)}, reasons=reasons)
    node = Node()
    assert attempt(node, "wrong", by=listener_auth).reason == "wamp.error.not_authorized"
    assert node.counters["authentications_failed"] == 1


@pytest.mark.limit("address_failures_max")  # the connection closes without ABORT, so the client retries
def test_a_throttled_address_blocks_all_names_but_not_anonymous_clients() -> None:
    node = Node(limits=Limits(identity_failures_max=0, address_failures_max=5))
    for number in range(5):
        attempt(node, "wrong", f"guess{number}")
    assert attempt(node, "right") is None
    assert isinstance(attempt(node, "", method="anonymous"), Welcome)
    assert node.counters["authentications_throttled"] == 1


def test_a_known_user_logs_in_although_a_hundred_others_fail_at_its_address() -> None:
    node = Node()
    assert isinstance(attempt(node, "right"), Welcome)
    for number in range(100):
        attempt(node, "old", f"device{number}")
    for number in range(100):
        assert attempt(node, "old", f"device{number}") is None
        assert isinstance(attempt(node, "right"), Welcome)
    assert attempt(node, "right", "anna") is None


def test_an_account_does_not_help_to_guess_faster_or_to_lock_out_known_users() -> None:
    node = Node(limits=Limits(identity_failures_max=3, address_failures_max=5))
    for authid in ("joe", "mallory"):
        assert isinstance(attempt(node, "right", authid, by=BOTH), Welcome)
    heard = 0
    for number in range(50):
        heard += attempt(node, "wrong", f"name{number}", by=BOTH) is not None
        heard += attempt(node, "wrong", "mallory", by=BOTH) is not None
    assert heard == 5 + 1  # the address's burst, then her own name until it is throttled too
    assert isinstance(attempt(node, "right", by=BOTH), Welcome)


def test_a_login_without_credentials_makes_no_name_known() -> None:
    node = Node(limits=Limits(address_failures_max=2))
    assert isinstance(attempt(node, "", method="anonymous"), Welcome)  # claims to be joe
    for number in range(2):
        attempt(node, "wrong", f"guess{number}")
    assert attempt(node, "right") is None


@pytest.mark.parametrize(
    ("method", "authid", "ticket", "counts"),
    [
        ("anonymous", None, "", False),  # a visitor who is sent to a login page
        ("ticket", None, "", False),
        ("ticket", None, "guess {}", True),
        ("ticket", "joe", "guess {}", True),
        ("anonymous", "joe", "", True),
    ],
)
def test_an_authenticators_error_counts_if_the_client_sent_an_authid_or_a_ticket(
    method: str, authid: str | None, ticket: str, counts: bool
) -> None:
    asked = methods(**{method: {"type": "dynamic", "authenticator": "com.example.authenticate"}})
    node = Node(limits=Limits(address_failures_max=2))
    authenticator = node.join()
    authenticator.registered("com.example.authenticate")
    for number in range(3):
        client = RecorderClient()
        client_handler = node.router.connected(client, asked)
        client_handler.receive(hello(authmethods=[method], authid=authid))
        if client.sent and isinstance(client.sent[-1], Challenge):
            client_handler.receive(autobahn.Authenticate(ticket.format(number)))
        for invocation in authenticator.take():
            authenticator.error(invocation.request, "com.example.log_in_first")
    assert isinstance(client.sent[-1], Reconnect if counts else Abort)


def test_success_costs_nothing() -> None:
    node = Node(limits=Limits(identity_failures_max=1, address_failures_max=1))
    for _ in range(20):
        assert isinstance(attempt(node, "right"), Welcome)


def test_buckets_that_are_full_again_are_dropped_in_time() -> None:
    node = Node()
    for number in range(50):
        attempt(node, "wrong", f"guess{number}")
    authentication = node.router.session_manager.authentication
    assert len(authentication.limits._names) == 50
    node.clock.advance(61)
    attempt(node, "wrong")
    assert len(authentication.limits._names) == 1


def test_the_audit_log_gets_one_event_each_and_no_secret() -> None:
    node = Node(permissions=[Permission(uri="com.", match="prefix", allow=frozenset({"call"}))])
    welcome = attempt(node, "right")
    attempt(node, "wr0ng")
    attempt(node, "right", "anna")
    peer = node.join()
    peer.subscribe("com.topic")
    peer.publish("org.topic", Payload.of(["content"]))
    peer.call("wamp.session.kill_all")
    assert [(kind, fields.get("authid")) for kind, fields in node.audit] == [
        ("authenticated", "joe"),
        ("authentication_failed", "joe"),
        ("authentication_failed", "anna"),
        ("authenticated", peer.authid),
        ("denied", peer.authid),
        ("denied", peer.authid),
        ("denied", peer.authid),
    ]
    assert node.audit[0][1]["session"] == welcome.session
    assert [fields["cause"] for _, fields in node.audit[1:3]] == ["wrong ticket", "unknown authid"]
    assert [fields["request"] for _, fields in node.audit[4:]] == ["SUBSCRIBE", "PUBLISH", "CALL"]
    assert "right" not in str(node.audit) and "wr0ng" not in str(node.audit) and "content" not in str(node.audit)


def test_every_failure_is_audited() -> None:
    node = Node(limits=Limits(identity_failures_max=1))
    attempt(node, "wrong")
    attempt(node, "right")
    attempt(node, "", method="wampcra")
    attempt(node, "right", "eva", realm="realm2")
    attempt(node, "", method="anonymous", realm="nowhere")
    client = RecorderClient()
    node.router.connected(client, LISTENER_AUTH).receive(hello(authmethods=["ticket"], authid="anna"))
    node.run(10.1)
    assert isinstance(client.sent[-1], Abort)
    failures = [fields for kind, fields in node.audit if kind == "authentication_failed"]
    assert [(fields["authid"], fields["reason"]) for fields in failures] == [
        ("joe", "wamp.error.authentication_failed"),
        ("joe", "wamp.error.unavailable"),
        ("joe", "wamp.error.no_matching_auth_method"),
        ("eva", "wamp.error.no_such_role"),
        ("joe", "wamp.error.no_such_realm"),
        ("anna", "wamp.error.timeout"),
    ]
    assert "try again" in failures[1]["cause"]
    assert all(fields["peer"] and fields["realm"] for fields in failures)
    assert node.counters["authentications_failed"] == 1, "the others prove nothing about secrets"


def test_a_kill_is_audited() -> None:
    node = Node(permissions=[ALL, MEANT], reports_sessions=True)
    killer, victim = node.join(), node.join()
    killer.ask("wamp.session.kill", victim.session, reason="com.enough")
    for _ in range(3):
        node.tick()
    told = [(kind, fields["session"]) for kind, fields in node.audit if kind in ("changed", "expelled")]
    assert told == [("changed", killer.session), ("expelled", victim.session)]
    assert node.audit[-1][1]["reason"] == "com.enough"


def test_a_long_unknown_name_takes_no_extra_memory() -> None:
    node = Node()
    for name in ("x" * 100_000, "\ud800" * 100_000):
        attempt(node, "wrong", name)
        assert attempt(node, "wrong", name).reason == "wamp.error.authentication_failed"
    buckets = node.router.session_manager.authentication.limits._names._full_at
    assert len(buckets) == 2
    assert all(len(str(key)) < 200 for key in buckets)
