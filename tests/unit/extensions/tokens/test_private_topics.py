"""`{authid}` in permissions matches the name in a token, and never the one in HELLO."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.core import Node
from tests.unit.extensions.tokens.site import USERS, Identity, Site, User
from tests.unit.routing.policies import configure
from wampha.config.realms import Role
from wampha.config.rules import role_rules
from wampha.messages.model import NO_OPTIONS, Call, Error, Subscribe
from wampha.messages.payload import Payload

OWN, OTHERS = "u.corp%3Aann%2Eb.x", ("u.bob.x", "u.ann%2Eb.x", "u.corp%3Aann.b.x")


@pytest.fixture
def site(provider: Identity) -> Site:
    node = Node(reports_sessions=True)
    permissions = [
        {"uri": "u.{authid}.*", "allow": {"subscribe": True, "publish": True}},
        {"uri": "wamp.session.add_testament", "allow": {"call": True}},
    ]
    role = Role.model_validate({"name": "user", "permissions": permissions})
    configure(node, role_rules(role, filtered=False))
    return Site(node, provider, users={**USERS, "authid_prefix": "corp:"})


def error_of(user: User, request: Any) -> str | None:
    count = len(user.client.sent)
    user.handler.receive(request)
    user.site.node.run(0.2)
    (reply,) = user.client.sent[count:]
    return reply.error if isinstance(reply, Error) else None


@pytest.mark.parametrize("by_cookie", [False, True])
def test_subscriptions_and_testaments_reach_only_the_tokens_own_topics(site: Site, by_cookie: bool) -> None:
    user = site.log_in(site.token("ann.b"), authid="bob", cookie="c" * 24)
    site.node.run(0.2)
    if by_cookie:
        user = site.log_in(None, cookie="c" * 24)
    assert user.renew(site.token("ann.b", lifetime_s=600))["expires_in_s"] > 500
    for number, topic in enumerate((OWN, *OTHERS), 1):
        expected = None if topic == OWN else "wamp.error.not_authorized"
        assert error_of(user, Subscribe(2 * number, NO_OPTIONS, topic)) == expected
        testament = Call(2 * number + 1, NO_OPTIONS, "wamp.session.add_testament", Payload.of([topic, [], {}]))
        assert error_of(user, testament) == expected
