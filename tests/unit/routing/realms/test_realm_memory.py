"""Empty realms close on time, and give their memory back without the cyclic garbage collector."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest

from tests.support.core import Node
from tests.unit.routing.templates import LINGER_S, STATIC, asks, pass_s, templated, there
from wampha.messages.payload import Payload


@pytest.fixture
def collector_off() -> Iterator[None]:
    was_enabled = gc.isenabled()
    gc.disable()
    yield
    if was_enabled:
        gc.enable()


def test_reloads_do_not_keep_an_empty_realm_open() -> None:
    node = templated(Node())
    node.join(realm="tenants.a").client_leaves()
    for expected in ({"tenants.a"}, set()):
        templated(node)
        pass_s(node, LINGER_S * 0.6)
        assert there(node) == expected


@pytest.mark.usefixtures("collector_off")
@pytest.mark.parametrize("by_reload", [False, True], ids=["empty", "removed"])
def test_a_dropped_realm_leaves_no_cyclic_garbage(by_reload: bool) -> None:
    node = templated(Node(reports_sessions=True))
    peer = node.join(realm="tenants.a")
    peer.subscribe("wamp.session.on_join")
    peer.subscribe("com.x")
    peer.publish("com.x", Payload.of([1]), retain=True)
    peer.register("com.authenticate", concurrency=1)
    peer.ask("wamp.session.count")
    asks(node, "tenants.a", [])
    peer.client_leaves()
    pass_s(node, 2)
    realm = weakref.ref(node.router._realms["tenants.a"])
    names = ("broker", "dealer", "registrations", "procedures", "retention", "subscriptions")
    parts = [weakref.ref(getattr(realm(), name)) for name in names]
    parts += map(weakref.ref, vars(realm().dealer.callees).values())
    if by_reload:
        node.router.reconfigure([STATIC])
    pass_s(node, LINGER_S + 2)
    assert there(node) == set()
    assert realm() is None
    assert not [part() for part in parts if part() is not None]
