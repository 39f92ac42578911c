"""A login counts only in its realm, and only the same user may continue or replace its session."""

from __future__ import annotations

import pytest

from tests.support.core import Node
from tests.unit.routing.browsers import Browser
from wampha.auth.fixed import FixedLogin
from wampha.auth.principals import Principals
from wampha.auth.steps import Grant
from wampha.auth.ticket import TicketHolder
from wampha.auth.tls import CertificateHolder, Tls
from wampha.auth.users import Name, User


def test_a_principal_of_one_realm_validates_no_session_of_another() -> None:
    tickets = Principals({"ann": TicketHolder("user", "realm1", "right")}, bytes(32), TicketHolder)
    certificates = Tls((CertificateHolder("ann", "user", frozenset(), "realm1"),))
    for source in (tickets, certificates):
        assert list(source.current_digests("ann", "realm1"))
        assert not list(source.current_digests("ann", "realm2"))
        assert not list(source.current_digests("bob", "realm1"))


def test_a_component_joins_only_its_own_realm() -> None:
    node = Node()
    login = FixedLogin("realm1", Grant(authid="backend", authrole="user", authmethod="trusted", authprovider="static"))
    assert Browser(node, None, by=login).method == "trusted"
    assert Browser(node, None, by=login, realm="realm2").last.reason == "wamp.error.no_such_realm"


LOGINS = {
    "ann": User("ann", "user", Name.VERIFIED, False),
    "ann as staff": User("ann", "staff", Name.VERIFIED, False),
    "bob": User("bob", "user", Name.VERIFIED, False),
    "claimed ann": User("ann", "user", Name.UNVERIFIED, False),
    "claimed ann as staff": User("ann", "staff", Name.UNVERIFIED, False),
    "claimed bob": User("bob", "user", Name.UNVERIFIED, False),
    "guest": User("1", "guest", Name.NONE, True),
    "other guest": User("2", "guest", Name.NONE, True),
    "anonymous user": User("3", "user", Name.NONE, True),
    "named guest": User("4", "guest", Name.VERIFIED, True),
    "other named guest": User("5", "guest", Name.VERIFIED, True),
    "named anonymous user": User("6", "user", Name.VERIFIED, True),
    "eve as guest": User("eve", "guest", Name.VERIFIED, False),
}


@pytest.mark.parametrize(
    ("holder", "same", "successors"),
    [
        ("ann", {"ann as staff"}, set()),
        ("claimed ann", set(), {"ann", "ann as staff", "claimed ann as staff"}),
        ("guest", {"other guest"}, {"named guest", "other named guest", "eve as guest"}),
        ("named guest", set(), {"other named guest"}),
    ],
)
def test_only_these_logins_continue_or_replace_a_session(holder: str, same: set[str], successors: set[str]) -> None:
    others = {name: user for name, user in LOGINS.items() if name != holder}
    assert {name for name, user in others.items() if user.is_same(LOGINS[holder])} == same
    assert {name for name, user in others.items() if user.may_replace(LOGINS[holder])} == same | successors
